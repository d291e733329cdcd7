//! How does a web service keep a late request from writing, if its data is in PostgreSQL?
//!
//! The locks are in the same database as the orders. The transaction that pays an order is fenced: it can only be
//! committed while the request holds the lock. So a request that has lost the lock changes nothing, even if it does not
//! know of the loss, and the table needs no column for fencing tokens.
//!
//! Here an operator takes the lock away during a slow payment. A process that was paused for longer than its lease is
//! in the same position.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use lock_core::{ErrorKind, Locks};
use lock_postgres::{FenceTransaction, Lease, LeaseOptions};
use lock_testkit::PostgresServer;
use sqlx::{Executor, PgPool};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::sleep;

type Failure = Box<dyn Error + Send + Sync>;

/// One of several processes that run the same service.
struct Instance {
    name: &'static str,
    db: PgPool,
    locks: Locks,
    /// Has a permit for each payment that the provider has completed.
    provider: Arc<Semaphore>,
}

impl Instance {
    async fn pay(&self, order: i64) -> Result<(), Failure> {
        let guard = self.locks.lock(format!("orders/{order}"))?.acquire_within(Duration::from_secs(2)).await?;
        self.provider.acquire().await?.forget();

        // The server drops this future if the customer leaves. Unlike `self.db.begin()`, this begin survives that.
        let mut connection = self.db.acquire().await?;
        let mut transaction = guard.begin_fenced(&mut connection).await?;
        let write = sqlx::query("UPDATE orders SET paid_through = $2 WHERE id = $1").bind(order).bind(self.name);
        write.execute(&mut *transaction).await?;
        transaction.commit().await?;
        guard.release().await?;
        Ok(())
    }
}

async fn pay(State(instance): State<Arc<Instance>>, Path(order): Path<i64>) -> (StatusCode, String) {
    let Err(error) = instance.pay(order).await else { return (StatusCode::OK, "paid".to_owned()) };
    let status = match error.downcast_ref().map(lock_core::Error::kind) {
        Some(ErrorKind::TimedOut | ErrorKind::Lost) => StatusCode::CONFLICT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (status, error.to_string())
}

async fn serve(name: &'static str, url: &str, provider: &Arc<Semaphore>) -> Result<SocketAddr, Failure> {
    let db = PgPool::connect(url).await?;
    let lease = Lease::from_pool(&db, LeaseOptions::new()).await?;
    let instance = Instance { name, db, locks: Locks::new(lease), provider: Arc::clone(provider) };
    let app = Router::new().route("/orders/{id}/pay", post(pay)).with_state(Arc::new(instance));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(axum::serve(listener, app).into_future());
    Ok(address)
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let server = PostgresServer::start()?;
    lock_any::migrate(&server.url()).await?; // only for a new database
    let db = PgPool::connect(&server.url()).await?;
    db.execute("CREATE TABLE orders (id bigint PRIMARY KEY, paid_through text); INSERT INTO orders VALUES (1)").await?;
    let slow = Arc::new(Semaphore::new(0));
    let quick = Arc::new(Semaphore::new(1));
    let first = serve("the first instance", &server.url(), &slow).await?;
    let second = serve("the second instance", &server.url(), &quick).await?;

    let late = tokio::spawn(request(first, 1));
    let operator = Lease::from_pool(&db, LeaseOptions::new()).await?;
    let operator = Locks::new(operator);
    while !operator.inspect("orders/1").await?.held {
        sleep(Duration::from_millis(5)).await;
    }
    operator.force_release("orders/1").await?;
    assert!(request(second, 1).await?.starts_with("HTTP/1.1 200"));

    // The provider completes the first payment, too. Its request still believes that it holds the lock.
    slow.add_permits(1);
    assert!(late.await??.starts_with("HTTP/1.1 409"));
    let (paid_through,): (String,) = sqlx::query_as("SELECT paid_through FROM orders").fetch_one(&db).await?;
    assert_eq!(paid_through, "the second instance");
    println!("the order was paid through {paid_through}, and the late request has changed nothing");
    Ok(())
}

/// Sends a request as a customer's browser does.
async fn request(address: SocketAddr, order: u32) -> Result<String, Failure> {
    let mut connection = TcpStream::connect(address).await?;
    let request = format!("POST /orders/{order}/pay HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    println!("{}: {body}", head.lines().next().unwrap_or_default());
    Ok(answer)
}
