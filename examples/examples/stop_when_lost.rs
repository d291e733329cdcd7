//! How do I stop my work when the lock is lost?
//!
//! A lock is lost when its deadline passes without a renewal (the process was paused, the store was down), or when the
//! store reports that the lock is no longer yours. Pass the work to `run`, which then cancels it and returns `Lost`. Or
//! keep the guard and wait for `lost` while you work. `watch` returns a handle with which other tasks can wait too.

use std::future::pending;
use std::time::Duration;

use lock_any::{ErrorKind, Lease, Locks, LossReason, Result};

// The clock is paused, so the waits of this example pass at once. Do not pause it with a real store.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<()> {
    let locks = lock_any::connect("memory:").await?;
    let lock = locks.lock("report")?.with_lease(Lease::renewed(Duration::from_millis(300)));

    // `run` cancels the work.
    let outcome = lock
        .run(async |_guard| {
            force_release(&locks).await.expect("the store in memory does not fail");
            pending::<()>().await;
        })
        .await;
    assert_eq!(outcome.expect_err("the lock was lost").kind(), ErrorKind::Lost);
    println!("run: the work was cancelled");

    // Without `run`, wait for the loss yourself.
    let guard = lock.acquire().await?;
    let watch = guard.watch();
    let elsewhere = tokio::spawn(async move { watch.lost().await });
    force_release(&locks).await?;
    tokio::select! {
        reason = guard.lost() => assert_eq!(reason, LossReason::NotHeld),
        () = pending() => unreachable!("the work has no end"),
    }
    assert!(!guard.is_held());
    assert_eq!(elsewhere.await.expect("the watching task panicked"), LossReason::NotHeld);
    println!("lost: the guard and its watch both reported the loss");
    Ok(())
}

/// Frees the lock without asking its holder, as an operator may do.
async fn force_release(locks: &Locks) -> Result<()> {
    let lock = locks.lock("report")?;
    locks.force_release(lock.key()).await?;
    Ok(())
}
