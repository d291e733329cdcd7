//! The lock and the data are in one database, and the holder writes in a transaction that checks the lock.

use futures_util::FutureExt;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::history::Anomaly;

use crate::failure::Failure;
use crate::scenario::Expected::{Breaks, Holds};
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

pub(in crate::scenario) const PAUSE: Scenario = Scenario {
    id: "S07+t",
    name: "paused holder, fenced transaction",
    title: "as S07, but the data and the lock are in one database, and its transactions check the lock",
    steps: &[
        "A acquires the lock with a short, fixed lease, and reads a counter in the same database.",
        "A's guard says \"held\". A begins a fenced transaction, and its process is paused. The BEGIN is on its way.",
        "The lease ends. B acquires the lock, adds one to the counter, and releases the lock.",
        "A's BEGIN arrives, and A resumes. It writes the value that it read plus one. The transaction must fail.",
    ],
    breaks_by: &[Anomaly::LostUpdate],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::TRANSACTIONS],
    expected: &[
        (Kind::ADVISORY, Breaks("no transaction can check a session lock of another connection, so A's is committed")),
        (Kind::POSTGRES, Holds("the transaction begins with a check of the lock, which A has lost")),
    ],
    play: |case| late_request(case, "BEGIN").boxed(),
};

pub(in crate::scenario) const LATE_WRITE: Scenario = Scenario {
    id: "S46+t",
    name: "late write, fenced transaction",
    title: "as S46, but the data and the lock are in one database, and its transactions check the lock",
    steps: &[
        "A acquires the lock with a short, fixed lease, and reads a counter in the same database.",
        "A begins a fenced transaction while it holds the lock. The network delays its write, and A is paused.",
        "The lease ends, and B waits for the lock. It must not get it before A's transaction has ended.",
        "The server ends the transaction, which is idle for too long. B gets the lock, and adds one to the counter.",
        "A's write arrives, and A resumes. The write must fail.",
    ],
    breaks_by: &[Anomaly::LostUpdate],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::TRANSACTIONS],
    expected: &[
        (Kind::ADVISORY, Breaks("no transaction can check a session lock of another connection, so A's is committed")),
        (Kind::POSTGRES, Holds("no client is granted the lock before a transaction that has checked it has ended")),
    ],
    play: |case| late_request(case, "UPDATE").boxed(),
};

/// The request of A's transaction with this word arrives when B has had the lock.
async fn late_request(case: &Case<'_>, word: &str) -> Result<(), Failure> {
    let counter = case.row(case.kind() == Kind::PostgresLease)?;
    let (a, b) = (case.with_short_session("a").await?, case.contender("b").await?);
    let held = a.acquire(case.short()).await?;
    let read = a.read(&counter).await?;

    let proxy = Proxy::start_postgres(case.lab.postgres()?.addr())?;
    case.record_resource(a.name(), &proxy);
    let delayed = proxy.when(Request::any().with_part(word)).hold_request();
    if !held.is_held().await? {
        return Err("A's lease ended before its transaction".into());
    }
    let writing = a.writing(&counter.through(&proxy), read + 1, &held)?;
    delayed.seen().await;
    a.stop()?;
    let other = b.acquire(case.long()).await?;
    b.increment(&counter, &other).await?;
    other.release().await?;
    delayed.release();
    a.cont()?;
    writing.accepted().await?;
    Ok(())
}
