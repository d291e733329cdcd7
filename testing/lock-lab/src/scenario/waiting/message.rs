//! The notification that the lock is free is lost.

use std::time::Duration;

use futures_util::FutureExt;
use lock_core::Lease;
use lock_testkit::fault::{Armed, Request};
use lock_testkit::history::Anomaly;

use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::scenario::Expected::{CannotApply, Holds};
use crate::scenario::case::Case;
use crate::scenario::requests::{count, notifies, subscribes};
use crate::scenario::steps::{all_seen, expect_wake_up, is_notified, until_waiting, wake_up_limit};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// Redisson's release notes mention waiters that "miss unlock messages and wait a defined timeout ... or hang".
pub(super) const BEFORE_SUBSCRIBE: Scenario = Scenario {
    id: "S50",
    name: "release before the waiter listens",
    title: "the release is announced before the waiter listens",
    steps: &[
        "A holds the lock. B tries to acquire it, and gets the answer \"busy\".",
        "B asks for notifications (SUBSCRIBE, Watch, exists), and the network delays this request.",
        "(If B polls, it asks for no notifications. Then the answer \"busy\" is delayed instead.)",
        "A releases the lock. The store notifies its listeners, and B is not one of them yet.",
        "B's request arrives. B must get the lock at once, and not after its next sleep.",
    ],
    breaks_by: &[Anomaly::LostWakeup],
    tolerated: &[],
    needs: &[need::SERVER],
    expected: &[
        (Kind::KUBERNETES, Holds("the watch begins at the version that the waiter has read, so it gets the release")),
        (Kind::POLLING, Holds("the waiter relies on no message: it tries again ten times a second")),
        (Kind::ETCD, Holds("a watch that starts after a change makes the waiter check the queue again")),
        (
            Kind::ZOOKEEPER,
            Holds("the node that the waiter wants to watch is gone, so the waiter checks the queue again"),
        ),
        (Kind::ANY, Holds("the waiter tries again after it has subscribed, and sleeps only after that")),
    ],
    play: |case| before_subscribe(case).boxed(),
};

async fn before_subscribe(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    let held = a.acquire(case.long()).await?;
    let late = |proxy: &lock_testkit::fault::Proxy| {
        if is_notified(case) {
            proxy.when(subscribes(case)).hold_request()
        } else {
            proxy.when(Request::any().with_part(&case.key)).hold_reply()
        }
    };
    let late: Vec<_> = b.proxies().iter().map(late).collect();
    let waiting = b.acquiring(case.long(), STEP_LIMIT)?;
    all_seen(&late).await;
    held.release().await?;
    case.history.found_free_for(&*case.key, b.name(), wake_up_limit(case));
    late.iter().for_each(Armed::release);
    if let Some(held) = expect_wake_up(case, &b, waiting, wake_up_limit(case)).await? {
        held.release().await?;
    }
    Ok(())
}

pub(super) const LATE: Scenario = Scenario {
    id: "S50late",
    name: "late notification",
    title: "a waiter is notified when another client already has the lock",
    steps: &[
        "A holds the lock. B waits for it, with a renewed lease.",
        "A releases the lock. The store notifies B, and the network delays this message.",
        "C tries to acquire the lock for five seconds. (It gets no lock that the store keeps for B all the time.)",
        "The message arrives. If C holds the lock, B must not believe that it holds the lock, too.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[],
    needs: &[need::SERVER, need::NOTIFICATIONS],
    expected: &[
        (Kind::CONSENSUS, Holds("B's entry is first in the queue for as long as B's session lasts, so C waits")),
        (Kind::ANY, Holds("a message only makes the waiter try again")),
    ],
    play: |case| late(case).boxed(),
};

async fn late(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b, c) = (case.contender("a").await?, case.contender("b").await?, case.contender("c").await?);
    let held = a.acquire(case.long()).await?;
    let mut waiting = b.acquiring(Lease::renewed(case.long().ttl()), STEP_LIMIT)?;
    until_waiting(case, b.proxies()).await?;
    // A waiter of Redlock subscribes on some of its nodes.
    let late: Vec<_> = b.proxies().iter().map(|proxy| proxy.when_pushed(notifies(case)).hold()).collect();
    held.release().await?;
    case.until("the store had notified the waiter", || Ok(late.iter().any(|late| late.times_seen() > 0))).await?;
    let other = c.acquiring(case.long(), Duration::from_secs(5))?.outcome().await?;
    let names_the_lock = Request::any().with_part(&case.key);
    let before = count(b.proxies(), &names_the_lock);
    late.iter().for_each(Armed::release);
    let mut has_noticed = || Ok(waiting.is_answered() || count(b.proxies(), &names_the_lock) > before);
    case.until("the waiter had noticed the message", &mut has_noticed).await?;
    if let Ok(other) = other {
        // A waiter that believes the message needs a moment to say so. A sound one says nothing while C holds the lock.
        let believes = case.until("the waiter had believed the message", || Ok(waiting.is_answered()));
        let _believes_or_waits = tokio::time::timeout(Duration::from_millis(500), believes).await;
        other.is_held().await?;
        other.release().await?;
    }
    waiting.held().await?.release().await?;
    Ok(())
}

