//! How do I hold a lock for a limited time only?
//!
//! Use `Lease::fixed`. The lease is not renewed, so it ends by itself, whatever the holder does. To hold the lock for
//! longer, call `extend`. It replaces the remaining time, and fails if the lock has been lost.

use std::time::Duration;

use lock_any::{ErrorKind, Lease, LossReason, Result};

// The clock is paused, so the waits of this example pass at once. Do not pause it with a real store.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<()> {
    let locks = lock_any::connect("memory:").await?;
    let lock = locks.lock("turn")?.with_lease(Lease::fixed(Duration::from_secs(10)));

    let guard = lock.acquire().await?;
    assert!(guard.remaining() <= Duration::from_secs(10));

    println!("the lease ends in {:.0?}", guard.remaining());

    guard.extend(Duration::from_secs(60)).await?;
    assert!(guard.remaining() > Duration::from_secs(10), "`extend` replaces the remaining time");
    assert!(guard.remaining() <= Duration::from_secs(60), "and does not add to it");

    println!("extended: it ends in {:.0?}", guard.remaining());

    // A shorter time is possible too, and applies at once.
    guard.extend(Duration::from_millis(100)).await?;
    println!("shortened: it ends in {:.0?}", guard.remaining());
    assert_eq!(guard.lost().await, LossReason::Expired);
    assert_eq!(guard.extend(Duration::from_secs(1)).await.expect_err("the lease has ended").kind(), ErrorKind::Lost);

    let next = lock.acquire().await?;
    assert!(next.is_held());
    println!("the lease has ended by itself, and the next holder has the lock");
    Ok(())
}
