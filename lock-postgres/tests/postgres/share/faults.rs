//! Holds that meet late requests, lost replies, locked rows, a crash and a failover.

use lock_core::backend::{Backend as _, Renew};
use lock_core::{Effect, ErrorKind, Release};
use lock_postgres::Lease;
use lock_testkit::PostgresServer;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, acquire_with_retries, eventually, soon};
use sqlx::{Connection as _, Executor as _};

use super::{LONG, is_granted, pass, permit, reader, renew, writer};
use crate::fixture::{Fixture, patient};

/// A client that waits for a delayed request, so that the test knows when the server has run it.
async fn behind(proxy: &Proxy, fixture: &Fixture) -> Lease {
    let options = patient().with_request_limit(LONG);
    Lease::connect_with(&fixture.server.url_at(proxy.addr()), options).await.unwrap()
}

#[tokio::test]
async fn no_request_of_a_former_hold_changes_the_next_grant() {
    let fixture = Fixture::start().await;
    let lease = fixture.lease().await;
    for next in [writer("a"), permit("a", 1)] {
        let former = acquire(&lease, &permit("a", 1)).await;
        pass(&fixture, LONG);
        let next = acquire(&lease, &next).await;
        let rows = || fixture.value("SELECT string_agg(l::text, ' ' ORDER BY name) FROM hasp_lease l");
        let granted = rows();
        assert!(!is_granted(&lease, former.claim.clone()).await);
        for late in [Renew::new(&former, LONG), Renew::last(&former, LONG)] {
            assert_eq!(lease.renew(&[late]).await.remove(0).unwrap_err().kind(), ErrorKind::Lost);
        }
        let refused = lease.renew(&[Renew::last(&next, LONG / 100_000)]).await.remove(0).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::InvalidInput);
        assert_eq!(lease.release(&former).await.unwrap(), Release::NotHeld);
        lease.abandon(&former.claim).await.unwrap();
        assert_eq!(rows(), granted);
        lease.release(&next).await.unwrap();
    }
}

#[tokio::test]
async fn a_late_forced_release_ends_only_the_holds_that_it_has_seen() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let (slow, lease) = (behind(&proxy, &fixture).await, fixture.lease().await);
    for is_same_group in [true, false] {
        let seen = acquire(&lease, &reader(&is_same_group.to_string())).await;
        let key = &seen.claim.key;
        let late = proxy.when(Request::command("hasp release")).hold_request();
        let (forced, later) = tokio::join!(slow.force_release(key), async {
            soon(late.seen()).await;
            if !is_same_group {
                lease.force_release(key).await.unwrap();
            }
            let later = acquire(&lease, &if is_same_group { reader(key.as_str()) } else { seen.claim.clone() }).await;
            late.release();
            later
        });
        forced.unwrap();
        renew(&lease, &later, LONG).await.unwrap();
        assert_eq!(renew(&lease, &seen, LONG).await.unwrap_err().kind(), ErrorKind::Lost);
        // A late copy of its first request does not undo the loss.
        acquire(&lease, &seen.claim).await;
        assert_eq!(renew(&lease, &seen, LONG).await.unwrap_err().kind(), ErrorKind::Lost);
        assert_eq!(lease.release(&seen).await.unwrap(), Release::NotHeld);
    }
}

#[tokio::test]
async fn a_permit_whose_reply_was_lost_counts_once() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let (lease, wanted) = (behind(&proxy, &fixture).await, permit("a", 2));
    acquire(&lease, &permit("a", 2)).await;
    let lost = proxy.when(Request::command("hasp acquire")).lose_reply();
    acquire_with_retries(&lease, &wanted).await;
    assert_eq!(lost.times_seen(), 1);
    assert_eq!(lease.inspect(&wanted.key).await.unwrap().holders, Some(2));
}

