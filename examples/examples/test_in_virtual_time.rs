//! How do I test my own code that uses locks?
//!
//! Use `Memory`, which follows every rule of the contract, and tokio's paused time. An hour then passes at once, and
//! leases are renewed, end and are lost as in real time. (With a real store use real time, because its server has its
//! own clock.)

use std::time::Duration;

use lock_any::{Lease, Locks, LossReason, Result};
use lock_memory::Memory;
use tokio::time::Instant;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    tokio::time::pause();
    let began = Instant::now();
    let real = std::time::Instant::now();
    let locks = Locks::new(Memory::new());

    let guard = locks.lock("renewed")?.acquire().await?;
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    assert!(guard.is_held(), "the lease was renewed for an hour");

    let guard = locks.lock("fixed")?.with_lease(Lease::fixed(Duration::from_secs(60))).acquire().await?;
    assert_eq!(guard.lost().await, LossReason::Expired);

    let virtual_time = began.elapsed();
    let real_time = real.elapsed();
    println!("{virtual_time:.0?} of virtual time have passed in {real_time:.0?}");
    Ok(())
}
