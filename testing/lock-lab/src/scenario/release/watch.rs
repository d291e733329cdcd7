//! A release with WATCH, GET, a comparison, MULTI, DEL and EXEC.

use futures_util::FutureExt;
use lock_testkit::fault::Request;
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::steps::take_if_free;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// EXEC returns nil if a watched key has changed, and since Redis 6.0.9 also if it has expired (redis.io, WATCH).
pub(super) const PINNED: Scenario = Scenario {
    id: "S20",
    name: "hand-over between WATCH and EXEC",
    title: "the key expires and changes hands between WATCH and EXEC",
    steps: &[
        "With the backend alone, A acquires the lock with a short lease, and releases it at once.",
        "WATCH and GET show that the lock is A's. The network delays MULTI, DEL and EXEC, and the lease ends.",
        "A sends the same release on another connection, and gets the answer \"not held\".",
        "The EXEC arrives and returns nil. A must not report this as \"released\".",
        "The same happens again, but B acquires the lock before the EXEC arrives. C tries while B holds the lock.",
    ],
    breaks_by: &[Anomaly::Stolen, Anomaly::InLeaseOverlap, Anomaly::DishonestOutcome],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::WATCH_AND_EXEC],
    expected: &[(
        |kind| kind == Kind::TokenWatch,
        Holds("EXEC returns nil; A reads the key again, and reports \"not held\""),
    )],
    play: |case| pinned(case).boxed(),
};

async fn pinned(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b, c) = (case.contender("a").await?, case.contender("b").await?, case.contender("c").await?);
    late_exec(case, &a, async || b.wait_until_free().await).await?;
    let other = late_exec(case, &a, async || b.acquire(case.long()).await).await?;
    take_if_free(case, &c).await?;
    other.release().await?;
    Ok(())
}

/// Delays A's EXEC until its lease has ended and `meanwhile` has completed.
async fn late_exec<T>(
    case: &Case<'_>,
    a: &Contender,
    meanwhile: impl AsyncFnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let claim = a.claim(case.short());
    claim.try_acquire().await?;
    let exec = a.proxy().when(Request::command("MULTI")).hold_request();
    let releasing = claim.releasing()?;
    exec.seen().await;
    let result = meanwhile().await?;
    claim.release().await?;
    exec.release();
    releasing.answer().await?;
    Ok(result)
}

pub(super) const SHARED: Scenario = Scenario {
    id: "S21",
    name: "simultaneous releases with WATCH",
    title: "two tasks of a client release at the same time with WATCH",
    steps: &[
        "Two tasks of A hold one lock each: task 1 with a short lease, task 2 with a long lease.",
        "Task 2 releases its lock. It sends WATCH and GET, and the network delays the reply.",
        "Task 1 releases its lock. It sends WATCH and GET while the lock is still its own. This reply is delayed too.",
        "Task 2 gets its reply, and sends MULTI, DEL and EXEC. An EXEC ends every WATCH of its connection.",
        "Task 1's lease ends, and B acquires that lock.",
        "Task 1 gets its reply, and sends MULTI, DEL and EXEC.",
        "C tries to acquire the lock that B holds.",
    ],
    breaks_by: &[Anomaly::Stolen, Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap, Anomaly::DishonestOutcome],
    needs: &[need::WATCH_AND_EXEC],
    expected: &[(
        |kind| kind == Kind::TokenWatch,
        Holds("each release has its own connection, so no other release can end its WATCH"),
    )],
    play: |case| shared(case).boxed(),
};

async fn shared(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b, c) = (case.contender("a").await?, case.contender("b").await?, case.contender("c").await?);
    let [first, second] = ["first", "second"].map(|task| format!("{}-{task}", case.key));
    let get = |key: &str| Request::command("GET").with_part(key);

    let first_hold = a.on(&first).acquire(case.short()).await?;
    let second_hold = a.on(&second).acquire(case.long()).await?;
    let second_reply = a.proxy().when(get(&second)).hold_reply();
    let second_releases = second_hold.releasing()?;
    second_reply.seen().await;
    // On a shared connection, this reply follows the delayed one and has not passed yet, so the test waits for its
    // request.
    let (first_reply, gets_before) = (a.proxy().when(get(&first)).hold_reply(), a.proxy().count("GET"));
    let first_releases = first_hold.releasing()?;
    case.until("the first task had sent its GET", || Ok(a.proxy().count("GET") > gets_before)).await?;
    if !b.on(&first).inspect().await? {
        return Err("the first task's lease ended before the task could release the lock".into());
    }

    let executed_before = a.proxy().count("EXEC");
    second_reply.release();
    case.until("the second task had sent its EXEC", || Ok(a.proxy().count("EXEC") > executed_before)).await?;
    let other = b.on(&first).acquire(case.long()).await?;
    first_reply.seen().await;
    first_reply.release();
    first_releases.answer().await?;
    second_releases.answer().await?;
    take_if_free(case, &c.on(&first)).await?;
    other.release().await?;
    Ok(())
}
