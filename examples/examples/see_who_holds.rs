//! Who holds this lock, and how do I free it?
//!
//! Give the holders a label. `inspect` returns the label of the current holder, its fencing token and the remaining
//! time of its lease. `list` returns the keys that are held. `force_release` frees a lock without asking its holder,
//! which learns of the loss at its next renewal. If a store does not know a value, it is `None`.

use std::time::Duration;

use lock_any::{Connector, Lease, LossReason, Options, Release, Result};

// The clock is paused, so the waits of this example pass at once. Do not pause it with a real store.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<()> {
    let options =
        Options::new().with_label("billing-7 (pid 4711)").with_lease(Lease::renewed(Duration::from_millis(600)));
    let locks = Connector::new("memory:").with_options(options).connect().await?;
    let guard = locks.lock("invoices/2026")?.acquire().await?;

    for key in locks.list("invoices/").await? {
        let found = locks.inspect(&key).await?;
        let holder = found.label.as_deref().unwrap_or_default();
        let left = found.remaining.unwrap_or_default();
        println!("{key} is held by {holder}, whose lease lasts for another {left:.0?}");
        assert_eq!(holder, "billing-7 (pid 4711)");
        assert_eq!(found.fencing_token, guard.fencing_token());
    }

    assert_eq!(locks.force_release(guard.key()).await?, Release::Released);
    assert_eq!(guard.lost().await, LossReason::NotHeld);
    assert_eq!(locks.list("").await?, []);
    println!("the lock was released by force, and its holder has noticed");
    Ok(())
}
