//! `Advisory` uses a session for one lock after another.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend as _;
use lock_core::{Effect, Release};
use lock_postgres::Advisory;
use lock_testkit::PostgresServer;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, eventually, renewed_claim as claim, soon};

use crate::fixture::Fixture;

const LONG: Duration = Duration::from_secs(300);

const OURS: &str = "FROM pg_stat_activity WHERE query LIKE '/* hasp%'";

/// The server processes that have run a statement of a lock.
fn sessions(server: &PostgresServer) -> Vec<Vec<Option<String>>> {
    server.query(&format!("SELECT pid {OURS} ORDER BY pid")).unwrap()
}

async fn start() -> (Arc<PostgresServer>, Advisory) {
    let server = Fixture::empty().server;
    let advisory = Advisory::connect(&server.url()).await.unwrap();
    (server, advisory)
}

async fn use_lock(advisory: &Advisory, name: &str) {
    let held = acquire(advisory, &claim(name, LONG)).await;
    assert_eq!(advisory.release(&held).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn one_session_serves_one_lock_after_another_but_never_two_at_once() {
    let (server, advisory) = start().await;
    let first = acquire(&advisory, &claim("a", LONG)).await;
    let session = sessions(&server);
    advisory.release(&first).await.unwrap();
    let _second = acquire(&advisory, &claim("b", LONG)).await;
    assert_eq!(sessions(&server), session);
    assert_eq!(advisory.release(&first).await.unwrap(), Release::NotHeld);
    for _ in 0..3 {
        assert!(advisory.try_acquire(&claim("b", LONG)).await.unwrap().is_none());
    }
    assert_eq!(sessions(&server).len(), 2);
}

#[tokio::test]
async fn the_undo_of_an_earlier_claim_does_not_end_its_session() {
    let (server, advisory) = start().await;
    let _held = acquire(&advisory, &claim("held", LONG)).await;
    let (released, refused) = (claim("a", LONG), claim("held", LONG));
    advisory.release(&acquire(&advisory, &released).await).await.unwrap();
    assert!(advisory.try_acquire(&refused).await.unwrap().is_none());
    let before = sessions(&server);
    for earlier in [&released, &refused] {
        advisory.abandon(earlier).await.unwrap();
    }
    assert_eq!((before.len(), sessions(&server)), (2, before));
}

#[tokio::test]
async fn an_idle_session_that_has_ended_costs_no_error() {
    let server = PostgresServer::start().unwrap();
    let advisory = Advisory::connect(&server.url()).await.unwrap();
    use_lock(&advisory, "a").await;
    server.query(&format!("SELECT pg_terminate_backend(pid, 5000) {OURS}")).unwrap();
    use_lock(&advisory, "a").await;
    server.kill().unwrap();
    server.restart().unwrap();
    use_lock(&advisory, "a").await;
}

/// The session that has lost its connection could be the holder, so the driver must undo the claim.
#[tokio::test]
async fn a_lock_is_not_called_busy_after_a_lost_reply() {
    let (server, other) = start().await;
    let proxy = Proxy::start_postgres(server.addr()).unwrap();
    let advisory = Advisory::connect(&server.url_at(proxy.addr())).await.unwrap();
    let _held = acquire(&other, &claim("a", LONG)).await;
    let _lost = proxy.when(Request::command("hasp acquire")).lose_reply();
    assert_eq!(advisory.try_acquire(&claim("a", LONG)).await.unwrap_err().effect(), Effect::Unknown);
}

#[tokio::test]
async fn idle_sessions_end_with_a_shutdown_and_with_age() {
    let (server, advisory) = start().await;
    use_lock(&advisory, "a").await;
    let closed = sessions(&server);
    advisory.close().await.unwrap();
    let held = acquire(&advisory, &claim("held", LONG)).await;
    let of_the_holder = server.query("SELECT pid FROM pg_locks WHERE locktype = 'advisory'").unwrap();
    assert_ne!(of_the_holder, closed);
    use_lock(&advisory, "a").await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(10)).await;
    tokio::time::resume();
    eventually("only the holder has a session", async || sessions(&server) == of_the_holder).await;
    assert_eq!(advisory.release(&held).await.unwrap(), Release::Released);
}

#[test]
fn a_runtime_does_not_use_the_idle_session_of_another() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (first, second) = (runtime(), runtime());
    let (_server, advisory) = first.block_on(start());
    first.block_on(use_lock(&advisory, "a"));
    // The first runtime is alive, but nothing drives it.
    second.block_on(async { soon(use_lock(&advisory, "a")).await });
}
