//! The holder is paused, its machine is suspended, or its write is late.

mod transaction;

use std::fs;
use std::time::Duration;

use futures_util::FutureExt;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::history::Anomaly;

use crate::failure::{Failure, NotPlayable};
use crate::scenario::Expected::{Breaks, Holds};
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;
use crate::transcript::log_action_on;

pub(super) const ALL: &[Scenario] =
    &[PAUSE, PAUSE_FENCED, transaction::PAUSE, SUSPEND, LATE_WRITE, LATE_WRITE_FENCED, transaction::LATE_WRITE];

/// Kleppmann, "How to do distributed locking" (2016), "Protecting a resource with a lock".
const PAUSE: Scenario = Scenario {
    id: "S07",
    name: "holder paused past its deadline",
    title: "the holder is paused past its deadline, and then writes",
    steps: &[
        "A acquires the lock with a short, fixed lease. It reads two guarded counters: one in SQLite, one in Redis.",
        "A's process is paused, as a garbage collection or a swapped page would do.",
        "The lease ends. B acquires the lock, adds one to both counters, and releases the lock.",
        "A resumes and writes the values that it read plus one. B's updates are lost.",
    ],
    breaks_by: &[Anomaly::LostUpdate],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::PROCESSES],
    expected: &[(
        Kind::ANY,
        Breaks("the lease ends while its holder is paused, and no lock can stop the holder's late write"),
    )],
    play: |case| pause(case, false).boxed(),
};

/// Kleppmann, the same article, "Making the lock safe with fencing".
const PAUSE_FENCED: Scenario = Scenario {
    id: "S07+f",
    name: "paused holder, tokens checked",
    title: "as S07, but the resources check fencing tokens",
    steps: &[
        "A acquires the lock with a short, fixed lease. It reads two guarded counters: one in SQLite, one in Redis.",
        "A's process is paused.",
        "The lease ends. B acquires the lock, adds one to both counters with its fencing token, and releases the lock.",
        "A resumes and writes with its own, older token. Both resources refuse the write.",
    ],
    breaks_by: &[Anomaly::StaleWriteAccepted, Anomaly::LostUpdate],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::PROCESSES, need::FENCING_TOKEN],
    expected: &[(Kind::ANY, Holds("B's token is greater than A's, so the resource refuses A's late write"))],
    play: |case| pause(case, true).boxed(),
};

async fn pause(case: &Case<'_>, fenced: bool) -> Result<(), Failure> {
    if fenced && case.driver().is_some_and(|driver| !driver.found.has_token) {
        return Err(NotPlayable::NO_TOKEN.into());
    }
    // The table alone shows the fault on a machine without Redis.
    let counters: Vec<_> = [case.table(fenced)].into_iter().chain(case.hash(fenced)).collect();
    let (a, b) = (case.with_short_session("a").await?, case.successor("b").await?);
    let held = a.acquire(case.short()).await?;
    let mut read = Vec::new();
    for counter in &counters {
        read.push(a.read(counter).await?);
    }
    a.stop()?;
    let other = b.acquire(case.long()).await?;
    for counter in &counters {
        b.increment(counter, &other).await?;
    }
    other.release().await?;
    a.cont()?;
    for (counter, read) in counters.iter().zip(read) {
        a.write(counter, read + 1, &held).await?;
    }
    Ok(())
}

