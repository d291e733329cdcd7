//! May I drop a future that waits for a lock, for example in `select!` or with a timeout?
//!
//! Yes, at any time. The waiter leaves the queue. If the store has just granted the lock, the keeper releases it.

use std::time::Duration;

use lock_any::Result;

#[tokio::main]
async fn main() -> Result<()> {
    let locks = lock_any::connect("memory:").await?;
    let lock = locks.lock("orders/42")?;
    let held = lock.acquire().await?;

    tokio::select! {
        _guard = lock.acquire() => unreachable!("the lock is held"),
        () = tokio::time::sleep(Duration::from_millis(50)) => println!("the lock was held, so the wait was cancelled"),
    }

    // The cancelled wait does not block the next one.
    held.release().await?;
    let next = lock.acquire_within(Duration::from_secs(10)).await?;
    assert!(next.is_held());
    println!("the next wait got the lock: the cancelled one has left the queue");
    Ok(())
}
