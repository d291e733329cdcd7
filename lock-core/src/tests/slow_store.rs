use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use super::store::{Step, Store};
use super::{ms, pass, settle, since};
use crate::backend::RequestLimit;
use crate::{ErrorKind, Locks, Moment, Options};

const USUAL: Duration = ms(1_000);
const NEVER: u64 = 1_000_000;

/// Sends a request as a backend does. Fails with the seconds that it has waited.
async fn request(limit: &RequestLimit, delay: u64) -> Result<(), u64> {
    let mut reply = Box::pin(async move {
        pass(ms(delay)).await;
        Ok::<_, ()>(())
    });
    let sent_at = Moment::now();
    let Err(waited) = limit.timeout(USUAL, &mut reply).await else { return Ok(()) };
    assert_eq!(waited, since(sent_at));
    limit.await_late_reply(waited, async { reply.await.is_ok() });
    Err(waited.as_secs())
}

fn grown() -> RequestLimit {
    let limit = RequestLimit::new(USUAL, true);
    limit.note_delay(ms(2_500));
    assert_eq!(limit.grown(), Some(ms(6_000)));
    limit
}

#[tokio::test(start_paused = true)]
async fn a_late_reply_raises_the_timeout_also_of_a_request_in_flight() {
    let limit = RequestLimit::new(USUAL, true);
    assert_eq!([request(&limit, 2_500).await, request(&limit, 2_500).await], [Err(1); 2]);
    for _renewal in 0..10 {
        assert_eq!(request(&limit, 2_500).await, Ok(()));
        pass(ms(20_000)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn silence_and_a_timeout_that_the_user_has_set_change_nothing() {
    for (may_grow, delay) in [(true, NEVER), (true, 11_000), (false, 2_500)] {
        let limit = RequestLimit::new(USUAL, may_grow);
        for _ in 0..20 {
            limit.note_login(ms(delay));
            limit.note_delay(ms(delay));
            assert_eq!(request(&limit, delay).await, Err(1));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_falls_back_when_the_store_is_quick_or_silent_or_unused() {
    let limit = grown();
    assert_eq!([request(&limit, 1).await, request(&limit, 2_000).await, request(&limit, 1).await], [Ok(()); 3]);
    pass(ms(6_000)).await;
    assert_eq!(limit.grown(), None);

    let limit = grown();
    assert_eq!([request(&limit, NEVER).await, request(&limit, NEVER).await], [Err(6), Err(1)]);

    let limit = grown();
    pass(ms(60_000)).await;
    assert_eq!(limit.grown(), None);
}

#[tokio::test(start_paused = true)]
async fn the_timeout_follows_a_store_that_becomes_less_slow() {
    let limit = grown();
    for _ in 0..6 {
        assert_eq!(request(&limit, 1_100).await, Ok(()));
    }
    assert_eq!(limit.grown(), Some(ms(3_000)));
}

#[tokio::test(start_paused = true)]
async fn a_slow_login_counts_only_until_a_reply_is_quick() {
    for (first, second) in [(2_500, Ok(())), (1, Err(1))] {
        let limit = RequestLimit::new(USUAL, true);
        limit.note_login(ms(2_500));
        assert_eq!([request(&limit, first).await, request(&limit, 2_500).await], [Ok(()), second]);
    }
}

/// A new master of Redis first answers that it lacks the script.
#[tokio::test(start_paused = true)]
async fn a_late_refusal_does_not_count_as_a_quick_reply() {
    for (delay, next) in [(2_500, Ok(())), (1, Err(1))] {
        let limit = RequestLimit::new(USUAL, true);
        limit.note_login(ms(2_500));
        let refusal = async {
            pass(ms(delay)).await;
            Err::<(), _>("refused")
        };
        assert_eq!(limit.timeout(USUAL, refusal).await, Ok(Err("refused")));
        assert_eq!(request(&limit, 2_500).await, next);
    }
}

#[tokio::test(start_paused = true)]
async fn locks_of_different_ages_share_more_renewals_while_the_store_is_slow() {
    let store = Store::new();
    store.always("renew", Step::Slow(ms(0), ms(3_000)));
    let (locks, mut guards) = (Locks::new(store.clone()), Vec::new());
    for number in 0..8 {
        guards.push(locks.lock(number.to_string()).unwrap().acquire().await.unwrap());
        pass(ms(1_200)).await;
    }
    pass(ms(10_000)).await;
    store.grow_limit(ms(9_000));
    pass(ms(10_000)).await;
    let sizes: Vec<_> = store.calls("renew").iter().map(|call| call.batch).collect();
    assert_eq!(sizes, [1, 1, 1, 1, 1, 1, 1, 1, 1, 5, 8]);
}

#[tokio::test(start_paused = true)]
async fn a_late_renewal_costs_only_its_own_lock_if_renewals_cannot_share_a_request() {
    let store = Store::new().renewing_alone();
    store.script("renew", [Step::Slow(ms(0), ms(25_000))]);
    let (locks, mut guards) = (Locks::new(store.clone()), Vec::new());
    for key in ["a", "b", "c"] {
        guards.push(locks.lock(key).unwrap().acquire().await.unwrap());
    }
    pass(ms(40_000)).await;
    assert_eq!(guards.iter().filter(|guard| guard.is_held()).count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_tells_the_backend_when_its_answer_is_too_late() {
    let store = Store::new();
    let guard = Locks::new(store.clone()).lock("a").unwrap().acquire().await.unwrap();
    pass(ms(1_000)).await;
    for _renewal in 0..2 {
        let deadline = guard.deadline();
        pass(ms(10_000)).await;
        assert_eq!(store.renewal_deadline(), Some(deadline));
    }
}

#[tokio::test(start_paused = true)]
async fn few_late_replies_are_awaited_and_none_outlives_the_backend() {
    let (limit, connections) = (RequestLimit::new(USUAL, true), Arc::new(()));
    for _ in 0..100 {
        let connection = Arc::clone(&connections);
        limit.await_late_reply(USUAL, async move {
            let _open = connection;
            pending().await
        });
    }
    assert_eq!(Arc::strong_count(&connections), 9);
    drop(limit);
    settle().await;
    assert_eq!(Arc::strong_count(&connections), 1);
}

/// Two tasks acquire one lock. The first requests time out, and after 4 s the backend knows that the store is slow.
async fn acquire_twice(options: Options, then: Step) -> [Result<(), (ErrorKind, u64)>; 2] {
    let (store, start) = (Store::new(), Moment::now());
    store.script("acquire", [Step::RequestLost(USUAL); 3]);
    store.always("acquire", then);
    let lock = Locks::with_options(store.clone(), options).lock("a").unwrap();
    let run = async || lock.run(async |_| ()).await.map_err(|error| (error.kind(), since(start).as_secs()));
    let (first, second, ()) = tokio::join!(run(), run(), async {
        pass(ms(4_000)).await;
        store.grow_limit(ms(9_000));
    });
    [first, second]
}

#[tokio::test(start_paused = true)]
async fn by_default_waiters_give_a_slow_store_more_time() {
    let (slow, failed) = (Step::Slow(ms(0), ms(6_000)), |seconds| [Err((ErrorKind::Unavailable, seconds)); 2]);
    assert_eq!(acquire_twice(Options::new(), slow).await, [Ok(()); 2]);
    assert_eq!(acquire_twice(Options::new(), Step::Refused).await, failed(32));
    assert_eq!(acquire_twice(Options::new().with_unavailable_after(ms(5_000)), slow).await, failed(5));
    assert_eq!(acquire_twice(Options { unavailable_after: ms(6_000), ..Options::new() }, slow).await, failed(6));
}

#[tokio::test(start_paused = true)]
async fn a_run_and_a_shutdown_wait_for_the_release_of_a_slow_store() {
    let store = Store::new();
    store.grow_limit(ms(9_000));
    store.always("release", Step::Slow(ms(4_000), ms(0)));
    let locks = Locks::new(store.clone());
    locks.lock("a").unwrap().run(async |_| ()).await.unwrap();
    assert!(store.is_empty());
    let _guard = locks.lock("a").unwrap().acquire().await.unwrap();
    locks.shutdown().await.unwrap();
    assert!(store.is_empty());
}
