//! What if a holder is paused and writes after it has lost the lock?
//!
//! No lock can prevent this, because the holder still believes that it holds the lock. But the resource can refuse the
//! write. Every grant of a key has a greater fencing token than all earlier grants. Send the token with each write, and
//! let the resource refuse a token that is smaller than one it has seen. `Fence` does this for a resource in this
//! process; in a database it is one condition of the UPDATE.

use std::sync::Mutex;
use std::time::Duration;

use lock_any::{ErrorKind, Fence, FencingToken, Lease, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let ours = lock_any::connect("memory:").await?;
    let theirs = lock_any::connect("memory:").await?;
    let file = File::default();

    let late = ours.lock("file")?.with_lease(Lease::fixed(Duration::from_millis(50))).acquire().await?;
    let old = late.fencing_token().expect("this backend has tokens");

    // We are paused. The lease ends, and another client gets the lock and writes.
    let next = theirs.lock("file")?.acquire().await?;
    let new = next.fencing_token().expect("this backend has tokens");
    assert!(new > old);
    file.write(new, "theirs")?;
    println!("the second holder has written, with the token {new}");

    // We resume and write, although we have lost the lock.
    let refused = file.write(old, "ours").expect_err("the token is smaller");
    assert_eq!(refused.kind(), ErrorKind::Lost);
    assert_eq!(file.read(), "theirs");
    println!("the first holder wakes up and writes, with the token {old}. The file refuses: {refused}");
    Ok(())
}

/// A resource that remembers the greatest token of its writers.
#[derive(Default)]
struct File {
    fence: Fence,
    content: Mutex<String>,
}

impl File {
    /// The mutex makes the check and the write one step.
    fn write(&self, token: FencingToken, text: &str) -> Result<()> {
        let mut content = self.content.lock().expect("no writer panics");
        self.fence.admit(token)?;
        text.clone_into(&mut content);
        Ok(())
    }

    fn read(&self) -> String {
        self.content.lock().expect("no writer panics").clone()
    }
}
