//! How do many readers hold a lock together, while a writer holds it alone?
//!
//! `shared()` turns a lock into a read lock. A writer uses the same key without `shared()`. Readers that come after a
//! waiting writer wait behind it, so the writer gets its turn. On Redis this needs `?strategy=fair`.

use std::time::Duration;

use lock_any::Fence;
use lock_testkit::RedisServer;
use lock_testkit::support::eventually;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = RedisServer::start()?;
    let url = format!("{}?strategy=fair", server.url());
    let shop = lock_any::connect(&url).await?;
    let admin = lock_any::connect(&url).await?;
    let read = shop.lock("prices")?.shared();
    let write = admin.lock("prices")?;
    let fence = Fence::new();

    let readers = [read.acquire().await?, read.acquire().await?];
    let read_token = readers[0].fencing_token().expect("this backend has tokens");
    fence.check(read_token)?;
    println!("two readers hold the prices together");

    let writing = tokio::spawn(async move { write.acquire_within(Duration::from_secs(60)).await });
    let has_waiter = async || shop.inspect(read.key()).await.is_ok_and(|seen| seen.waiters == Some(1));
    eventually("the writer waits", has_waiter).await;
    assert!(read.try_acquire().await?.is_none());
    println!("a writer waits for them, and a third reader cannot overtake it");

    drop(readers);
    let writer = writing.await??;
    fence.admit(writer.fencing_token().expect("this backend has tokens"))?;
    let refused = fence.check(read_token).expect_err("a writer has come since");
    println!("the writer holds the prices alone. A reader that was paused until now is refused: {refused}");

    writer.release().await?;
    shop.shutdown().await?;
    Ok(admin.shutdown().await?)
}
