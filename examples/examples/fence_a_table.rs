//! What if a holder writes too late, and the table is not in the same database as the lock?
//!
//! Then no transaction can check the lock, but the table can check the fencing token. The column `fence` has the
//! greatest token that has written the row. The condition `fence <= $2` refuses every smaller token, and so every
//! earlier holder. This works with every store that has fencing tokens, and with every database that has conditions:
//! here the same statement runs in SQLite and in PostgreSQL.
//!
//! The table refuses an earlier holder only once it has seen a greater token. So a holder whose write depends on what
//! it reads must store its token before it reads.

use std::error::Error;
use std::time::Duration;

use lock_any::{Lease, LockGuard};
use lock_testkit::PostgresServer;
use rusqlite::Connection;
use sqlx::{Executor, PgPool};

const TABLE: &str = "CREATE TABLE orders (id bigint PRIMARY KEY, paid_through text, fence bigint NOT NULL DEFAULT 0)";
const ORDER: &str = "INSERT INTO orders (id) VALUES (42)";
const PAY: &str = "UPDATE orders SET paid_through = $1, fence = $2 WHERE id = 42 AND fence <= $2";
const FENCE: &str = "UPDATE orders SET fence = $1 WHERE id = 42 AND fence <= $1";
const READ: &str = "SELECT paid_through FROM orders WHERE id = 42";

/// The token that belongs to each write of this holder.
fn token(guard: &LockGuard) -> Result<i64, Box<dyn Error>> {
    let token = guard.fencing_token().ok_or("this store has no fencing tokens")?;
    Ok(token.value().try_into()?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = PostgresServer::start()?;
    let postgres = PgPool::connect(&server.url()).await?;
    let sqlite = Connection::open_in_memory()?;
    for statement in [TABLE, ORDER] {
        postgres.execute(statement).await?;
        sqlite.execute(statement, [])?;
    }

    let locks = lock_any::connect("memory:").await?;
    let lock = locks.lock("orders/42")?;
    let first = lock.clone().with_lease(Lease::fixed(Duration::from_millis(50))).acquire().await?;
    // The first holder is paused. Its lease ends, and another client gets the lock and stores its token.
    let second = lock.acquire().await?;
    sqlx::query(FENCE).bind(token(&second)?).execute(&postgres).await?;
    sqlite.execute(FENCE, [token(&second)?])?;
    // The first holder's writes are refused, both before and after the second holder's write.
    for (holder, guard) in [("the first holder", &first), ("the second holder", &second), ("the first holder", &first)]
    {
        let token = token(guard)?;
        let rows = sqlx::query(PAY).bind(holder).bind(token).execute(&postgres).await?.rows_affected();
        assert_eq!(rows, u64::try_from(sqlite.execute(PAY, (holder, token))?)?);
        println!("{holder} writes with the token {token}, and changes {rows} rows");
        assert_eq!(rows, u64::from(holder == "the second holder"));
    }

    let (in_postgres,): (String,) = sqlx::query_as(READ).fetch_one(&postgres).await?;
    let in_sqlite: String = sqlite.query_row(READ, [], |row| row.get(0))?;
    assert_eq!([&*in_postgres, &*in_sqlite], ["the second holder"; 2]);
    println!("in both databases, the order was paid through {in_sqlite}");
    Ok(())
}
