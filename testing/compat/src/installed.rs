//! `./x packages` builds this program from the packages. It takes a lock in turns with each `hasp` in its arguments.

use std::error::Error;
use std::process::Command;

use lock_core::Locks;
use lock_redis::Token;
use lock_testkit::RedisServer;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = RedisServer::start()?;
    let lock = Locks::new(Token::connect(&server.url()).await?).lock("deploy")?;
    for program in std::env::args().skip(1) {
        let mut hasp = Command::new(&program);
        hasp.args(["run", "--quiet", "--no-wait", "--store", &server.url(), "deploy", "--", "true"]);
        let guard = lock.acquire().await?;
        assert_eq!(hasp.status()?.code(), Some(75), "{program} finds the lock held");
        guard.release().await?;
        assert_eq!(hasp.status()?.code(), Some(0), "{program} gets the free lock");
        println!("ok: the program and {program} have taken the lock in turns");
    }
    Ok(())
}
