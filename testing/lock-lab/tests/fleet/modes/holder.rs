//! The program of one holder: it acquires a lock once, follows the orders on its standard input, and reports events.

use std::time::Duration;
use std::{io, thread};

use lock_core::{ErrorKind, Lease, Lock, LockGuard, Mode};
use lock_stores::Failure;
use lock_testkit::history::{Actor, History, Hold};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{sleep, timeout};

use crate::store::{Client, patient};
use crate::worker::report;

const TICK: Duration = Duration::from_millis(20);

#[derive(Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(super) client: Client,
    pub(super) name: String,
    pub(super) key: String,
    /// As [`Mode::stored_size`].
    pub(super) size: Option<u16>,
    pub(super) ttl: Duration,
}

/// An order that comes before the grant waits for it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Order {
    Renew,
    Release,
}

pub(crate) async fn hold(Setup { client, name, key, size, ttl }: Setup) -> Result<(), Failure> {
    let (history, mut orders) = (History::new(), orders());
    history.on_event(report);
    let locks = client.connect(patient().with_lease(Lease::renewed(ttl))).await?;
    let (guard, hold) =
        acquire(&locks.lock(key)?.with_mode(Mode::from_stored_size(size)), &history.actor(name)).await?;

    // It is `None` after the loss.
    let mut deadline = Some(guard.deadline());
    loop {
        match timeout(TICK, orders.recv()).await {
            Ok(Some(Order::Renew)) => renew(&guard, &hold, ttl).await?,
            Ok(Some(Order::Release) | None) => break,
            Err(_) => {}
        }
        let now = guard.is_held().then(|| guard.deadline());
        match now {
            _ if now == deadline => {}
            Some(renewed) => hold.affirmed(renewed),
            None => hold.stopped(),
        }
        deadline = now;
    }
    hold.releasing();
    hold.released(guard.release().await?);
    // The end of a session would hide a release that has failed.
    while orders.recv().await.is_some() {}
    Ok(())
}

/// Tries first, so that the test sees a refusal.
async fn acquire(lock: &Lock, actor: &Actor) -> Result<(LockGuard, Hold), Failure> {
    let mut attempt = actor.acquiring_in(lock.key().as_str(), lock.mode());
    let guard = match lock.try_acquire().await? {
        Some(guard) => guard,
        None => {
            attempt.busy();
            attempt = actor.acquiring_in(lock.key().as_str(), lock.mode());
            lock.acquire().await?
        }
    };
    let hold = attempt.granted(guard.fencing_token(), guard.deadline());
    Ok((guard, hold))
}

/// Repeats the renewal until the store answers.
async fn renew(guard: &LockGuard, hold: &Hold, ttl: Duration) -> Result<(), Failure> {
    loop {
        match guard.extend(ttl).await {
            Ok(()) => hold.renewed(guard.deadline()),
            Err(error) if error.kind() == ErrorKind::Lost => hold.renewal_lost(),
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                sleep(TICK).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        }
        return Ok(());
    }
}

fn orders() -> UnboundedReceiver<Order> {
    let (sender, orders) = unbounded_channel();
    let parse = |line: String| serde_json::from_str(&line).expect("the test has written an order");
    thread::spawn(move || io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(parse(line))));
    orders
}
