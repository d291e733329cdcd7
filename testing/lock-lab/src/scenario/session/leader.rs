//! etcd's leader is paused and replaced by a new one. Then it resumes, and still acts as the leader.

use std::time::Duration;

use futures_util::FutureExt;
use lock_core::{Lease, Moment};
use lock_stores::adapter::Running;
use lock_testkit::fault::Request;
use lock_testkit::history::Anomaly;
use lock_testkit::{EtcdCluster, EtcdMember};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::contender::protocol::Answer;
use crate::contender::setup::Setup;
use crate::failure::Failure;
use crate::scenario::Expected::{CannotApply, Holds, Overlaps};
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;
use crate::transcript::log_action_on_store;

/// The old leader must act before it learns of the new one, which is a race. On a busy machine, it wins half of the
/// rounds.
const ROUNDS: usize = 7;

/// A keep-alive needs no consensus: a member that believes it is the leader answers it from memory (`lessor.Renew`).
pub(super) const RENEWS: Scenario = Scenario {
    id: "S17renew",
    name: "former leader renews a lease",
    title: "a former leader of etcd renews a lease that it no longer controls",
    steps: &[
        "A acquires the lock with a short, fixed lease. Of three members, A reaches only the leader.",
        "The leader is paused. The others elect a new leader, which restarts the ttl of every lease.",
        "A extends its lease. The old leader resumes, and answers before it learns of the new leader.",
        "A is cut off from the cluster as soon as its extension has been answered.",
        "B waits for the lock at the other members, and gets it. A acts if its guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::LEADER.or("this strategy's servers elect no leader; S35 is about an old master")],
    expected: &[
        (
            Kind::KUBERNETES,
            CannotApply("a Lease uses no lease of etcd, and each renewal is a write that needs a majority"),
        ),
        (Kind::ETCD, Holds("a keep-alive counts only if a later transaction was answered in the same term")),
        (
            Kind::ZOOKEEPER,
            CannotApply("a ttl is half a session, so a lease that a former leader renews ends before the session does"),
        ),
    ],
    play: |case| renews(case).boxed(),
};

async fn renews(case: &Case<'_>) -> Result<(), Failure> {
    let cluster = EtcdCluster::builder().members(3).start()?;
    for round in 0..ROUNDS {
        if is_renewed_from_memory(case, &cluster, round).await? {
            return Ok(());
        }
    }
    // Servers that ask the other members before they renew never lose this race, and nothing can go wrong there.
    Ok(())
}

/// Plays one round. Returns false if the new leader renewed A's lease.
async fn is_renewed_from_memory(case: &Case<'_>, cluster: &EtcdCluster, round: usize) -> Result<bool, Failure> {
    const TTL: Duration = Duration::from_secs(3);
    /// How much of the lease is left when A extends it. The less is left, the more the deadlines of the two leaders
    /// differ.
    const REST: Duration = Duration::from_millis(800);
    /// How long A's requests need to arrive. When the old leader resumes, A's extension must be its only unread request
    /// from A.
    const ARRIVED: Duration = Duration::from_millis(50);

    let leader_at = cluster.leader()?;
    let (old, other) = (cluster.member(leader_at), cluster.member((leader_at + 1) % 3));
    let deployment = cluster.deployment();
    let a = case.contender_at(&format!("a{round}"), &deployment.only(leader_at), Setup::lenient()).await?;
    let held = a.acquire(Lease::fixed(TTL)).await?;
    let b = case.contender_at(&format!("b{round}"), &deployment.without(leader_at), Setup::lenient()).await?;
    case.pass(ARRIVED).await?;
    stop_leader(case, old, other).await?;

    case.pass(held.remaining().await?.unwrap_or_default().saturating_sub(REST)).await?;
    let (keep_alive, before) = (Request::command("LeaseKeepAlive"), a.proxy().count("LeaseKeepAlive"));
    let answer = a.proxy().when(keep_alive).hold_reply();
    let extending = held.extending(TTL)?;
    case.until("A had sent its extension", || Ok(a.proxy().count("LeaseKeepAlive") > before)).await?;
    case.pass(ARRIVED).await?;
    old.cont()?;
    answer.seen().await;
    let is_from_memory = seconds_left(other)? < TTL.as_secs() - 1;
    // From then on, the old leader answers for the cluster.
    case.until("the old leader followed the new one", || Ok(leader(old)? == leader(other)?)).await?;
    if !held.is_held().await? {
        return Err("this machine is too slow: the lease ended before A could extend it".into());
    }
    answer.release();
    extending.answer().await?;
    if !is_from_memory {
        held.release().await?;
        return Ok(false);
    }
    a.proxy().black_hole();
    let next = b.acquire(case.long()).await?;
    held.is_held().await?;
    next.release().await?;
    Ok(true)
}

/// etcd-io/etcd#15247: servers before 3.4.31 and 3.5.13 do this if they check their leases before they learn of the new
/// leader.
pub(super) const REVOKES: Scenario = Scenario {
    id: "S17revoke",
    name: "former leader revokes a lease",
    title: "a former leader of etcd revokes a lease that is still renewed",
    steps: &[
        "A acquires the lock with a short lease at one of three members, which is not the leader.",
        "The leader is paused for longer than A's ttl. The others elect a new one, and A extends its lease there.",
        "The old leader resumes. By its own clock the lease has ended, so it asks the cluster to revoke the lease.",
        "(If the old leader learns of the new one before that, the lab sends it the same request.)",
        "B gets the lock long before A's deadline, and writes. For some milliseconds, both may hold the lock.",
        "A has half a second to notice. Then A writes if its guard says \"held\".",
    ],
    breaks_by: &[Anomaly::StaleWriteAccepted, Anomaly::LostUpdate],
    tolerated: &[Anomaly::RawOverlap, Anomaly::InLeaseOverlap, Anomaly::Stolen],
    needs: &[need::LEADER.or("this strategy's servers elect no leader; S40 is about deleted entries")],
    expected: &[
        (
            Kind::KUBERNETES,
            CannotApply("a Lease uses no lease of etcd, and each renewal is a write that needs a majority"),
        ),
        (Kind::ETCD, Overlaps("A watches its lease, so it notices within milliseconds that the lease was revoked")),
        (
            Kind::ZOOKEEPER,
            CannotApply(
                "a leader ends a session with a proposal, and the others refuse the proposals of a former leader",
            ),
        ),
    ],
    play: |case| revokes(case).boxed(),
};

async fn revokes(case: &Case<'_>) -> Result<(), Failure> {
    const TTL: Duration = Duration::from_secs(2);
    const REVOKED: Duration = Duration::from_millis(300);
    const NOTICED: Duration = Duration::from_millis(500);

    let cluster = EtcdCluster::builder().members(3).start()?;
    let leader_at = cluster.leader()?;
    let (old, other) = (cluster.member(leader_at), cluster.member((leader_at + 1) % 3));
    let deployment = cluster.deployment().only((leader_at + 1) % 3);
    let (a, b) = (
        case.contender_at("a", &deployment, Setup::lenient()).await?,
        case.contender_at("b", &deployment, Setup::lenient()).await?,
    );

    let held = a.acquire(Lease::fixed(TTL)).await?;
    stop_leader(case, old, other).await?;
    for _ in 0..2 {
        held.extend(TTL).await?;
        case.pass(TTL * 11 / 20).await?;
    }
    let deadline = Moment::now().saturating_add(TTL - TTL / 50);
    if !matches!(held.extend(TTL).await?, Answer::Renewed { .. }) {
        return Err("this machine is too slow: the lease ended before A could extend it".into());
    }
    old.cont()?;
    let next = match b.acquiring(case.long(), REVOKED)?.outcome().await? {
        Ok(next) => next,
        Err(_not_yet) => {
            let lease = *case.consensus()?.sessions(&cluster.urls(), &case.key).await?.first().ok_or("A has no key")?;
            log_action_on_store("the old leader gets a request to revoke A's lease");
            old.call("/v3/lease/revoke", &json!({ "ID": lease }))?;
            b.acquire(case.long()).await?
        }
    };
    let counter = case.hash(false)?;
    if next.write(&counter).await? != Answer::Done {
        return Err("B had the lock, but could not write to the counter".into());
    }
    // A client that does not notice the loss continues and writes.
    drop(timeout(NOTICED, held.lost()).await);
    held.write(&counter).await?;
    if Moment::now() >= deadline {
        return Err("this machine is too slow: A's deadline passed before it could write".into());
    }
    Ok(())
}

/// Stops the leader, and waits until `other` follows a new leader or is the new leader.
async fn stop_leader(case: &Case<'_>, old: &EtcdMember, other: &EtcdMember) -> Result<(), Failure> {
    let before = leader(old)?;
    old.stop()?;
    let elected = || leader(other).map(|leader| !leader.is_null() && leader != before);
    case.until("there was a new leader", elected).await
}

/// The leader, according to this member. Null while it knows none.
fn leader(member: &EtcdMember) -> Result<Value, Failure> {
    Ok(member.call("/v3/maintenance/status", &json!({}))?["leader"].take())
}

/// How many seconds the cluster's only lease has left.
fn seconds_left(member: &EtcdMember) -> Result<u64, Failure> {
    let lease = member.call("/v3/lease/leases", &json!({}))?["leases"][0]["ID"].take();
    let ttl = member.call("/v3/lease/timetolive", &json!({ "ID": lease }))?;
    Ok(ttl["TTL"].as_str().unwrap_or("0").parse()?)
}
