//! Commits that wait for a synchronous replica.

use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::{Backend as _, Stop};
use lock_core::{Effect, ErrorKind, Locks, Mode, Options};
use lock_postgres::Lease;
use lock_testkit::PostgresServer;
use lock_testkit::fault::Proxy;
use lock_testkit::support::{eventually, renewed_claim as claim, soon};

use crate::fixture::{BRIEF, Fixture, patient};

const LONG: Duration = Duration::from_secs(300);
const WAITING: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

/// No replica has this name, and only the commits of locks wait for it. The server hides its warnings.
async fn without_replica(free: &[&str]) -> Fixture {
    let server = PostgresServer::builder().config("synchronous_standby_names", "absent");
    let server = server.config("synchronous_commit", "off").config("client_min_messages", "error");
    let fixture = Fixture { server: server.start().unwrap().into() };
    fixture.server.query(&fixture.lease().await.migration()).unwrap();
    for key in free {
        fixture.server.query(&format!("INSERT INTO hasp_lease VALUES ('{key}', NULL, 1, now(), now())")).unwrap();
    }
    fixture
}

async fn leave_uncommitted(fixture: &Fixture, key: &str) {
    let count = || fixture.value(&format!("SELECT count(*) {WAITING}"));
    let (lease, wanted, before) = (fixture.lease().await, claim(key, LONG), count());
    tokio::select! {
        answer = lease.try_acquire(&wanted) => panic!("{answer:?}"),
        () = eventually("the commit waits", async || count() != before) => {}
    }
}

fn cancel(fixture: &Fixture) -> bool {
    fixture.value(&format!("SELECT pg_cancel_backend(pid) {WAITING}")).is_some()
}

#[tokio::test]
async fn a_grant_that_cannot_commit_is_an_outage_and_no_holder() {
    let keys = ["new", "used", "awaited", "job#hasp-once:1"];
    let fixture = without_replica(&keys[1..]).await;
    for key in keys {
        leave_uncommitted(&fixture, key).await;
    }
    fixture.add_user("app");
    fixture.add_user("blind");
    let setup = "REVOKE SELECT ON pg_stat_activity FROM PUBLIC; GRANT SELECT ON pg_stat_activity TO app;
        INSERT INTO hasp_waiter VALUES ('awaited', 'writer', 1, now() + interval '1 h')";
    fixture.server.query(setup).unwrap();
    let clients = [("hasp", false), ("app", true), ("blind", false)].map(async |(user, pooler)| {
        let options = patient().with_request_limit(BRIEF).with_pooler(pooler);
        let lease = Lease::connect_with(&fixture.server.url_as(user), options).await.unwrap();
        let locks = Locks::with_options(lease, Options::new().with_unavailable_after(Duration::from_millis(1)));
        let (lease, used, stop) = (locks.backend(), claim("used", LONG), Stop::new());
        let shared = if pooler { Mode::Exclusive } else { Mode::Shared };
        let claims = [("new", Mode::Exclusive), ("used", Mode::Exclusive), ("used", shared), ("awaited", shared)];
        let tries = claims.map(async |(key, mode)| lease.try_acquire(&claim(key, LONG).with_mode(mode)).await);
        let once = locks.lock("job").unwrap().once("1", LONG).unwrap();
        let (tries, waited, found, recorded) =
            tokio::join!(join_all(tries), lease.acquire(&used, &stop), lease.inspect(&used.key), once.record());
        for (at, answer) in tries.into_iter().chain([waited]).enumerate() {
            assert!(matches!(&answer, Err(error) if error.kind() == ErrorKind::Unavailable), "{user} {at}: {answer:?}");
        }
        assert!(found.is_err() && recorded.is_err(), "{user}: {found:?}, {recorded:?}");
    });
    soon(join_all(clients)).await;
    assert_eq!(fixture.lease().await.list("").await.unwrap(), []);
}

#[tokio::test]
async fn a_slow_commit_is_awaited_and_a_cancelled_one_grants_nothing() {
    let fixture = without_replica(&["slow"]).await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let options = patient().with_request_limit(LONG);
    let lease = Lease::connect_with(&fixture.server.url_at(proxy.addr()), options.clone()).await.unwrap();
    leave_uncommitted(&fixture, "slow").await;
    let wanted = claim("slow", LONG);
    let commit = eventually("it looks again", async || proxy.count("hasp blockers") > 2 && cancel(&fixture));
    assert!(tokio::join!(lease.try_acquire(&wanted), commit).0.unwrap().is_none());

    for pooler in [false, true] {
        let lease = fixture.lease_with(options.clone().with_pooler(pooler)).await;
        let wanted = claim(&pooler.to_string(), LONG);
        let (answer, ()) = tokio::join!(lease.try_acquire(&wanted), eventually("it waits", async || cancel(&fixture)));
        let error = answer.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown), "{error}");
    }
}
