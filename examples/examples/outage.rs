//! What happens to my locks while the server is down?
//!
//! You keep a lock that you hold until its deadline. If the server is back before that, the lease is renewed and
//! nothing is lost. Acquiring another lock fails with `Unavailable`, which means that the server did not answer, not
//! that the lock is held.

use std::time::Duration;

use lock_any::{ErrorKind, Lease};
use lock_testkit::RedisServer;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = RedisServer::start()?;
    let locks = lock_any::connect(&server.url()).await?;
    let lease = Lease::renewed(Duration::from_secs(30));
    let guard = locks.lock("orders/42")?.with_lease(lease).acquire().await?;

    server.stop()?;
    let refused = locks
        .lock("orders/43")?
        .acquire_within(Duration::from_millis(500))
        .await
        .expect_err("the server does not answer");
    assert_eq!(refused.kind(), ErrorKind::Unavailable);
    println!("the server hangs, so we get no other lock: {refused}");
    server.cont()?;

    assert!(guard.is_held());
    guard.extend(Duration::from_secs(60)).await?;
    locks.lock("orders/43")?.acquire().await?.release().await?;
    println!("the server is back: the lock that we held before is still ours");
    Ok(())
}
