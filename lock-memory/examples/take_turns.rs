//! Three tasks pay from one account. The lock lets one at a time check the balance and change it.

use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use lock_core::{Locks, Result};
use lock_memory::Memory;

const PRICE: i32 = 40;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let (locks, balance) = (Locks::new(Memory::new()), AtomicI32::new(100));
    tokio::try_join!(pay("A", &locks, &balance), pay("B", &locks, &balance), pay("C", &locks, &balance))?;
    assert_eq!(balance.into_inner(), 20, "without the lock, all three would see 100, and pay");
    locks.shutdown().await
}

async fn pay(name: &str, locks: &Locks, balance: &AtomicI32) -> Result<()> {
    println!("{name} asks for the lock");
    let guard = locks.lock("accounts/42")?.acquire().await?;
    let seen = balance.load(Ordering::Relaxed);
    println!("{name} has the lock, and sees a balance of {seen}");
    tokio::time::sleep(Duration::from_millis(300)).await;
    if seen >= PRICE {
        balance.fetch_sub(PRICE, Ordering::Relaxed);
        println!("{name} pays {PRICE}, and releases the lock");
    } else {
        println!("{name} cannot pay {PRICE}, and releases the lock");
    }
    guard.release().await.map(drop)
}
