//! A distant waiter and busy clients. The tests of `lock-core` check in virtual time how long it waits.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::{try_join, try_join_all};
use lock_core::{ErrorKind, Lock, Result};
use lock_stores::Failure;
use lock_stores::kind::Store;
use lock_testkit::fault::Direction;
use lock_testkit::support::{TEST_LIMIT, soon};
use tokio::time::{sleep, timeout};

use crate::store::{Servers, fresh_key, patient};
use crate::waiters::{GAP, LONG_TURN};
use crate::{block_on, neighbour};

/// Long enough that the waiter hardly ever finds the lock free by chance.
const TURN: Duration = Duration::from_millis(250);

/// What a round trip of the waiter takes in addition.
const DISTANCE: Duration = Duration::from_millis(30);

pub(crate) fn test(servers: &Servers) -> Result<(), Failure> {
    let (key, proxies) = (fresh_key(), servers.deployment.proxies()?);
    let _neighbour = neighbour::compete_for(&servers.client(), &[&key])?;
    let clients = [servers.client(), servers.client(), servers.client_through(&proxies)];
    block_on(async {
        let locks =
            try_join_all(clients.iter().map(async |client| client.connect(patient()).await?.lock(&key))).await?;
        let (first, second, distant) = (&locks[0], &locks[1], &locks[2]);
        proxies.iter().for_each(|proxy| proxy.set_delay(Direction::ToServer, DISTANCE));
        tokio::select! {
            failed = keep_trying(first) => match failed? {},
            told = soon(until_told_of_other_turns(distant)) => told?,
        }
        // `promises.rs` has a stricter test for Redis.
        if servers.kind.store() != Store::Redis {
            soon(until_stepping_back(first, distant)).await?;
        }
        let wait = async {
            sleep(TURN).await;
            distant.run_within(TEST_LIMIT, async |_| ()).await
        };
        tokio::select! {
            failed = try_join(keep_waiting(first), keep_waiting(second)) => match failed? {},
            served = wait => Ok(served?),
        }
    })
}

/// A client that only tries never steps back.
async fn keep_trying(lock: &Lock) -> Result<!> {
    loop {
        let guard = lock.try_acquire().await?;
        sleep(TURN).await;
        if let Some(guard) = guard {
            guard.release().await?;
        }
    }
}

async fn keep_waiting(lock: &Lock) -> Result<!> {
    loop {
        lock.run(async |_| sleep(TURN).await).await?;
    }
}

/// After a turn that is longer than a period, the lock stays free for a waiter that has stopped. On a busy machine,
/// that waiter may not have shown itself in time.
async fn until_stepping_back(busy: &Lock, stopped: &Lock) -> Result<()> {
    loop {
        let guard = busy.acquire().await?;
        let mut waiting = pin!(stopped.acquire());
        assert!(timeout(LONG_TURN, &mut waiting).await.is_err());
        let released_at = Instant::now();
        guard.release().await?;
        // A request of the waiter may have been on its way, and have taken the lock.
        drop(timeout(LONG_TURN, busy.acquire()).await);
        if released_at.elapsed() >= GAP {
            return Ok(());
        }
    }
}

/// On a busy machine, a wait may get the lock by chance, or end before it has seen two turns.
async fn until_told_of_other_turns(lock: &Lock) -> Result<()> {
    loop {
        sleep(TURN).await;
        match lock.run_within(TURN * fastrand::u32(2..8), async |_| ()).await {
            Err(error) if error.to_string().contains("changed hands") => return Ok(()),
            Err(error) if !matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::Unavailable) => return Err(error),
            _ => {}
        }
    }
}
