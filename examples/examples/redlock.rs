//! What if a Redis server fails while I hold a lock?
//!
//! With one server, the lock is gone. Redlock keeps it on several independent servers, and a majority decides. Of
//! five servers, two may fail. If three fail, nobody can acquire a lock, and a holder keeps its lock until its
//! deadline.

use std::time::Duration;

use lock_any::{ErrorKind, Lease, LossReason};
use lock_testkit::RedisNodes;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let nodes = RedisNodes::start(5)?;
    let url = format!("redlock:{}", nodes.urls().join(","));
    let ours = lock_any::connect(&url).await?;
    let theirs = lock_any::connect(&url).await?;
    let lock = ours.lock("orders/42")?.with_lease(Lease::renewed(Duration::from_secs(5)));
    let guard = lock.acquire().await?;
    println!("five servers: we hold the lock");

    nodes[0].kill()?;
    nodes[1].kill()?;
    let deadline = guard.deadline();
    while guard.deadline() == deadline {
        guard.check()?;
        tokio::time::sleep(Duration::from_millis(5)).await; // until the next renewal
    }
    assert!(theirs.lock("orders/42")?.try_acquire().await?.is_none());
    theirs.lock("orders/43")?.acquire().await?.release().await?;
    println!("three servers: we still hold it, and others can acquire other locks");

    nodes[2].kill()?;
    let refused = theirs.lock("orders/43")?.try_acquire().await.expect_err("two of five are no majority");
    assert_eq!(refused.kind(), ErrorKind::Unavailable);
    println!("two servers: nobody can acquire a lock ({:?})", refused.kind());
    assert_eq!(guard.lost().await, LossReason::Expired);
    println!("two servers: our lease could not be renewed, and has ended at its deadline");
    Ok(())
}
