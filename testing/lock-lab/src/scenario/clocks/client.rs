use std::time::Duration;

use futures_util::FutureExt;
use lock_testkit::fault::{Armed, Request};
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::contender::setup::{STEP_LIMIT, Setup};
use crate::failure::{Failure, NotPlayable};
use crate::scenario::Expected::{Breaks, Holds};
use crate::scenario::case::Case;
use crate::scenario::requests::takes_the_lock;
use crate::scenario::steps::{all_seen, expect_wake_up, until_waiting, wake_up_limit};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;
use crate::transcript::{log_action, log_action_on};

pub(super) const FAST_CLIENT: Scenario = Scenario {
    id: "S11",
    name: "client clock runs ahead",
    title: "a client's wall clock is fast",
    steps: &[
        "A acquires the lock with a long lease.",
        "B's wall clock is a minute ahead. By this clock, A's lease ended long ago.",
        "B tries to acquire the lock, which A still holds.",
        "A checks its guard, and acts if the guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::PROCESSES],
    expected: &[
        (Kind::KUBERNETES, Holds("clients use their monotonic clocks and the server's time, never `renewTime`")),
        (Kind::LOCAL, Holds("a lease ends by the time since the boot, which setting the date does not change")),
        (
            Kind::CLIENT_CLOCK,
            Breaks("B compares A's expiry time with its own wall clock, and takes the lock with GETSET"),
        ),
        (Kind::ANY, Holds("the store ends the entry, and the clients' wall clocks are not used")),
    ],
    play: |case| fast_client(case).boxed(),
};

async fn fast_client(case: &Case<'_>) -> Result<(), Failure> {
    const AHEAD: Duration = Duration::from_secs(60);

    // The runtime of a driver may read the wall clock only when it starts.
    let clock_ahead = if case.is_driver() { AHEAD } else { Duration::ZERO };
    let a = case.contender("a").await?;
    let b = case.contender_with("b", Setup { clock_ahead, ..Setup::lenient() }).await?;
    let has_effect = !case.is_driver() || reads_its_clock(case, &b).await?;
    let held = a.acquire(case.long()).await?;
    log_action_on(b.name(), "its wall clock is set a minute ahead");
    b.slot().step_wall_forward(AHEAD.saturating_sub(clock_ahead))?;
    if b.try_acquire(case.long()).await?.is_none() {
        has_effect.then_some(()).ok_or(NotPlayable::NO_CLOCK)?;
        case.needs_leases()?;
    }
    held.is_held().await?;
    Ok(())
}

/// Whether a driver reads the clock that the lab sets. This looks at its processes during a request for another lock,
/// because a script may start a program for each command.
async fn reads_its_clock(case: &Case<'_>, driver: &Contender) -> Result<bool, Failure> {
    let held: Vec<_> = driver.proxies().iter().map(|proxy| proxy.when(Request::any()).hold_request()).collect();
    let mut trying = driver.on(&case.unrelated_key()).trying(case.long())?;
    let has_asked = || Ok(held.iter().any(|held| held.times_seen() > 0) || trying.is_answered());
    case.until("the driver had sent a request", has_asked).await?;
    let snapshots = driver.snapshots()?;
    drop(held);
    // The grant shows that the process which sent the request had not given up.
    trying.held().await?.release().await?;
    case.begin_recording();
    let Some(snapshots) = snapshots else { return Ok(false) };
    snapshots.into_iter().try_fold(true, |all, process| Ok(all && process.reads_the_shim()?))
}

pub(super) const SLOW_WAITER: Scenario = Scenario {
    id: "S11waits",
    name: "waiter's clock is behind",
    title: "the wall clock of a waiter is slow",
    steps: &[
        "A holds the lock. B's wall clock is an hour behind, and B waits for the lock.",
        "A releases the lock. B must get it at once, although by B's clock it joined the queue an hour ago.",
    ],
    breaks_by: &[Anomaly::LostWakeup],
    tolerated: &[],
    needs: &[need::PROCESSES],
    expected: &[
        (Kind::LOCAL, Holds("a waiter stores nothing, and a lease ends by the time since the boot")),
        (Kind::POSTGRES, Holds("the store uses only its own clock")),
        (Kind::UNORDERED, Holds("a free lock has no entry, so there is no time to compare")),
        (Kind::ANY, Holds("the store decides by its own clock whether a waiter is alive")),
    ],
    play: |case| slow_waiter(case).boxed(),
};

async fn slow_waiter(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    let held = a.acquire(case.long()).await?;
    log_action_on(b.name(), "its wall clock is set an hour back");
    b.slot().step_wall_back(Duration::from_secs(3600))?;
    let waiting = b.acquiring(case.long(), STEP_LIMIT)?;
    until_waiting(case, b.proxies()).await?;
    held.release().await?;
    case.history.found_free_for(&*case.key, b.name(), wake_up_limit(case));
    if let Some(held) = expect_wake_up(case, &b, waiting, wake_up_limit(case)).await? {
        held.release().await?;
    }
    Ok(())
}

/// Redis's page for SETNX says that the loser's timestamp does no harm. That is true only if the release does not
/// compare it.
pub(super) const LOSERS_STAMP: Scenario = Scenario {
    id: "S12",
    name: "losing client writes last",
    title: "two clients find an expired entry, and the loser writes last",
    steps: &[
        "A acquires the lock with a short lease. A is killed, and the lease ends.",
        "D tries to acquire the lock. The network delays its last request (with naive-getset, the GETSET).",
        "C acquires the lock with a long lease.",
        "D's request arrives, and the answer is that D does not get the lock.",
        "C releases the lock. No client holds it now, so a new client must get it at once.",
    ],
    breaks_by: &[Anomaly::Stuck, Anomaly::Stolen],
    tolerated: &[],
    needs: &[need::SERVER],
    expected: &[
        (
            Kind::CLIENT_CLOCK,
            Breaks("D's GETSET replaces C's expiry time, so C's release does not find its own entry, which stays"),
        ),
        (Kind::CONSENSUS, Holds("a client that does not get the lock leaves the queue again")),
        (Kind::ANY, Holds("a client that does not get the lock writes nothing")),
    ],
    play: |case| losers_stamp(case).boxed(),
};

async fn losers_stamp(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.with_short_session("a").await?;
    a.acquire(case.short()).await?;
    a.kill()?;
    if case.clock_can_be_set() {
        log_action("all clocks move forward until the lease has ended");
        case.lab.clocks().step(case.short_ttl() * 2)?;
    }
    let (c, d) = (case.contender("c").await?, case.contender("d").await?);
    c.wait_until_free().await?;

    let last_request = || {
        if case.kind() == Kind::GetSet { Request::command("GETSET").with_part(&case.key) } else { takes_the_lock(case) }
    };
    let late: Vec<_> = d.proxies().iter().map(|proxy| proxy.when(last_request()).hold_request()).collect();
    let losing = d.trying(case.long())?;
    all_seen(&late).await;
    let held = c.acquire(case.long()).await?;
    late.iter().for_each(Armed::release);
    if let Ok(both) = losing.outcome().await? {
        both.is_held().await?;
    }
    held.is_held().await?;
    held.release().await?;
    case.probe_at_once().await
}
