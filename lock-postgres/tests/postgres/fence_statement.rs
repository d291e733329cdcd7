//! Fenced transactions of another client library.

use lock_core::{ErrorKind, Locks};
use lock_postgres::FenceStatement;
use lock_testkit::support::soon;
use tokio_postgres::{Client, Error, IsolationLevel, NoTls, Transaction};

use crate::fixture::{EXPIRE, Fixture, patient};

const KEY: &str = r#"it's "$2" \ 100% -- hasp_lease ä"#;
const WRITE: &str = "CREATE TABLE IF NOT EXISTS writes (); INSERT INTO writes DEFAULT VALUES";

async fn connect(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

async fn run(fence: &FenceStatement, transaction: &Transaction<'_>) -> Result<(), Error> {
    transaction.execute_raw(&fence.sql(), fence.parameters()).await.map(drop)
}

#[tokio::test]
async fn a_statement_keeps_the_lock_until_the_commit_and_is_refused_after_the_next_grant() {
    for (fixture, has_pooler) in [(Fixture::start().await, false), (Fixture::of_0_1_0(), true)] {
        let pooler = fixture.pooler().start().unwrap();
        let mut client = connect(&if has_pooler { pooler.url() } else { fixture.server.url() }).await;
        let guard = fixture.locks().await.lock(KEY).unwrap().acquire().await.unwrap();
        let next = fixture.locks().await.lock(KEY).unwrap();
        let fence = FenceStatement::new(&guard).unwrap();
        let write = async |transaction: &Transaction<'_>| {
            transaction.batch_execute(WRITE).await.unwrap();
            if has_pooler {
                transaction.batch_execute(&fence.sql_with_values()).await
            } else {
                run(&fence, transaction).await
            }
        };

        let transaction = client.transaction().await.unwrap();
        write(&transaction).await.unwrap();
        fixture.server.query(EXPIRE).unwrap();
        assert!(next.try_acquire().await.unwrap().is_none(), "the lease has ended, but the transaction has not");
        transaction.commit().await.unwrap();
        let _next = soon(next.acquire()).await.unwrap();

        let transaction = client.transaction().await.unwrap();
        let error = write(&transaction).await.unwrap_err();
        assert!(fence.is_refusal(&error), "{error:?}");
        assert_eq!(error.code().unwrap().code(), FenceStatement::LOST);
        transaction.commit().await.unwrap();
        assert_eq!(fixture.value("SELECT count(*) FROM writes").unwrap(), "1");
    }
}

#[tokio::test]
async fn the_statement_of_a_lost_guard_is_refused_although_the_row_still_names_it() {
    let fixture = Fixture::start().await;
    let mut client = connect(&fixture.server.url()).await;
    fixture.server.query("ALTER TABLE hasp_lease ADD CONSTRAINT no_release CHECK (claim IS NOT NULL)").unwrap();
    let guard = fixture.lost_guard(KEY).await;
    let fence = FenceStatement::new(&guard).unwrap();
    assert!(fence.is_refusal(&run(&fence, &client.transaction().await.unwrap()).await.unwrap_err()));
}

#[tokio::test]
async fn a_statement_fails_only_if_it_is_a_transaction_of_its_own() {
    let fixture = Fixture::start().await;
    let (client, mut other) = (connect(&fixture.server.url()).await, fixture.connection().await);
    for options in [patient(), patient().with_schema("public")] {
        let guard = Locks::new(fixture.lease_with(options).await).lock(KEY).unwrap().acquire().await.unwrap();
        let fence = FenceStatement::new(&guard).unwrap();
        let (sql, text) = (fence.sql(), fence.sql_with_values());
        let query = fence.parameters().iter().fold(sqlx::query(&sql), sqlx::query::Query::bind);
        let errors: [Box<dyn std::error::Error>; 4] = [
            client.execute_raw(&sql, fence.parameters()).await.unwrap_err().into(),
            client.batch_execute(&text).await.unwrap_err().into(),
            client.batch_execute(&format!("{text};\n")).await.unwrap_err().into(),
            query.execute(&mut other).await.unwrap_err().into(),
        ];
        for error in errors {
            assert!(format!("{error:?}").contains("run BEGIN") && !fence.is_refusal(&*error), "{error:?}");
        }
        for valid in [format!("BEGIN; {text}"), format!("{text}; BEGIN"), format!("{text}; {WRITE}")] {
            client.batch_execute(&valid).await.unwrap();
            client.batch_execute("COMMIT").await.unwrap();
        }
        guard.release().await.unwrap();
    }
}

#[tokio::test]
async fn a_conflict_is_no_refusal_but_its_repetition_is() {
    let fixture = Fixture::start().await;
    let mut client = connect(&fixture.server.url()).await;
    let guard = fixture.locks().await.lock(KEY).unwrap().acquire().await.unwrap();
    let fence = FenceStatement::new(&guard).unwrap();
    let transaction = client.build_transaction().isolation_level(IsolationLevel::RepeatableRead).start().await.unwrap();
    transaction.batch_execute(WRITE).await.unwrap();
    fixture.server.query(EXPIRE).unwrap();
    let _next = fixture.locks().await.lock(KEY).unwrap().acquire().await.unwrap();
    let error = run(&fence, &transaction).await.unwrap_err();
    assert_eq!((error.code().unwrap().code(), fence.is_refusal(&error)), ("40001", false));
    drop(transaction);
    assert!(fence.is_refusal(&run(&fence, &client.transaction().await.unwrap()).await.unwrap_err()));
}

#[tokio::test]
async fn a_prepared_statement_finds_the_named_schema_and_restores_the_search_path() {
    // The function of this version looks for its table in the `search_path` of its caller.
    let fixture = Fixture::of_0_1_0();
    fixture.server.query(r#"ALTER SCHEMA public RENAME TO "it's ""$1"", \""#).unwrap();
    let locks = Locks::new(fixture.lease_with(patient().with_schema(r#"it's "$1", \"#)).await);
    let mut client = connect(&fixture.server.url()).await;
    client.batch_execute("SET search_path = tenant").await.unwrap();
    let first = locks.lock("first").unwrap().acquire().await.unwrap();
    let prepared = client.prepare(&FenceStatement::new(&first).unwrap().sql()).await.unwrap();
    // After five runs, the server may change to a generic plan.
    for _ in 0..7 {
        let guard = locks.lock(KEY).unwrap().acquire().await.unwrap();
        let fence = FenceStatement::new(&guard).unwrap();
        let transaction = client.transaction().await.unwrap();
        transaction.execute_raw(&prepared, fence.parameters()).await.unwrap();
        let settings = "SELECT current_setting('search_path'), setting::int FROM pg_settings
            WHERE name = 'idle_in_transaction_session_timeout'";
        let settings = transaction.query_one(settings, &[]).await.unwrap();
        assert_eq!(settings.get::<_, &str>(0), "tenant");
        assert!((1_000..=31_000).contains(&settings.get::<_, i32>(1)));
        transaction.commit().await.unwrap();
        guard.release().await.unwrap();
        assert!(fence.is_refusal(&client.execute_raw(&prepared, fence.parameters()).await.unwrap_err()));
    }
}

#[tokio::test]
async fn a_guard_of_another_store_has_no_statement() {
    let guard = Locks::new(lock_memory::Memory::new()).lock(KEY).unwrap().acquire().await.unwrap();
    assert_eq!(FenceStatement::new(&guard).unwrap_err().kind(), ErrorKind::InvalidInput);
}
