//! The store is down for longer than its locks last.

use std::time::Duration;

use futures_util::FutureExt;
use lock_stores::adapter::Action;
use lock_testkit::history::Anomaly;

use crate::contender::setup::{STEP_LIMIT, Setup};
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;
use crate::transcript::log_action_on_store;

/// When etcd or `ZooKeeper` restarts, every lease or session gets its full time again. Another lock of the same client
/// may then keep it alive.
pub(super) const OUTAGE: Scenario = Scenario {
    id: "S62",
    name: "lock lost in an outage",
    title: "a lock is lost in an outage, and its holder's program goes on",
    steps: &[
        "A acquires the lock with a renewed lease.",
        "The store is killed. A loses the lock, drops its guard, and waits for another lock.",
        "The store is down for three ttls, and restarts with its data. A gets the other lock, and keeps it.",
        "A new client must get the first lock at once.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::SERVER, need::SHARED_SESSION.or("no other lock keeps a lost one alive; S36 restarts the server")],
    expected: &[(Kind::CONSENSUS, Holds("Hasp repeats the release until the store answers, even after the ttl"))],
    play: |case| outage(case).boxed(),
};

async fn outage(case: &Case<'_>) -> Result<(), Failure> {
    let ttl = case.short_ttl();
    let setup = Setup::lenient().with_request_limit(Duration::from_millis(500)).with_unavailable_after(STEP_LIMIT);
    let a = case.contender_with("a", setup).await?;
    let held = a.acquire(case.renewed()).await?;
    case.servers()?.apply(0, Action::Kill)?;
    held.lost().await?;
    held.drop_guard().await?;
    let another = a.on(&format!("{}+2", case.key)).acquiring(case.renewed(), STEP_LIMIT)?;
    log_action_on_store("the store stays down for two more ttls");
    case.pass(ttl * 2).await?;
    case.servers()?.apply(0, Action::Restart)?;
    another.held().await?;
    case.probe_at_once().await
}
