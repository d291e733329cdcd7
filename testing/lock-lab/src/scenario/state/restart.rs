use std::time::Duration;

use futures_util::FutureExt;
use lock_stores::adapter::Action;
use lock_testkit::history::Anomaly;

use super::servers::{Servers, while_holder_listens};
use crate::contender::setup::Setup;
use crate::failure::Failure;
use crate::replicas;
use crate::scenario::Expected::{Breaks, Holds};
use crate::scenario::case::Case;
use crate::scenario::steps::{new_client_tries, take_if_free};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;
use crate::transcript::log_action;

/// redis.io, "Distributed Locks with Redis", "Performance, Crash Recovery and fsync".
pub(super) const RESTART: Scenario = Scenario {
    id: "S36",
    name: "empty restart, holder cut off",
    title: "the server restarts without persistence, and the holder does not reach it",
    steps: &[
        "A acquires the lock with a long lease. (Redlock: A reaches two of three servers.)",
        "The server is killed and restarts. A Redis comes back empty. (Redlock: one of A's two servers.)",
        "A cannot connect to that Redis again.",
        "B can reach every server, and tries to acquire the lock, which A still holds.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER],
    expected: &[
        (Kind::KUBERNETES, Holds("the API server keeps nothing itself, and the Lease is in its etcd")),
        (
            Kind::ONE_REDIS,
            Breaks("Redis wrote nothing to the disk, so the server no longer knows A's lock, and A cannot learn this"),
        ),
        (
            Kind::REDLOCKS,
            Breaks("the one server that both majorities share has lost A's lock, and grants the lock to B"),
        ),
        (Kind::ETCD, Holds("the key and its lease were on the disk before A got its answer")),
        (Kind::ADVISORY, Breaks("the lock ended with its connection, and A would learn this only from a renewal")),
        (Kind::POSTGRES, Holds("the row was on the disk before A got its answer")),
        (Kind::ZOOKEEPER, Holds("the log restores the node and the session, and the session's timeout starts again")),
    ],
    play: |case| restart(case).boxed(),
};

async fn restart(case: &Case<'_>) -> Result<(), Failure> {
    if Kind::REDIS(case.kind()) {
        // The lab's own Redis also has the guarded resources.
        let servers = Servers::start(case, &[])?;
        let master = &servers.faulty.server;
        let old_replicas = replicas::start(master, case.awaited_replicas()).await?;
        let _a = servers.holder_that_is_cut_off(case).await?;
        drop(old_replicas);
        master.restart()?;
        let _replicas = replicas::start(master, case.awaited_replicas()).await?;
        return new_client_tries(case, &servers.deployment()).await;
    }
    let servers = case.servers()?;
    let a = case.contender("a").await?;
    a.acquire(case.long()).await?;
    servers.apply(0, Action::Restart)?;
    new_client_tries(case, &servers.deployment()).await
}

/// The usual form of S36: the holder's connection ends, and it can connect again.
pub(super) const RESTART_IN_REACH: Scenario = Scenario {
    id: "S36reach",
    name: "restart, holder can reconnect",
    title: "as S36, but the holder can reach the server",
    steps: &[
        "A acquires the lock with a long lease.",
        "The server is killed, and comes back empty. (Redlock: all three, one after the other.)",
        "B connects, and tries to acquire the lock.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER, need::REDIS.or("this store keeps its locks on disk, or in the process; see S36")],
    expected: &[
        (Kind::NAIVE, Breaks("A would learn of the restart only from a renewal, and B does not wait")),
        (Kind::REDIS, Holds("A confirms its lock when its connection ends, and B waits for the lock delay")),
    ],
    play: |case| restart_in_reach(case).boxed(),
};

async fn restart_in_reach(case: &Case<'_>) -> Result<(), Failure> {
    let servers = Servers::start(case, &[])?;
    let master = &servers.faulty.server;
    let old_replicas = replicas::start(master, case.awaited_replicas()).await?;
    // The lock delay at A's own start would only cost time.
    let a = case.contender_at("a", &servers.deployment(), Setup::lenient()).await?;
    let held = a.acquire(case.long()).await?;
    drop(old_replicas);
    while_holder_listens(case, &a, &held, async {
        servers.all().try_for_each(|node| node.server.restart())?;
        let _replicas = replicas::start(master, case.awaited_replicas()).await?;
        take_if_free(case, &*servers.delaying_client(case, "b").await?).await
    })
    .await
}

/// The same page, "delayed restarts".
///
/// There is no variant in which a wrong clock shortens the delay, because that equals an empty restart (S36).
pub(super) const DELAYED_RESTART: Scenario = Scenario {
    id: "S38",
    name: "delayed restart without persistence",
    title: "as S36, but the server stays down until every lease has ended",
    steps: &[
        "A acquires the lock with a long lease. (Redlock: A reaches two of three servers.)",
        "The server is killed, and stays down for longer than the longest lease. (Redlock: one of A's two servers.)",
        "The server restarts empty, and B acquires the lock.",
        "A checks its guard, and acts if the guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER, need::REDIS.or("a delay changes nothing on this store; S36 shows its restart")],
    expected: &[
        (Kind::ONE_REDIS, Holds("the lease that the server lost had already ended, and A knows this by its own clock")),
        (
            Kind::REDLOCKS,
            Holds("the shared server grants the lock again, but A knows by its own clock that its lease has ended"),
        ),
    ],
    play: |case| delayed_restart(case).boxed(),
};

async fn delayed_restart(case: &Case<'_>) -> Result<(), Failure> {
    let servers = Servers::start(case, &[])?;
    let a = servers.client(case, "a").await?;
    let held = a.acquire(case.long()).await?;
    servers.faulty.server.kill()?;
    a.stop()?;
    log_action("all clocks move forward until every lease has ended");
    case.lab.clocks().step(case.long().ttl() + Duration::from_secs(1))?;
    servers.faulty.server.restart()?;
    let b = case.contender_at("b", &servers.deployment(), Setup::lenient()).await?;
    let other = b.acquire(case.long()).await?;
    a.cont()?;
    held.is_held().await?;
    other.release().await?;
    Ok(())
}
