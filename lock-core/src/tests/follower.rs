use tokio::time::timeout;

use super::store::{Step, Store};
use super::{TTL, locks, ms, since};
use crate::{ErrorKind, Follower, Moment};

async fn next(follower: &mut Follower) -> (String, bool, Option<u64>) {
    let seen = timeout(TTL * 10, follower.changed()).await.expect("a change is reported").unwrap();
    (seen.key.to_string(), seen.state.held, seen.state.fencing_token.map(crate::FencingToken::value))
}

#[tokio::test(start_paused = true)]
async fn it_reports_each_holder_once_and_only_reads() {
    let store = Store::new();
    let lock = locks(&store).lock("a").unwrap();
    let mut follower = locks(&store).lock("a").unwrap().follow();
    assert_eq!(next(&mut follower).await, ("a".into(), false, None));
    assert_eq!(store.operations(), ["inspect"]);

    // The second grant follows the first between two readings.
    for _ in 0..2 {
        let guard = lock.acquire().await.unwrap();
        assert_eq!(next(&mut follower).await, ("a".into(), true, Some(guard.fencing_token().unwrap().value())));
        assert!(timeout(ms(4_500), follower.changed()).await.is_err(), "a renewal is no change");
        guard.release().await.unwrap();
    }
    assert_eq!(next(&mut follower).await, ("a".into(), false, None));
}

#[tokio::test(start_paused = true)]
async fn after_an_error_it_pauses_and_reports_the_state_again() {
    let store = Store::new();
    let mut follower = locks(&store).lock("a").unwrap().follow().with_interval(ms(300));
    next(&mut follower).await;
    store.script("inspect", [Step::RequestLost(ms(2_000))]);
    assert_eq!(follower.changed().await.unwrap_err().kind(), ErrorKind::Unavailable);
    let failed = Moment::now();
    assert_eq!(next(&mut follower).await, ("a".into(), false, None));
    assert_eq!(since(failed), ms(300));
}

#[tokio::test(start_paused = true)]
async fn only_costly_readings_lengthen_the_pause_and_a_stall_does_not() {
    let pauses = async |is_prefix: bool, readings: [u64; 3]| {
        let (store, mut pauses) = (Store::new(), Vec::new());
        store.seize("a", TTL * 999);
        store.script("inspect", readings.map(|took| Step::Slow(ms(0), ms(took))));
        let mut follower = if is_prefix {
            Follower::of_prefix(std::sync::Arc::new(store.clone()), "")
        } else {
            locks(&store).lock("a").unwrap().follow()
        };
        follower.read().await.unwrap();
        for _ in readings {
            let read = Moment::now();
            follower.read().await.unwrap();
            pauses.push(store.calls("inspect").last().unwrap().at.saturating_duration_since(read).as_secs());
        }
        pauses
    };
    assert_eq!(pauses(true, [400; 3]).await, [1, 4, 4]);
    assert_eq!(pauses(true, [7_000, 1, 7_000]).await, [1; 3]);
    assert_eq!(pauses(false, [3_000; 3]).await, [1; 3]);
}

#[tokio::test(start_paused = true)]
async fn below_a_prefix_a_released_lock_is_reported_once() {
    let store = Store::new();
    let locks = locks(&store);
    let _b = locks.lock("b").unwrap().acquire().await.unwrap();
    let a = locks.lock("a").unwrap().acquire().await.unwrap();
    let mut follower = Follower::of_prefix(std::sync::Arc::clone(locks.backend()), "");
    assert_eq!([next(&mut follower).await.0, next(&mut follower).await.0], ["a", "b"]);
    a.release().await.unwrap();
    assert_eq!(next(&mut follower).await, ("a".into(), false, None));
    assert_eq!(Vec::from_iter(follower.read().await.unwrap().iter().map(|seen| seen.key.as_str())), ["b"]);
}
