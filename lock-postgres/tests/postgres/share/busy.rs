//! Many requests for one group.

use futures_util::future::join_all;
use lock_core::backend::{Backend as _, Stop};
use lock_core::{Effect, ErrorKind, Release};
use lock_postgres::Lease;
use lock_testkit::PostgresServer;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, eventually, soon};
use sqlx::Executor as _;

use super::{LONG, permit, reader, renew};
use crate::fixture::{Fixture, patient};

/// What another request has locked while it runs.
const BUSY: &str = "BEGIN; SELECT pg_advisory_xact_lock(hashtextextended('a', 'hasp_lease'::regclass::oid::bigint));
    SELECT FROM hasp_lease WHERE name = 'a' FOR NO KEY UPDATE";

async fn behind_proxy(fixture: &Fixture, pooler: bool) -> (Proxy, Lease) {
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let options = patient().with_request_limit(LONG).with_pooler(pooler);
    let lease = Lease::connect_with(&fixture.server.url_at(proxy.addr()), options).await.unwrap();
    (proxy, lease)
}

/// Runs a call whose first request finds the group busy.
async fn when_busy<T>(fixture: &Fixture, proxy: &Proxy, call: impl Future<Output = T>) -> T {
    let mut other = fixture.connection().await;
    other.execute(BUSY).await.unwrap();
    let second = proxy.when(Request::any().with_part("COMMIT;")).hold_request();
    let (answer, ()) = tokio::join!(call, async {
        soon(second.seen()).await;
        other.execute("ROLLBACK").await.unwrap();
        second.release();
    });
    answer
}

#[tokio::test]
async fn hundreds_of_claims_enter_with_a_few_requests_as_far_as_they_fit() {
    let fixture = Fixture::start().await;
    let (proxy, lease) = behind_proxy(&fixture, false).await;
    let readers = join_all((0..300).map(async |_| lease.acquire(&reader("a"), &Stop::new()).await.unwrap())).await;
    assert_eq!(readers.iter().flatten().count(), 300);
    let permits = join_all((0..300).map(async |_| lease.try_acquire(&permit("b", 250)).await.unwrap())).await;
    assert_eq!(permits.iter().flatten().count(), 250);
    assert!(proxy.count("hasp acquire") <= 10, "{:?}", proxy.counts());
    for released in permits.iter().flatten().rev().take(5) {
        assert_eq!(lease.release(released).await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn an_invalid_label_fails_only_its_own_claim() {
    let fixture = Fixture::start().await;
    for pooler in [false, true] {
        let lease = fixture.lease_with(patient().with_pooler(pooler)).await;
        let claims = [permit("a", 9), permit("a", 9).with_label("\0"), permit("a", 9).with_label("it's")];
        let answers = join_all(claims.iter().map(|claim| lease.try_acquire(claim))).await;
        let answers = answers.iter().map(|answer| answer.as_ref().map(Option::is_some).map_err(lock_core::Error::kind));
        assert_eq!(Vec::from_iter(answers), [Ok(true), Err(ErrorKind::InvalidInput), Ok(true)]);
    }
}

#[tokio::test]
async fn a_request_of_a_busy_group_unlocks_the_row_and_then_waits_until_it_is_durable() {
    async fn durably<T>(
        fixture: &Fixture,
        replica: &PostgresServer,
        proxy: &Proxy,
        call: impl Future<Output = T>,
    ) -> T {
        replica.stop().unwrap();
        let (answer, ()) = tokio::join!(when_busy(fixture, proxy, call), async {
            let waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
            eventually("it waits", async || fixture.value(&format!("SELECT pid {waiting}")).is_some()).await;
            fixture.server.query(&format!("SET LOCAL lock_timeout = 1000; {BUSY}; ROLLBACK")).unwrap();
            replica.cont().unwrap();
        });
        answer
    }
    let fixture = Fixture::over(PostgresServer::builder().config("synchronous_commit", "off").start().unwrap()).await;
    let replica = PostgresServer::builder().replica_of(&fixture.server).synchronous().start().unwrap();
    for pooler in [false, true] {
        let (proxy, lease) = behind_proxy(&fixture, pooler).await;
        let hold = durably(&fixture, &replica, &proxy, acquire(&lease, &permit("a", 2))).await;
        durably(&fixture, &replica, &proxy, renew(&lease, &hold, LONG)).await.unwrap();
        assert_eq!(durably(&fixture, &replica, &proxy, lease.release(&hold)).await.unwrap(), Release::Released);
        assert_eq!(fixture.value("SELECT count(*) FROM hasp_lease").unwrap(), "1");
    }
}

#[tokio::test]
async fn a_failure_after_the_first_commit_has_an_unknown_effect() {
    let fixture = Fixture::start().await;
    let (proxy, lease) = behind_proxy(&fixture, false).await;
    fixture.server.query("ALTER TABLE hasp_lease ADD CHECK (token > 0)").unwrap();
    let claim = reader("a");
    let error = when_busy(&fixture, &proxy, lease.try_acquire(&claim)).await.unwrap_err();
    assert_eq!(error.effect(), Effect::Unknown, "{error}");
    assert!(lease.inspect(&claim.key).await.unwrap().held);
}
