//! PgBouncer in transaction mode: each statement may run in another session of the server.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use lock_core::backend::Backend as _;
use lock_core::{ErrorKind, Lease as Term, Locks, Release};
use lock_postgres::{FenceTransaction, Lease, LeaseOptions};
use lock_testkit::PostgresServer;
use lock_testkit::fault::Proxy;
use lock_testkit::support::{TEST_LIMIT, acquire, eventually, renewed_claim as claim, soon};
use lock_testkit::tier::quick_or_full;
use sqlx::{Connection as _, Executor as _};

use crate::fixture::{BRIEF, Fixture, connect, lease_at, patient};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_waiters_are_served_one_after_another_and_leave_no_session_state() {
    let fixture = Fixture::start().await;
    let pooler = fixture.pooler().pool_size(4).start().unwrap();
    let (inside, most, served) = <(Arc<AtomicU32>, Arc<AtomicU32>, Arc<AtomicU32>)>::default();
    let (mut tasks, waiters) = (Vec::new(), quick_or_full(16, 80));
    for _ in 0..waiters {
        let options = patient().with_pooler(true).with_connections(1);
        // Each waiter is a client of its own, because one client would queue them by itself.
        let locks = Locks::new(soon(Lease::connect_with(&pooler.url(), options)).await.unwrap());
        let (inside, most, served) = (Arc::clone(&inside), Arc::clone(&most), Arc::clone(&served));
        tasks.push(tokio::spawn(async move {
            let guard = locks.lock("a").unwrap().acquire().await.unwrap();
            most.fetch_max(inside.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            tokio::task::yield_now().await;
            inside.fetch_sub(1, Ordering::SeqCst);
            served.fetch_add(1, Ordering::SeqCst);
            guard.release().await.unwrap();
        }));
    }
    for task in tasks {
        soon(task).await.unwrap();
    }
    assert_eq!((most.load(Ordering::SeqCst), served.load(Ordering::SeqCst)), (1, waiters));
    let state = "SELECT (SELECT count(*) FROM pg_prepared_statements) + (SELECT count(*) FROM pg_listening_channels())";
    let mut connection = connect(&pooler.url()).await;
    for _ in 0..8 {
        let left: i64 =
            sqlx::raw_sql(state).fetch_one(&mut connection).await.map(|row| sqlx::Row::get(&row, 0)).unwrap();
        assert_eq!(left, 0);
    }
}

#[tokio::test]
async fn a_fence_works_through_the_pooler() {
    let fixture = Fixture::start().await;
    let pooler = fixture.pooler().start().unwrap();
    let locks = Locks::new(Lease::connect_with(&pooler.url(), patient().with_pooler(true)).await.unwrap());
    let guard = locks.lock("a").unwrap().acquire().await.unwrap();
    let mut connection = connect(&pooler.url()).await;
    guard.begin_fenced(&mut connection).await.unwrap().commit().await.unwrap();
    fixture.server.query("UPDATE hasp_lease SET claim = 'another'").unwrap();
    assert_eq!(guard.begin_fenced(&mut connection).await.unwrap_err().kind(), ErrorKind::Lost);
    // The timeouts that the fence has set ended with its transaction.
    let mut transaction = connection.begin().await.unwrap();
    let setting = sqlx::raw_sql("SHOW idle_in_transaction_session_timeout").fetch_one(&mut *transaction).await.unwrap();
    assert_eq!(sqlx::Row::get::<String, _>(&setting, 0), "0");
}

/// The pooler gives the session to the next client with all its settings.
#[tokio::test]
async fn a_named_schema_is_found_after_another_client_has_changed_the_search_path() {
    let fixture = Fixture::start().await;
    let pooler = fixture.pooler().pool_size(1).start().unwrap();
    let options = patient().with_pooler(true);
    let unnamed = Lease::connect_with(&pooler.url(), options.clone()).await.unwrap();
    let named = Lease::connect_with(&pooler.url(), options.with_schema("public")).await.unwrap();
    let mut other = connect(&pooler.url()).await;
    sqlx::raw_sql("SET search_path = elsewhere").execute(&mut other).await.unwrap();
    let held = acquire(&named, &claim("a", Duration::from_secs(30))).await;
    named.release(&held).await.unwrap();
    assert_eq!(unnamed.release(&held).await.unwrap_err().kind(), ErrorKind::Rejected);
}

/// The pooler would end its session too, if the connection closed before the server has finished its reply.
#[tokio::test]
async fn a_missing_function_costs_no_connection() {
    let fixture = Fixture::start().await;
    let pooler = fixture.pooler().start().unwrap();
    let proxy = Proxy::start_opaque(pooler.addr()).unwrap();
    let lease = Lease::connect_with(&pooler.url_at(proxy.addr()), pooled()).await.unwrap();
    let connections = proxy.connections();
    fixture.server.query("DROP FUNCTION hasp_acquire_v2, hasp_release_v2").unwrap();
    let held = acquire(&lease, &claim("a", TEST_LIMIT)).await;
    assert_eq!(lease.release(&held).await.unwrap(), Release::Released);
    assert_eq!(proxy.connections(), connections);
}

#[tokio::test]
async fn what_a_pooler_refuses_is_named() {
    let fixture = Fixture::start().await;
    let pooler = fixture.pooler().start().unwrap();
    let options = patient().with_pooler(true);
    let url = format!("{}?options=-c%20search_path=public", pooler.url());
    let error = Lease::connect_with(&url, options.clone()).await.unwrap_err();
    assert!(error.to_string().contains("no `options` in the URL"), "{error}");
    // An error of another kind would be repeated without end.
    let lease = Lease::connect_with(&pooler.url(), options).await.unwrap();
    let error = lease.try_acquire(&claim("a", Duration::from_secs(30)).with_label("a\0b")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
}

/// Prepared statements would belong to another client after a while.
#[tokio::test]
async fn a_pooler_that_was_not_named_is_refused() {
    let fixture = Fixture::start().await;
    for ignored in ["", "extra_float_digits", "extra_float_digits, options"] {
        let pooler = fixture.pooler().config("ignore_startup_parameters", ignored).start().unwrap();
        let error = lease_at(&pooler.url()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
        assert!(error.to_string().contains("LeaseOptions::with_pooler(true)"), "{error}");
    }
}

fn pooled() -> LeaseOptions {
    patient().with_pooler(true)
}

/// Above READ COMMITTED, requests for different locks would conflict with each other.
#[tokio::test]
async fn requests_have_the_settings_of_a_direct_connection() {
    let fixture = Fixture::start().await;
    let record = "CREATE TABLE seen (settings text);
        CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO seen SELECT string_agg(current_setting(name), ', ')
            FROM unnest('{transaction_isolation,statement_timeout,lock_timeout,synchronous_commit,jit}'::text[]) AS name;
            RETURN NULL;
        END $$;
        CREATE TRIGGER see AFTER UPDATE ON hasp_lease FOR EACH ROW EXECUTE FUNCTION see();
        ALTER DATABASE hasp SET default_transaction_isolation = serializable";
    fixture.server.query(record).unwrap();
    let pooler = fixture.pooler().start().unwrap();
    for lease in [fixture.lease().await, Lease::connect_with(&pooler.url(), pooled()).await.unwrap()] {
        let locks = Locks::new(lease);
        let guard = locks.lock("a").unwrap().acquire().await.unwrap();
        guard.extend(Duration::from_secs(60)).await.unwrap();
        locks.backend().force_release(guard.key()).await.unwrap();
    }
    let seen = fixture.value("SELECT string_agg(DISTINCT settings, ' | ') FROM seen");
    assert_eq!(seen.unwrap(), "read committed, 1min, 500ms, on, off");
}

#[tokio::test]
async fn a_refused_login_is_rejected() {
    let server = PostgresServer::builder().password("right").start().unwrap();
    let fixture = Fixture { server: server.into() };
    let pooler = fixture.pooler().start().unwrap();
    let url = pooler.url();
    for (url, message) in [
        (url.replace(":right@", ":wrong@"), "check user and password"),
        (url.replace(":right@", "x:right@"), "check user and password"),
        (url.clone() + "x", "check the name of the database"),
    ] {
        let error = Lease::connect_with(&url, pooled()).await.unwrap_err();
        assert!(error.kind() == ErrorKind::Rejected && error.to_string().contains(message), "{error}");
    }
}

/// The pooler has no server connection left for a renewal, and no client can change that.
#[tokio::test]
async fn a_lock_that_a_full_pooler_loses_names_the_remedy_which_keeps_it() {
    let fixture = Fixture::start().await;
    let (shared, own) = (fixture.pooler().pool_size(1).start().unwrap(), fixture.pooler().start().unwrap());
    let hold = async |url: String, key| {
        let locks = Locks::new(Lease::connect_with(&url, pooled().with_request_limit(BRIEF)).await.unwrap());
        locks.lock(key).unwrap().with_lease(Term::renewed(BRIEF * 3)).acquire().await.unwrap()
    };
    let (kept, starved) = (hold(own.url(), "kept").await, hold(shared.url(), "starved").await);
    let mut request = connect(&shared.url()).await;
    request.execute("BEGIN").await.unwrap();
    soon(starved.lost()).await;
    let error = starved.check().unwrap_err();
    assert!(error.kind() == ErrorKind::Lost && error.to_string().contains("give the locks another URL"), "{error}");
    assert!(kept.is_held());
}

#[tokio::test]
async fn a_connection_that_the_pooler_has_closed_as_idle_costs_no_error() {
    let fixture = Fixture::start().await;
    let pooler = fixture.pooler().config("client_idle_timeout", "1").start().unwrap();
    let lease = Lease::connect_with(&pooler.url(), pooled()).await.unwrap();
    // The console is the other client.
    eventually("the pooler closes it", async || pooler.command("SHOW CLIENTS").unwrap().len() == 1).await;
    acquire(&lease, &claim("a", Duration::from_secs(30))).await;
}
