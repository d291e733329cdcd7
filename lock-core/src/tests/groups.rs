//! Many readers or permits of one process.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::task::JoinSet;

use super::store::{Step, Store};
use super::{TTL, locks, ms, pass, since};
use crate::{ErrorKind, Lock, LockGuard, Mode, Moment, Result};

const ROUND_TRIP: Duration = ms(10);

fn distant_store() -> Store {
    let store = Store::new().with_modes();
    store.always("acquire", Step::Slow(ROUND_TRIP / 2, ROUND_TRIP / 2));
    store
}

fn permit(of: usize) -> Mode {
    Mode::permit(of).unwrap()
}

fn tasks(lock: &Lock, modes: &[Mode], limit: Duration) -> JoinSet<Result<LockGuard>> {
    let locks = modes.iter().map(|mode| lock.clone().with_mode(*mode));
    locks.map(|lock| async move { lock.acquire_within(limit).await }).collect()
}

#[tokio::test(start_paused = true)]
async fn five_hundred_that_fit_enter_a_free_key_within_five_round_trips() {
    for pair in [[Mode::Shared; 2], [permit(500); 2], [Mode::Shared, permit(1_000)]] {
        let (store, start) = (distant_store(), Moment::now());
        let guards = tasks(&locks(&store).lock("k").unwrap(), &pair.repeat(250), TTL * 9).join_all().await;
        assert!(guards.iter().all(Result::is_ok) && since(start) <= ROUND_TRIP * 5, "{pair:?}: {:?}", since(start));
        assert!(store.most_in_flight("acquire") <= 256);
    }
}

#[tokio::test(start_paused = true)]
async fn a_semaphore_that_fills_up_gets_few_waiters() {
    for (elsewhere, most) in [(0, 1), (49, 2), (50, 1)] {
        let store = distant_store();
        let lock = || locks(&store).lock("k").unwrap();
        let _others = tasks(&lock(), &vec![permit(50); elsewhere], TTL).join_all().await;
        let _ours = tasks(&lock(), &[permit(50); 200], TTL * 9);
        pass(ROUND_TRIP * 20).await;
        assert_eq!(store.waiting(), most, "{elsewhere} permits elsewhere");
    }
}

#[tokio::test(start_paused = true)]
async fn readers_do_not_overtake_a_small_permit_or_a_writer() {
    for first in [permit(2), Mode::Exclusive] {
        let store = distant_store();
        store.script("acquire", [Step::Slow(ROUND_TRIP * 5, ms(0))]);
        let modes = [first, Mode::Shared, Mode::Shared, Mode::Shared];
        let guards = tasks(&locks(&store).lock("k").unwrap(), &modes, TTL).join_all().await;
        assert!(guards.iter().flatten().any(|guard| guard.grant().claim.mode == first), "{first}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_that_ends_on_the_way_into_a_free_key_blames_no_other_client() {
    for (size, says) in [(1_000, "other tasks of this process"), (1, "this process holds")] {
        let lock = locks(&distant_store()).lock("k").unwrap();
        let mut guards = tasks(&lock, &[permit(size); 100], ROUND_TRIP * 5 / 2).join_all().await;
        let error = guards.pop().unwrap().unwrap_err();
        assert!(error.kind() == ErrorKind::TimedOut && error.to_string().contains(says), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_keeps_no_outage_alive() {
    let store = distant_store();
    let lock = locks(&store).semaphore("k", 50).unwrap();
    let _holder = lock.acquire().await.unwrap();
    store.script("acquire", [Step::Refused]);
    lock.acquire_within(ms(1)).await.unwrap_err();
    pass(TTL * 7).await;
    assert!(join_all((0..20).map(|_| lock.acquire())).await.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn the_outage_of_a_reader_that_has_given_up_does_not_end_the_writers_behind_it() {
    let store = Store::new().with_modes();
    store.seize("k", TTL * 60);
    let write = locks(&store).lock("k").unwrap();
    let read = write.clone().shared();
    let hiccup = async {
        pass(ms(90)).await;
        store.script("acquire", [Step::Refused]);
        // This wakes the reader and the first writer.
        store.clear("another");
    };
    let writer = || write.run(async |_| ());
    let (reader, first, second, ()) = tokio::join!(biased; read.acquire_within(ms(100)), writer(), writer(), hiccup);
    assert_eq!(reader.unwrap_err().kind(), ErrorKind::Unavailable);
    first.and(second).unwrap();
}
