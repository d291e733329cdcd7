//! Fenced transactions that outlive their lease.

use std::time::Duration;

use futures_util::StreamExt as _;
use lock_core::backend::{Backend as _, Renew};
use lock_core::{ErrorKind, Lease as Term, LockGuard, Locks, Release};
use lock_postgres::{FenceTransaction, Lease};
use lock_testkit::PostgresServer;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{eventually, soon};
use sqlx::{Executor as _, PgConnection, Row as _};

use crate::fixture::{BRIEF, Fixture, lease_at, patient};

/// No renewal falls into a test, and no timeout of the fence ends.
const LONG: Duration = Duration::from_secs(600);

async fn hold(fixture: &Fixture, key: &str) -> LockGuard {
    fixture.locks().await.lock(key).unwrap().with_lease(Term::renewed(LONG)).acquire().await.unwrap()
}

/// As if the holder had stopped long ago.
fn end_lease(fixture: &Fixture, key: &str) {
    let end = format!("UPDATE hasp_lease SET expires_at = clock_timestamp() - interval '1 min' WHERE name = '{key}'");
    fixture.server.query(&end).unwrap();
}

/// Returns the words with which Hasp names the transaction of this connection.
async fn process(connection: &mut PgConnection) -> String {
    format!("server process {} ", connection.fetch_one("SELECT pg_backend_pid()").await.unwrap().get::<i32, _>(0))
}

#[tokio::test]
async fn a_waiter_ends_the_transaction_of_a_holder_that_has_stopped_inside_a_statement() {
    let fixture = Fixture::start().await;
    fixture.server.query("CREATE TABLE data (line text)").unwrap();
    let pooler = fixture.pooler().start().unwrap();
    let pooled = Lease::connect_with(&pooler.url(), patient().with_pooler(true)).await.unwrap();
    let (direct, pooled) = (fixture.locks().await, Locks::new(pooled));

    let (guard, mut connection) = (hold(&fixture, "copy").await, fixture.connection().await);
    let mut transaction = guard.begin_fenced(&mut connection).await.unwrap();
    let mut copy = transaction.copy_in_raw("COPY data FROM STDIN").await.unwrap();
    copy.send(&b"late\n"[..]).await.unwrap();
    end_lease(&fixture, "copy");
    let _next = soon(direct.lock("copy").unwrap().acquire()).await.unwrap();
    copy.finish().await.unwrap_err();

    let (guard, mut connection) = (hold(&fixture, "rows").await, fixture.connection().await);
    let mut transaction = guard.begin_fenced(&mut connection).await.unwrap();
    let mut rows = transaction.fetch("SELECT repeat('x', 1000) FROM generate_series(1, 100000)");
    rows.next().await.unwrap().unwrap();
    end_lease(&fixture, "rows");
    let lock = pooled.lock("rows").unwrap();
    eventually("a single try gets the lock", async || lock.try_acquire().await.unwrap().is_some()).await;
}

#[tokio::test]
async fn a_transaction_that_works_is_named_and_only_a_forced_release_ends_it() {
    let fixture = Fixture::start().await;
    let (guard, mut connection) = (hold(&fixture, "a").await, fixture.connection().await);
    let (locks, process) = (fixture.locks().await, process(&mut connection).await);
    let mut transaction = guard.begin_fenced(&mut connection).await.unwrap();
    assert_eq!(locks.backend().inspect(guard.key()).await.unwrap().blocked_by, None);
    end_lease(&fixture, "a");
    let operator = async {
        // The second one waits behind the first, in the queue of this process.
        let waiters = fixture.locks().await;
        let lock = waiters.lock("a").unwrap();
        let within = |seconds| lock.acquire_within(BRIEF + Duration::from_secs(seconds));
        for error in <[_; 2]>::from(tokio::join!(within(2), within(1))).map(Result::unwrap_err) {
            assert!(error.kind() == ErrorKind::TimedOut && error.to_string().contains(&process), "{error}");
        }
        // An attempt can outlast its call. It would take the lock for a moment as soon as that is free.
        waiters.shutdown().await.unwrap();
        let found = locks.backend().inspect(guard.key()).await.unwrap();
        assert_eq!((found.held, found.fencing_token), (true, guard.fencing_token()));
        assert!(found.blocked_by.unwrap().contains(&process));
        assert_eq!(locks.backend().list("").await.unwrap(), [guard.key().clone()]);
        assert_eq!(locks.backend().force_release(guard.key()).await.unwrap(), Release::Released);
        assert!(!locks.backend().inspect(guard.key()).await.unwrap().held);
        let _next = soon(locks.lock("a").unwrap().acquire()).await.unwrap();
    };
    let (work, ()) = soon(async { tokio::join!(transaction.execute("SELECT pg_sleep(600)"), operator) }).await;
    work.unwrap_err();
}

/// Several fences, or a renewal beside one, make the server store a group of transactions in the row.
#[tokio::test]
async fn all_fences_of_the_lock_are_ended_and_no_other() {
    let fixture = Fixture::start().await;
    let (guard, other, lease) = (hold(&fixture, "a").await, hold(&fixture, "ab").await, fixture.lease().await);
    let mut connections = [fixture.connection().await, fixture.connection().await, fixture.connection().await];
    let mut transactions = Vec::new();
    for (guard, connection) in [&guard, &guard, &other].into_iter().zip(&mut connections) {
        transactions.push(guard.begin_fenced(connection).await.unwrap());
    }
    lease.renew(&[Renew::new(guard.grant(), LONG)]).await.remove(0).unwrap();
    end_lease(&fixture, "ab");
    // The first one ends the lease, and the second one the transactions.
    for is_held in [true, false] {
        assert_eq!(lease.force_release(guard.key()).await.unwrap(), Release::Released);
        assert_eq!(lease.inspect(guard.key()).await.unwrap().held, is_held);
    }
    for (transaction, commits) in transactions.into_iter().zip([false, false, true]) {
        assert_eq!(transaction.commit().await.is_ok(), commits);
    }
}

