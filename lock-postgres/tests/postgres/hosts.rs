//! A URL with several hosts.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use lock_core::ErrorKind;
use lock_core::backend::{Backend as _, Renew};
use lock_postgres::{Advisory, Lease};
use lock_testkit::fault::{Proxy, WrongAddress};
use lock_testkit::support::{acquire, block_until, eventually, renewed_claim as claim, soon};
use lock_testkit::{PgBouncer, PostgresServer};
use sqlx::{Connection as _, PgConnection};

use crate::fixture::{BRIEF, Fixture, lease_at, patient};

const LONG: Duration = Duration::from_secs(300);

fn url(hosts: &[SocketAddr]) -> String {
    format!("postgres://hasp@{}/hasp", hosts.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
}

#[tokio::test]
async fn locks_go_to_the_primary_and_follow_it_when_the_old_one_falls_silent() {
    let primary = Fixture::own().await.server;
    let replica = PostgresServer::builder().replica_of(&primary).start().unwrap();
    let (closed, proxy) = (WrongAddress::closed().unwrap(), Proxy::start_opaque(primary.addr()).unwrap());
    let error = lease_at(&url(&[replica.addr(), replica.addr()])).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Unavailable && error.to_string().contains("replica"), "{error}");

    let all = url(&[closed.addr(), replica.addr(), proxy.addr()]);
    let advisory = lock_postgres::lab::with_request_limit(Advisory::connect(&all).await.unwrap(), LONG);
    acquire(&advisory, &claim("a", LONG)).await;
    let lease = Lease::connect_with(&all, patient().with_request_limit(BRIEF).with_connect_limit(LONG)).await.unwrap();
    let held = acquire(&lease, &claim("a", LONG)).await;
    block_until("the replica has the lock", || !replica.query("SELECT name FROM hasp_lease").unwrap().is_empty());

    proxy.cut_connections();
    proxy.black_hole();
    replica.promote().unwrap();
    eventually("the new primary renews", async || lease.renew(&[Renew::new(&held, LONG)]).await[0].is_ok()).await;
}

#[tokio::test]
async fn two_primaries_are_refused_but_two_addresses_of_one_are_not() {
    let (first, second) = (Fixture::empty().server, Fixture::empty().server);
    let connect =
        async |other| Lease::connect_with(&url(&[first.addr(), other]), patient().with_request_limit(LONG)).await;
    let error = connect(second.addr()).await.unwrap_err();
    assert!(error.to_string().contains("two of the hosts are primaries"), "{error}");
    connect(Proxy::start_opaque(first.addr()).unwrap().addr()).await.unwrap();
}

/// The client is idle during the failover, so none of its logins fails.
#[tokio::test]
async fn a_former_primary_that_starts_again_grants_no_lock() {
    let primary = Fixture::own().await.server;
    let replica = PostgresServer::builder().replica_of(&primary).start().unwrap();
    let both = url(&[primary.addr(), replica.addr()]);
    let connect = async || Lease::connect_with(&both, patient().with_request_limit(LONG)).await.unwrap();
    let idle = connect().await;

    primary.kill().unwrap();
    replica.promote().unwrap();
    let holder = connect().await;
    let _held = acquire(&holder, &claim("a", LONG)).await;
    primary.restart().unwrap();
    eventually("the idle client finds both primaries", async || {
        let error = idle.try_acquire(&claim("a", LONG)).await.expect_err("the lock has a holder");
        error.to_string().contains("two of the hosts are primaries")
    })
    .await;
}

#[tokio::test]
async fn a_read_only_primary_counts_unless_its_open_sessions_are_read_only_too() {
    let (former, next) = (Fixture::own().await.server, Fixture::empty().server);
    let both = url(&[former.addr(), next.addr()]) + "?target_session_attrs=read-write";
    let connect = async || Lease::connect_with(&both, patient().with_request_limit(LONG)).await;
    former.query("ALTER DATABASE hasp SET default_transaction_read_only = on").unwrap();
    let error = connect().await.unwrap_err();
    assert!(error.to_string().contains("two of the hosts are primaries"), "{error}");

    former.query("BEGIN READ WRITE; ALTER DATABASE hasp RESET ALL; COMMIT").unwrap();
    former.query("ALTER SYSTEM SET default_transaction_read_only = on").unwrap();
    former.query("SELECT pg_reload_conf()").unwrap();
    eventually("only one primary is left", async || connect().await.is_ok()).await;
}

