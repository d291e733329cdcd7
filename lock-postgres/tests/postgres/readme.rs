//! Runs the program of the README beside a rival.

use lock_core::Locks;
use lock_postgres::{FenceTransaction, Lease};
use lock_testkit::support::{eventually, soon};
use sqlx::{Executor as _, PgPool};

use crate::fixture::{EXPIRE, Fixture, patient};

async fn program(url: &str) -> Result<(), Box<dyn std::error::Error>> {
    let pool = PgPool::connect(url).await?;
    let lease = Lease::from_pool(&pool, patient()).await?;
    let locks = Locks::new(lease);

    let guard = locks.lock("orders/42")?.acquire().await?;
    let mut connection = pool.acquire().await?;
    let mut transaction = guard.begin_fenced(&mut connection).await?; // fails if the lock is lost
    sqlx::query("UPDATE orders SET state = 'paid' WHERE id = 42").execute(&mut *transaction).await?;
    transaction.commit().await?;
    guard.release().await?;
    Ok(locks.shutdown().await?)
}

#[test]
fn the_program_is_that_of_the_page() {
    let page = include_str!("../../README.md");
    let main = page.split_once("async fn main()").unwrap().1.split_once("```").unwrap().0;
    let main = main.replace("\"postgres://localhost/shop\"", "url").replace("LeaseOptions::new()", "patient()");
    assert!(include_str!("readme.rs").contains(&main), "copy this into `program`: {main}");
}

#[tokio::test]
async fn the_program_waits_for_a_rival_and_keeps_it_out_until_the_commit() {
    let fixture = Fixture::start().await;
    fixture.server.query("CREATE TABLE orders AS SELECT 42 AS id, 'new' AS state").unwrap();
    let (url, mut obstacle) = (fixture.server.url(), fixture.connection().await);
    obstacle.execute("BEGIN; LOCK TABLE orders").await.unwrap();
    let rival = fixture.locks().await.lock("orders/42").unwrap();
    let first = rival.acquire().await.unwrap();
    let (ran, ()) = tokio::join!(program(&url), async {
        eventually("it waits", async || fixture.value("SELECT claim FROM hasp_waiter").is_some()).await;
        first.release().await.unwrap();
        let writes = "SELECT pid FROM pg_locks WHERE relation = 'orders'::regclass AND NOT granted";
        eventually("it writes", async || fixture.value(writes).is_some()).await;
        fixture.server.query(EXPIRE).unwrap();
        assert!(rival.try_acquire().await.unwrap().is_none());
        obstacle.execute("COMMIT").await.unwrap();
        let _second = soon(rival.acquire()).await.unwrap();
        assert_eq!(fixture.value("SELECT state FROM orders").unwrap(), "paid");
    });
    ran.unwrap();
}
