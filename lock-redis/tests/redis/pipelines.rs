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
    (Token::from_connection(connection, TokenOptions::new()).await.unwrap(), pool)
}

/// Runs `work`, and holds the replies to the first `count` tests. So no request finds a connection that it can join.
async fn with_tests_at_once<T>(fixture: &Fixture, count: u64, work: impl Future<Output = T>) -> T {
    let tests = fixture.proxy.when(Request::command("PING")).every_time().hold_reply();
    let release = async {
        eventually("the connections are being tested", async || tests.times_seen() >= count).await;
        tests.release();
    };
    tokio::join!(soon(work), release).0
}

/// Until the result is dropped, only `advance` moves the clock. A paused clock does not jump beside a blocking task.
fn hold_the_clock() -> mpsc::Sender<()> {
    let (holding, held) = mpsc::channel();
    tokio::time::pause();
    tokio::task::spawn_blocking(move || held.recv());
    holding
}

/// Tries one lock, and runs `between` before the reply arrives. Then tries a second one, and returns how many
/// connections were tested for that.
async fn tests_for_a_second_lock(fixture: &Fixture, token: &Token, between: impl Future) -> u64 {
    let claims = claims(2);
    let reply = fixture.proxy.when(Request::any().with_argument("hasp:n0")).hold_reply();
    let second = async {
        reply.seen().await;
        let _kept = between.await;
        let before = fixture.proxy.count("PING");
        let (answer, ()) = tokio::join!(token.try_acquire(&claims[1]), async {
            while fixture.server.command::<u64>(&["EXISTS", "hasp:n1"]).unwrap() == 0 {
                tokio::task::yield_now().await;
            }
            reply.release();
        });
        answer.unwrap().unwrap();
        fixture.proxy.count("PING") - before
    };
    let (first, tests) = tokio::join!(token.try_acquire(&claims[0]), second);
    first.unwrap().unwrap();
    tests
}

#[tokio::test]
async fn up_to_64_locks_share_a_connection_unless_batches_are_off() {
    let fixture = Fixture::new();
    for (has_batches, expected) in [(true, 3), (false, 129)] {
        let ((token, _pool), claims, stop) =
            (pooled(&fixture, long_limit().with_batches(has_batches)).await, claims(129), Stop::new());
        let (pings, scripts) = (fixture.proxy.count("PING"), fixture.proxy.count("EVALSHA"));
        let grants = join_all(claims.iter().map(async |claim| token.acquire(claim, &stop).await.unwrap().unwrap()));
        let grants = with_tests_at_once(&fixture, 3, grants).await;
        assert_eq!((fixture.proxy.count("PING") - pings, fixture.proxy.count("EVALSHA") - scripts), (expected, 129));
        let released = with_tests_at_once(&fixture, 3, join_all(grants.iter().map(|grant| token.release(grant)))).await;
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
async fn a_request_joins_a_connection_in_use_which_is_back_when_both_have_ended() {
    let fixture = Fixture::new();
    let (token, pool) = pooled(&fixture, long_limit()).await;
    let _clock = hold_the_clock();
    assert_eq!(tests_for_a_second_lock(&fixture, &token, async {}).await, 0);
    assert_eq!(pool.status().available, 4);
}

#[tokio::test]
async fn no_request_joins_a_connection_long_after_its_test() {
    let fixture = Fixture::new();
    let (token, _pool) = pooled(&fixture, long_limit()).await;
    let _clock = hold_the_clock();
    assert_eq!(tests_for_a_second_lock(&fixture, &token, tokio::time::advance(millis(200))).await, 1);
}

#[tokio::test]
async fn while_the_pool_is_exhausted_a_request_queues_like_the_program() {
    let fixture = Fixture::new();
    let (token, pool) = pooled(&fixture, long_limit()).await;
    let (_clock, claims) = (hold_the_clock(), claims(2));
    let _of_the_program = join_all((0..3).map(|_| pool.get())).await;
    let reply = fixture.proxy.when(Request::any().with_argument("hasp:n0")).hold_reply();
    let second = async {
        reply.seen().await;
        tokio::join!(token.try_acquire(&claims[1]), async {
            while pool.status().waiting == 0 && !fixture.server.command::<bool>(&["EXISTS", "hasp:n1"]).unwrap() {
                tokio::task::yield_now().await;
            }
            assert_eq!(pool.status().waiting, 1);
            reply.release();
        })
    };
    let (first, (second, ())) = tokio::join!(token.try_acquire(&claims[0]), second);
    assert!(first.unwrap().is_some() && second.unwrap().is_some());
}
