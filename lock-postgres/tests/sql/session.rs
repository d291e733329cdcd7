//! All tests share one server, and each has a schema there.

use std::env;
use std::sync::LazyLock;

use lock_postgres::{Lease, LeaseOptions};
use lock_testkit::PostgresServer;
use lock_testkit::support::TEST_LIMIT;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

/// The clock stands at `to_timestamp(100)`, until a session sets `test.now`.
const CLOCK: &str = "('epoch'::timestamptz + current_setting('test.now')::interval)";

/// Messages go into a table, so that a test knows when it has all of them.
const MESSAGES: &str = "CREATE TABLE message (payload text);
    CREATE FUNCTION record_message(text, text) RETURNS void LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO message VALUES ($2); END'";

pub(crate) struct Session(Client);

impl Session {
    /// A session in a new schema with our tables and functions.
    pub(crate) async fn migrated(schema: &str) -> Self {
        Self::migrated_with(schema, &[]).await
    }

    /// Each of the `stand_ins` replaces something that the functions read from the server.
    pub(crate) async fn migrated_with(schema: &str, stand_ins: &[(&str, &str)]) -> Self {
        let sql = migration(LeaseOptions::new()).await;
        let sql = stand_ins.iter().fold(sql, |sql, (real, stand_in)| sql.replace(real, stand_in));
        let session = Self::empty(schema).await;
        session.run(&format!("{MESSAGES}; {}", controlled(&sql))).await;
        session
    }

    /// A session in a new schema.
    pub(crate) async fn empty(schema: &str) -> Self {
        let session = Self::join(schema).await;
        session.run(&format!("DROP SCHEMA IF EXISTS {schema} CASCADE; CREATE SCHEMA {schema}")).await;
        session
    }

    pub(crate) async fn join(schema: &str) -> Self {
        let mut config: Config = url().parse().unwrap();
        config.options(format!("-c search_path={schema} -c test.now=100s -c jit=off"));
        let (client, connection) = config.connect(NoTls).await.unwrap();
        tokio::spawn(connection);
        Self(client)
    }

    /// The rows of all statements. Spaces separate the values of a row, and `-` is NULL.
    pub(crate) async fn run(&self, sql: &str) -> Vec<String> {
        self.try_run(sql).await.unwrap_or_else(|error| panic!("{error:?}"))
    }

    /// The rows with commas between them, or the code of the error.
    pub(crate) async fn answer(&self, sql: &str) -> String {
        self.try_run(sql).await.map_or_else(|error| error.code().unwrap().code().to_owned(), |rows| rows.join(", "))
    }

    /// The answer to `sql` after `setup`. Both are then undone.
    pub(crate) async fn answer_after(&self, setup: &str, sql: &str) -> String {
        self.run(&format!("BEGIN; {setup}")).await;
        let answer = self.answer(sql).await;
        self.run("ROLLBACK").await;
        answer
    }

    async fn try_run(&self, sql: &str) -> Result<Vec<String>, tokio_postgres::Error> {
        let rows = self.0.simple_query(sql).await?.into_iter().filter_map(|message| {
            let SimpleQueryMessage::Row(row) = message else { return None };
            Some(Vec::from_iter((0..row.len()).map(|column| row.get(column).unwrap_or("-"))).join(" "))
        });
        Ok(rows.collect())
    }
}

pub(crate) async fn migration(options: LeaseOptions) -> String {
    Lease::connect_with(&url(), options.with_request_limit(TEST_LIMIT)).await.unwrap().migration()
}

/// A statement that has no function, with the SQL of its values.
pub(crate) fn statement(text: &str, values: &[&str]) -> String {
    values.iter().zip(1..).fold(controlled(text), |sql, (value, number)| sql.replace(&format!("${number}"), value))
}

/// Gives the test control of the clock, the messages, and how long a statement waits for a row.
fn controlled(sql: &str) -> String {
    sql.replace("clock_timestamp()", CLOCK)
        .replace("now()", CLOCK)
        .replace("pg_notify(", "record_message(")
        .replace(", set_config('lock_timeout', '500', true)", "")
}

/// `./x mutants` starts one server for all its runs.
fn url() -> String {
    static SERVER: LazyLock<PostgresServer> = LazyLock::new(|| PostgresServer::start().unwrap());
    env::var("HASP_MUTANTS_POSTGRES").unwrap_or_else(|_| SERVER.url())
}
