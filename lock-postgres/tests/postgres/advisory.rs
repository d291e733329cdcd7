//! The sessions of `Advisory`.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend as _, Grant, Renew};
use lock_core::{Effect, ErrorKind, Release};
use lock_postgres::{Advisory, lab};
use lock_testkit::PostgresServer;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, eventually, renewed_claim as claim, soon};
use sqlx::{Executor as _, PgPool};

use crate::fixture::{BRIEF, Fixture, connect};

const LONG: Duration = Duration::from_secs(300);

async fn start() -> (Arc<PostgresServer>, Advisory) {
    let server = Fixture::empty().server;
    let advisory = Advisory::connect(&server.url()).await.unwrap();
    (server, lab::with_request_limit(advisory, LONG))
}

async fn behind_proxy(server: &PostgresServer) -> (Proxy, Advisory) {
    let proxy = Proxy::start_postgres(server.addr()).unwrap();
    let advisory = Advisory::connect(&server.url_at(proxy.addr())).await.unwrap();
    (proxy, lab::with_request_limit(advisory, BRIEF))
}

async fn renew(advisory: &Advisory, grant: &Grant) -> Result<(), ErrorKind> {
    advisory.renew(&[Renew::new(grant, LONG)]).await.remove(0).map(drop).map_err(|error| error.kind())
}

#[tokio::test]
async fn the_next_lock_follows_an_address_that_has_moved() {
    let (former, (new, rival)) = (Fixture::empty().server, start().await);
    let (address, advisory) = behind_proxy(&former).await;
    advisory.release(&acquire(&advisory, &claim("a", LONG)).await).await.unwrap();
    address.set_server(new.addr());
    let _held = acquire(&rival, &claim("a", LONG)).await;
    assert!(advisory.try_acquire(&claim("a", LONG)).await.unwrap().is_none());
}

#[tokio::test]
async fn a_replica_grants_no_lock() {
    let primary = PostgresServer::start().unwrap();
    let replica = PostgresServer::builder().replica_of(&primary).start().unwrap();
    let advisory = lab::with_request_limit(Advisory::connect(&replica.url()).await.unwrap(), LONG);
    let error = advisory.try_acquire(&claim("a", LONG)).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Unavailable && error.to_string().contains("it is a replica"), "{error}");
}

#[tokio::test]
async fn a_pooler_in_transaction_mode_is_refused() {
    let fixture = Fixture::empty();
    for round_robin in ["0", "1"] {
        let pooler = fixture.pooler().config("server_round_robin", round_robin).start().unwrap();
        // Two idle sessions, which two clients could get in turn.
        let mut others = [connect(&pooler.url()).await, connect(&pooler.url()).await];
        for sql in ["BEGIN", "COMMIT"] {
            for other in &mut others {
                other.execute(sql).await.unwrap();
            }
        }
        // On a busy machine, a reply may be too late to count.
        eventually("the pooler is named", async || {
            let pool = PgPool::connect_lazy(&pooler.url()).unwrap();
            [Advisory::connect(&pooler.url()).await, Advisory::from_pool(&pool).await].into_iter().all(|result| {
                result
                    .is_err_and(|error| error.kind() == ErrorKind::InvalidInput && error.to_string().contains("pooler"))
            })
        })
        .await;
    }
}

