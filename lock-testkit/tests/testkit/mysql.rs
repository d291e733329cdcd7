//! The private `MariaDB` or `MySQL` server, and the proxy in front of it.

use std::sync::LazyLock;

use lock_testkit::MySqlServer;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::soon;
use sqlx::mysql::MySqlDatabaseError;
use sqlx::{Connection, Executor, MySqlConnection, Row};

static SERVER: LazyLock<MySqlServer> = LazyLock::new(|| MySqlServer::start().unwrap());

/// Creates a table, and a user of the same name who has a password. Logs that user in through a new proxy.
async fn client(name: &str) -> (Proxy, MySqlConnection) {
    let user = format!("CREATE USER {name}@'%' IDENTIFIED BY 'secret'; GRANT ALL ON hasp.* TO {name}@'%'");
    SERVER.query(&format!("{user}; CREATE TABLE {name} (b VARCHAR(9))")).unwrap();
    let proxy = Proxy::start_mysql(SERVER.addr()).unwrap();
    let client = soon(MySqlConnection::connect(&format!("mysql://{name}:secret@{}/hasp", proxy.addr()))).await;
    (proxy, client.unwrap())
}

#[tokio::test]
async fn a_killed_server_restarts_with_its_port_options_and_rows() {
    let server = MySqlServer::builder().config("max_connections", "17").config("autocommit", "0").start().unwrap();
    server.query("CREATE TABLE a (b int); INSERT INTO a VALUES (7)").unwrap();
    server.pause().unwrap();
    server.resume().unwrap();
    server.kill().unwrap();
    assert!(server.query("DO 1").is_err());

    server.restart().unwrap();
    let rows =
        server.query("SELECT 1; SELECT b, @@max_connections, @@innodb_flush_log_at_trx_commit, NULL FROM a; DO 1");
    assert_eq!(rows.unwrap(), [[Some("7"), Some("17"), Some("1"), None].map(|value| value.map(str::to_owned))]);
    assert!(server.query("SELECT * FROM missing").unwrap_err().to_string().starts_with("ERROR 1146: "));
    soon(MySqlConnection::connect(&server.url())).await.unwrap();
}

#[tokio::test]
async fn a_statement_that_is_selected_by_its_key_is_applied_and_loses_its_reply() {
    let (proxy, mut client) = client("lost").await;
    let lost = proxy.when(Request::command("INSERT").with_argument("key")).lose_reply();
    let rows = soon(client.fetch_all("SET @a = 1; SELECT 'a'; SELECT 1 FROM lost; SELECT 'b'")).await.unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.get::<&str, _>(0))), ["a", "b"]);
    soon(client.ping()).await.unwrap();
    soon(client.execute("INSERT INTO lost VALUES (X'6b')")).await.unwrap();
    soon(client.execute("INSERT /* b */ INTO lost VALUES (X'6b6579')")).await.unwrap_err();
    assert_eq!(lost.times_seen(), 1);
    assert_eq!(SERVER.query("SELECT b FROM lost").unwrap().len(), 2);
    assert_eq!(["CONNECT", "PING", "INSERT"].map(|command| proxy.count(command)), [1, 1, 2]);
}

#[tokio::test]
async fn a_refused_statement_has_no_effect_and_keeps_its_connection() {
    const INSERT: &str = "/* add */ INSERT INTO refused VALUES ('a')";

    let (proxy, mut client) = client("refused").await;
    let _refused = proxy.when(Request::command("add")).fail();
    let error = soon(client.execute(INSERT)).await.unwrap_err();
    assert_eq!(error.as_database_error().unwrap().downcast_ref::<MySqlDatabaseError>().number(), 1290);
    soon(client.execute(INSERT)).await.unwrap();
    assert_eq!(SERVER.query("SELECT b FROM refused").unwrap().len(), 1);
}
