use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::store::Store;
use super::{ms, pass};
use crate::{Effect, Error, ErrorKind, Lazy, Locks, Options, Owner};

/// Creates a `Lazy` whose `connect` succeeds at the attempt with this number. Each attempt takes a second.
fn connects_at(number: usize, store: &Store) -> (Lazy, Arc<AtomicUsize>) {
    let (attempts, store) = (Arc::new(AtomicUsize::new(0)), store.clone());
    let counter = Arc::clone(&attempts);
    let lazy = Lazy::new(move || {
        let (store, attempt) = (store.clone(), counter.fetch_add(1, Ordering::Relaxed) + 1);
        async move {
            pass(ms(1_000)).await;
            let refused =
                || Error::new(ErrorKind::Unavailable, Effect::None, "scripted", "connect", "refused; start it");
            if attempt < number { Err(refused()) } else { Ok(store) }
        }
    });
    (lazy, attempts)
}

#[tokio::test(start_paused = true)]
async fn calls_share_an_attempt_to_connect_and_its_error() {
    let store = Store::new();
    let (lazy, attempts) = connects_at(2, &store);
    let locks = Locks::new(lazy);
    let start = crate::Moment::now();
    let tries = (0..8).map(|number| {
        let lock = locks.lock(format!("orders/{number}")).unwrap();
        async move { lock.try_acquire().await.unwrap_err() }
    });
    for (number, error) in futures_util::future::join_all(tries).await.into_iter().enumerate() {
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
        assert_eq!(error.to_string(), format!("scripted: connect `orders/{number}`: refused; start it"));
    }
    assert_eq!((attempts.load(Ordering::Relaxed), super::since(start)), (1, ms(1_000)));

    let guard = locks.lock("a").unwrap().acquire().await.unwrap();
    locks.lock("b").unwrap().acquire().await.unwrap().release().await.unwrap();
    assert_eq!(attempts.load(Ordering::Relaxed), 2);
    assert_eq!(locks.backend().guarantees(), super::locks(&store).backend().guarantees());
    guard.release().await.unwrap();
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_acquisition_retries_to_connect_within_its_timeouts() {
    let store = Store::new();
    let locks = Locks::with_options(connects_at(3, &store).0, Options::new().with_unavailable_after(ms(10_000)));
    drop(locks.lock("a").unwrap().acquire().await.unwrap());

    let locks = Locks::new(connects_at(usize::MAX, &store).0);
    let error = locks.lock("a").unwrap().acquire_within(ms(2_500)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.to_string().contains("still failing after 2.5s: refused"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_before_the_first_connection_ends() {
    let store = Store::new();
    let (lazy, attempts) = connects_at(1, &store);
    let locks = Locks::new(lazy);
    locks.shutdown().await.unwrap();
    let owner = Owner::random();
    let refused = locks.lock("a").unwrap().with_owner(&owner).acquire().await.unwrap_err();
    assert_eq!((refused.kind(), attempts.load(Ordering::Relaxed)), (ErrorKind::ShutDown, 0));
}

#[tokio::test(start_paused = true)]
async fn an_unsupported_owner_is_refused_from_the_first_grant_on() {
    let store = Store::new().with_guarantees(|guarantees| guarantees.reentrant = false);
    let locks = Locks::new(connects_at(1, &store).0);
    let lock = locks.lock("a").unwrap().with_owner(&Owner::random());
    for _ in 0..2 {
        assert_eq!(lock.try_acquire().await.unwrap_err().kind(), ErrorKind::Unsupported);
    }
    locks.shutdown().await.unwrap();
    assert!(store.is_empty());
}

/// No request of the claim was sent, whatever the error's effect says, so there is nothing to undo.
#[tokio::test(start_paused = true)]
async fn an_attempt_that_fails_or_panics_leaves_nothing_to_undo() {
    let failing = Lazy::new(|| async {
        Err::<Store, _>(Error::new(ErrorKind::Unavailable, Effect::Unknown, "scripted", "connect", "no answer"))
    });
    async fn panics() -> crate::Result<Store> {
        panic!("no configuration")
    }
    for (lazy, kind) in [(failing, ErrorKind::Unavailable), (Lazy::new(panics), ErrorKind::Backend)] {
        let locks = Locks::new(lazy);
        let error = locks.lock("a").unwrap().try_acquire().await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (kind, Effect::None), "{error}");
        assert!(locks.handle.driver.is_idle());
    }
}