#[tokio::test]
async fn a_host_that_hides_its_role_stops_new_clients_but_not_running_ones() {
    let (primary, other) = (Fixture::start().await.server, PostgresServer::start().unwrap());
    let [to_primary, to_other] = [primary.addr(), other.addr()].map(|addr| Proxy::start_opaque(addr).unwrap());
    let both = url(&[to_primary.addr(), to_other.addr()]);
    let connect = async || Lease::connect_with(&both, patient().with_request_limit(LONG)).await;
    to_other.refuse_connections();
    let running = connect().await.unwrap();

    let _session = PgConnection::connect(&other.url()).await.unwrap();
    other.query("ALTER ROLE hasp NOLOGIN").unwrap();
    to_other.accept_connections().unwrap();
    let check = async |refusal| {
        eventually(refusal, async || {
            let error = connect().await.expect_err("a session on the other host may hold a lock");
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            error.to_string().contains(refusal)
        })
        .await;
        to_primary.cut_connections();
        running.list("").await.unwrap();
    };
    check("not permitted to log in").await;
    // A smart shutdown waits for the open session.
    assert!(Command::new("sh").args(["-c", &format!("kill -TERM {}", other.pid())]).status().unwrap().success());
    check("shutting down").await;
}

#[tokio::test]
async fn a_full_server_or_pooler_may_hide_a_primary() {
    let (primary, other) = (Fixture::start().await, Fixture::start().await);
    primary.add_user("app");
    other.add_user("app");
    other.server.query("ALTER ROLE app CONNECTION LIMIT 0").unwrap();
    let pooler = PgBouncer::start(&other.server).unwrap();
    pooler.command("SET max_client_conn = 0").unwrap();
    for (user, full) in [("app@", other.server.addr()), ("hasp@", pooler.addr())] {
        let both = url(&[primary.server.addr(), full]).replace("hasp@", user);
        let options = patient().with_pooler(true).with_request_limit(LONG);
        let error = Lease::connect_with(&both, options).await.expect_err(user);
        assert!(error.to_string().contains(&format!("{full} may be a former primary")), "{error}");
    }
}

#[tokio::test]
async fn a_full_host_is_passed_over_only_while_the_primary_proves_that_it_is_a_replica() {
    // It never drops a silent stream from its list.
    let primary = PostgresServer::builder().config("wal_sender_timeout", "0");
    // These processes would flush the WAL too.
    let primary = primary.config("autovacuum", "off").config("bgwriter_lru_maxpages", "0").start().unwrap();
    let (primary, stranger) = (Fixture::over(primary).await, Fixture::empty().server);
    primary.add_user("app");
    let replica = PostgresServer::builder().replica_of(&primary.server);
    let slots: u32 = primary.value("SHOW max_connections").unwrap().parse().unwrap();
    let replica = replica.config("superuser_reserved_connections", &(slots - 1).to_string()).start().unwrap();
    block_until("the replica has reported", || primary.value("SELECT replay_lsn FROM pg_stat_replication").is_some());
    let mut sessions = Vec::new();
    eventually("the replica is full", async || {
        sessions.push(PgConnection::connect(&replica.url()).await.unwrap());
        PgConnection::connect(&replica.url_as("app")).await.is_err()
    })
    .await;
    let connect = async |hosts: &[SocketAddr], request_timeout| {
        Lease::connect_with(&url(hosts).replace("hasp@", "app@"), patient().with_request_limit(request_timeout)).await
    };
    let is_refused = async |hosts: &[SocketAddr], request_timeout| {
        connect(hosts, request_timeout).await.is_err_and(|error| error.to_string().contains("may be a former primary"))
    };
    let both = [primary.server.addr(), replica.addr()];
    assert!(is_refused(&both, LONG).await, "the user may not see the streams");
    primary.server.query("GRANT pg_read_all_stats TO app").unwrap();
    // The proof must not wait for the WAL writer, whose delay may be longer than the request timeout.
    let writer = primary.value("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'").unwrap();
    let signal = |name| Command::new("sh").args(["-c", &format!("kill -{name} {writer}")]).status().unwrap();
    assert!(signal("STOP").success());
    soon(connect(&both, LONG)).await.unwrap();
    assert!(signal("CONT").success());

    assert!(is_refused(&[both[0], both[1], stranger.addr()], LONG).await, "one stream proves only one host");
    let tunnel = Proxy::start_opaque(both[0]).unwrap();
    assert!(is_refused(&[tunnel.addr(), both[1]], LONG).await, "the primary has other addresses than we");

    replica.isolate();
    replica.promote().unwrap();
    assert!(primary.value("SELECT pid FROM pg_stat_replication WHERE state = 'streaming'").is_some());
    // On a busy machine, a host may answer too late to count.
    eventually("a silent stream proves nothing", async || is_refused(&both, Duration::from_secs(1)).await).await;
}
