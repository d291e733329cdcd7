//! Tests of the private `PgBouncer`, with the real program.

use lock_testkit::fault::Proxy;
use lock_testkit::support::{eventually, soon};
use lock_testkit::{PgBouncer, PostgresServer};
use sqlx::{Connection, Executor, PgConnection, Row};

use crate::postgres_server::SERVER;

async fn connect(pooler: &PgBouncer) -> PgConnection {
    soon(PgConnection::connect(&pooler.url())).await.unwrap()
}

/// The process id of the connection to the server.
async fn backend(client: &mut PgConnection) -> i32 {
    soon(client.fetch_one("SELECT pg_backend_pid()")).await.unwrap().get(0)
}

#[tokio::test]
async fn in_transaction_mode_clients_share_a_connection_between_transactions() {
    let pooler = PgBouncer::builder(&SERVER).pool_size(1).start().unwrap();
    let (mut a, mut b) = (connect(&pooler).await, connect(&pooler).await);
    assert_eq!(backend(&mut a).await, backend(&mut b).await);

    a.execute("BEGIN").await.unwrap();
    let waiting = tokio::spawn(async move { backend(&mut b).await });
    eventually("the other client waits for the connection", async || {
        let pools = pooler.command("SHOW POOLS").unwrap();
        // The columns are the database, the user, and the numbers of active and of waiting clients.
        pools.iter().any(|pool| pool[0].as_deref() == Some("hasp") && pool[3].as_deref() == Some("1"))
    })
    .await;
    a.execute("COMMIT").await.unwrap();
    soon(waiting).await.unwrap();
}

#[tokio::test]
async fn in_session_mode_each_client_has_its_own_connection() {
    let pooler = PgBouncer::builder(&SERVER).session_mode().start().unwrap();
    let (mut a, mut b) = (connect(&pooler).await, connect(&pooler).await);
    let backends = (backend(&mut a).await, backend(&mut b).await);
    assert_ne!(backends.0, backends.1);
    assert_eq!((backend(&mut a).await, backend(&mut b).await), backends);
}

#[tokio::test]
async fn a_restarted_pooler_has_the_same_port_and_logs_in_with_the_password_of_its_server() {
    let server = PostgresServer::builder().password("a\"b c%'").start().unwrap();
    let pooler = PgBouncer::start(&server).unwrap();
    let mut client = connect(&pooler).await;
    backend(&mut client).await;
    let addr = pooler.addr();
    pooler.restart().unwrap();
    assert!(soon(client.execute("SELECT 1")).await.is_err());
    assert_eq!(pooler.addr(), addr);
    let proxy = Proxy::start_postgres(addr).unwrap();
    backend(&mut soon(PgConnection::connect(&pooler.url_at(proxy.addr()))).await.unwrap()).await;
    assert_eq!(proxy.count("select"), 1);
    assert!(PgConnection::connect(&pooler.url().replace("a%22b", "wrong")).await.is_err());
}

#[test]
fn an_invalid_configuration_is_an_error_with_the_poolers_log() {
    let error = PgBouncer::builder(&SERVER).config("pool_mode", "none").start().unwrap_err();
    assert!(error.to_string().contains("invalid value \"none\" for parameter pool_mode"), "{error}");
}
