use std::time::Duration;

use lock_core::backend::Backend as _;
use lock_core::{ErrorKind, Locks, LossReason};
use tokio::time::sleep;

use crate::Memory;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_short_outage_fails_each_request_but_holder_and_waiter_outlast_it() {
    let store = Memory::new();
    let lock = || Locks::new(store.clone()).lock("job").unwrap();
    let (guard, next) = (lock().acquire().await.unwrap(), lock());
    let waiter = tokio::spawn(async move { next.acquire().await });
    sleep(9 * SECOND).await;

    store.set_outage(true);
    for error in [
        lock().try_acquire().await.err(),
        store.release(guard.grant()).await.err(),
        store.abandon(&guard.grant().claim).await.err(),
        store.inspect(guard.key()).await.err(),
        store.list("").await.err(),
        store.force_release(guard.key()).await.err(),
    ] {
        assert_eq!(error.map(|error| error.kind()), Some(ErrorKind::Unavailable));
    }
    sleep(3 * SECOND).await;
    store.set_outage(false);
    sleep(60 * SECOND).await;
    assert!(guard.is_held() && !waiter.is_finished());
    guard.release().await.unwrap();
    assert!(waiter.await.unwrap().unwrap().is_held());
}

#[tokio::test(start_paused = true)]
async fn a_long_outage_ends_the_lease_and_every_wait() {
    let store = Memory::new();
    let lock = || Locks::new(store.clone()).lock("job").unwrap();
    let guard = lock().acquire().await.unwrap();
    let waiters = [lock(), lock()].map(|next| tokio::spawn(async move { next.acquire_within(SECOND / 2).await }));
    sleep(SECOND / 4).await;

    store.set_outage(true);
    for waiter in waiters {
        assert_eq!(waiter.await.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
    }
    assert_eq!(guard.lost().await, LossReason::Expired);
    store.set_outage(false);
    assert!(lock().acquire().await.unwrap().fencing_token() > guard.fencing_token());
}
