//! How do I free a lock whose holder hangs?
//!
//! A renewed lease lives as long as its process, even if the work is stuck. `Options::with_max_hold` sets a limit. When
//! it is reached, the keeper releases the lock, and the guard reports the loss with the reason `MaxHold`.

use std::time::Duration;

use lock_any::{Connector, LossReason, Options, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let options = Options::new().with_max_hold(Duration::from_millis(200));
    let limited = Connector::new("memory:").with_options(options).connect().await?;
    let other = lock_any::connect("memory:").await?;

    let hanging = limited.lock("orders/42")?.acquire().await?;
    assert_eq!(hanging.lost().await, LossReason::MaxHold);

    // The guard still exists, but the lock is free.
    let next = other.lock("orders/42")?.acquire_within(Duration::from_secs(10)).await?;
    assert!(next.is_held() && !hanging.is_held());
    println!("the work hangs, but its lock was released after 200 ms, and another client has it");
    Ok(())
}
