//! Tables that are dropped under their holders and waiters.

use std::time::Duration;

use lock_core::backend::{Backend as _, Renew, Stop};
use lock_core::{ErrorKind, Mode, Release, Result};
use lock_postgres::{Lease, LeaseOptions};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, acquire, renewed_claim};

use crate::fixture::{Fixture, lease_at, patient};

const RESET: &str = "DROP SCHEMA public CASCADE; CREATE SCHEMA public";

const HOUR: Duration = Duration::from_secs(3_600);

/// Moves the client's clock forward.
async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn a_holder_has_lost_its_lock() {
    let fixture = Fixture::empty();
    for (schema, reset) in [(None, RESET), (Some("public"), "DROP SCHEMA public CASCADE")] {
        let mut held = Vec::new();
        for has_pooler in [false, true] {
            let options = schema.into_iter().fold(patient().with_pooler(has_pooler), LeaseOptions::with_schema);
            for mode in [Mode::Exclusive, Mode::permit(2).unwrap()] {
                let lease = fixture.lease_with(options.clone()).await;
                lease.migrate().await.unwrap();
                let claim = renewed_claim(&format!("{}", held.len()), TEST_LIMIT).with_mode(mode);
                held.push((acquire(&lease, &claim).await, lease));
            }
        }
        fixture.server.query(reset).unwrap();
        for (grant, lease) in held {
            assert_eq!(lease.release(&grant).await.unwrap(), Release::NotHeld);
            let error = lease.renew(&[Renew::new(&grant, TEST_LIMIT)]).await.remove(0).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
        }
    }
}

#[tokio::test]
async fn missing_tables_are_an_outage_only_for_a_client_that_has_seen_them() {
    let fixture = Fixture::start().await;
    for has_pooler in [false, true] {
        let idle = fixture.lease_with(patient().with_pooler(has_pooler)).await;
        fixture.server.query(RESET).unwrap();
        let newcomer = fixture.lease_with(patient().with_pooler(has_pooler)).await;
        for (lease, kind) in [(&idle, ErrorKind::Unavailable), (&newcomer, ErrorKind::Rejected)].repeat(2) {
            let record = renewed_claim("a#hasp-once:1", TEST_LIMIT);
            for error in [
                lease.try_acquire(&renewed_claim("a", TEST_LIMIT)).await.unwrap_err(),
                lease.inspect(&record.key).await.unwrap_err(),
                lease.list("").await.unwrap_err(),
            ] {
                assert!(error.kind() == kind && error.to_string().contains("migrate`"), "{error}");
            }
            skip(HOUR).await;
        }
        newcomer.migrate().await.unwrap();
    }
}

#[tokio::test]
async fn its_own_migration_ends_the_wait_of_a_client_even_if_a_failure_arrives_later() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let lease = lease_at(&fixture.server.url_at(proxy.addr())).await.unwrap();
    let claim = renewed_claim("a", HOUR);
    acquire(&lease, &claim).await;
    fixture.server.query(RESET).unwrap();
    lease.try_acquire(&claim).await.unwrap_err();
    lease.migrate().await.unwrap();
    acquire(&lease, &claim).await;

    fixture.server.query(RESET).unwrap();
    let late = proxy.when(Request::any().with_part("hasp hidden")).hold_reply();
    let migrating = async {
        late.seen().await;
        lease.migrate().await.unwrap();
        late.release();
    };
    let (failed, ()) = tokio::join!(lease.try_acquire(&claim), migrating);
    assert!(failed.unwrap_err().is_temporary());
    acquire(&lease, &claim).await;
}

#[tokio::test]
async fn a_client_that_has_missed_its_tables_waits_for_its_ttl_whoever_creates_them() {
    let fixture = Fixture::start().await;
    let modes = [Mode::Exclusive, Mode::permit(2).unwrap()];
    for (has_pooler, mode) in [false, true].into_iter().flat_map(|has_pooler| modes.map(|mode| (has_pooler, mode))) {
        for call in ["acquire", "inspect", "list", "renew", "release"] {
            let lease = fixture.lease_with(patient().with_pooler(has_pooler)).await;
            let claim = || renewed_claim(call, HOUR).with_mode(mode);
            let grant = acquire(&lease, &claim()).await;
            fixture.server.query(RESET).unwrap();
            match call {
                "acquire" => drop(lease.try_acquire(&claim()).await),
                "inspect" => drop(lease.inspect(&grant.claim.key).await),
                "list" => drop(lease.list("").await),
                "renew" => drop(lease.renew(&[Renew::new(&grant, HOUR)]).await),
                _ => drop(lease.release(&grant).await),
            }
            fixture.lease().await.migrate().await.unwrap();
            skip(HOUR / 2).await;
            let kind = |answer: Result<_>| answer.map(drop).map_err(|error| error.kind());
            let case = format!("{call}, {mode:?}, {has_pooler}");
            assert_eq!(kind(lease.try_acquire(&claim()).await), Err(ErrorKind::Unavailable), "{case}");
            assert_eq!(kind(lease.acquire(&claim(), &Stop::new()).await), Err(ErrorKind::Unavailable), "{case}");
            acquire(&lease, &renewed_claim(&format!("{call} briefly"), HOUR / 2)).await;
            acquire(&lease, &renewed_claim(&format!("{call}#hasp-once:1"), HOUR)).await;
            skip(HOUR / 2).await;
            acquire(&lease, &claim()).await;
        }
    }
}

#[tokio::test]
async fn a_table_that_the_user_cannot_see_for_a_while_is_not_gone() {
    let fixture = Fixture::start().await;
    fixture.add_user("app");
    for has_pooler in [false, true] {
        let lease =
            Lease::connect_with(&fixture.server.url_as("app"), patient().with_pooler(has_pooler)).await.unwrap();
        let grant = acquire(&lease, &renewed_claim("a", TEST_LIMIT)).await;
        fixture.server.query("REVOKE USAGE ON SCHEMA public FROM PUBLIC").unwrap();
        let error = lease.renew(&[Renew::new(&grant, TEST_LIMIT)]).await.remove(0).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
        lease.release(&grant).await.unwrap_err();
        fixture.server.query("GRANT USAGE ON SCHEMA public TO PUBLIC").unwrap();
        assert_eq!(lease.release(&grant).await.unwrap(), Release::Released);
        acquire(&lease, &renewed_claim(&format!("next {has_pooler}"), HOUR)).await;
    }
}
