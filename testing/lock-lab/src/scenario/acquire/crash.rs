use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::select_all;
use lock_testkit::fault::{Request, When};
use lock_testkit::history::Anomaly;

use crate::failure::Failure;
use crate::scenario::Expected::{Holds, Stuck};
use crate::scenario::case::Case;
use crate::scenario::requests::takes_the_lock;
use crate::scenario::steps::warm_up;
use crate::scenario::turn::{Aimed, missed};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

pub(super) const CRASH: Scenario = Scenario {
    id: "S01",
    name: "crash between SETNX and EXPIRE",
    title: "the client dies between SETNX and EXPIRE",
    steps: &[
        "A sends the request that takes the lock. The store applies it, and the network delays the reply.",
        "A is killed. With naive-setnx-expire, the SETNX was sent, and the EXPIRE will never be sent.",
        "Long after every lease has ended, a new client tries to acquire the lock.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::PROCESSES],
    expected: &[
        (Kind::KUBERNETES, Holds("one write sets both the holder and its ttl, and the next client counts the ttl")),
        (Kind::LOCAL, Holds("one rename sets both the holder and the end of its lease")),
        (Kind::STUCK_BY_A_CRASH, Stuck("only the second command sets a ttl, and the dead client never sends it")),
        (|kind| kind == Kind::GetSet, Holds("the entry contains its expiry time, and the next client reads it")),
        (Kind::ETCD, Holds("the key is created under a lease, and ends with it")),
        (Kind::ZOOKEEPER, Holds("the node is created as an ephemeral node of a session, and ends with the session")),
        (Kind::ADVISORY, Holds("the lock belongs to a connection, and ends with it")),
        (Kind::ANY, Holds("one command, script or statement sets both the entry and its ttl")),
    ],
    play: |case| crash(case).boxed(),
};

async fn crash(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.with_short_session("a").await?;
    warm_up(case, &a).await?;
    let applied = Aimed::at(case, &a, takes_the_lock(case), When::hold_reply).await;
    let mut acquiring = a.trying(case.short())?;
    if !applied.hits(case, || acquiring.is_answered()).await {
        let outcome = acquiring.outcome().await?;
        return Err(missed(outcome.is_ok()));
    }
    // Without a network there is no reply to delay, so A dies just after its request.
    let _outcome = if a.proxies().is_empty() { Some(acquiring.outcome().await?) } else { None };
    a.kill()?;
    case.probe_long_after().await
}

pub(super) const LOST_EXPIRE: Scenario = Scenario {
    id: "S02",
    name: "lost EXPIRE, then a crash",
    title: "EXPIRE is lost with its connection, and then the client dies",
    steps: &[
        "A acquires the lock. Only naive-setnx-expire sends an EXPIRE for it, and the network delays that request.",
        "All of A's connections are cut, so the EXPIRE is lost. A cannot connect again.",
        "A is killed before Hasp can undo anything.",
        "Long after every lease has ended, a new client tries to acquire the lock.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::SERVER],
    expected: &[
        (
            Kind::STUCK_BY_A_CRASH,
            Stuck("the SETNX was applied, the EXPIRE was lost, and A died before Hasp could undo the SETNX"),
        ),
        (|kind| kind == Kind::GetSet, Holds("the entry contains its expiry time, and the next client reads it")),
        (Kind::CONSENSUS, Holds("the lease or session existed before the entry, and the entry ends with it")),
        (Kind::ADVISORY, Holds("the lock belongs to a connection, and ends with it")),
        (Kind::ANY, Holds("the request that took the lock also set its ttl")),
    ],
    play: |case| lost_expire(case).boxed(),
};

async fn lost_expire(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.with_short_session("a").await?;
    warm_up(case, &a).await?;
    let expire = || {
        let is_expire = |command: &Bytes| command.to_ascii_uppercase().ends_with(b"EXPIRE");
        Request::matching(move |arguments| arguments.first().is_some_and(is_expire)).with_part(&case.key)
    };
    let lost: Vec<_> = a.proxies().iter().map(|proxy| proxy.when(expire()).hold_request()).collect();
    let sent = select_all(lost.iter().map(|lost| lost.seen().boxed()));
    tokio::select! {
        _ = sent => {}
        outcome = a.trying(case.short())?.outcome() => drop(outcome?),
    }
    for proxy in a.proxies() {
        proxy.refuse_connections();
        proxy.cut_connections();
    }
    a.kill()?;
    case.probe_long_after().await
}
