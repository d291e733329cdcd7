use std::cell::Cell;
use std::future::pending;

use super::store::{Step, Store};
use super::{TTL, locks, pass};
use crate::ErrorKind;

/// Another client holds the lock for a second. Before that ends, the store begins to send unknown errors.
async fn fail_after_first_answer(store: &Store, seconds: u32) {
    store.seize("a", TTL);
    pass(TTL / 2).await;
    store.always("acquire", Step::UnknownError);
    pass(TTL * seconds).await;
    store.always("acquire", Step::Answer);
}

#[tokio::test(start_paused = true)]
async fn one_ends_a_call_whose_requests_have_never_worked() {
    let store = Store::new();
    let lock = locks(&store).lock("a").unwrap();
    store.script("acquire", [Step::UnknownError]);
    assert_eq!(lock.acquire().await.unwrap_err().kind(), ErrorKind::Backend);
    store.script("acquire", [Step::Refused; 20].into_iter().chain([Step::UnknownError]));
    assert_eq!(lock.elect(async |_| ()).await.unwrap_err().kind(), ErrorKind::Backend);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_takes_them_for_an_outage() {
    for (seconds, expected) in [(3, Ok(())), (8, Err(ErrorKind::Unavailable))] {
        let store = Store::new();
        let lock = locks(&store).lock("a").unwrap();
        let ((), ran) = tokio::join!(fail_after_first_answer(&store, seconds), lock.run(async |_| ()));
        assert_eq!(ran.map_err(|error| error.kind()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn so_does_a_task_that_has_waited_behind_a_holder_of_its_process() {
    let store = Store::new();
    let lock = locks(&store).lock("a").unwrap();
    store.script("acquire", [Step::Answer, Step::UnknownError]);
    tokio::try_join!(lock.run(async |_| pass(TTL).await), lock.run(async |_| ())).unwrap();
    assert_eq!(store.calls("acquire").len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_standby_and_a_former_leader_wait_them_out() {
    let store = Store::new();
    let lock = locks(&store).lock("a").unwrap();
    tokio::join!(fail_after_first_answer(&store, 600), lock.elect(async |_| ())).1.unwrap();

    let terms = Cell::new(0);
    let lead = async |_: &_| {
        if terms.replace(terms.get() + 1) == 0 {
            store.always("renew", Step::UnknownError);
            store.script("acquire", [Step::UnknownError; 100]);
            pending::<()>().await;
        }
    };
    lock.elect(lead).await.unwrap();
    assert_eq!(terms.get(), 2);
}
