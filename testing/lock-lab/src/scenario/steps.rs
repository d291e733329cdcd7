//! Steps that several scenarios share.

use std::pin::pin;
use std::time::Duration;

use lock_core::backend::{WakeUp, wait};
use lock_testkit::fault::{Armed, Proxy, Request};

use crate::contender::Contender;
use crate::contender::client::RemoteClient;
use crate::contender::handles::{PendingAcquire, RemoteHold};
use crate::contender::setup::Setup;
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::scenario::case::Case;
use crate::scenario::requests::{begins_to_wait, count};
use crate::strategy::kind::{Kind, Store};
use crate::transcript::log_action_on_store;

/// Acquires and releases the lock once, so that the servers know the scripts and ZooKeeper has the lock's path.
/// Otherwise the first request that takes the lock is refused, and the client sends another one.
pub(super) async fn warm_up(case: &Case<'_>, client: &RemoteClient) -> Result<(), Failure> {
    let client = if case.needs_short_releases().is_ok() { client.clone() } else { client.on(&case.unrelated_key()) };
    client.acquire(case.short()).await?.release().await?;
    case.begin_recording();
    Ok(())
}

/// A contender whose servers know its scripts, so that each step is one request. A Redis that does not know a script
/// refuses it, and the client sends the script with a second request.
pub(super) async fn contender_with_scripts(case: &Case<'_>, name: &str) -> Result<Contender, Failure> {
    let contender = case.contender(name).await?;
    let another = contender.on(&case.unrelated_key());
    another.acquire(case.long()).await?.release().await?;
    Ok(contender)
}

/// The owner that holds a lock more than once, where that is possible.
pub(super) const OWNER: u128 = 7;

/// Acquires the lock with a long lease. If one owner may hold a lock more than once, acquires it twice, so that a
/// release has a count to change.
pub(super) async fn acquire_repeatedly(case: &Case<'_>, client: &RemoteClient) -> Result<Vec<RemoteHold>, Failure> {
    let (times, owner) = if case.guarantees().reentrant { (2, Some(OWNER)) } else { (1, None) };
    let mut holds = Vec::new();
    for _ in 0..times {
        holds.push(
            client
                .try_acquire_for(case.long(), owner)
                .await?
                .ok_or("the lock is free, and the client did not get it")?,
        );
    }
    Ok(holds)
}

/// The ttl of a renewal that does harm if it extends another client's lock. It is long where the store has a ttl for
/// each lock.
pub(super) fn harmful_ttl(case: &Case<'_>) -> Duration {
    if case.store() == Store::ZooKeeper { case.short_ttl() } else { case.long().ttl() }
}

/// Another lock of the same case, and the requests that name it. With two locks, two sequences of steps can run at the
/// same time.
pub(super) fn other_lock(case: &Case<'_>, suffix: &str) -> (String, Request) {
    (format!("{}-{suffix}", case.key), Request::any().with_part(format!("{}-{suffix}", case.key)))
}

/// Waits until each of these faults has met its request.
pub(super) async fn all_seen(armed: &[Armed]) {
    for armed in armed {
        armed.seen().await;
    }
}

/// Tries to acquire the lock, which another client must hold. Releases it if the try succeeds.
pub(super) async fn take_if_free(case: &Case<'_>, client: &RemoteClient) -> Result<(), Failure> {
    if let Some(held) = client.try_acquire(case.long()).await? {
        held.release().await?;
    }
    Ok(())
}

/// B connects, and tries to acquire the lock that A holds.
pub(super) async fn new_client_tries(case: &Case<'_>, deployment: &Deployment) -> Result<(), Failure> {
    take_if_free(case, &*case.contender_at("b", deployment, Setup::lenient()).await?).await
}

/// Whether the lab can make the servers answer each write with an error.
pub(super) fn can_refuse_writes(case: &Case<'_>) -> bool {
    Kind::REDIS(case.kind()) && !case.lab.existing().contains(case.store())
}

/// Runs these steps while the servers answer each write with an error, if [they can](can_refuse_writes).
pub(super) async fn while_writes_are_refused<T>(
    case: &Case<'_>,
    steps: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    if !can_refuse_writes(case) {
        return steps.await;
    }
    let servers = case.lab.each_redis(case.store())?;
    let require_replicas = |count| {
        servers.iter().try_for_each(|server| server.command::<()>(&["CONFIG", "SET", "min-replicas-to-write", count]))
    };
    log_action_on_store("refuses every write");
    require_replicas("99")?;
    let result = steps.await;
    require_replicas("0")?;
    log_action_on_store("accepts writes again");
    result
}

/// How soon a waiter must get a lock that is free. A waiter that missed the notification is always later: it sleeps for
/// at least three quarters of [`wait::FLOOR`] after the lock became free.
pub(super) fn wake_up_limit(case: &Case<'_>) -> Duration {
    // ZooKeeper's client decides itself when it reconnects.
    if case.store() == Store::ZooKeeper {
        Duration::from_secs(5)
    } else {
        wait::FLOOR * 3 / 4 - Duration::from_millis(50)
    }
}

/// Whether the store notifies a waiter when the lock is free. Otherwise the waiter polls.
pub(super) fn is_notified(case: &Case<'_>) -> bool {
    case.guarantees().wake_up != WakeUp::Poll
}

/// Waits until a client behind these proxies has got the answer "busy" and, if it relies on notifications, has
/// subscribed to them.
pub(super) async fn until_waiting(case: &Case<'_>, proxies: &[Proxy]) -> Result<(), Failure> {
    let (request, times) = begins_to_wait(case);
    // Locks without a server have no proxies, and their waiters wait at once.
    case.until("the waiter was waiting", || Ok(proxies.is_empty() || count(proxies, &request) >= times)).await
}

/// The waiter must get the free lock within `bound`; otherwise the history records `LostWakeup`.
///
/// # Errors
///
/// If the waiter is late, and so was every other task on this machine: then the delay says nothing about the lock.
pub(super) async fn expect_wake_up(
    case: &Case<'_>,
    waiter: &Contender,
    waiting: PendingAcquire,
    bound: Duration,
) -> Result<Option<RemoteHold>, Failure> {
    const TICK: Duration = Duration::from_millis(5);

    let now = || case.lab.clocks().lab_now();
    let (started, mut waiting, mut slowest) = (now()?, pin!(waiting.outcome()), Duration::ZERO);
    let held = loop {
        let before = now()?;
        tokio::select! {
            biased;
            outcome = &mut waiting => match outcome? {
                Ok(held) => break Some(held),
                Err(answer) => return Err(format!("{} waits, and the answer is {answer:?}", waiter.name()).into()),
            },
            () = tokio::time::sleep(TICK) => slowest = slowest.max((now()? - before).saturating_sub(TICK)),
        }
        if now()? - started > bound + Duration::from_millis(300) {
            break None;
        }
    };
    if now()? - started > bound && slowest > bound / 4 {
        return Err(format!(
            "this machine is too slow to judge why the waiter is late: a sleep of 5 ms took {slowest:?} longer"
        )
        .into());
    }
    if held.is_none() {
        // The contender would wait on.
        waiter.kill()?;
    }
    Ok(held)
}
