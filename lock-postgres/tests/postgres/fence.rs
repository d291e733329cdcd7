use std::time::Duration;

use lock_core::{ErrorKind, Lease, Locks};
use lock_postgres::{FenceStatement, FenceTransaction, was_idle_too_long};
use lock_testkit::support::soon;
use sqlx::{Connection as _, Executor as _, PgConnection, Row as _};

use crate::fixture::{BRIEF, EXPIRE, Fixture};

const HOUR: Duration = Duration::from_secs(3600);

async fn orders(connection: &mut PgConnection) {
    connection
        .execute("CREATE TABLE orders (id int PRIMARY KEY, state text); INSERT INTO orders VALUES (42, 'new')")
        .await
        .unwrap();
}

async fn state(connection: &mut PgConnection) -> String {
    connection.fetch_one("SELECT state FROM orders WHERE id = 42").await.unwrap().get(0)
}

const PAY: &str = "UPDATE orders SET state = 'paid' WHERE id = 42";

#[tokio::test]
async fn a_holder_writes_and_a_former_holder_does_not() {
    let fixture = Fixture::start().await;
    let (mut connection, mut other) = (fixture.connection().await, fixture.connection().await);
    orders(&mut connection).await;
    let locks = fixture.locks().await;
    let guard = locks.lock("orders/42").unwrap().acquire().await.unwrap();

    let mut transaction = connection.begin().await.unwrap();
    guard.fenced(&mut transaction).await.unwrap();
    transaction.execute(PAY).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(state(&mut other).await, "paid");

    let mut transaction = guard.begin_fenced(&mut connection).await.unwrap();
    transaction.execute("UPDATE orders SET state = 'sent' WHERE id = 42").await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(state(&mut other).await, "sent");

    // The guard does not know yet that it has lost the lock.
    fixture.server.query(EXPIRE).unwrap();
    let next = fixture.locks().await.lock("orders/42").unwrap().try_acquire().await.unwrap().expect("the lock is free");
    assert!(guard.is_held() && next.is_held());

    let mut transaction = connection.begin().await.unwrap();
    let error = guard.fenced(&mut transaction).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
    transaction.execute(PAY).await.unwrap_err();
    drop(transaction);

    let error = guard.begin_fenced(&mut connection).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
    // The connection is not left in the transaction that failed.
    connection.execute("UPDATE orders SET state = 'seen' WHERE id = 42").await.unwrap();
    assert_eq!(state(&mut other).await, "seen");
}

#[tokio::test]
async fn a_transaction_that_the_client_refuses_to_fence_commits_nothing() {
    let fixture = Fixture::start().await;
    let mut connection = fixture.connection().await;
    orders(&mut connection).await;
    let lost = fixture.lost_guard("lost").await;
    let foreign = Locks::new(lock_memory::Memory::new()).lock("foreign").unwrap().acquire().await.unwrap();
    for (guard, kind) in [(lost, ErrorKind::Lost), (foreign, ErrorKind::InvalidInput)] {
        let mut transaction = connection.begin().await.unwrap();
        transaction.execute(PAY).await.unwrap();
        assert_eq!(guard.fenced(&mut transaction).await.unwrap_err().kind(), kind);
        transaction.commit().await.unwrap();
        assert_eq!(state(&mut connection).await, "new");
    }
}

#[tokio::test]
async fn nobody_gets_the_lock_before_a_fenced_transaction_ends() {
    let fixture = Fixture::start().await;
    let (mut connection, mut other) = (fixture.connection().await, fixture.connection().await);
    orders(&mut connection).await;
    let lock = fixture.locks().await.lock("orders/42").unwrap().with_lease(Lease::fixed(HOUR));
    let guard = lock.acquire().await.unwrap();
    let mut transaction = guard.begin_fenced(&mut connection).await.unwrap();
    transaction.execute(PAY).await.unwrap();
    fixture.server.query(EXPIRE).unwrap();
    let next = fixture.locks().await.lock("orders/42").unwrap();
    assert!(next.try_acquire().await.unwrap().is_none(), "the lease has ended, but the transaction has not");
    transaction.commit().await.unwrap();
    let next = soon(next.acquire()).await.unwrap();
    assert_eq!(state(&mut other).await, "paid");
    assert!(next.fencing_token() > guard.fencing_token());
}

#[tokio::test]
async fn a_client_that_stops_in_a_fenced_transaction_delays_the_next_holder_for_a_while() {
    let fixture = Fixture::start().await;
    let mut connection = fixture.connection().await;
    orders(&mut connection).await;
    let lock = fixture.locks().await.lock("orders/42").unwrap().with_lease(Lease::fixed(BRIEF));
    let guard = lock.acquire().await.unwrap();
    let mut transaction = guard.begin_fenced(&mut connection).await.unwrap();
    transaction.execute(PAY).await.unwrap();
    let next = soon(fixture.locks().await.lock("orders/42").unwrap().acquire()).await.unwrap();
    let error = transaction.commit().await.unwrap_err();
    assert!(was_idle_too_long(&error), "{error}");
    assert_eq!(state(&mut fixture.connection().await).await, "new");
    next.release().await.unwrap();
}

