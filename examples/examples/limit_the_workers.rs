//! How do I let at most three workers, on all machines together, call a service?
//!
//! A semaphore is a lock with several permits. Each permit is a guard with its own lease: it is renewed while its
//! holder lives, and is free after the ttl if the holder crashes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lock_testkit::RedisServer;
use tokio::task::JoinSet;

const PERMITS: usize = 3;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = RedisServer::start()?;
    let url = server.url();
    let machines = [lock_any::connect(&url).await?, lock_any::connect(&url).await?];
    let service = Arc::new(MailService::default());

    let mut workers = JoinSet::new();
    for locks in machines.iter().cycle().take(12) {
        let mail = locks.semaphore("mail", PERMITS)?;
        let service = Arc::clone(&service);
        // `run` cancels the call if the permit is lost.
        workers.spawn(async move { mail.run(async |_| service.send().await).await });
    }
    workers.join_all().await.into_iter().collect::<Result<(), _>>()?;

    let most = service.most_at_once.load(Ordering::SeqCst);
    assert!(most <= PERMITS);
    println!("12 workers on two machines have sent their mail, at most {most} at a time");
    for locks in machines {
        locks.shutdown().await?;
    }
    Ok(())
}

#[derive(Default)]
struct MailService {
    calls: AtomicUsize,
    most_at_once: AtomicUsize,
}

impl MailService {
    async fn send(&self) {
        let calls = self.calls.fetch_add(1, Ordering::SeqCst) + 1;
        self.most_at_once.fetch_max(calls, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(50)).await;
        self.calls.fetch_sub(1, Ordering::SeqCst);
    }
}
