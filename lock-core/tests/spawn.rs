//! Each call that takes a body compiles inside `tokio::spawn`, although the body borrows.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lock_core::{LockGuard, Locks, Result, Run};
use lock_memory::Memory;

const LONG: Duration = Duration::from_secs(60);

struct Service {
    locks: Locks,
    name: String,
}

impl Service {
    async fn step(&self, guard: &LockGuard, text: &str) -> std::io::Result<usize> {
        tokio::task::yield_now().await;
        Ok(usize::from(guard.is_held()) * (text.len() + self.name.len()))
    }

    async fn serve(&self, text: &str) -> Result<Vec<usize>> {
        let (lock, terms, mut log) = (self.locks.lock(&self.name)?, AtomicUsize::new(0), Vec::new());
        let lead = lock.elect(async |guard| {
            terms.fetch_add(1, Ordering::Relaxed);
            self.step(guard, text).await
        });
        log.extend(lead.await?);

        lock.try_run(async |guard| log.extend(self.step(guard, text).await)).await?;
        lock.run_within(LONG, async |guard| log.extend(self.step(guard, text).await)).await?;
        lock.run(async |guard| log.extend(guard.spawn_blocking(|guard| guard.key().as_str().len() + 1).await)).await?;

        let set = self.locks.all([lock.clone(), self.locks.lock(text)?])?;
        set.run(async |held| log.extend(self.step(&held.guards()[0], text).await)).await?;
        set.acquire_within(LONG).await?.run(async |held| log.extend(self.step(&held.guards()[1], text).await)).await?;
        set.try_run(async |held| log.extend(self.step(&held.guards()[0], text).await)).await?;
        set.run_within(LONG, async |held| log.extend(held.spawn_blocking(|held| held.guards().len() + 1).await))
            .await?;
        set.try_acquire().await?.expect("it is free").release().await?;
        let held = set.acquire().await?;
        assert!(tokio::time::timeout(Duration::ZERO, held.lost()).await.is_err());
        held.release().await?;

        let once = lock.once(text, LONG)?;
        let run = once.at_least_once(async |guard| self.step(guard, text).await.map(|value| log.push(value))).await?;
        assert!(matches!(run, Run::Done(())) && once.is_recorded().await? && !once.record().await?);
        let once = lock.once(&self.name, LONG)?;
        let send = once.at_most_once(async || {
            tokio::task::yield_now().await;
            log.push(text.len() + self.name.len());
        });
        match send.await? {
            Run::Done(()) => Ok(log),
            Run::Skipped => Ok(Vec::new()),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_may_borrow_inside_a_spawned_task() {
    let (service, text) = (Service { locks: Locks::new(Memory::new()), name: "ab".to_owned() }, "c".to_owned());
    let log = tokio::spawn(async move { service.serve(&text).await }).await.unwrap().unwrap();
    assert_eq!(log, [3; 10]);
}
