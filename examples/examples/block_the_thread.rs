//! My work blocks its thread, or has no async. Is my lease still renewed?
//!
//! Only if another worker thread of the runtime is free, because the keeper is a task like any other. If your program
//! may block all of them, give the keeper its own runtime with `Options::with_keeper_on`. A lease that was not renewed
//! in time is lost, and the guard reports this even after a blocked thread.
//!
//! A program without async needs no runtime of its own: `lock_core::blocking` renews its leases on a background thread.

use std::thread::sleep;
use std::time::Duration;

use lock_core::{Lease, Locks, Options, Result, blocking};
use lock_memory::Memory;
use tokio::runtime::{Builder, Runtime};

/// Longer than the lease.
const BLOCKED: Duration = Duration::from_millis(3_200);

fn main() -> Result<()> {
    let lease = Lease::renewed(Duration::from_secs(3));
    let only = Builder::new_current_thread().enable_all().build().expect("the runtime can be created");

    only.block_on(async {
        let locks = Locks::new(Memory::new());
        let guard = locks.lock("report")?.with_lease(lease).acquire().await?;
        sleep(BLOCKED);
        assert!(!guard.is_held());
        println!(
            "the work blocked the only thread, also for the keeper: the lease was not renewed, and the lock is lost"
        );
        Ok(())
    })?;

    let keepers = Runtime::new().expect("the runtime can be created");
    only.block_on(async {
        let options = Options::new().with_keeper_on(keepers.handle().clone());
        let locks = Locks::with_options(Memory::new(), options);
        let guard = locks.lock("report")?.with_lease(lease).acquire().await?;
        sleep(BLOCKED);
        assert!(guard.is_held());
        println!("the keeper has its own runtime: it renewed the lease, and the lock is still held");
        Ok(())
    })?;

    let locks = blocking::Locks::connect(async { Ok(Memory::new()) })?;
    locks.lock("report")?.with_lease(lease).run(|guard| {
        sleep(BLOCKED);
        // Nothing can cancel this work, so it asks before each effect.
        guard.check()?;
        println!("blocking locks have their own thread: the lock is still held");
        Ok(())
    })?
}
