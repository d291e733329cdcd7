//! Sets, elections and single runs as people write them by hand, each with one flaw. The trials of ours must detect it.

#![allow(clippy::future_not_send, reason = "a trial runs on one thread")]

use super::once::{Body, once};
use super::set::Work;
use super::{election, once, set};
use crate::{ErrorKind, Lock, LockGuard, Locks, Result, Run};

async fn one_after_another(locks: &Locks, keys: &[&str]) -> Result<Vec<LockGuard>> {
    let mut guards = Vec::new();
    for key in keys {
        guards.push(locks.lock(key)?.acquire().await?);
    }
    Ok(guards)
}

#[tokio::test(start_paused = true)]
#[should_panic = "a deadlock"]
async fn unsorted_keys() {
    set::opposite_orders(one_after_another).await;
}

#[tokio::test(start_paused = true)]
#[should_panic = "a lost lock is returned"]
async fn no_final_check() {
    set::loss_while_waiting(one_after_another).await;
}

#[tokio::test(start_paused = true)]
#[should_panic = "a lock is released before the work has stopped"]
async fn release_before_the_body_ends() {
    set::loss_during_the_work(async |set, was_held| {
        let held = set.acquire().await?;
        let _work = Work(held.guards()[1].watch(), was_held);
        held.lost().await;
        held.run(async |_| ()).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
#[should_panic = "an outage ends the election"]
async fn an_outage_ends_the_election() {
    election::long_outage(async |lock| {
        loop {
            match lock.run(async |_| ()).await {
                Err(error) if error.kind() == ErrorKind::Lost => {}
                end => return end,
            }
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
#[should_panic = "a waiter repeats a success"]
async fn the_record_is_read_before_the_lock() {
    once::waiters_skip(async |job: &Lock, body: &Body| {
        if once(job).is_recorded().await? {
            return Ok(Run::Skipped);
        }
        let _guard = job.acquire().await?;
        match body.run().await {
            Ok(value) => once(job).record().await.map(|_| Run::Done(value)),
            Err(error) => Ok(Run::Failed(error)),
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
#[should_panic = "a failure is not repeated"]
async fn a_failed_body_is_recorded() {
    once::failing_body(async |job: &Lock, body: &Body| {
        let _guard = job.acquire().await?;
        if once(job).is_recorded().await? {
            return Ok(Run::Skipped);
        }
        let run = body.run().await.map_or_else(Run::Failed, Run::Done);
        once(job).record().await.map(|_| run)
    })
    .await;
}