#[tokio::test]
async fn a_locked_row_does_not_fail_the_renewals_of_others() {
    let fixture = Fixture::start().await;
    let (lease, mut connection) = (fixture.lease().await, fixture.connection().await);
    let mut grants = Vec::new();
    for claim in [reader("group"), reader("hold").with_label("locked"), reader("hold"), writer("free"), reader("z")] {
        grants.push(acquire(&lease, &claim).await);
    }
    let mut transaction = connection.begin().await.unwrap();
    transaction.execute("SELECT FROM hasp_lease WHERE name = 'group' OR label = 'locked' FOR UPDATE").await.unwrap();
    let batch: Vec<_> = grants.iter().map(|grant| Renew::new(grant, LONG)).collect();
    let answers = soon(lease.renew(&batch)).await;
    let errors: Vec<_> = answers.iter().map(|answer| answer.as_ref().err().map(lock_core::Error::kind)).collect();
    assert_eq!(errors, [Some(ErrorKind::Unavailable), Some(ErrorKind::Unavailable), None, None, None]);
    // The lock would admit this reader, so it is not busy.
    assert_eq!(lease.try_acquire(&reader("group")).await.unwrap_err().kind(), ErrorKind::Unavailable);
}

/// The other transaction stands for the requests of a busy group. A renewal waits only briefly, so it is repeated.
#[tokio::test]
async fn a_renewal_waits_for_the_row_of_its_group_and_revives_no_hold_that_ends_meanwhile() {
    let fixture = Fixture::start().await;
    let (lease, mut connection) = (fixture.lease().await, fixture.connection().await);
    let waits = async || fixture.value("SELECT count(*) FROM pg_locks WHERE NOT granted").unwrap() == "1";
    let (hold, _other) = (acquire(&lease, &reader("a").with_label("ours")).await, acquire(&lease, &reader("a")).await);
    let ends = "UPDATE hasp_lease SET expires_at = clock_timestamp() WHERE label = 'ours'; COMMIT";
    for (end, expected) in [("COMMIT", None), (ends, Some(ErrorKind::Lost))] {
        connection.execute("BEGIN; SELECT FROM hasp_lease WHERE name = 'a' FOR NO KEY UPDATE").await.unwrap();
        let renewals = async {
            loop {
                let error = renew(&lease, &hold, LONG).await.err().map(|error| error.kind());
                if error != Some(ErrorKind::Unavailable) {
                    return error;
                }
            }
        };
        let (error, ()) = tokio::join!(renewals, async {
            eventually("the renewal waits", waits).await;
            connection.execute(end).await.unwrap();
        });
        assert_eq!(error, expected);
    }
}

#[tokio::test]
async fn holds_survive_a_crash_and_a_failover_and_a_replica_answers_for_none() {
    let fixture = Fixture::over(PostgresServer::builder().config("synchronous_commit", "off").start().unwrap()).await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let lease = behind(&proxy, &fixture).await;
    let first = acquire(&lease, &permit("a", 2)).await;
    fixture.server.kill().unwrap();
    fixture.server.restart().unwrap();
    let replica = PostgresServer::builder().replica_of(&fixture.server).synchronous().start().unwrap();
    let second = acquire_with_retries(&lease, &permit("a", 2)).await;

    fixture.server.kill().unwrap();
    proxy.set_server(replica.addr());
    renew(&lease, &first, LONG).await.unwrap_err(); // finds the connections closed
    for error in [
        lease.try_acquire(&permit("a", 2)).await.unwrap_err(),
        lease.try_acquire(&writer("b")).await.unwrap_err(),
        renew(&lease, &first, LONG).await.unwrap_err(),
        lease.release(&first).await.unwrap_err(),
        lease.abandon(&first.claim).await.unwrap_err(),
    ] {
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
    }

    replica.promote().unwrap();
    for grant in [&first, &second] {
        renew(&lease, grant, LONG).await.unwrap();
    }
    assert!(!is_granted(&lease, permit("a", 2)).await && !is_granted(&lease, writer("a")).await);
}
