//! Fenced transactions above READ COMMITTED read the lock from the snapshot of their first statement.

use std::time::Duration;

use lock_core::{ErrorKind, Lease};
use lock_postgres::FenceTransaction;
use sqlx::{Connection as _, Executor as _};

use crate::fixture::{EXPIRE, Fixture};

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

#[tokio::test]
async fn a_takeover_after_the_snapshot_makes_the_transaction_fail() {
    let fixture = Fixture::start().await;
    for level in LEVELS {
        let mut connection = fixture.connection().await;
        let guard = fixture.locks().await.lock(level).unwrap().acquire().await.unwrap();
        let mut transaction = connection.begin_with(format!("BEGIN ISOLATION LEVEL {level}")).await.unwrap();
        transaction.execute("SELECT count(*) FROM hasp_lease").await.unwrap();
        fixture.server.query(EXPIRE).unwrap();
        let next = fixture.locks().await.lock(level).unwrap().try_acquire().await.unwrap().expect("the lock is free");
        let error = guard.fenced(&mut transaction).await.unwrap_err();
        // A snapshot does not show why the row has changed. The repetition does.
        let expected = if level == LEVELS[0] { ErrorKind::Lost } else { ErrorKind::Unavailable };
        assert_eq!(error.kind(), expected, "{level}: {error}");
        transaction.rollback().await.unwrap();
        let mut repeated = connection.begin_with(format!("BEGIN ISOLATION LEVEL {level}")).await.unwrap();
        assert_eq!(guard.fenced(&mut repeated).await.unwrap_err().kind(), ErrorKind::Lost, "{level}");
        next.release().await.unwrap();
    }
}

#[tokio::test]
async fn a_renewal_after_the_snapshot_does_no_harm() {
    let fixture = Fixture::start().await;
    for level in LEVELS {
        let mut connection = fixture.connection().await;
        let lock = fixture.locks().await.lock(level).unwrap().with_lease(Lease::fixed(Duration::from_secs(30)));
        let guard = lock.acquire().await.unwrap();
        let mut transaction = connection.begin_with(format!("BEGIN ISOLATION LEVEL {level}")).await.unwrap();
        transaction.execute("SELECT count(*) FROM hasp_lease").await.unwrap();
        guard.extend(Duration::from_secs(60)).await.unwrap();
        guard.fenced(&mut transaction).await.unwrap();
        guard.extend(Duration::from_secs(90)).await.unwrap();
        transaction.commit().await.unwrap();
    }
}

/// The client crate does not see a savepoint that is made by SQL text, so `fenced` cannot refuse it.
#[tokio::test]
async fn a_rollback_to_a_savepoint_removes_a_fence_that_came_after_it() {
    let fixture = Fixture::start().await;
    let mut connection = fixture.connection().await;
    let guard = fixture.locks().await.lock("a").unwrap().acquire().await.unwrap();
    let locked = "SELECT count(*) = 0 FROM (SELECT FROM hasp_lease FOR UPDATE SKIP LOCKED) AS free";
    let mut transaction = connection.begin().await.unwrap();
    transaction.execute("SAVEPOINT s").await.unwrap();
    guard.fenced(&mut transaction).await.unwrap();
    assert_eq!(fixture.value(locked).as_deref(), Some("t"));
    transaction.execute("ROLLBACK TO s").await.unwrap();
    assert_eq!(fixture.value(locked).as_deref(), Some("f"));
    // So the fence must be repeated, and then it stays.
    guard.fenced(&mut transaction).await.unwrap();
    transaction.execute("SAVEPOINT s; ROLLBACK TO s").await.unwrap();
    assert_eq!(fixture.value(locked).as_deref(), Some("t"));
}
