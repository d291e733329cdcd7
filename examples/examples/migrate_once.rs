//! How do several instances of a service migrate their database only once?
//!
//! Each instance does this when it starts. The first one gets the lock and migrates, and the others find nothing left
//! to do. Each step is a fenced transaction, together with the record of the step. So an instance that has lost the
//! lock cannot repeat a step, and after a crash the next instance continues where the last one has stopped.

use lock_core::Locks;
use lock_postgres::{FenceTransaction, Lease, LeaseOptions};
use lock_testkit::PostgresServer;
use sqlx::{Executor, PgPool};

const STEPS: [&str; 3] = [
    "CREATE TABLE orders (id bigint PRIMARY KEY)",
    "ALTER TABLE orders ADD state text NOT NULL DEFAULT 'new'",
    "INSERT INTO orders VALUES (1)",
];

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Returns how many steps this instance has done.
async fn start(url: String) -> Result<usize, Failure> {
    let db = PgPool::connect(&url).await?;
    let lease = Lease::from_pool(&db, LeaseOptions::new()).await?;
    let guard = Locks::new(lease).lock("migrations")?.acquire().await?;

    db.execute("CREATE TABLE IF NOT EXISTS migrations (step bigint PRIMARY KEY)").await?;
    let (done,): (i64,) = sqlx::query_as("SELECT count(*) FROM migrations").fetch_one(&db).await?;
    let left = &STEPS[usize::try_from(done)?..];
    let mut connection = db.acquire().await?;
    for (step, number) in left.iter().zip(done + 1..) {
        let mut transaction = guard.begin_fenced(&mut connection).await?;
        transaction.execute(*step).await?;
        sqlx::query("INSERT INTO migrations VALUES ($1)").bind(number).execute(&mut *transaction).await?;
        transaction.commit().await?;
    }
    guard.release().await?;
    Ok(left.len())
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let server = PostgresServer::start()?;
    lock_any::migrate(&server.url()).await?; // only for a new database
    let instances = [(); 4].map(|()| tokio::spawn(start(server.url())));
    let mut steps = Vec::new();
    for instance in instances {
        steps.push(instance.await??);
    }
    println!("steps that each instance has done: {steps:?}");
    steps.sort_unstable();
    assert_eq!(steps, [0, 0, 0, STEPS.len()]);
    Ok(())
}
