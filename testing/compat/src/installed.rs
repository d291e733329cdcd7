//! `./x packages` builds this program from the packages and from git. It takes a lock in turns with each `hasp` in its
//! arguments.

use std::error::Error;
use std::process::Command;

use lock_testkit::RedisServer;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = RedisServer::start()?;
    // The program has only the feature `redis`.
    for (url, feature) in [("postgres://127.0.0.1/shop", "`postgres`"), ("rediss://127.0.0.1", "`tls`")] {
        let refused = lock_any::Connector::new(url).connect_lazy();
        assert!(refused.is_err_and(|error| error.to_string().contains(feature)), "{url} needs {feature}");
    }
    let url = server.url() + "?prefix=jobs:";
    let lock = lock_any::connect(&url).await?.lock("deploy")?;
    for program in std::env::args().skip(1) {
        let mut hasp = Command::new(&program);
        hasp.args(["run", "--quiet", "--no-wait", "--store", &url, "deploy", "--", "true"]);
        let guard = lock.acquire().await?;
        assert_eq!(hasp.status()?.code(), Some(75), "{program} finds the lock held");
        guard.release().await?;
        assert_eq!(hasp.status()?.code(), Some(0), "{program} gets the free lock");
        println!("ok: the program and {program} have taken the lock in turns");
    }
    Ok(())
}
