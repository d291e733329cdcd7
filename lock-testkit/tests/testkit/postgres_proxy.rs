//! Faults of the proxy in front of a real `PostgreSQL`.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use lock_testkit::PostgresServer;
use lock_testkit::fault::{Armed, Direction, Proxy, Request, Segments};
use lock_testkit::support::{eventually, soon};
use lock_testkit::tier::quick_or_full;
use sqlx::postgres::PgListener;
use sqlx::{Connection, Executor, PgConnection, Row};

use crate::postgres_server::SERVER;

/// Longer than a message needs to arrive if it is not held.
const A_WHILE: Duration = Duration::from_millis(200);

const INSERT: &str = "/* add */ INSERT INTO a VALUES ($1) RETURNING b";

/// A user with its own schema on the shared server, behind a proxy.
struct Fixture {
    user: String,
    proxy: Proxy,
}

impl Fixture {
    fn start() -> Self {
        let user = format!("user{}", fastrand::u64(..));
        SERVER
            .query(&format!("CREATE ROLE {user} LOGIN; CREATE SCHEMA AUTHORIZATION {user} CREATE TABLE a (b text)"))
            .unwrap();
        Self { user, proxy: Proxy::start_postgres(SERVER.addr()).unwrap() }
    }

    /// Runs SQL as the user, without the proxy.
    fn query(&self, sql: &str) -> std::io::Result<Vec<Vec<Option<String>>>> {
        SERVER.query(&format!("SET ROLE {}; {sql}", self.user))
    }

    /// A client whose connection goes through the proxy.
    async fn client(&self) -> PgConnection {
        soon(PgConnection::connect(&self.url())).await.unwrap()
    }

    fn url(&self) -> String {
        format!("postgres://{}@{}/hasp", self.user, self.proxy.addr())
    }

    fn has(&self, value: &str) -> bool {
        !self.query(&format!("SELECT 1 FROM a WHERE b = '{value}'")).unwrap().is_empty()
    }
}

async fn insert(client: &mut PgConnection, value: &str) -> sqlx::Result<String> {
    Ok(sqlx::query(INSERT).bind(value).fetch_one(client).await?.get(0))
}

async fn seen(armed: &Armed) {
    soon(armed.seen()).await;
}

#[tokio::test]
async fn a_statement_with_a_lost_reply_is_applied() {
    let fixture = Fixture::start();
    let mut client = fixture.client().await;
    let lost = fixture.proxy.when(Request::command("add").with_argument("x")).lose_reply();
    insert(&mut client, "y").await.unwrap();
    assert!(soon(insert(&mut client, "x")).await.is_err());
    assert_eq!(lost.times_seen(), 1);
    assert!(fixture.has("x") && fixture.has("y"));
}

#[tokio::test]
async fn a_statement_held_by_its_sql_and_values_is_applied_after_a_disconnect() {
    let fixture = Fixture::start();
    for value in ["a", "b", "c"] {
        let mut client = fixture.client().await;
        let held = fixture.proxy.when(Request::command("add").with_argument(value)).hold_request();
        assert_eq!(soon(insert(&mut client, "other")).await.unwrap(), "other");
        // The statement is prepared by now, so this request names it and does not contain its text.
        let call = tokio::spawn(async move { insert(&mut client, value).await });
        seen(&held).await;
        call.abort();
        assert!(call.await.unwrap_err().is_cancelled());
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(!fixture.has(value));
        held.release();
        eventually("the server applies the statement", async || fixture.has(value)).await;
    }
}

#[tokio::test]
async fn a_held_reply_arrives_when_it_is_released() {
    let fixture = Fixture::start();
    let mut client = fixture.client().await;
    let held = fixture.proxy.when(Request::command("add")).hold_reply();
    let call = tokio::spawn(async move { insert(&mut client, "x").await });
    seen(&held).await;
    assert!(fixture.has("x"));
    tokio::time::sleep(A_WHILE).await;
    assert!(!call.is_finished());
    held.release();
    assert_eq!(soon(call).await.unwrap().unwrap(), "x");
}

#[tokio::test]
async fn a_cut_request_is_not_applied() {
    let fixture = Fixture::start();
    let cut = fixture.proxy.when(Request::command("add").with_part("VALUES")).every_time().cut();
    for times in 1..=2 {
        assert!(soon(insert(&mut fixture.client().await, "x")).await.is_err());
        assert_eq!(cut.times_seen(), times);
    }
    assert!(!fixture.has("x"));
    cut.release();
    insert(&mut fixture.client().await, "x").await.unwrap();
}

