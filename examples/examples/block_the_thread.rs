//! My work blocks its thread, or has no async. Is my lease still renewed?
//!
//! Yes, if you pass the work to `guard.spawn_blocking`. The lock is then kept until the work has returned, even if its
//! caller is cancelled. Nothing can cancel the work itself, so it checks the lock before each effect.
//!
//! If a task blocks the runtime itself, leases are renewed while another worker is free. With
//! `Options::with_keeper_thread` they are renewed even if none is.
//!
//! A program without async needs no runtime of its own: `connect_blocking` renews its leases on a background thread.

use std::thread::{self, sleep};
use std::time::Duration;

use lock_any::{Connector, ErrorKind, Lease, LockGuard, Options, Result};

const LEASE: Lease = Lease::renewed(Duration::from_secs(3));

/// Longer than the lease.
const BLOCKED: Duration = Duration::from_millis(3_200);

fn main() -> Result<()> {
    let programs = [spawn_the_work, block_the_only_worker, block_beside_the_keeper_thread, without_async];
    programs.map(thread::spawn).into_iter().try_for_each(|program| program.join().expect("a program has panicked"))
}

fn export(guard: &LockGuard) -> Result<()> {
    sleep(BLOCKED);
    guard.check()
}

#[tokio::main(flavor = "current_thread")]
async fn spawn_the_work() -> Result<()> {
    let lock = lock_any::connect("memory:").await?.lock("report/1")?.with_lease(LEASE);
    lock.run(async |guard| guard.spawn_blocking(export).await?).await??;
    println!("the work had its own thread: the lock was held until its end");
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn block_the_only_worker() -> Result<()> {
    let lock = lock_any::connect("memory:").await?.lock("report/2")?.with_lease(LEASE);
    let error = lock.run(async |guard| export(guard)).await.expect_err("nothing renews the lease");
    assert_eq!(error.kind(), ErrorKind::Lost);
    println!("the work blocked the only worker: the lock was lost");
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn block_beside_the_keeper_thread() -> Result<()> {
    let locks = Connector::new("memory:").with_options(Options::new().with_keeper_thread()).connect().await?;
    locks.lock("report/3")?.with_lease(LEASE).run(async |guard| export(guard)).await??;
    println!("the work blocked the only worker, but the keeper had its own thread: the lock was held");
    Ok(())
}

fn without_async() -> Result<()> {
    let locks = Connector::new("memory:").connect_blocking()?;
    locks.lock("report/4")?.with_lease(LEASE).run(|guard| {
        sleep(BLOCKED);
        guard.check()?;
        println!("blocking locks have their own thread: the lock is still held");
        Ok(())
    })?
}
