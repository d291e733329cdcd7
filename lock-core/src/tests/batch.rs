//! Calls that share a request. The store of these tests doubles numbers.

use std::future::{pending, ready};
use std::pin::pin;
use std::sync::Mutex;
use std::task::Poll;

use futures_util::future::join_all;
use futures_util::poll;
use tokio::sync::Semaphore;

use crate::backend::batch::{Batches, Outcome};

#[derive(Default)]
struct Store {
    batches: Batches<Vec<usize>, usize>,
    requests: Mutex<Vec<Vec<usize>>>,
}

impl Store {
    async fn double(&self, number: usize, bytes: usize, turn: impl Future<Output = bool> + Send) -> Option<usize> {
        let send = |numbers: Vec<usize>, ()| {
            self.requests.lock().unwrap().push(numbers.clone());
            ready(numbers.iter().map(|number| number * 2).collect())
        };
        let turn = async { turn.await.then_some(()).ok_or(()) };
        match self.batches.enter().in_turn(bytes, |numbers| numbers.push(number), turn, send).await.ok()? {
            Outcome::Answered(answer) => Some(answer),
            Outcome::Alone(()) => send(vec![number], ()).into_inner().pop(),
        }
    }

    fn requests(&self) -> Vec<Vec<usize>> {
        self.requests.lock().unwrap().clone()
    }
}

#[tokio::test]
async fn a_lone_call_is_sent_at_its_first_poll() {
    let store = Store::default();
    for number in [1, 2] {
        assert!(poll!(pin!(store.double(number, 1, ready(true)))).is_ready());
    }
    assert_eq!(store.requests(), [[1], [2]]);
}

#[tokio::test]
async fn a_batch_is_limited_in_calls_and_in_bytes() {
    for (calls, bytes, sizes) in [(129, 1, &[64, 64, 1][..]), (9, 16 * 1024, &[4, 4, 1]), (2, usize::MAX, &[1, 1])] {
        let store = Store::default();
        let _another = store.batches.enter();
        let mut all = Vec::from_iter((0..calls).map(|number| Box::pin(store.double(number, bytes, ready(true)))));
        for call in &mut all {
            assert!(poll!(call).is_pending());
        }
        assert_eq!(join_all(all).await, Vec::from_iter((0..calls).map(|number| Some(number * 2))));
        assert_eq!(Vec::from_iter(store.requests().iter().map(Vec::len)), sizes);
    }
}

#[tokio::test]
async fn a_batch_stays_open_until_one_member_has_its_turn() {
    let (store, turns) = (Store::default(), Semaphore::new(0));
    let _another = store.batches.enter();
    let mut early = pin!(store.double(1, 1, pending()));
    let mut late = pin!(store.double(2, 1, async { turns.acquire().await.is_ok() }));
    for _ in 0..3 {
        assert!(poll!(&mut early).is_pending());
    }
    assert!(poll!(&mut late).is_pending());
    turns.add_permits(1);
    // The first member is not polled, and delays no other.
    assert_eq!(late.await, Some(4));
    assert_eq!(poll!(early), Poll::Ready(Some(2)));
    assert_eq!(store.requests(), [[1, 2]]);
}

#[tokio::test]
async fn a_call_that_is_dropped_or_gets_no_turn_is_not_sent() {
    for is_dropped in [true, false] {
        let store = Store::default();
        let _another = store.batches.enter();
        let mut calls = [1, 2, 3].map(|number| Box::pin(store.double(number, 1, ready(number > 1))));
        for call in &mut calls {
            assert!(poll!(call).is_pending());
        }
        let [first, others @ ..] = calls;
        if is_dropped {
            drop(first);
        } else {
            assert_eq!(first.await, None);
        }
        assert_eq!(join_all(others).await, [Some(4), Some(6)]);
        assert_eq!(store.requests(), [[2, 3]]);
    }
}

#[tokio::test]
async fn a_member_gives_up_its_place_in_the_queue_of_turns_when_the_batch_is_sent() {
    let (batches, turns) = (Batches::<Vec<()>, ()>::default(), Semaphore::new(0));
    let _another = batches.enter();
    let call = async || batches.enter().in_turn(1, |all| all.push(()), turns.acquire(), |_, _| pending()).await.is_ok();
    let mut calls = [Box::pin(call()), Box::pin(call())];
    for added in [0, 0, 1] {
        turns.add_permits(added);
        for call in &mut calls {
            assert!(poll!(call).is_pending());
        }
    }
    assert_eq!(turns.available_permits(), 1);
}
