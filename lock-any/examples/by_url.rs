//! Holds the lock `report` in any store, until you press Enter. Meanwhile a `hasp` with the same URL finds it held.
//!
//! ```text
//! cargo run -p lock-any --features local,redis --example by_url -- 'local?prefix=jobs'
//! hasp run --store 'local?prefix=jobs' --no-wait report -- echo ran
//! ```

use std::{env, io};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = env::args().nth(1).unwrap_or_else(|| "memory:".to_owned());
    let locks = lock_any::connect(&url).await?;
    let guard = locks.lock("report")?.acquire().await?;
    println!("holding `report` with {}; press Enter to release it", locks.backend().name());
    guard.spawn_blocking(|_| io::stdin().read_line(&mut String::new())).await??;
    guard.release().await?;
    Ok(locks.shutdown().await?)
}
