//! How much memory `Locks` needs for each lock. The backend of this test answers at once and keeps nothing.

use std::time::Duration;

use allocation_counter::{AllocationInfo, measure};
use lock_core::{Lock, Locks};
use lock_testkit::Immediate;
use tokio::runtime::{Builder, Runtime};

/// Creates locks on a runtime with virtual time, and uses them once, so that the keeper exists.
fn locks(count: usize) -> (Runtime, Vec<Lock>) {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    let locks = Locks::new(Immediate);
    let all: Vec<_> = (0..count).map(|name| locks.lock(name.to_string()).expect("a valid key")).collect();
    let first = async { all[0].acquire().await?.release().await };
    runtime.block_on(first).expect("the store grants every claim");
    (runtime, all)
}

fn measured(runtime: &Runtime, work: impl AsyncFnOnce()) -> AllocationInfo {
    measure(|| runtime.block_on(work()))
}

#[test]
fn an_acquire_and_a_release_need_six_allocations() {
    const PAIRS: usize = 100;

    let (runtime, locks) = locks(1);
    let work = async || {
        for _ in 0..PAIRS {
            locks[0].acquire().await.unwrap().release().await.unwrap();
        }
    };
    let info = measured(&runtime, work);
    assert!(info.count_total <= 6 * PAIRS as u64, "{info:?}");
    assert_eq!(info.count_current, 0, "{info:?}");
}

#[test]
fn a_held_lease_needs_at_most_600_bytes() {
    /// Almost as many as fit into the hash tables before they grow.
    const LEASES: usize = 13_000;

    let (runtime, locks) = locks(LEASES);
    let mut guards = Vec::with_capacity(LEASES);
    let work = async || {
        for lock in &locks {
            guards.push(lock.acquire().await.unwrap());
        }
        // Until each lease was renewed.
        tokio::time::sleep(Duration::from_secs(30)).await;
    };
    let info = measured(&runtime, work);
    let bytes = info.bytes_current / LEASES as i64;
    assert!(bytes <= 600, "{bytes} bytes: {info:?}");
    assert!(guards.iter().all(lock_core::LockGuard::is_held));
}
