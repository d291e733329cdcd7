//! Commands that share a connection of the program's pool. The pool sends a PING whenever a connection is taken.

use std::sync::mpsc;

use deadpool_redis::Pool;
use futures_util::future::join_all;
use lock_core::backend::{Backend, Stop};
use lock_core::{Effect, ErrorKind, Release};
use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions};
use lock_testkit::fault::Request;
use lock_testkit::support::{eventually, soon};

use crate::batches::{acquire_all, claims, try_all};
use crate::fixture::{Fixture, long_limit, millis, pool};

async fn pooled(fixture: &Fixture, options: ConnectionOptions) -> (Token, Pool) {
    let pool = pool(&fixture.proxy_url());
    drop(join_all((0..4).map(|_| pool.get())).await);
    let connection = Connection::from_pool(pool.clone(), options).await.unwrap();
    let token = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
    until_all_are_back(&pool).await;
    (token, pool)
}

async fn until_all_are_back(pool: &Pool) {
    eventually("all connections are back in the pool", async || pool.status().available == 4).await;
}

/// Until the result is dropped, only `advance` moves the clock. A paused clock does not jump beside a blocking task.
fn hold_the_clock() -> mpsc::Sender<()> {
    let (holding, held) = mpsc::channel();
    tokio::time::pause();
    tokio::task::spawn_blocking(move || held.recv());
    holding
}

/// Tries eight locks: the first one alone, and the others in a pipeline. Returns how many connections were tested.
async fn tests_for_eight(fixture: &Fixture, token: &Token) -> u64 {
    let before = fixture.proxy.count("PING");
    assert!(try_all(token, &claims(8)).await.iter().all(Result::is_ok));
    fixture.proxy.count("PING") - before
}

#[tokio::test]
async fn up_to_64_locks_share_a_connection_unless_batches_are_off() {
    let fixture = Fixture::new();
    for (has_batches, expected) in [(true, 3), (false, 129)] {
        let ((token, pool), claims, stop) =
            (pooled(&fixture, long_limit().with_batches(has_batches)).await, claims(129), Stop::new());
        let (pings, scripts) = (fixture.proxy.count("PING"), fixture.proxy.count("EVALSHA"));
        let grants =
            soon(join_all(claims.iter().map(async |claim| token.acquire(claim, &stop).await.unwrap().unwrap()))).await;
        assert_eq!((fixture.proxy.count("PING") - pings, fixture.proxy.count("EVALSHA") - scripts), (expected, 129));
        until_all_are_back(&pool).await;
        let released = soon(join_all(grants.iter().map(|grant| token.release(grant)))).await;
        assert!(released.iter().all(|answer| matches!(answer, Ok(Release::Released))), "{released:?}");
        assert_eq!(fixture.proxy.count("PING") - pings, 2 * expected);
    }
}

#[tokio::test]
async fn each_command_has_its_own_answer_on_a_server_without_the_scripts() {
    let fixture = Fixture::new();
    let (token, _pool) = pooled(&fixture, long_limit()).await;
    acquire_all(&token, &claims(3)[2..]).await;
    fixture.server.command::<()>(&["RPUSH", "hasp:n3", "data"]).unwrap();
    fixture.server.command::<()>(&["SCRIPT", "FLUSH"]).unwrap();
    let mut answers = try_all(&token, &claims(5)).await;
    let error = answers.remove(3).unwrap_err();
    assert!(error.kind() == ErrorKind::Rejected && error.to_string().contains("hasp:n3"), "{error}");
    assert_eq!(Vec::from_iter(answers.into_iter().map(|answer| answer.unwrap().is_some())), [true, true, false, true]);
}

#[tokio::test]
async fn a_pipeline_whose_reply_is_lost_has_an_unknown_effect_for_each_lock() {
    let fixture = Fixture::new();
    let (token, _pool) = pooled(&fixture, long_limit()).await;
    let _lost = fixture.proxy.when(Request::any().with_argument("hasp:n2")).lose_reply();
    for answer in try_all(&token, &claims(4)).await.into_iter().skip(1) {
        assert_eq!(answer.unwrap_err().effect(), Effect::Unknown);
    }
}

#[tokio::test]
async fn a_connection_that_has_just_answered_serves_the_next_requests_untested_and_then_goes_back() {
    let fixture = Fixture::new();
    let (token, pool) = pooled(&fixture, long_limit()).await;
    let _clock = hold_the_clock();
    assert_eq!(tests_for_eight(&fixture, &token).await, 2);
    assert_eq!(tests_for_eight(&fixture, &token).await, 0);
    assert_eq!(pool.status().available, 3);
    tokio::time::resume();
    until_all_are_back(&pool).await;
}

#[tokio::test]
async fn no_connection_is_kept_for_a_single_task_or_if_the_program_could_have_to_wait() {
    let fixture = Fixture::new();
    let (token, pool) = pooled(&fixture, long_limit()).await;
    let _clock = hold_the_clock();
    acquire_all(&token, &claims(1)).await;
    assert_eq!(pool.status().available, 4);
    let _of_the_program = join_all((0..3).map(|_| pool.get())).await;
    tests_for_eight(&fixture, &token).await;
    assert_eq!(pool.status().available, 1);
}

#[tokio::test]
async fn a_busy_connection_goes_back_to_the_pool_for_its_next_test() {
    let fixture = Fixture::new();
    let (token, _pool) = pooled(&fixture, long_limit()).await;
    let _clock = hold_the_clock();
    let reply = fixture.proxy.when(Request::any().with_argument("hasp:n2")).hold_reply();
    tokio::join!(tests_for_eight(&fixture, &token), async {
        reply.seen().await;
        tokio::time::advance(millis(200)).await;
        reply.release();
    });
    assert_eq!(tests_for_eight(&fixture, &token).await, 2);
}
