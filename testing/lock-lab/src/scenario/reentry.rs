//! One owner holds a lock more than once.

use futures_util::FutureExt;
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::contender::handles::RemoteClaim;
use crate::contender::protocol::Answer;
use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::requests::takes_the_lock;
use crate::scenario::steps::warm_up;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Scenario] = &[COUNTED_TWICE];

/// For this reason, Redisson turns its own retries off for an acquire (`NoRetry`).
///
/// There is no variant with a thread number as the owner, because our owners are random or chosen by the caller. S09
/// covers two equal owners.
const COUNTED_TWICE: Scenario = Scenario {
    id: "S63",
    name: "repeated acquire counts twice",
    title: "the reply to an acquire is lost, and the retry could count twice",
    steps: &[
        "A acquires the lock as an owner. The store counts one hold, but the reply is lost with the connection.",
        "A tries again for the same claim, and gets the lock. The store must still count one hold.",
        "A acquires the lock again as the same owner, with the same fault. The store must now count two holds.",
        "A releases one hold, and the store must count one. A releases the other, and the store must count none.",
        "A new client must get the lock at once.",
    ],
    breaks_by: &[Anomaly::CountCorruption, Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::SERVER, need::REENTRY],
    expected: &[(
        Kind::REENTRANT,
        Holds("the store also keeps the set of the claims that it has counted, and counts each claim once"),
    )],
    play: |case| counted_twice(case).boxed(),
};

const OWNER: u128 = 0x6861_7370;

async fn counted_twice(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.contender("a").await?;
    warm_up(case, &a.on(&format!("{}+", case.key))).await?;
    let claims = [a.claim_for(case.long(), Some(OWNER)), a.claim_for(case.long(), Some(OWNER))];
    for claim in &claims {
        acquire_twice(case, &a, claim).await?;
        record_count(case)?;
    }
    for claim in &claims {
        claim.release().await?;
        record_count(case)?;
    }
    case.probe_at_once().await
}

/// Acquires the lock for a claim, loses the reply, and repeats the request until a reply arrives.
async fn acquire_twice(case: &Case<'_>, a: &Contender, claim: &RemoteClaim) -> Result<(), Failure> {
    let lost = a.proxy().when(takes_the_lock(case)).lose_reply();
    let mut answer = claim.try_acquire().await?;
    lost.seen().await;
    let deadline = case.lab.clocks().lab_now()? + STEP_LIMIT;
    while matches!(answer, Answer::Error { .. }) && case.lab.clocks().lab_now()? < deadline {
        answer = claim.try_acquire().await?;
    }
    match answer {
        Answer::Granted { .. } => Ok(()),
        other => Err(format!("A retried its acquire, and got the answer {other:?}").into()),
    }
}

/// Records how many holds the store counts.
fn record_count(case: &Case<'_>) -> Result<(), Failure> {
    let counts = case.lab.redis()?.holds(&case.key)?;
    case.history.found_count(&*case.key, OWNER.to_string(), counts.iter().sum());
    Ok(())
}