#[tokio::test]
async fn a_slow_forced_release_ends_no_transaction_of_the_next_grant() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    // With this option, each statement is one request.
    let options = patient().with_request_limit(LONG).with_pooler(true);
    let operator = Lease::connect_with(&fixture.server.url_at(proxy.addr()), options).await.unwrap();
    let (mut first, mut second) = (fixture.connection().await, fixture.connection().await);
    let guard = hold(&fixture, "a").await;
    let transaction = guard.begin_fenced(&mut first).await.unwrap();
    end_lease(&fixture, "a");
    let inspection = proxy.when(Request::command("hasp blockers")).hold_request();
    let search = proxy.when(Request::command("hasp blockers")).hold_request();
    let (forced, next) = tokio::join!(operator.force_release(guard.key()), async {
        soon(inspection.seen()).await;
        inspection.release();
        soon(search.seen()).await;
        transaction.commit().await.unwrap();
        let next = hold(&fixture, "a").await.begin_fenced(&mut second).await.unwrap();
        end_lease(&fixture, "a");
        search.release();
        next
    });
    assert_eq!(forced.unwrap(), Release::NotHeld);
    next.commit().await.unwrap();
}

#[tokio::test]
async fn what_this_client_cannot_end_is_named_with_the_statement_that_does() {
    let server = PostgresServer::builder().config("max_prepared_transactions", "1").start().unwrap();
    let fixture = Fixture::over(server).await;
    fixture.add_user("app");
    let lease = lease_at(&fixture.server.url_as("app")).await.unwrap();
    for (key, sql, remedy) in [
        ("foreign", "SELECT", "SELECT pg_terminate_backend("),
        ("prepared", "PREPARE TRANSACTION 'it''s'", "ROLLBACK PREPARED or COMMIT PREPARED 'it''s'"),
    ] {
        let (guard, mut connection) = (hold(&fixture, key).await, fixture.connection().await);
        let mut transaction = guard.begin_fenced(&mut connection).await.unwrap();
        transaction.execute(sql).await.unwrap();
        end_lease(&fixture, key);
        let blocker = lease.inspect(guard.key()).await.unwrap().blocked_by.unwrap();
        let error = lease.force_release(guard.key()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Rejected);
        assert!(error.to_string().contains(&blocker) && error.to_string().contains(remedy), "{error}");
    }
}

#[tokio::test]
async fn a_long_statement_ends_when_its_holder_dies() {
    let fixture = Fixture::start().await;
    let (guard, mut connection) = (hold(&fixture, "a").await, fixture.connection().await);
    let mut transaction = guard.begin_fenced(&mut connection).await.unwrap();
    let sleeps = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    tokio::select! {
        ended = transaction.execute("SELECT pg_sleep(600)") => panic!("{ended:?}"),
        () = eventually("the statement runs", async || fixture.value(sleeps).unwrap() == "1") => {}
    }
    drop(transaction);
    drop(connection);
    end_lease(&fixture, "a");
    let _next = soon(fixture.locks().await.lock("a").unwrap().acquire()).await.unwrap();
}

/// Before PostgreSQL 17 there is only the idle timeout.
#[tokio::test]
async fn a_longer_timeout_of_the_program_turns_no_timeout_of_the_fence_off() {
    let fixture = Fixture::start().await;
    let mut connection = fixture.connection().await;
    let timeouts = "SELECT set_config(name, '1h', false) FROM pg_settings
        WHERE name IN ('transaction_timeout', 'idle_in_transaction_session_timeout')";
    connection.execute(timeouts).await.unwrap();
    let lock = fixture.locks().await.lock("a").unwrap();
    let guard = lock.clone().with_lease(Term::fixed(BRIEF)).acquire().await.unwrap();
    let _transaction = guard.begin_fenced(&mut connection).await.unwrap();
    let _next = soon(fixture.locks().await.lock("a").unwrap().acquire()).await.unwrap();
}

#[tokio::test]
async fn a_stopped_reader_does_not_inherit_the_lease_that_another_one_has_released() {
    let fixture = Fixture::start().await;
    fixture.server.query("CREATE TABLE data (line text)").unwrap();
    let lock = fixture.locks().await.lock("a").unwrap().with_lease(Term::renewed(LONG)).shared();
    let (stopped, other) = (lock.acquire().await.unwrap(), lock.acquire().await.unwrap());
    let mut connection = fixture.connection().await;
    let mut transaction = stopped.begin_fenced(&mut connection).await.unwrap();
    let copy = transaction.copy_in_raw("COPY data FROM STDIN").await.unwrap();
    end_lease(&fixture, &format!("a\u{1}{:032x}", stopped.grant().claim.id.bits()));
    other.release().await.unwrap();
    let _writer = soon(hold(&fixture, "a")).await;
    copy.finish().await.unwrap_err();
}
