//! Why is `SET NX PX` with a plain DEL not enough?
//!
//! DEL does not check which client holds the lock. If a holder is late, its DEL frees the lock of the next holder, and
//! a third client can acquire it at the same time. `lock_naive` contains this lock and two others from many tutorials,
//! to show how they fail. `lock_redis::Token` releases with a script that compares first.

use std::time::Duration;

use lock_core::{Lease, Locks, Release};
use lock_naive::BlindDelete;
use lock_testkit::RedisServer;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = RedisServer::start()?;
    let connect = async || BlindDelete::connect(&server.url()).await.map(Locks::new);
    let first = connect().await?;
    let second = connect().await?;
    let third = connect().await?;

    let late = first.lock("orders/42")?.with_lease(Lease::fixed(Duration::from_millis(200))).acquire().await?;
    let guard = second.lock("orders/42")?.acquire().await?;

    assert_eq!(late.release().await?, Release::Released, "the late holder gets no hint that it freed another lock");
    let beside = third.lock("orders/42")?.acquire().await?;
    assert!(guard.is_held() && beside.is_held());
    println!("the first client was late, and its DEL freed the lock of the second client");
    println!("so the third client got it, too: two clients hold the lock at once");
    Ok(())
}
