//! What happens to my lock if my process crashes?
//!
//! Nobody renews its lease any more, so the store frees the lock after the rest of the ttl. Then the next process gets
//! it. So the ttl is the longest time for which a crash can block the others.
//!
//! This program starts itself twice. The first process gets the lock and is killed, and the second one waits for it.

use std::error::Error;
use std::time::{Duration, Instant};

use lock_any::lock_core::backend::Inspection;
use lock_any::{Connector, Lease, Locks, Options};
use lock_testkit::{Process, RedisServer};
use tokio::time::sleep;

type Failure = Box<dyn Error + Send + Sync>;

const TTL: Duration = Duration::from_secs(4);

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    if let [name, url] = &arguments[..] {
        return work(name, url).await;
    }

    let server = RedisServer::start()?;
    let store = lock_any::connect(&server.url()).await?;
    let first = start("the first process", &server.url())?;
    until(&store, |lock| lock.held).await?;
    let second = start("the second process", &server.url())?;
    let lock = until(&store, |lock| lock.waiters == Some(1)).await?;
    println!("the second process waits for {}", lock.label.unwrap_or_default());

    first.kill()?;
    let killed = Instant::now();
    let left = until(&store, |_| true).await?.remaining.unwrap_or_default();
    println!("the first process is killed, and its lease lasts for another {left:.1?}");

    until(&store, |lock| lock.label.as_deref() == Some("the second process")).await?;
    println!("the second process got the lock {:.1?} after the crash", killed.elapsed());
    assert!(killed.elapsed() >= left, "nobody gets the lock before the lease has ended");
    drop(second);
    Ok(())
}

fn start(name: &str, url: &str) -> Result<Process, Failure> {
    let mut command = Process::command(std::env::current_exe()?);
    command.args([name, url]);
    Ok(Process::spawn(command)?)
}

/// What each process does: it works under the lock, and never ends by itself.
async fn work(name: &str, url: &str) -> Result<(), Failure> {
    let options = Options::new().with_lease(Lease::renewed(TTL)).with_label(name);
    let locks = Connector::new(url).with_options(options).connect().await?;
    let guard = locks.lock("orders/42")?.acquire().await?;
    println!("{name} has the lock, with a lease of {TTL:?} that it renews");
    Err(format!("{name} has lost the lock: {}", guard.lost().await).into())
}

/// Waits until the state of the lock fulfils the condition, but not for ever.
async fn until(store: &Locks, condition: impl Fn(&Inspection) -> bool) -> Result<Inspection, Failure> {
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(30) {
        let lock = store.inspect("orders/42").await?;
        if condition(&lock) {
            return Ok(lock);
        }
        sleep(Duration::from_millis(5)).await;
    }
    Err("the lock has not changed as expected for 30 s".into())
}
