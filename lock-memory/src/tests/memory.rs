use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use lock_core::backend::{Backend, Stop, Undone};
use lock_core::{Effect, Release};
use lock_testkit::support::{acquire, fixed_claim};

use crate::Memory;

const LONG: Duration = Duration::from_secs(30);

/// Polls `future` once; it must not be ready.
fn start<F: Future>(future: std::pin::Pin<&mut F>) {
    assert!(future.poll(&mut Context::from_waker(Waker::noop())).is_pending());
}

#[tokio::test(start_paused = true)]
async fn a_waiter_gets_the_lock_in_the_millisecond_in_which_the_lease_ends() {
    let memory = Memory::new();
    let held = acquire(&memory, &fixed_claim("a", Duration::from_millis(12_345))).await;
    let grant = memory.acquire(&fixed_claim("a", LONG), &Stop::new()).await.unwrap().unwrap();
    assert_eq!(grant.sent_at.saturating_duration_since(held.sent_at), Duration::from_millis(12_345));
    assert_eq!(memory.release(&held).await.unwrap(), Release::NotHeld);
}

#[tokio::test(start_paused = true)]
async fn a_stopped_wait_returns_a_grant_that_has_arrived() {
    let memory = Memory::new();
    let held = acquire(&memory, &fixed_claim("a", LONG)).await;
    let (waiting, stop) = (fixed_claim("a", LONG), Stop::new());
    let mut wait = pin!(memory.acquire(&waiting, &stop));
    start(wait.as_mut());
    stop.fire();
    assert_eq!(memory.release(&held).await.unwrap(), Release::Released);
    let grant = wait.await.unwrap().expect("the lock was handed over before the wait ended");
    assert_eq!(memory.release(&grant).await.unwrap(), Release::Released);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_wait_releases_the_grant_that_it_has_received() {
    let memory = Memory::new();
    let held = acquire(&memory, &fixed_claim("a", LONG)).await;
    let (first, second, stop) = (fixed_claim("a", LONG), fixed_claim("a", LONG), Stop::new());
    let mut next = pin!(memory.acquire(&second, &stop));
    {
        let mut dropped = pin!(memory.acquire(&first, &stop));
        start(dropped.as_mut());
        start(next.as_mut());
        assert_eq!(memory.release(&held).await.unwrap(), Release::Released);
        assert_eq!(memory.inspect(&first.key).await.unwrap().waiters, Some(1));
    }
    assert_eq!(next.await.unwrap().unwrap().claim.id, second.id);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_wait_leaves_the_queue() {
    let memory = Memory::new();
    let held = acquire(&memory, &fixed_claim("a", LONG)).await;
    {
        let (waiting, stop) = (fixed_claim("a", LONG), Stop::new());
        let mut wait = pin!(memory.acquire(&waiting, &stop));
        start(wait.as_mut());
        assert!(stop.is_waiting());
        assert_eq!(memory.inspect(&waiting.key).await.unwrap().waiters, Some(1));
    }
    assert_eq!(memory.inspect(&held.claim.key).await.unwrap().waiters, Some(0));
    assert_eq!(memory.release(&held).await.unwrap(), Release::Released);
    assert_eq!(format!("{memory:?}"), "Memory { keys: 0 }");
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_claim_stops_waiting() {
    let memory = Memory::new();
    let held = acquire(&memory, &fixed_claim("a", LONG)).await;
    let (waiting, stop) = (fixed_claim("a", LONG), Stop::new());
    let mut wait = pin!(memory.acquire(&waiting, &stop));
    start(wait.as_mut());
    assert_eq!(memory.abandon(&waiting).await.unwrap(), Undone::Settled);
    assert_eq!(wait.await.unwrap_err().effect(), Effect::None);
    assert_eq!(memory.release(&held).await.unwrap(), Release::Released);
    assert_eq!(memory.table().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn ten_thousand_released_locks_leave_no_entries() {
    let memory = Memory::new();
    for name in 0..10_000 {
        let held = acquire(&memory, &fixed_claim(&name.to_string(), LONG)).await;
        let (waiting, stop) = (fixed_claim(&name.to_string(), LONG), Stop::new());
        let mut wait = pin!(memory.acquire(&waiting, &stop));
        start(wait.as_mut());
        assert_eq!(memory.release(&held).await.unwrap(), Release::Released);
    }
    assert_eq!(memory.table().len(), 0);
}
