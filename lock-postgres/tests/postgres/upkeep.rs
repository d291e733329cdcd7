//! What happens to the rows over time.

use std::time::Duration;

use lock_core::backend::Backend as _;
use lock_postgres::lab;
use lock_testkit::support::{acquire, eventually, renewed_claim as claim, soon};
use sqlx::{Connection as _, Executor as _};

use crate::fixture::{Fixture, patient};

const LONG: Duration = Duration::from_secs(300);

#[tokio::test]
async fn rows_are_swept_a_day_after_the_release_or_the_end_of_the_lease() {
    let fixture = Fixture::start().await;
    let (lease, mut connection) = (fixture.lease().await, fixture.connection().await);
    let old = "INSERT INTO hasp_lease (name, token, expires_at, released_at)
        SELECT 'old' || n, 1, now(), now() - interval '25 h' FROM generate_series(1, 2500) AS n";
    fixture.server.query(old).unwrap();
    let crashed = "INSERT INTO hasp_lease (name, claim, token, expires_at)
        SELECT 'crashed' || n, 'crashed', 1, now() - interval '25 h' FROM generate_series(1, 2500) AS n";
    fixture.server.query(crashed).unwrap();
    let held = acquire(&lease, &claim("held", LONG)).await;
    let released = acquire(&lease, &claim("released", LONG)).await;
    lease.release(&released).await.unwrap();
    // A transaction that has fenced an old row does not stop the sweep.
    let mut transaction = connection.begin().await.unwrap();
    transaction.execute("SELECT FROM hasp_lease WHERE name = 'old7' FOR KEY SHARE").await.unwrap();
    soon(lab::sweep(&lease)).await.unwrap();
    let names = "SELECT string_agg(name, ' ' ORDER BY name) FROM hasp_lease";
    assert_eq!(fixture.value(names).as_deref(), Some("held old7 released"));
    drop(held);
}

/// `DELETE ... WHERE name IN (SELECT ... LIMIT 1000)` would wait for the open transaction, and delete the new grant.
#[tokio::test]
async fn a_sweep_does_not_delete_an_old_row_that_is_granted_meanwhile() {
    let fixture = Fixture::start().await;
    let (lease, mut connection) = (fixture.lease().await, fixture.connection().await);
    let old = "INSERT INTO hasp_lease (name, token, expires_at, released_at)
        SELECT name, 1, now(), now() - interval '2 days' FROM unnest('{forgotten,wanted}'::text[]) AS name";
    fixture.server.query(old).unwrap();
    let mut granting = connection.begin().await.unwrap();
    let grant = "UPDATE hasp_lease SET claim = 'another', released_at = NULL, token = 2 WHERE name = 'wanted'";
    granting.execute(grant).await.unwrap();
    soon(lab::sweep(&lease)).await.unwrap();
    granting.commit().await.unwrap();
    assert_eq!(fixture.value("SELECT string_agg(name, ' ') FROM hasp_lease").as_deref(), Some("wanted"));
}

#[tokio::test]
async fn tokens_grow_although_the_clock_goes_back_and_the_row_is_swept() {
    let fixture = Fixture::start().await;
    let lease = fixture.lease().await;
    let mut last = None;
    for step in [
        "SELECT 1",
        // As if the clock had been ahead by an hour.
        "UPDATE hasp_lease SET token = token + 3600000000",
        "SELECT 1",
    ] {
        fixture.server.query(step).unwrap();
        let held = acquire(&lease, &claim("a", LONG)).await;
        assert!(held.fencing_token > last, "after {step}: {:?} > {last:?}", held.fencing_token);
        last = held.fencing_token;
        lease.release(&held).await.unwrap();
    }
    // Without the row, only the clock is left.
    fixture.server.query("UPDATE hasp_lease SET token = token - 3600000000").unwrap();
    let held = acquire(&lease, &claim("a", LONG)).await;
    lease.release(&held).await.unwrap();
    fixture.server.query("DELETE FROM hasp_lease").unwrap();
    assert!(acquire(&lease, &claim("a", LONG)).await.fencing_token > held.fencing_token);
}

#[tokio::test]
async fn a_short_program_sweeps_what_is_older_than_its_retention() {
    let fixture = Fixture::start().await;
    let rows = "INSERT INTO hasp_lease (name, token, expires_at, released_at)
        SELECT age, 1, now(), now() - age::interval FROM unnest('{1min,2h,2d}'::text[]) AS age ON CONFLICT DO NOTHING";
    let names =
        || fixture.value("SELECT string_agg(name, ' ' ORDER BY name) FROM hasp_lease WHERE name <> 'a'").unwrap();
    fixture.server.query(rows).unwrap();
    fixture.lease_with(patient().with_pooler(true)).await;
    assert_eq!(names(), "1min 2h");
    let lease = fixture.lease_with(patient().with_retention(Duration::from_secs(3600))).await;
    assert_eq!(names(), "1min");

    // It may use more names than its start has swept.
    fixture.server.query(rows).unwrap();
    for _ in 0..500 {
        lease.release(&acquire(&lease, &claim("a", LONG)).await).await.unwrap();
    }
    eventually("it sweeps again", async || names() == "1min").await;
}
