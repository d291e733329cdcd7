//! Waiters of one key: they are rarely polled while they wait, and no waiter blocks the others.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Renew, Stop};
use lock_core::{Moment, Release};
use lock_memory::Memory;
use lock_testkit::support::{TEST_LIMIT, acquire, eventually, fixed_claim};
use tokio::task::JoinHandle;

const SECOND: Duration = Duration::from_secs(1);

/// Waits for the lock, and counts how often the wait is polled.
async fn wait(memory: Memory, claim: Claim, polls: Arc<AtomicUsize>) -> Grant {
    let stop = Stop::new();
    let mut wait = pin!(memory.acquire(&claim, &stop));
    let counted = poll_fn(|context| {
        polls.fetch_add(1, Ordering::Relaxed);
        wait.as_mut().poll(context)
    });
    counted.await.expect("memory does not fail").expect("the stop was not fired")
}

/// Starts this number of waiters with different owners. They are in the queue in the order of the returned handles.
async fn start_waiters(memory: &Memory, count: usize, polls: &Arc<AtomicUsize>) -> Vec<JoinHandle<Grant>> {
    let start = |_| tokio::spawn(wait(memory.clone(), fixed_claim("a", SECOND * 60), Arc::clone(polls)));
    let waiters = (0..count).map(start).collect();
    let key = fixed_claim("a", SECOND).key;
    eventually("all waiters are in the queue", async || {
        memory.inspect(&key).await.expect("memory does not fail").waiters == u64::try_from(count).ok()
    })
    .await;
    waiters
}

/// Polls a wait once; it must not be ready.
fn start<F: Future>(wait: Pin<&mut F>) {
    assert!(wait.poll(&mut Context::from_waker(Waker::noop())).is_pending());
}

/// The first waiter checks the clock once a second; the others sleep.
#[tokio::test(start_paused = true)]
async fn only_the_first_of_a_thousand_idle_waiters_is_polled() {
    let (memory, polls) = (Memory::new(), Arc::new(AtomicUsize::new(0)));
    let held = acquire(&memory, &fixed_claim("a", SECOND * 60)).await;
    let waiters = start_waiters(&memory, 1_000, &polls).await;
    let before = polls.load(Ordering::Relaxed);
    for _ in 0..9 {
        tokio::time::sleep(SECOND).await;
        // A renewal does not wake a waiter either.
        memory.renew(&[Renew::new(&held, SECOND * 60)]).await.remove(0).unwrap();
    }
    let idle = polls.load(Ordering::Relaxed) - before;
    assert!(idle <= 10, "{idle} polls in nine idle seconds");
    drop(waiters);
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_wakes_the_next_holder_and_the_one_behind_it() {
    let (memory, polls) = (Memory::new(), Arc::new(AtomicUsize::new(0)));
    let mut held = acquire(&memory, &fixed_claim("a", SECOND * 60)).await;
    let waiters = start_waiters(&memory, 1_000, &polls).await;
    let before = polls.load(Ordering::Relaxed);
    for next in waiters {
        assert_eq!(memory.release(&held).await.unwrap(), Release::Released);
        held = next.await.unwrap();
    }
    let woken = polls.load(Ordering::Relaxed) - before;
    assert!(woken <= 3_000, "{woken} polls in a thousand hand-overs");
    assert_eq!(memory.release(&held).await.unwrap(), Release::Released);
    assert_eq!(format!("{memory:?}"), "Memory { keys: 0 }");
}

/// After the owner has released its claim with the long ttl, the lock ends with the short one.
#[tokio::test(start_paused = true)]
async fn waiters_notice_that_the_hold_ends_earlier() {
    let memory = Memory::new();
    let long = acquire(&memory, &fixed_claim("a", SECOND * 60)).await;
    let mut again = fixed_claim("a", SECOND / 2);
    again.owner = long.claim.owner;
    let short = acquire(&memory, &again).await;
    let waiters = start_waiters(&memory, 2, &Arc::default()).await;
    assert_eq!(memory.release(&long).await.unwrap(), Release::Released);
    let [first, _second] = <[_; 2]>::try_from(waiters).unwrap();
    let grant = first.await.unwrap();
    assert_eq!(grant.sent_at.saturating_duration_since(short.sent_at), SECOND / 2);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_becomes_the_first_notices_the_end_of_the_lease() {
    let (memory, polls) = (Memory::new(), Arc::default());
    let held = acquire(&memory, &fixed_claim("a", SECOND * 3)).await;
    let [first, second, third] = <[_; 3]>::try_from(start_waiters(&memory, 3, &polls).await).unwrap();
    first.abort();
    second.abort();
    let grant = third.await.unwrap();
    assert_eq!(grant.sent_at.saturating_duration_since(held.sent_at), SECOND * 3);
}

/// The first waiter is a future that is no longer polled. It gets the lock, which then ends with its lease.
#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_not_polled_does_not_block_the_others() {
    let memory = Memory::new();
    let held = acquire(&memory, &fixed_claim("a", SECOND)).await;
    let (idle, stop) = (fixed_claim("a", SECOND), Stop::new());
    let mut idle = pin!(memory.acquire(&idle, &stop));
    start(idle.as_mut());
    let behind = tokio::spawn(wait(memory.clone(), fixed_claim("a", SECOND), Arc::default()));
    let grant =
        tokio::time::timeout(SECOND * 30, behind).await.expect("the idle waiter does not block the other").unwrap();
    assert!(grant.sent_at.saturating_duration_since(held.sent_at) >= SECOND * 2);
}

/// Two runtimes wait for one key, and the runtime of the first waiter ends.
#[test]
fn a_runtime_that_ends_with_the_first_waiter_does_not_block_the_others() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let (memory, ending, lasting) = (Memory::new(), runtime(), runtime());
    let held = lasting.block_on(acquire(&memory, &fixed_claim("a", TEST_LIMIT)));
    ending.block_on(start_waiters(&memory, 1, &Arc::default()));
    lasting.block_on(async {
        let next = tokio::spawn(wait(memory.clone(), fixed_claim("a", TEST_LIMIT), Arc::default()));
        tokio::task::yield_now().await;
        // The lease becomes short only now, when both wait.
        let held = memory.renew(&[Renew::last(&held, SECOND / 5)]).await.remove(0).unwrap();
        ending.shutdown_background();
        let grant =
            tokio::time::timeout(SECOND * 5, next).await.expect("the ended runtime leaves no queue entry").unwrap();
        assert!(Moment::now() >= held.sent_at.saturating_add(held.ttl));
        assert_eq!(memory.release(&grant).await.unwrap(), Release::Released);
    });
    assert_eq!(format!("{memory:?}"), "Memory { keys: 0 }");
}
