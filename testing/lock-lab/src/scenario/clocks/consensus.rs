use std::time::Duration;

use futures_util::FutureExt;
use lock_clock::Clock;
use lock_stores::adapter::{Running, Settings};
use lock_testkit::EtcdCluster;
use lock_testkit::history::Anomaly;

use crate::contender::setup::{STEP_LIMIT, Setup};
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;
use crate::transcript::{log_action, log_action_on_store};
use lock_clock::Slot;

/// "`ZooKeeper` doesn't use real time, or clock time, at all except to put timestamps into the stat structure"
/// (`ZooKeeper` Programmer's Guide, "Time in `ZooKeeper`").
pub(super) const ZOOKEEPER_CLOCKS: Scenario = Scenario {
    id: "S16",
    name: "ZooKeeper's clock jumps",
    title: "ZooKeeper's wall clock jumps, and then time passes",
    steps: &[
        "A acquires the lock on a ZooKeeper server of its own.",
        "The server's wall clock jumps forward by an hour. B tries to acquire the lock, which A still holds.",
        "The server's wall clock jumps back by two hours. B tries again.",
        "A and B are stopped. A minute passes on every clock, including the server's monotonic clock.",
        "A's session has ended, and its node is gone. C acquires the lock.",
        "A resumes. It checks its guard, and acts if the guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::ZOOKEEPER.or("this strategy does not keep its locks in ZooKeeper; S13 and S14 are about Redis")],
    expected: &[(Kind::ZOOKEEPER, Holds("sessions end by the monotonic clock, and by no other clock"))],
    play: |case| zookeeper_clocks(case).boxed(),
};

async fn zookeeper_clocks(case: &Case<'_>) -> Result<(), Failure> {
    let clock = case.lab.slot()?;
    let ensemble = zookeeper_with_clock(case, &clock).await?;
    let deployment = ensemble.deployment();
    let a = case.contender_at("a", &deployment, Setup::lenient()).await?;
    let b = case.contender_at("b", &deployment, Setup::lenient()).await?;
    let held = a.acquire(case.long()).await?;

    log_action_on_store("the server's wall clock is set an hour ahead");
    clock.step_wall_forward(Duration::from_secs(3_600))?;
    b.try_acquire(case.long()).await?;
    held.is_held().await?;
    log_action_on_store("the server's wall clock is set two hours back");
    clock.step_wall_back(Duration::from_secs(7_200))?;
    b.try_acquire(case.long()).await?;
    held.is_held().await?;

    a.stop()?;
    b.stop()?;
    log_action("all clocks move forward by a minute");
    case.lab.clocks().step(Duration::from_secs(60))?;
    let c = case.contender_at("c", &deployment, Setup::lenient()).await?;
    c.acquire(case.long()).await?;
    a.cont()?;
    held.is_held().await?;
    Ok(())
}

/// Starts one server with this clock. The timestamp of a node proves that the server uses it.
async fn zookeeper_with_clock(case: &Case<'_>, clock: &Slot) -> Result<Box<dyn Running>, Failure> {
    let ensemble = (case.store().adapter().start)(&Settings { clock: &clock.env(), ..Settings::default() })?;
    let timestamp = case.consensus()?.wall_clock(&ensemble.deployment().urls()).await?;
    clock.prove(Clock::Wall, || Ok(timestamp))?;
    Ok(ensemble)
}

/// The leader changes only once. Each change restarts the ttl, so under repeated changes a lease may never end.
pub(super) const LEADER_CHANGE: Scenario = Scenario {
    id: "S17",
    name: "etcd loses its leader",
    title: "etcd loses its leader while a lease is running",
    steps: &[
        "In a cluster of three, A acquires the lock with a short, fixed lease. A is paused.",
        "The leader is killed. The next leader restarts the full ttl of every lease.",
        "B waits for the lock, and must not get it before A's deadline.",
        "C waits too. It must get the lock within twice the ttl plus the time of the election.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap, Anomaly::Stuck],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::ETCD],
    expected: &[(
        Kind::ETCD,
        Holds("a new leader \"extends timeouts automatically for all leases\": the lock ends later, but it ends"),
    )],
    play: |case| leader_change(case).boxed(),
};

async fn leader_change(case: &Case<'_>) -> Result<(), Failure> {
    let cluster = EtcdCluster::builder().members(3).start()?;
    let deployment = cluster.deployment();
    let leader = cluster.leader()?;
    let a = case.contender_at("a", &deployment, Setup::lenient().with_request_limit(Duration::from_secs(1))).await?;
    let b = case.contender_at("b", &deployment, Setup::lenient().with_request_limit(Duration::from_secs(1))).await?;
    let c = case.contender_at("c", &deployment, Setup::lenient().with_request_limit(Duration::from_secs(1))).await?;
    a.acquire(case.short()).await?;
    a.stop()?;
    cluster.member(leader).kill()?;
    let waiting = b.acquiring(case.long(), STEP_LIMIT)?;
    let waiter = async { waiting.held().await?.release().await };
    let (answer, ()) = tokio::try_join!(waiter, c.probe(case.short(), case.bound()))?;
    drop(answer);
    Ok(())
}
