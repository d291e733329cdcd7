//! How many requests each operation sends, and how much it allocates.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use lock_core::backend::{Backend, Renew};
use lock_redis::{Token, TokenOptions};
use lock_testkit::fault::Request;
use lock_testkit::support::{TEST_LIMIT, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, fixed, open};

const TTL: Duration = Duration::from_secs(60);

async fn without_fencing(fixture: &Fixture) -> Arc<dyn Backend> {
    let connection = open(&fixture.proxy_url(), TEST_LIMIT).await;
    Arc::new(Token::from_connection(connection, TokenOptions::new().without_fencing()).await.unwrap())
}

#[tokio::test]
async fn acquiring_releasing_and_renewing_a_batch_take_one_round_trip_each() {
    const BATCH: u64 = 200;

    let fixture = Fixture::new();
    let backends =
        [fixture.token(TEST_LIMIT).await, without_fencing(&fixture).await, fixture.reentrant(TEST_LIMIT).await];
    for (number, backend) in backends.iter().enumerate() {
        let sent = || fixture.sent();
        let lock = fixed(backend, TTL).lock("a").unwrap();
        let before = sent();
        let guard = lock.acquire().await.unwrap();
        assert_eq!(sent() - before, 1, "{number}: acquire");
        guard.release().await.unwrap();
        assert_eq!(sent() - before, 2, "{number}: release");

        let claims = (0..BATCH).map(|lease| fixed_claim(&format!("{number}-{lease}"), TTL));
        let grants = join_all(claims.map(async |claim| backend.try_acquire(&claim).await.unwrap().unwrap())).await;
        let batch: Vec<_> = grants.iter().map(|grant| Renew::new(grant, TTL)).collect();
        // All requests arrive although the client has no reply yet.
        let first_reply = fixture.proxy.when(Request::command("EVALSHA")).hold_reply();
        let before = sent();
        let all_sent = async {
            eventually("all renewals are sent", async || sent() - before == BATCH.div_ceil(64)).await;
            first_reply.release();
        };
        let (renewed, ()) = join(backend.renew(&batch), all_sent).await;
        assert!(renewed.iter().all(Result::is_ok), "{renewed:?}");
    }
}

#[tokio::test]
async fn the_question_for_the_role_costs_no_round_trip_and_is_asked_once_a_second() {
    let fixture = Fixture::new();
    let lock = fixed(&fixture.token(TEST_LIMIT).await, TTL).lock("a").unwrap();
    // The client relies on the role for a second.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let answer = fixture.proxy.when(Request::command("HELLO")).hold_reply();
    let before = fixture.sent();
    let both_sent = async {
        soon(answer.seen()).await;
        eventually("the request follows the question", async || fixture.sent() > before).await;
        answer.release();
    };
    let (began, questions) = (Instant::now(), fixture.proxy.count("HELLO"));
    join(lock.run(async |_| ()), both_sent).await.0.unwrap();
    for _ in 0..100 {
        lock.run(async |_| ()).await.unwrap();
    }
    assert!(fixture.proxy.count("HELLO") - questions <= began.elapsed().as_secs() + 1);
}

#[tokio::test]
async fn without_fencing_a_lock_leaves_no_key_behind() {
    let fixture = Fixture::new();
    let backend = without_fencing(&fixture).await;
    let fenced = fixture.token(TEST_LIMIT).await;
    let guard = fixed(&backend, TTL).lock("a").unwrap().acquire().await.unwrap();
    assert_eq!(guard.fencing_token(), None);
    assert_eq!(fixture.keys(), ["hasp:a"]);
    assert!(fenced.try_acquire(&fixed_claim("a", TTL)).await.unwrap().is_none(), "both kinds exclude each other");
    guard.release().await.unwrap();
    assert!(fixture.keys().is_empty());
}

/// Counts what the task of the caller allocates. The tasks of the connection and the keeper run outside of its polls.
#[tokio::test]
async fn acquiring_and_releasing_allocates_little() {
    const PAIRS: u64 = 100;

    let fixture = Fixture::new();
    let lock = fixed(&fixture.direct().await, TTL).lock("a").unwrap();
    let pair = async || lock.acquire().await.unwrap().release().await.unwrap();
    // Until the keeper runs, and the queues have their size.
    for _ in 0..PAIRS {
        pair().await;
    }
    let mut pairs = pin!(async {
        for _ in 0..PAIRS {
            pair().await;
        }
    });
    let mut allocations = 0;
    poll_fn(|context| {
        let mut polled = Poll::Pending;
        allocations += allocation_counter::measure(|| polled = pairs.as_mut().poll(context)).count_total;
        polled
    })
    .await;
    assert!(allocations / PAIRS <= 25, "{allocations} allocations in {PAIRS} pairs");
}
