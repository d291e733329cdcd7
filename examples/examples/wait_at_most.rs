//! How do I wait for a lock, but not for ever?
//!
//! `run_within` waits for the lock for at most the given time. If it fails, the error's kind says why:
//!
//! - `TimedOut`: other clients had the lock until the timeout. Try again later.
//! - `Unavailable`: the store did not answer. An operator may have to act.
//!
//! `try_run` does not wait. If the lock is held, it skips the work and returns `None`, which is not an error.

use std::time::Duration;

use lock_any::{ErrorKind, Result};

#[tokio::main]
async fn main() -> Result<()> {
    // Two `Locks` on one store stand for two processes.
    let ours = lock_any::connect("memory:").await?;
    let theirs = lock_any::connect("memory:").await?;
    let held = theirs.lock("orders/42")?.acquire().await?;

    let lock = ours.lock("orders/42")?;
    assert!(lock.try_run(async |_| println!("paid")).await?.is_none());

    match lock.run_within(Duration::from_millis(100), async |_| println!("paid")).await {
        Ok(()) => unreachable!("another client holds the lock"),
        Err(error) if error.kind() == ErrorKind::TimedOut => println!("the lock is held, try again later: {error}"),
        Err(error) if error.kind() == ErrorKind::Unavailable => panic!("the store is down: {error}"),
        Err(error) => return Err(error),
    }

    drop(held);
    lock.run_within(Duration::from_secs(10), async |_| println!("paid after the other client released the lock")).await
}
