//! What the conformance suite and the table of connection rules do not test. Each test has its own server, which is
//! the program in `HASP_MYSQLD` if that is set.

#![allow(clippy::unwrap_used, reason = "the functions below are for tests only")]

mod access;
mod requests;
mod settings;

use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Renew, Renewal};
use lock_core::{Error, ErrorKind, Result};
use lock_mysql::sqlx::{Connection, Executor, MySqlConnection};
use lock_mysql::{MySql, MySqlOptions};
use lock_testkit::MySqlServer;
use lock_testkit::support::{TEST_LIMIT, renewed_claim};

/// A ttl that does not end during a test.
const LONG: Duration = Duration::from_secs(600);

/// No request fails because the machine is slow.
fn options() -> MySqlOptions {
    MySqlOptions::new().with_request_limit(TEST_LIMIT)
}

async fn connect(url: &str) -> MySql {
    let backend = MySql::connect_with(url, options()).await.unwrap();
    backend.migrate().await.unwrap();
    backend
}

async fn refusal(url: &str) -> Error {
    MySql::connect_with(url, options()).await.unwrap_err()
}

/// Creates the user `app` with these permissions on the database, and returns its URL.
fn new_user(server: &MySqlServer, permissions: &str) -> String {
    server.query(&format!("CREATE USER app IDENTIFIED BY 'hunter2'; GRANT {permissions} ON hasp.* TO app")).unwrap();
    format!("mysql://app:hunter2@{}/hasp", server.addr())
}

/// Runs `sql` as root, in a session that lasts as long as the returned connection.
async fn session(server: &MySqlServer, sql: &str) -> MySqlConnection {
    let mut connection = MySqlConnection::connect(&server.url()).await.unwrap();
    connection.execute(sql).await.unwrap();
    connection
}

fn value(server: &MySqlServer, sql: &str) -> String {
    server.query(sql).unwrap().remove(0).remove(0).unwrap()
}

fn claim(key: &str) -> Claim {
    renewed_claim(key, LONG)
}

async fn renew(backend: &MySql, grant: &Grant) -> Result<Renewal> {
    backend.renew(&[Renew::new(grant, LONG)]).await.remove(0)
}

#[track_caller]
fn assert_error(error: &Error, kind: ErrorKind, part: &str) {
    assert!(error.kind() == kind && error.to_string().contains(part), "{:?}: {error}", error.kind());
    assert!(!format!("{error} {error:?}").contains("hunter2"), "{error:?}");
}
