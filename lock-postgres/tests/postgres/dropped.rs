//! Tables that are dropped under their holders and waiters.

use std::time::Duration;

use lock_core::backend::wait::MAX_FLOOR;
use lock_core::backend::{Backend as _, Renew, Stop};
use lock_core::{ErrorKind, Mode, Moment, Release, Result};
use lock_postgres::{Lease, LeaseOptions};
use lock_testkit::support::{TEST_LIMIT, acquire, eventually, renewed_claim};

use crate::fixture::{Fixture, patient};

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
async fn a_claim_is_refused_only_when_the_old_leases_have_ended_and_each_waiter_has_missed_the_tables() {
    let (fixture, ttl) = (Fixture::start().await, Duration::from_millis(300));
    for has_pooler in [false, true] {
        let lease = fixture.lease_with(patient().with_pooler(has_pooler)).await;
        let newcomer = fixture.lease_with(patient().with_pooler(has_pooler)).await;
        acquire(&lease, &renewed_claim("a", TEST_LIMIT)).await;
        fixture.server.query(RESET).unwrap();
        let kind = async |ttl| lease.try_acquire(&renewed_claim("a", ttl)).await.unwrap_err().kind();
        let start = Moment::now();
        eventually("the claim is refused", async || {
            skip(Duration::from_secs(1)).await;
            kind(ttl).await == ErrorKind::Rejected
        })
        .await;
        assert!(start.saturating_add(MAX_FLOOR) < Moment::now());
        assert_eq!(kind(HOUR).await, ErrorKind::Unavailable);
        let error = newcomer.try_acquire(&renewed_claim("a", TEST_LIMIT)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Rejected, "a client that has never seen the tables: {error}");
        newcomer.migrate().await.unwrap();
    }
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
