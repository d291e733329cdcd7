//! How do I lock across processes, with Redis?
//!
//! Connect to a URL such as `redis://HOST`; the rest of your code stays the same. This example starts a private server.
//! Your program reads the server's URL from its configuration.

use lock_any::{FencingToken, LockGuard};
use lock_testkit::RedisServer;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = RedisServer::start()?;

    // Two connections stand for two processes.
    let ours = lock_any::connect(&server.url()).await?.lock("orders/42")?;
    let theirs = lock_any::connect(&server.url()).await?.lock("orders/42")?;

    let (first, meanwhile) = ours.run(async |guard| (token(guard), theirs.try_run(async |_| ()).await)).await?;
    assert!(meanwhile?.is_none());
    println!("we held the lock with the token {first}, and the other process did not get it");

    let second = theirs.run(async |guard| token(guard)).await?;
    assert!(second > first);
    println!("then the other process held it, with the greater token {second}");
    Ok(())
}

fn token(guard: &LockGuard) -> FencingToken {
    guard.fencing_token().expect("Redis has fencing tokens")
}