/// This also covers a subscriber that is dropped for being slow, or that finds another server. To a waiter, both are a
/// connection that ends.
pub(super) const CONNECTION_DIES: Scenario = Scenario {
    id: "S51",
    name: "waiter loses its subscription",
    title: "the waiter's connection for notifications breaks",
    steps: &[
        "A holds the lock. B waits for notifications.",
        "B's connections are cut, and B cannot open new ones.",
        "A releases the lock. The store notifies its listeners, and B is not connected.",
        "The network recovers. B must get the lock as soon as it is connected, and not after its next sleep.",
    ],
    breaks_by: &[Anomaly::LostWakeup],
    tolerated: &[],
    needs: &[need::SERVER, need::NOTIFICATIONS],
    expected: &[
        (Kind::ETCD, Holds("when a watch ends, the waiter checks the queue, and starts a new watch")),
        (Kind::ZOOKEEPER, Holds("the client sets its watches again, and the server reports the events that it missed")),
        (Kind::PUSHED, Holds("a lost connection wakes every waiter, and so does a new subscription")),
        (|kind| kind == Kind::PostgresLease, Holds("a lost connection wakes every waiter, and so does a restored one")),
        (
            |kind| kind == Kind::Fair,
            Holds("a lost connection wakes the waiter; it finds that the lock is its own, or joins the queue again"),
        ),
    ],
    play: |case| connection_dies(case).boxed(),
};

async fn connection_dies(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    let held = a.acquire(case.long()).await?;
    let waiting = b.acquiring(case.long(), STEP_LIMIT)?;
    until_waiting(case, b.proxies()).await?;
    b.proxy().black_hole();
    b.proxy().cut_connections();
    held.release().await?;
    case.history.found_free_for(&*case.key, b.name(), wake_up_limit(case));
    b.proxy().heal();
    if let Some(held) = expect_wake_up(case, &b, waiting, wake_up_limit(case)).await? {
        held.release().await?;
    }
    Ok(())
}

pub(super) const WATCH_LOST: Scenario = Scenario {
    id: "S55",
    name: "waiter loses its watch",
    title: "the notification of a release is lost with its connection",
    steps: &[
        "A holds the lock. B waits, and watches A's entry.",
        "A releases the lock. The notification is lost together with B's connection.",
        "B must get the lock as soon as it is connected again, and not after its next sleep.",
    ],
    breaks_by: &[Anomaly::LostWakeup],
    tolerated: &[],
    needs: &[need::WATCHES],
    expected: &[
        (Kind::KUBERNETES, Holds("when a watch breaks, the waiter reads the Lease again")),
        (Kind::ETCD, Holds("when a watch ends, for whatever reason, the waiter checks the queue again")),
        (Kind::ZOOKEEPER, Holds("the client sets its watches again, and the server reports the events that it missed")),
    ],
    play: |case| watch_lost(case).boxed(),
};

async fn watch_lost(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    let held = a.acquire(case.long()).await?;
    let watches = b.proxy().when(subscribes(case)).hold_reply();
    let waiting = b.acquiring(case.long(), STEP_LIMIT)?;
    watches.seen().await;
    let lost = b.proxy().when_pushed(Request::any().with_part(&case.key)).lose();
    held.release().await?;
    watches.release();
    lost.seen().await;
    case.history.found_free_for(&*case.key, b.name(), wake_up_limit(case));
    if let Some(held) = expect_wake_up(case, &b, waiting, wake_up_limit(case)).await? {
        held.release().await?;
    }
    Ok(())
}

pub(super) const COMPACTED: Scenario = Scenario {
    id: "S55compact",
    name: "watch of deleted revisions",
    title: "etcd has deleted the revisions that a watch should start from",
    steps: &[
        "A holds the lock. B waits, and the network delays its request to watch A's key.",
        "A releases the lock. Other clients write, and etcd deletes (compacts) all revisions except the last.",
        "B's request arrives. The old events no longer exist, but B must get the lock at once.",
    ],
    breaks_by: &[Anomaly::LostWakeup],
    tolerated: &[],
    needs: &[need::WATCHES],
    expected: &[
        (
            Kind::KUBERNETES,
            CannotApply("the API server serves watches from its own memory, which a compaction leaves as it is"),
        ),
        (Kind::ETCD, Holds("a watch that starts after a change makes the waiter check the queue again")),
        (
            Kind::ZOOKEEPER,
            CannotApply("a watch starts from the current state of a node, so it needs no earlier revisions"),
        ),
    ],
    play: |case| compacted(case).boxed(),
};

async fn compacted(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    let held = a.acquire(case.long()).await?;
    let late = b.proxy().when(subscribes(case)).hold_request();
    let waiting = b.acquiring(case.long(), STEP_LIMIT)?;
    late.seen().await;
    held.release().await?;
    case.consensus()?.clean_up(&case.lab.etcd()?.urls(), &case.key).await?;
    case.history.found_free_for(&*case.key, b.name(), wake_up_limit(case));
    late.release();
    if let Some(held) = expect_wake_up(case, &b, waiting, wake_up_limit(case)).await? {
        held.release().await?;
    }
    Ok(())
}
