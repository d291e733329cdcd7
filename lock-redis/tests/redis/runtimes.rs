//! A connection works after its runtime has ended or stopped.

use std::sync::Arc;

use lock_core::Release;
use lock_core::backend::Stop;
use lock_testkit::support::{TEST_LIMIT, acquire, acquire_with_retries, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, SHORT_LIMIT, millis};
use crate::waiting::{assert_woken_by_push, subscribers};

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

#[test]
fn waiters_are_woken_by_push_after_the_runtime_of_the_connection_has_ended() {
    let fixture = Fixture::new();
    let (first, second) = (runtime(), runtime());
    let backend = first.block_on(fixture.token(TEST_LIMIT));
    // The first runtime also runs the owner of the subscriptions.
    first.block_on(assert_woken_by_push(&fixture, Arc::clone(&backend)));
    drop(first);
    second.block_on(assert_woken_by_push(&fixture, backend));
}

#[test]
fn a_waiter_is_subscribed_again_when_the_runtime_of_the_connection_ends() {
    let fixture = Fixture::new();
    let (first, second) = (runtime(), runtime());
    let backend = first.block_on(fixture.token(TEST_LIMIT));
    let holder = second.block_on(fixture.direct());
    let grant = second.block_on(acquire(&*holder, &fixed_claim("a", millis(60_000))));
    second.block_on(acquire(&*holder, &fixed_claim("b", millis(60_000))));
    let wait = |name: &'static str| {
        let backend = Arc::clone(&backend);
        async move {
            loop {
                // An attempt that was under way when the runtime ended fails. `Locks` also waits again.
                if let Ok(outcome) = backend.acquire(&fixed_claim(name, millis(5_000)), &Stop::new()).await {
                    break outcome;
                }
            }
        }
    };
    // The first waiter starts the owner of the subscriptions, so the owner ends with this runtime too.
    first.spawn(wait("b"));
    second.block_on(eventually("the first waiter is subscribed", async || subscribers(&fixture, "b") == 1));
    let waiter = second.spawn(wait("a"));
    second.block_on(eventually("the second waiter is subscribed", async || subscribers(&fixture, "a") == 1));

    drop(first);
    second.block_on(async {
        eventually("the old connection is closed", async || subscribers(&fixture, "b") == 0).await;
        eventually("the second waiter is subscribed on another connection", async || subscribers(&fixture, "a") == 1)
            .await;
        assert_eq!(holder.release(&grant).await.unwrap(), Release::Released);
        assert!(soon(waiter).await.unwrap().is_some());
    });
}

/// A thread runs its runtime for a moment only, and then does something else. Its attempt to connect is still under
/// way, but makes no progress.
#[test]
fn an_attempt_to_connect_on_a_stopped_runtime_does_not_block_others() {
    let fixture = Fixture::new();
    let (running, stopped) = (runtime(), tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap());
    let backend = running.block_on(fixture.token(SHORT_LIMIT));
    fixture.proxy.black_hole();
    fixture.proxy.cut_connections();
    let trying = stopped.spawn({
        let backend = Arc::clone(&backend);
        async move { backend.try_acquire(&fixed_claim("a", millis(5_000))).await }
    });
    stopped.block_on(async { tokio::time::sleep(millis(100)).await });
    fixture.proxy.heal();
    let grant = running.block_on(acquire_with_retries(&*backend, &fixed_claim("b", millis(30_000))));
    assert_eq!(running.block_on(backend.release(&grant)).unwrap(), Release::Released);
    drop(trying);
}

/// The runtime of the first waiter runs the owner of the subscriptions.
#[test]
fn a_new_waiter_is_subscribed_while_the_runtime_of_the_owner_is_stopped() {
    let fixture = Fixture::new();
    let (running, stopped) = (runtime(), tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap());
    let backend = running.block_on(fixture.token(SHORT_LIMIT));
    running.block_on(acquire_with_retries(&*backend, &fixed_claim("a", millis(600_000))));
    stopped.spawn({
        let backend = Arc::clone(&backend);
        async move { backend.acquire(&fixed_claim("a", millis(5_000)), &Stop::new()).await }
    });
    stopped.block_on(eventually("the first waiter is subscribed", async || subscribers(&fixture, "a") == 1));
    running.block_on(acquire_with_retries(&*backend, &fixed_claim("b", millis(600_000))));
    running.spawn({
        let backend = Arc::clone(&backend);
        async move { backend.acquire(&fixed_claim("b", millis(5_000)), &Stop::new()).await }
    });
    running.block_on(eventually("another owner has subscribed the second waiter", async || {
        subscribers(&fixture, "b") == 1
    }));
}
