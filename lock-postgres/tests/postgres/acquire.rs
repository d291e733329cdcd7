//! Acquisitions whose connection is lost.

use std::time::Duration;

use lock_core::backend::Backend as _;
use lock_core::{Effect, Locks};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, eventually, renewed_claim as claim, soon};

use crate::fixture::{Fixture, lease_at};

const LONG: Duration = Duration::from_secs(300);

#[tokio::test]
async fn an_error_after_a_lost_reply_does_not_exclude_that_the_lock_was_granted() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let lease = lease_at(&fixture.server.url_at(proxy.addr())).await.unwrap();
    let lost = proxy.when(Request::command("hasp acquire")).lose_reply();
    proxy.refuse_connections();
    let error = lease.try_acquire(&claim("a", LONG)).await.unwrap_err();
    assert_eq!((error.effect(), lost.times_seen()), (Effect::Unknown, 1), "{error}");
}

/// A firewall cuts the connection while the server still waits for the commit. The repetition finds the row locked.
#[tokio::test]
async fn a_lock_that_is_granted_after_its_connection_was_cut_is_released() {
    let fixture = Fixture::own().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let lease = lease_at(&fixture.server.url_at(proxy.addr())).await.unwrap();
    lease.release(&acquire(&lease, &claim("a", LONG)).await).await.unwrap();
    let lock = Locks::new(lease).lock("a").unwrap();
    let count = |table: &str| fixture.value(&format!("SELECT count(*) FROM {table}")).unwrap();

    // No standby has this name, so each commit waits.
    fixture.server.query("ALTER SYSTEM SET synchronous_standby_names = 'nobody'").unwrap();
    fixture.server.query("SELECT pg_reload_conf()").unwrap();
    eventually("the setting applies", async || {
        count("pg_settings WHERE name = 'synchronous_standby_names' AND setting = 'nobody'") == "1"
    })
    .await;
    let trying = tokio::spawn(async move { lock.try_acquire().await });
    let waits = "pg_stat_activity WHERE wait_event = 'SyncRep'";
    eventually("the commit waits", async || count(waits) == "1").await;
    proxy.cut_connections();
    soon(trying).await.unwrap().unwrap_err();

    fixture.server.query("ALTER SYSTEM RESET synchronous_standby_names").unwrap();
    fixture.server.query("SELECT pg_reload_conf()").unwrap();
    eventually("the lock is free", async || {
        count(waits) == "0" && count("hasp_lease WHERE released_at IS NOT NULL") == "1"
    })
    .await;
}
