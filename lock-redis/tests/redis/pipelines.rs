//! Commands that share a connection of the program's pool. The pool sends a PING whenever a connection is taken.

use futures_util::future::join_all;
use lock_core::backend::{Backend, Stop};
use lock_core::{Effect, ErrorKind, Release};
use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions};
use lock_testkit::fault::Request;
use lock_testkit::support::soon;

use crate::batches::{acquire_all, claims, try_all};
use crate::fixture::{Fixture, long_limit, pool};

async fn pooled(fixture: &Fixture, options: ConnectionOptions) -> Token {
    let pool = pool(&fixture.proxy_url());
    drop(join_all((0..4).map(|_| pool.get())).await);
    Token::from_connection(Connection::from_pool(pool, options).await.unwrap(), TokenOptions::new()).await.unwrap()
}

#[tokio::test]
async fn up_to_64_locks_share_a_connection_unless_batches_are_off() {
    let fixture = Fixture::new();
    for (has_batches, expected) in [(true, 3), (false, 129)] {
        let (token, claims, stop) =
            (pooled(&fixture, long_limit().with_batches(has_batches)).await, claims(129), Stop::new());
        let (pings, scripts) = (fixture.proxy.count("PING"), fixture.proxy.count("EVALSHA"));
        let grants =
            soon(join_all(claims.iter().map(async |claim| token.acquire(claim, &stop).await.unwrap().unwrap()))).await;
        assert_eq!((fixture.proxy.count("PING") - pings, fixture.proxy.count("EVALSHA") - scripts), (expected, 129));
        let released = soon(join_all(grants.iter().map(|grant| token.release(grant)))).await;
        assert!(released.iter().all(|answer| matches!(answer, Ok(Release::Released))), "{released:?}");
        assert_eq!(fixture.proxy.count("PING") - pings, 2 * expected);
    }
}

#[tokio::test]
async fn each_command_has_its_own_answer_on_a_server_without_the_scripts() {
    let fixture = Fixture::new();
    let token = pooled(&fixture, long_limit()).await;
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
    let token = pooled(&fixture, long_limit()).await;
    let _lost = fixture.proxy.when(Request::any().with_argument("hasp:n2")).lose_reply();
    for answer in try_all(&token, &claims(4)).await.into_iter().skip(1) {
        assert_eq!(answer.unwrap_err().effect(), Effect::Unknown);
    }
}