#[tokio::test]
async fn a_pooler_in_session_mode_works_even_with_one_session() {
    let fixture = Fixture::empty();
    for size in [1, 4] {
        let pooler = fixture.pooler().session_mode().pool_size(size).start().unwrap();
        let advisory = lab::with_request_limit(Advisory::connect(&pooler.url()).await.unwrap(), LONG);
        let held = acquire(&advisory, &claim("a", LONG)).await;
        assert_eq!(renew(&advisory, &held).await, Ok(()));
        assert_eq!(advisory.release(&held).await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn a_request_that_reaches_another_session_names_the_pooler() {
    let fixture = Fixture::empty();
    let pooler = fixture.pooler().start().unwrap();
    let (address, advisory) = behind_proxy(&fixture.server).await;
    let advisory = lab::with_request_limit(advisory, LONG);
    address.set_server(pooler.addr());
    let held = acquire(&advisory, &claim("a", LONG)).await;
    assert!(advisory.try_acquire(&claim("a", LONG)).await.unwrap().is_none(), "the holder's session does not re-enter");
    // It gets the pooler's only session, which has the lock.
    let mut other = connect(&pooler.url()).await;
    other.execute("BEGIN").await.unwrap();
    let error = advisory.renew(&[Renew::new(&held, LONG)]).await.remove(0).unwrap_err();
    assert!(error.kind() == ErrorKind::Lost && error.to_string().contains("pooler"), "{error}");
    let error = advisory.release(&held).await.unwrap_err();
    assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains("pooler"), "{error}");
}

/// A forced release reads the process of the holder, and ends it a moment later.
#[tokio::test]
async fn the_end_of_a_former_session_costs_no_later_lock() {
    let (server, advisory) = start().await;
    let first = acquire(&advisory, &claim("a", LONG)).await;
    server.query("CREATE TABLE seen AS SELECT pid FROM pg_locks WHERE locktype = 'advisory'").unwrap();
    advisory.release(&first).await.unwrap();
    let second = acquire(&advisory, &claim("b", LONG)).await;
    server.query("SELECT pg_terminate_backend(pid, 50000) FROM seen").unwrap();
    assert_eq!(advisory.release(&second).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn a_late_forced_release_does_not_end_the_next_holder() {
    let (server, advisory) = start().await;
    let (proxy, operator) = behind_proxy(&server).await;
    let first = acquire(&advisory, &claim("a", LONG)).await;
    let late = proxy.when(Request::any().with_part("pg_terminate_backend")).hold_request();
    let (_forced, next) = tokio::join!(operator.force_release(&first.claim.key), async {
        soon(late.seen()).await;
        advisory.release(&first).await.unwrap();
        let next = acquire(&advisory, &claim("a", LONG)).await;
        late.release();
        next
    });
    assert_eq!(advisory.release(&next).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn two_sessions_of_another_program_are_different_holders() {
    let ((server, advisory), key) = (start().await, claim("a", LONG).key);
    let lock = "SET application_name = psql; SELECT pg_advisory_lock(hashtextextended('a', 0))";
    let (mut first, mut second) = (connect(&server.url()).await, connect(&server.url()).await);
    first.execute(lock).await.unwrap();
    let seen = advisory.inspect(&key).await.unwrap();
    assert_eq!(advisory.force_release_seen(&key, &seen).await.unwrap(), Release::Released);
    soon(second.execute(lock)).await.unwrap();
    assert_eq!(advisory.force_release_seen(&key, &seen).await.unwrap(), Release::NotHeld);
}

#[tokio::test]
async fn a_renewal_keeps_a_silent_session_and_reports_one_that_has_ended() {
    let server = Fixture::empty().server;
    let (proxy, advisory) = behind_proxy(&server).await;
    let held = acquire(&advisory, &claim("a", LONG)).await;
    let late = proxy.when(Request::command("hasp renew")).hold_request();
    assert_eq!(renew(&advisory, &held).await, Err(ErrorKind::Unavailable));
    late.release();
    eventually("it is renewed", async || renew(&advisory, &held).await.is_ok()).await;
    server.query("SELECT pg_terminate_backend(pid, 50000) FROM pg_locks WHERE locktype = 'advisory'").unwrap();
    assert_eq!(renew(&advisory, &held).await, Err(ErrorKind::Lost));
    assert_eq!(advisory.release(&held).await.unwrap(), Release::NotHeld);
}

/// The session that has lost its connection could be the holder, so `Locks` must undo the claim.
#[tokio::test]
async fn a_lock_is_not_called_busy_after_a_lost_reply() {
    let (server, other) = start().await;
    let (proxy, advisory) = behind_proxy(&server).await;
    let _held = acquire(&other, &claim("a", LONG)).await;
    let _lost = proxy.when(Request::command("hasp acquire")).lose_reply();
    assert_eq!(advisory.try_acquire(&claim("a", LONG)).await.unwrap_err().effect(), Effect::Unknown);
}

#[test]
fn a_renewal_does_not_need_the_runtime_that_has_acquired_the_lock() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (first, second) = (runtime(), runtime());
    let (server, advisory) = first.block_on(start());
    let held = first.block_on(acquire(&advisory, &claim("a", LONG)));
    // The first runtime is alive, but nothing drives it.
    assert_eq!(second.block_on(renew(&advisory, &held)), Ok(()));
    server.query("SELECT pg_terminate_backend(pid, 50000) FROM pg_locks WHERE locktype = 'advisory'").unwrap();
    assert_eq!(second.block_on(renew(&advisory, &held)), Err(ErrorKind::Lost));
}
