//! Logins that are refused, slow or lost.

use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::{Backend as _, Renew, Stop};
use lock_core::{Effect, ErrorKind};
use lock_postgres::{Advisory, Lease};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, eventually, renewed_claim as claim, soon};

use crate::fixture::{BRIEF, Fixture, lease_at, patient};

const LONG: Duration = Duration::from_secs(300);

#[tokio::test]
async fn one_connection_serves_renewals_and_many_requests_while_logins_are_refused() {
    let fixture = Fixture::start().await;
    fixture.add_user("app");
    let lease = lease_at(&fixture.server.url_as("app")).await.unwrap();
    let held = acquire(&lease, &claim("held", LONG)).await;
    fixture.server.query("ALTER ROLE app NOLOGIN").unwrap();
    let others = join_all((0..20).map(async |number| acquire(&lease, &claim(&format!("{number}"), LONG)).await));
    let batch = [Renew::new(&held, LONG)];
    let (_, mut renewed) = tokio::join!(others, lease.renew(&batch));
    renewed.remove(0).unwrap();

    fixture
        .server
        .query("SELECT pg_terminate_backend(pid, 50000) FROM pg_stat_activity WHERE usename = 'app'")
        .unwrap();
    for refused in join_all((0..3).map(|_| lease.inspect(&held.claim.key))).await {
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::Rejected);
    }
}

/// `Locks` would abandon a claim with an unknown effect for a whole ttl, and each try of that is another login.
#[tokio::test]
async fn a_waiting_claim_whose_login_is_refused_has_no_effect() {
    let fixture = Fixture::start().await;
    fixture.add_user("app");
    let lease = lease_at(&fixture.server.url_as("app")).await.unwrap();
    fixture.server.query("ALTER ROLE app NOLOGIN").unwrap();
    fixture
        .server
        .query("SELECT pg_terminate_backend(pid, 50000) FROM pg_stat_activity WHERE usename = 'app'")
        .unwrap();
    let claim = claim("a", LONG);
    lease.inspect(&claim.key).await.unwrap_err();
    let error = lease.acquire(&claim, &Stop::new()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
}

#[tokio::test]
async fn a_connection_that_works_renews_after_another_one_has_failed() {
    let fixture = Fixture::start().await;
    fixture.add_user("app");
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let url = format!("postgres://app@{}/hasp", proxy.addr());
    let lease = Lease::connect_with(&url, patient().with_request_limit(BRIEF)).await.unwrap();
    let held = acquire(&lease, &claim("a", LONG)).await;
    let sessions = "SELECT count(*) > 1 FROM pg_stat_activity WHERE usename = 'app' AND query LIKE '%hasp inspect%'";
    eventually("a second connection is in use", async || {
        join_all((0..4).map(|_| lease.inspect(&held.claim.key))).await;
        fixture.value(sessions).unwrap() == "t"
    })
    .await;
    fixture.server.query("ALTER ROLE app NOLOGIN").unwrap();
    let _silence = proxy.when(Request::command("hasp inspect")).hold_reply();
    lease.inspect(&held.claim.key).await.unwrap_err();
    lease.renew(&[Renew::new(&held, LONG)]).await.remove(0).unwrap();
}

#[tokio::test]
async fn the_login_of_an_advisory_lock_may_take_longer_than_a_request() {
    let fixture = Fixture::start().await;
    Advisory::connect(&format!("{}?options=-c%20post_auth_delay=2", fixture.server.url())).await.unwrap();
}

#[tokio::test]
async fn a_lost_login_does_not_cost_the_connect_timeout() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let lost = proxy.when(Request::command("connect")).hold_request();
    let options = patient().with_request_limit(BRIEF).with_connect_limit(LONG);
    soon(Lease::connect_with(&fixture.server.url_at(proxy.addr()), options)).await.unwrap();
    assert_eq!(lost.times_seen(), 1);
}

#[tokio::test]
async fn a_login_from_before_a_request_does_not_fail_it() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let options = patient().with_request_limit(LONG);
    let lease = Lease::connect_with(&fixture.server.url_at(proxy.addr()), options).await.unwrap();
    let doomed = proxy.when(Request::command("connect")).hold_request();
    proxy.cut_connections();
    let (earlier, (later, ())) = tokio::join!(lease.list(""), async {
        soon(doomed.seen()).await;
        tokio::join!(lease.list(""), async { proxy.cut_connections() })
    });
    assert_eq!(earlier.unwrap_err().kind(), ErrorKind::Unavailable);
    later.unwrap();
}

#[tokio::test]
async fn a_password_with_more_iterations_than_tokio_postgres_allows_works() {
    let server = lock_testkit::PostgresServer::builder().password("admin").start().unwrap();
    let secret = "SCRAM-SHA-256$100001:c2FsdA==$2Gwpv1TgCqNA71TXiPxXci1hjW6fzNAiBbLf+UGWgl4=:\
                  2yF92910RFrY5BIHrLPujrcXfGXBdCF7cPxCMDwVEDk=";
    server.query(&format!("CREATE ROLE app LOGIN PASSWORD '{secret}'")).unwrap();
    let url = format!("postgres://app:secret@{}/hasp", server.addr());
    Lease::connect_with(&url, patient().with_request_limit(LONG)).await.unwrap();
}