#[tokio::test]
async fn a_notification_is_a_push_that_can_be_held_or_discarded() {
    let fixture = Fixture::start();
    let mut listener = soon(PgListener::connect(&fixture.url())).await.unwrap();
    listener.listen("free").await.unwrap();
    let notify = |text: &str| fixture.query(&format!("NOTIFY free, '{text}'")).unwrap();

    let held = fixture.proxy.when_pushed(Request::command("notification").with_argument("a")).hold();
    notify("a");
    seen(&held).await;
    assert!(tokio::time::timeout(A_WHILE, listener.recv()).await.is_err());
    held.release();
    assert_eq!(soon(listener.recv()).await.unwrap().payload(), "a");

    let discarded = fixture.proxy.when_pushed(Request::command("notification").with_part("b")).discard();
    notify("b");
    notify("c");
    assert_eq!(soon(listener.recv()).await.unwrap().payload(), "c");
    assert_eq!(discarded.times_seen(), 1);
}

#[tokio::test]
async fn requests_are_counted_by_their_commands() {
    let fixture = Fixture::start();
    let mut client = fixture.client().await;
    for value in ["x", "y"] {
        insert(&mut client, value).await.unwrap();
    }
    client.execute("BEGIN; /* two */ SELECT 1; COMMIT").await.unwrap();
    assert!(client.execute("SELECT 1 / 0").await.is_err());
    client.ping().await.unwrap();
    client.close().await.unwrap();
    let counts = ["connect", "Parse", "add", "two", "select", "Sync"].map(|command| fixture.proxy.count(command));
    assert_eq!(counts, [1, 1, 2, 1, 1, 1], "{:?}", fixture.proxy.counts());
    assert_eq!(fixture.proxy.connections(), 1);
}

#[tokio::test]
async fn transactions_and_large_replies_work_through_the_proxy_also_with_small_segments() {
    const CLIENTS: usize = 4;

    let rounds = quick_or_full(5, 50);
    let fixture = Fixture::start();
    fixture.query("CREATE TABLE n AS SELECT 0 AS n").unwrap();
    for direction in [Direction::ToServer, Direction::ToClient] {
        fixture.proxy.set_segments(direction, Some(Segments::of(5)));
    }
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = fixture.client().await;
        clients.push(tokio::spawn(async move {
            for _ in 0..rounds {
                let mut transaction = client.begin().await.unwrap();
                let n: i32 =
                    sqlx::query("SELECT n FROM n FOR UPDATE").fetch_one(&mut *transaction).await.unwrap().get(0);
                sqlx::query("UPDATE n SET n = $1").bind(n + 1).execute(&mut *transaction).await.unwrap();
                transaction.commit().await.unwrap();
            }
        }));
    }
    for client in clients {
        soon(client).await.unwrap();
    }
    assert_eq!(fixture.query("SELECT n FROM n").unwrap(), [[Some((CLIENTS * rounds).to_string())]]);

    for direction in [Direction::ToServer, Direction::ToClient] {
        fixture.proxy.set_segments(direction, None);
    }
    let rows = sqlx::query("SELECT repeat('x', 1000) FROM generate_series(1, 5000)");
    assert_eq!(soon(rows.fetch_all(&mut fixture.client().await)).await.unwrap().len(), 5000);
}

/// During a COPY, the client and the server react to parts of a request and of a reply.
#[test]
fn a_copy_in_both_directions_works_through_the_proxy() {
    let fixture = Fixture::start();
    let psql = |sql: &str, input: &str| {
        let mut psql = Command::new("psql")
            .args([&fixture.url(), "-c", sql])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        psql.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        String::from_utf8(psql.wait_with_output().unwrap().stdout).unwrap()
    };
    assert_eq!(psql("COPY a FROM STDIN", "x\ny\n"), "COPY 2\n");
    assert_eq!(psql("COPY a TO STDOUT", ""), "x\ny\n");
}

#[tokio::test]
async fn a_login_with_a_password_and_the_error_of_a_shutdown_pass_the_proxy() {
    let server = PostgresServer::builder().password("secret").start().unwrap();
    let proxy = Proxy::start_postgres(server.addr()).unwrap();
    let mut client = soon(PgConnection::connect(&server.url_at(proxy.addr()))).await.unwrap();
    server.shut_down().unwrap();
    let error = soon(client.execute("SELECT 1")).await.unwrap_err();
    assert_eq!(
        error.as_database_error().and_then(sqlx::error::DatabaseError::code).as_deref(),
        Some("57P01"),
        "{error}"
    );
}
