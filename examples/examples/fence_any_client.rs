//! How do I fence a transaction of tokio-postgres, Diesel, SeaORM or another version of sqlx?
//!
//! `FenceStatement` is the fence as SQL with its parameters. Run it inside the transaction that writes.
//!
//! This program starts itself as the first holder, and pauses that process just before its transaction. The lease ends,
//! and a second holder pays the order. Then the first one continues, and the server refuses its write.

use std::error::Error;
use std::io::{self, BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use lock_core::{Lease, LockGuard, Locks};
use lock_postgres::FenceStatement;
use lock_testkit::{PostgresServer, Process};
use tokio_postgres::{Client, NoTls};

type Failure = Box<dyn Error + Send + Sync>;

/// Returns whether the order was paid.
async fn pay(client: &mut Client, fence: &FenceStatement, payer: &str) -> Result<bool, Failure> {
    let transaction = client.transaction().await?;
    match transaction.execute_raw(&fence.sql(), fence.parameters()).await {
        Err(error) if fence.is_refusal(&error) => return Ok(false),
        other => other?,
    };
    transaction.execute("UPDATE orders SET paid_by = $1 WHERE id = 42", &[&payer]).await?;
    transaction.commit().await?;
    Ok(true)
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    if let Some(url) = std::env::args().nth(1) {
        return first_holder(&url).await;
    }
    let server = PostgresServer::start()?;
    lock_any::migrate(&server.url()).await?; // only for a new database
    let mut client = connect(&server.url()).await?;
    client.batch_execute("CREATE TABLE orders (id int, paid_by text); INSERT INTO orders VALUES (42)").await?;

    let mut command = Process::command(std::env::current_exe()?);
    command.arg(server.url()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let first = Process::spawn(command)?;
    let mut reports = BufReader::new(first.take_stdout().expect("it is piped")).lines();
    assert_eq!(reports.next().transpose()?.as_deref(), Some("ready"));
    first.stop()?;
    println!("the first holder has the lock, and is paused");

    let guard = acquire(&server.url()).await?;
    assert!(pay(&mut client, &FenceStatement::new(&guard)?, "the second holder").await?);
    guard.release().await?;

    first.cont()?;
    drop(first.take_stdin());
    assert_eq!(reports.next().transpose()?.as_deref(), Some("refused"));
    let paid_by: String = client.query_one("SELECT paid_by FROM orders", &[]).await?.get(0);
    assert_eq!(paid_by, "the second holder");
    println!("the order was paid by {paid_by}, and the server has refused the late write of the first");
    Ok(())
}

async fn first_holder(url: &str) -> Result<(), Failure> {
    let mut client = connect(url).await?;
    let guard = acquire(url).await?;
    let fence = FenceStatement::new(&guard)?;
    println!("ready");
    io::stdin().read_line(&mut String::new())?; // the pause happens here
    println!("{}", if pay(&mut client, &fence, "the first holder").await? { "paid" } else { "refused" });
    Ok(())
}

/// The locks have their own connections, so they need only the URL.
async fn acquire(url: &str) -> Result<LockGuard, Failure> {
    let store = lock_postgres::Lease::connect(url).await?;
    let lock = Locks::new(store).lock("orders/42")?.with_lease(Lease::renewed(Duration::from_secs(4)));
    Ok(lock.acquire_within(Duration::from_secs(30)).await?)
}

async fn connect(url: &str) -> Result<Client, Failure> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}
