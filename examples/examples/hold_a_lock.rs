//! How do I hold a lock while I work?
//!
//! Create one `Locks` for the program and get locks from it by name. `run` waits until the lock is free, runs your
//! work, and releases the lock. Meanwhile the lease is renewed, so the work may take longer than the lease. If the lock
//! is lost, `run` cancels the work and returns an error.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use lock_any::{Locks, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let locks = lock_any::connect("memory:").await?;
    let stock = Arc::new(AtomicU32::new(0));

    let workers: Vec<_> = (0..8)
        .map(|_| {
            let locks = locks.clone();
            let stock = Arc::clone(&stock);
            tokio::spawn(async move { count_one_in(&locks, &stock).await })
        })
        .collect();
    for worker in workers {
        worker.await.expect("a worker panicked")?;
    }

    assert_eq!(stock.load(Ordering::Relaxed), 8, "no update was lost");
    println!(
        "eight workers added one each, and the lock let only one at a time: the stock is {}",
        stock.load(Ordering::Relaxed)
    );
    locks.shutdown().await
}

/// Reads and writes in two steps. Without the lock, another worker could write in between.
async fn count_one_in(locks: &Locks, stock: &AtomicU32) -> Result<()> {
    let lock = locks.lock("stock/42")?;
    lock.run(async |_| {
        let read = stock.load(Ordering::Relaxed);
        tokio::task::yield_now().await;
        stock.store(read + 1, Ordering::Relaxed);
    })
    .await
}