/// `Instant` in Rust on Linux is CLOCK_MONOTONIC, which does not count suspend (rust-lang/rust#87906).
const SUSPEND: Scenario = Scenario {
    id: "S08",
    name: "suspended machine",
    title: "the holder's machine is suspended, and its monotonic clock stops",
    steps: &[
        "A acquires the lock with a fixed lease.",
        "A's machine is suspended for a minute. Time passes for every client, but A's CLOCK_MONOTONIC stands still.",
        "The lease ends. (The lab cannot set the clocks of etcd and ZooKeeper; there, B removes A's lock by force.)",
        "B acquires the lock.",
        "A resumes. It checks its guard, and acts if the guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::PROCESSES],
    expected: &[(Kind::ANY, Holds("every guard uses CLOCK_BOOTTIME, which includes the time of a suspend"))],
    play: |case| suspend(case).boxed(),
};

async fn suspend(case: &Case<'_>) -> Result<(), Failure> {
    const SUSPENDED: Duration = Duration::from_secs(60);

    let a = case.contender("a").await?;
    let held = a.acquire(case.long()).await?;
    a.stop()?;
    log_action_on(a.name(), "its machine is suspended for a minute");
    case.lab.clocks().suspend(a.slot(), SUSPENDED)?;
    let b = case.contender("b").await?;
    if !case.clock_can_be_set() {
        b.force_release().await?;
    }
    let other = b.acquire(case.long()).await?;
    a.cont()?;
    held.is_held().await?;
    other.release().await?;
    Ok(())
}

/// Kleppmann, the same article: in GitHub's network, packets were delayed by 90 seconds.
const LATE_WRITE: Scenario = Scenario {
    id: "S46",
    name: "late write",
    title: "the holder's write is still on its way when its lease ends",
    steps: &[
        "A acquires the lock with a short, fixed lease. It reads two guarded counters: one in SQLite, one in Redis.",
        "A writes to both counters, and its guard says \"held\". The network delays the writes.",
        "The lease ends. B acquires the lock, adds one to both counters, and releases the lock.",
        "A's writes arrive. B's updates are lost, although A never acted past its deadline.",
    ],
    breaks_by: &[Anomaly::LostUpdate],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[],
    expected: &[(
        Kind::ANY,
        Breaks("even a correct lock can end before a late write arrives, and the resource does not check the lock"),
    )],
    play: |case| late_write(case, false).boxed(),
};

const LATE_WRITE_FENCED: Scenario = Scenario {
    id: "S46+f",
    name: "late write, tokens checked",
    title: "as S46, but the resources check fencing tokens",
    steps: &[
        "A acquires the lock with a short, fixed lease. It reads two guarded counters: one in SQLite, one in Redis.",
        "A writes to both counters with its fencing token. The network delays the writes.",
        "The lease ends. B acquires the lock, adds one to both counters with its own token, and releases the lock.",
        "A's writes arrive with the older token. Both resources refuse them.",
    ],
    breaks_by: &[Anomaly::StaleWriteAccepted, Anomaly::LostUpdate],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::FENCING_TOKEN],
    expected: &[(Kind::ANY, Holds("B's token is greater than A's, so the resource refuses A's late write"))],
    play: |case| late_write(case, true).boxed(),
};

async fn late_write(case: &Case<'_>, fenced: bool) -> Result<(), Failure> {
    let (table, hash) = (case.table(fenced), case.hash(fenced)?);
    let a = case.with_short_session("a").await?;
    let b = case.separate_client(&a, "b").await?;
    let held = a.acquire(case.short()).await?;
    let read = [a.read(&table).await?, a.read(&hash).await?];

    let gate = case.gate();
    let proxy = Proxy::start(case.lab.resources()?.addr())?;
    case.record_resource(a.name(), &proxy);
    let delayed = proxy.when(Request::any().with_part(&case.key)).hold_request();
    log_action_on(a.name(), "the network holds the write to SQLite");
    let late =
        [a.writing_late(&table, read[0] + 1, &held, &gate)?, a.writing(&hash.through(&proxy), read[1] + 1, &held)?];
    delayed.seen().await;
    if !held.is_held().await? {
        return Err("A's lease ended before its writes were on their way".into());
    }
    let other = b.acquire(case.long()).await?;
    for counter in [&table, &hash] {
        b.increment(counter, &other).await?;
    }
    other.release().await?;

    log_action_on(a.name(), "the network releases the write to SQLite");
    fs::write(&gate, [])?;
    delayed.release();
    for write in late {
        write.accepted().await?;
    }
    Ok(())
}
