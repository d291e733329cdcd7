use futures_util::FutureExt;
use lock_core::backend::OwnerCheck;
use lock_testkit::fault::{Armed, When};
use lock_testkit::history::Anomaly;

use crate::contender::protocol::Answer;
use crate::driver::AFTERMATH;
use crate::failure::Failure;
use crate::scenario::Expected::{Breaks, Holds};
use crate::scenario::case::Case;
use crate::scenario::requests::ends_the_release;
use crate::scenario::steps::{take_if_free, warm_up};
use crate::scenario::turn::{Aimed, missed};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

pub(super) const LATE_RELEASE: Scenario = Scenario {
    id: "S18",
    name: "release after a hand-over",
    title: "a lock expires, another client gets it, and the old holder releases",
    steps: &[
        "A acquires the lock with a short, fixed lease. A is paused.",
        "The lease ends. B acquires the lock with a long lease.",
        "A resumes, and releases the lock.",
        "C tries to acquire the lock, which B still holds.",
    ],
    breaks_by: &[Anomaly::Stolen, Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap, Anomaly::DishonestOutcome],
    needs: &[need::PROCESSES],
    expected: &[
        (Kind::BLIND_RELEASE, Breaks("the release deletes the entry without checking that it is still A's")),
        (Kind::CONSENSUS, Holds("the release names A's own entry, which no other client shares")),
        (Kind::ADVISORY, Holds("a session can only release its own lock, and A's session has ended")),
        (Kind::ANY, Holds("the release compares the owner before it deletes the entry")),
    ],
    play: |case| late_release(case).boxed(),
};

async fn late_release(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.with_short_session("a").await?, case.lasting_successor("b").await?);
    let c = case.contender("c").await?;
    let held = a.acquire(case.short()).await?;
    a.stop()?;
    let other = b.acquire(case.long()).await?;
    a.cont()?;
    held.release().await?;
    take_if_free(case, &c).await?;
    other.release().await?;
    Ok(())
}

pub(super) const GET_THEN_DEL: Scenario = Scenario {
    id: "S19",
    name: "hand-over during a release",
    title: "the lock changes hands between the check of a release and its DEL",
    steps: &[
        "A acquires the lock with a short, fixed lease, and releases it at once.",
        "The network delays the last request of the release: the DEL, the EXEC, or the only request.",
        "The lease ends. B acquires the lock with a long lease.",
        "A's last request arrives.",
        "C tries to acquire the lock, which B still holds.",
    ],
    breaks_by: &[Anomaly::Stolen, Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap, Anomaly::DishonestOutcome],
    needs: &[need::SERVER],
    expected: &[
        (Kind::BLIND_RELEASE, Breaks("the release deletes the entry without checking that it is still A's")),
        (
            |kind| kind.guarantees().release_check == OwnerCheck::Racy,
            Breaks("the DEL is sent after the check, and deletes the entry even if it is B's by then"),
        ),
        (|kind| kind == Kind::TokenWatch, Holds("the EXEC fails, because the watched key has changed")),
        (Kind::CONSENSUS, Holds("the release names A's own entry, which no other client shares")),
        (Kind::ADVISORY, Holds("a session can only release its own lock, and A's session has ended")),
        (Kind::ANY, Holds("the store compares and deletes in one step")),
    ],
    play: |case| get_then_del(case).boxed(),
};

async fn get_then_del(case: &Case<'_>) -> Result<(), Failure> {
    if case.is_driver() {
        return hand_over_at_each_request(case).await;
    }
    let (a, b) = (case.with_short_session("a").await?, case.lasting_successor("b").await?);
    let c = case.contender("c").await?;
    let held = a.acquire(case.short()).await?;
    let late: Vec<_> = a.proxies().iter().map(|proxy| proxy.when(ends_the_release(case)).hold_request()).collect();
    let releasing = held.releasing()?;
    // The first server is enough: it is the only one, or one of Redlock's five.
    late[0].seen().await;
    let other = b.acquire(case.long()).await?;
    late.iter().for_each(Armed::release);
    releasing.answer().await?;
    take_if_free(case, &c).await?;
    other.release().await?;
    Ok(())
}

/// The same with a driver. It is paused while its request is delayed, because it may go on renewing the lease.
async fn hand_over_at_each_request(case: &Case<'_>) -> Result<(), Failure> {
    case.needs_short_releases()?;
    let a = case.with_short_session("a").await?;
    warm_up(case, &a).await?;
    let held = a.acquire(case.short()).await?;
    let late = Aimed::at(case, &a, ends_the_release(case), When::hold_request).await;
    let mut releasing = held.releasing()?;
    if !late.hits(case, || releasing.is_answered()).await {
        let answer = releasing.answer().await?;
        return Err(missed(answer == Answer::Released));
    }
    a.stop()?;
    let (b, c) = (case.lasting_successor("b").await?, case.contender("c").await?);
    let other = b.acquire(case.long()).await?;
    late.release();
    // A may give up its release as soon as it runs again, so the request must have arrived by then.
    case.pass(AFTERMATH).await?;
    a.cont()?;
    releasing.answer().await?;
    take_if_free(case, &c).await?;
    other.release().await?;
    Ok(())
}

pub(super) const HONEST: Scenario = Scenario {
    id: "S24",
    name: "release of a lost lock",
    title: "the lock was lost before the release: what does the release report?",
    steps: &[
        "A acquires the lock with a short, fixed lease.",
        "The lease ends. B acquires the lock with a long lease.",
        "A releases the lock. The result must say that A no longer held it.",
        "B releases the lock.",
    ],
    breaks_by: &[Anomaly::DishonestOutcome],
    tolerated: &[Anomaly::RawOverlap, Anomaly::Stolen],
    needs: &[],
    expected: &[
        (Kind::BLIND_RELEASE, Breaks("DEL returns 1 because it has deleted an entry, but that entry was B's")),
        (Kind::REDLOCKS, Holds("a majority answers that the lock belongs to another client: `NotHeld`")),
        (Kind::CONSENSUS, Holds("A's own entry is gone: `NotHeld`")),
        (Kind::ADVISORY, Holds("A's session has ended: `NotHeld`")),
        (Kind::ANY, Holds("the release compares the owner, and finds another one: `NotHeld`")),
    ],
    play: |case| honest(case).boxed(),
};

async fn honest(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.contender("a").await?;
    let b = case.separate_client(&a, "b").await?;
    let held = a.acquire(case.short()).await?;
    let other = b.acquire(case.long()).await?;
    held.release().await?;
    other.release().await?;
    Ok(())
}
