//! Statements of ours that meet other locks on the same row.

use std::time::Duration;

use lock_core::backend::{Backend as _, Renew};
use lock_core::{ErrorKind, Release};
use lock_postgres::lab;
use lock_testkit::support::{acquire, eventually, renewed_claim as claim, soon};
use lock_testkit::tier::quick_or_full;
use sqlx::{Connection as _, Executor as _};

use crate::fixture::{EXPIRE, Fixture};

const LONG: Duration = Duration::from_secs(300);

#[tokio::test]
async fn the_holders_own_fence_hinders_neither_renewal_nor_release() {
    let fixture = Fixture::start().await;
    let (lease, mut connection) = (fixture.lease().await, fixture.connection().await);
    let held = acquire(&lease, &claim("a", LONG)).await;
    let mut transaction = connection.begin().await.unwrap();
    transaction.execute("SELECT FROM hasp_lease FOR KEY SHARE").await.unwrap();
    soon(lease.renew(&[Renew::new(&held, LONG)])).await.remove(0).unwrap();
    assert_eq!(soon(lease.release(&held)).await.unwrap(), Release::Released);
    // The next client gets the lock only after the transaction, because the holder may still commit.
    assert!(soon(lease.try_acquire(&claim("a", LONG))).await.unwrap().is_none());
    transaction.commit().await.unwrap();
    acquire(&lease, &claim("a", LONG)).await;
}

#[tokio::test]
async fn two_clients_that_create_a_lock_at_once_do_not_both_get_it() {
    let fixture = Fixture::start().await;
    let mut connection = fixture.connection().await;
    // This client waits for the other transaction until the test has seen that.
    let unlimited = "WHERE set_config('lock_timeout', '0', true) = '0' AND NOT EXISTS";
    let waiting = lab::with_statements(fixture.lease().await, |sql| sql.replace("WHERE NOT EXISTS", unlimited));
    for (end, is_free) in [("ROLLBACK", true), ("COMMIT", false)] {
        connection
            .execute("BEGIN; INSERT INTO hasp_lease VALUES ('a', 'other', 1, now() + interval '1 h')")
            .await
            .unwrap();
        let wanted = claim("a", LONG);
        let (granted, ()) = tokio::join!(waiting.try_acquire(&wanted), async {
            let waits = "SELECT count(*) FROM pg_locks WHERE NOT granted";
            eventually("the client waits", async || fixture.value(waits).as_deref() == Some("1")).await;
            connection.execute(end).await.unwrap();
        });
        assert_eq!(granted.unwrap().is_some(), is_free, "after {end}");
        fixture.server.query("DELETE FROM hasp_lease").unwrap();
    }
}

/// A lock that is reported as busy must have a holder.
#[tokio::test]
async fn a_locked_table_is_an_error() {
    let fixture = Fixture::start().await;
    let (lease, mut connection) = (fixture.lease().await, fixture.connection().await);
    for mode in ["SHARE", "ACCESS EXCLUSIVE"] {
        let mut transaction = connection.begin().await.unwrap();
        transaction.execute(format!("LOCK TABLE hasp_lease IN {mode} MODE").as_str()).await.unwrap();
        let error = soon(lease.try_acquire(&claim("a", LONG))).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{mode}: {error}");
    }
}

/// The other transaction ends after the lease. The first renewal finds the row only locked, or also changed.
#[tokio::test]
async fn a_lease_that_ends_while_its_row_is_locked_is_not_revived() {
    let fixture = Fixture::start().await;
    let (lease, mut connection) = (fixture.lease().await, fixture.connection().await);
    for other in ["SELECT FROM hasp_lease FOR UPDATE", "UPDATE hasp_lease SET label = 'seen'"] {
        let held = acquire(&lease, &claim("a", LONG)).await;
        let mut transaction = connection.begin().await.unwrap();
        transaction.execute(other).await.unwrap();
        let locked = soon(lease.renew(&[Renew::new(&held, LONG)])).await.remove(0).unwrap_err();
        assert_eq!(locked.kind(), ErrorKind::Unavailable, "{locked}");
        assert!(locked.to_string().contains("another transaction has locked the row"), "{locked}");
        transaction.execute(EXPIRE).await.unwrap();
        transaction.commit().await.unwrap();
        let lost = lease.renew(&[Renew::new(&held, LONG)]).await.remove(0).unwrap_err();
        assert_eq!(lost.kind(), ErrorKind::Lost, "{lost}");
    }
}

#[tokio::test]
async fn a_locked_row_does_not_fail_the_renewals_of_others() {
    let fixture = Fixture::start().await;
    let (lease, mut connection) = (fixture.lease().await, fixture.connection().await);
    let (locked, free) = (acquire(&lease, &claim("locked", LONG)).await, acquire(&lease, &claim("free", LONG)).await);
    let mut transaction = connection.begin().await.unwrap();
    transaction.execute("SELECT FROM hasp_lease WHERE name = 'locked' FOR UPDATE").await.unwrap();
    let renewals = soon(lease.renew(&[Renew::new(&locked, LONG), Renew::new(&free, LONG)])).await;
    assert_eq!(renewals[0].as_ref().unwrap_err().kind(), ErrorKind::Unavailable);
    renewals[1].as_ref().unwrap();
}

/// Two clients renew the same rows in opposite orders, as a late batch and its repetition do.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_in_opposite_orders_are_no_deadlock() {
    let fixture = Fixture::start().await;
    let clients = [fixture.lease().await, fixture.lease().await];
    let mut held = Vec::new();
    for number in 0..200 {
        held.push(acquire(&clients[0], &claim(&format!("{number:03}"), LONG)).await);
    }
    for _ in 0..quick_or_full(5, 20) {
        let ascending: Vec<_> = held.iter().map(|grant| Renew::new(grant, LONG)).collect();
        let descending: Vec<_> = ascending.iter().rev().copied().collect();
        let (first, second) = tokio::join!(clients[0].renew(&ascending), clients[1].renew(&descending));
        for renewal in first.into_iter().chain(second) {
            if let Err(error) = renewal {
                assert!(error.to_string().contains("has locked the row"), "{error}");
            }
        }
    }
    assert_eq!(fixture.value("SELECT deadlocks FROM pg_stat_database WHERE datname = 'hasp'").as_deref(), Some("0"));
}

#[tokio::test]
async fn a_renewal_leaves_the_indexes_alone() {
    let fixture = Fixture::start().await;
    let lease = fixture.lease().await;
    let held = acquire(&lease, &claim("a", LONG)).await;
    let hot = "SELECT n_tup_hot_upd FROM pg_stat_user_tables WHERE relname = 'hasp_lease'";
    for _ in 0..50 {
        lease.renew(&[Renew::new(&held, LONG)]).await.remove(0).unwrap();
    }
    // A session reports its counts when it ends.
    drop(lease);
    eventually("the server has counted 50 HOT updates", async || fixture.value(hot).unwrap() == "50").await;
}
