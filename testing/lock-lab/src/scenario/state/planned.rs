//! An operator replaces a healthy master, as before an upgrade.

use std::time::Duration;

use futures_util::FutureExt;
use lock_core::Lease;
use lock_stores::adapter::Running;
use lock_testkit::history::Anomaly;
use lock_testkit::{EtcdCluster, RedisSentinel};
use serde_json::json;

use super::pair::Pair;
use crate::contender::Contender;
use crate::contender::handles::RemoteHold;
use crate::contender::setup::{STEP_LIMIT, Setup};
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::scenario::Expected::{Breaks, CannotApply, Holds};
use crate::scenario::case::Case;
use crate::scenario::steps::take_if_free;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::{Kind, Store};
use crate::transcript::log_action_on_store;

/// No client acts during the failover itself. Under Sentinel there are two masters then, as in S35.
pub(super) const PLANNED: Scenario = Scenario {
    id: "S65",
    name: "planned failover",
    title: "a lock is held before a planned failover",
    steps: &[
        "A acquires the lock with a long lease.",
        "The master is replaced: by SENTINEL FAILOVER, etcd's move-leader, or PostgreSQL's shutdown and promotion.",
        "B connects, and tries to acquire the lock, which A still holds.",
        "A releases the lock. B must get it before A's lease would have ended.",
        "A tries to acquire the lock, which B holds.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap, Anomaly::Stuck],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER],
    expected: &[
        (
            |kind| Kind::NAIVE(kind) || Kind::REDLOCKS(kind),
            CannotApply("this strategy connects without sentinels; S35demoted has the command FAILOVER"),
        ),
        (Kind::ONE_REDIS, Holds("A follows the sentinels, and repeats a release that went to the old master")),
        (Kind::ADVISORY, Breaks("session locks end with their server, and are not replicated")),
        (Kind::POSTGRES, Holds("a server that shuts down first sends all its commits to its replica")),
        (Kind::ETCD, Holds("the new leader has every entry, and each member forwards requests to it")),
        (
            |kind| Kind::ZOOKEEPER(kind) || Kind::KUBERNETES(kind),
            CannotApply("this store has no such command; in S33 its leader ends"),
        ),
    ],
    play: |case| match case.store() {
        Store::Redis => sentinel_failover(case).boxed(),
        Store::Postgres => switch_over(case).boxed(),
        _ => move_leader(case).boxed(),
    },
};

/// Longer than a failover and B's wait together.
const LEASE: Lease = Lease::fixed(Duration::from_secs(30));

async fn sentinel_failover(case: &Case<'_>) -> Result<(), Failure> {
    let redis = RedisSentinel::start()?;
    redis.set_automatic_failover(false)?;
    let (old, new) = (&redis.servers()[0], &redis.servers()[1]);
    let setup = Setup::lenient().with_sentinel(redis.sentinels()[0].port());
    let a = case.contender_at("a", &Deployment::redis(Store::Redis, [old]), setup).await?;
    let held = a.acquire(LEASE).await?;
    case.until("the replica had the lock", || Ok(!case.keys_on(new)?.is_empty())).await?;
    log_action_on_store("a sentinel gets SENTINEL FAILOVER");
    redis.fail_over()?;
    case.until("the sentinel named the replica", || Ok(redis.master()?.port() == new.port())).await?;
    let b = case.contender_at("b", &Deployment::redis(Store::Redis, [new]), setup).await?;
    hand_over(case, &a, &held, &b).await
}

async fn switch_over(case: &Case<'_>) -> Result<(), Failure> {
    let pair = Pair::start()?;
    let a = pair.client(case, "a").await?;
    let held = a.acquire(case.long()).await?;
    pair.primary.shut_down()?;
    pair.replica.promote()?;
    a.proxy().set_server(pair.replica.addr());
    let b = case.contender_at("b", &pair.replica.deployment(), Setup::lenient()).await?;
    if Kind::ADVISORY(case.kind()) { take_if_free(case, &b).await } else { hand_over(case, &a, &held, &b).await }
}

async fn move_leader(case: &Case<'_>) -> Result<(), Failure> {
    let cluster = EtcdCluster::builder().members(3).start()?;
    let old = cluster.leader()?;
    let a = case.contender_at("a", &cluster.deployment().only(old), Setup::lenient()).await?;
    let held = a.acquire(LEASE).await?;
    let next = cluster.member((old + 1) % 3).call("/v3/maintenance/status", &json!({}))?;
    log_action_on_store("the leader gets move-leader");
    let request = json!({ "targetID": next["header"]["member_id"] });
    cluster.member(old).call("/v3/maintenance/transfer-leadership", &request)?;
    case.until("there was a new leader", || Ok(cluster.leader()? != old)).await?;
    let b = case.contender_at("b", &cluster.deployment().without(old), Setup::lenient()).await?;
    hand_over(case, &a, &held, &b).await
}

/// A has connected before the failover, and B after it.
async fn hand_over(case: &Case<'_>, a: &Contender, held: &RemoteHold, b: &Contender) -> Result<(), Failure> {
    take_if_free(case, b).await?;
    held.release().await?;
    b.probe(case.long(), STEP_LIMIT / 2).await?;
    b.try_acquire(case.long()).await?;
    take_if_free(case, a).await
}