/// A fixed lease is never renewed, so its transaction must end soon after it, even if the client is busy in it.
#[tokio::test]
async fn the_transaction_of_a_fixed_lease_has_a_timeout_if_the_server_knows_one() {
    let fixture = Fixture::start().await;
    let mut connection = fixture.connection().await;
    let lock = fixture.locks().await.lock("orders/42").unwrap().with_lease(Lease::fixed(HOUR));
    let guard = lock.acquire().await.unwrap();
    let mut transaction = guard.begin_fenced(&mut connection).await.unwrap();
    let setting = "SELECT current_setting('server_version_num')::int, setting::int FROM (SELECT) AS always
        LEFT JOIN pg_settings ON name = 'transaction_timeout'";
    let row = transaction.fetch_one(setting).await.unwrap();
    let (version, setting): (i32, Option<i32>) = (row.get(0), row.get(1));
    assert_eq!(
        setting.is_some_and(|setting| (1..=3_601_000).contains(&setting)),
        version >= 170_000,
        "{version}: {setting:?}"
    );
}

#[tokio::test]
async fn a_shorter_timeout_of_the_program_stays() {
    let fixture = Fixture::start().await;
    let mut connection = fixture.connection().await;
    let guard =
        fixture.locks().await.lock("orders/42").unwrap().with_lease(Lease::renewed(HOUR)).acquire().await.unwrap();
    for (own, expected) in [("0", None), ("5min", Some(300_000)), ("2h", None)] {
        connection.execute(format!("SET idle_in_transaction_session_timeout = '{own}'").as_str()).await.unwrap();
        let mut transaction = guard.begin_fenced(&mut connection).await.unwrap();
        let setting = "SELECT setting::int FROM pg_settings WHERE name = 'idle_in_transaction_session_timeout'";
        let setting: i32 = transaction.fetch_one(setting).await.unwrap().get(0);
        let of_the_lease = i32::try_from(guard.remaining().as_millis()).unwrap() + 1_000..=3_601_000;
        assert!(expected.map_or(of_the_lease, |own| own..=own).contains(&setting), "{own}: {setting}");
    }
}

#[tokio::test]
async fn a_fence_that_a_savepoint_could_remove_is_refused() {
    let fixture = Fixture::start().await;
    let mut connection = fixture.connection().await;
    let guard = fixture.locks().await.lock("orders/42").unwrap().acquire().await.unwrap();
    let mut outer = connection.begin().await.unwrap();
    let mut inner = outer.begin().await.unwrap();
    assert_eq!(guard.fenced(&mut inner).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(guard.begin_fenced(&mut inner).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    inner.commit().await.unwrap_err();
    guard.fenced(&mut outer).await.unwrap();
}

#[tokio::test]
async fn a_fence_after_a_failed_statement_says_what_to_do() {
    let fixture = Fixture::start().await;
    let mut connection = fixture.connection().await;
    let guard = fixture.locks().await.lock("orders/42").unwrap().acquire().await.unwrap();
    let mut transaction = connection.begin().await.unwrap();
    transaction.execute("SELECT 1 / 0").await.unwrap_err();
    let error = guard.fenced(&mut transaction).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
    assert!(error.to_string().contains("roll it back"), "{error}");
}

#[tokio::test]
async fn a_guard_of_another_store_is_refused() {
    let fixture = Fixture::start().await;
    let mut connection = fixture.connection().await;
    let guard = Locks::new(lock_memory::Memory::new()).lock("orders/42").unwrap().acquire().await.unwrap();
    assert_eq!(guard.begin_fenced(&mut connection).await.unwrap_err().kind(), ErrorKind::InvalidInput);
}

#[tokio::test]
async fn a_read_only_transaction_is_refused_for_good() {
    let fixture = Fixture::start().await;
    let (locks, mut connection) = (fixture.locks().await, fixture.connection().await);
    connection.execute("SET default_transaction_read_only = on").await.unwrap();
    for lock in [locks.lock("a").unwrap(), locks.lock("b").unwrap().shared()] {
        let guard = lock.acquire().await.unwrap();
        let begun = guard.begin_fenced(&mut connection).await.unwrap_err();
        let fenced = guard.fenced(&mut connection.begin().await.unwrap()).await.unwrap_err();
        for error in [begun, fenced] {
            assert_eq!((error.kind(), error.is_temporary()), (ErrorKind::Rejected, false), "{error}");
            assert!(error.to_string().contains("READ WRITE"), "{error}");
        }
        let fence = FenceStatement::new(&guard).unwrap();
        let error = connection.begin().await.unwrap().execute(fence.sql_with_values().as_str()).await.unwrap_err();
        assert!(error.to_string().contains("read-only transaction") && !fence.is_refusal(&error), "{error}");
    }
}
