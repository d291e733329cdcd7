//! How does a program end without leaving locks behind?
//!
//! Dropping a guard does not release the lock itself: it asks the keeper, a task of the runtime, to do so. If the
//! runtime ends first, the lock stays held until its lease ends. `Locks::shutdown` waits until all locks are released.
//! Call it last. `web_service.rs` also does so after SIGTERM.

use lock_any::Result;

fn main() -> Result<()> {
    let runtime = tokio::runtime::Runtime::new().expect("the runtime can be created");
    runtime.block_on(async {
        let locks = lock_any::connect("memory:").await?;
        for number in 0..100 {
            let guard = locks.lock(format!("orders/{number}"))?.acquire().await?;
            drop(guard);
        }
        locks.shutdown().await
    })?;
    drop(runtime);

    // The next program finds all locks free.
    let runtime = tokio::runtime::Runtime::new().expect("the runtime can be created");
    runtime.block_on(async {
        let locks = lock_any::connect("memory:").await?;
        assert_eq!(locks.list("").await?, []);
        assert!(locks.lock("orders/0")?.try_acquire().await?.is_some());
        println!("a hundred guards were dropped, and all their locks are free");
        Ok(())
    })
}
