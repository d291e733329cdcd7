use futures_util::FutureExt;
use lock_testkit::fault::{Armed, Request};
use lock_testkit::history::Anomaly;

use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::Scenario;
use crate::scenario::case::Case;
use crate::scenario::steps::{OWNER, all_seen};
use crate::strategy::kind::Kind;

/// Redisson #7272: if the end of a renewal is processed before its start, the renewal never stops.
///
/// A renewal that finds nothing after the release does not show in a history, so a unit test counts renewals instead.
pub(super) const OUTLIVE: Scenario = Scenario {
    id: "S28",
    name: "renewal after a release",
    title: "does a renewal outlive its lock?",
    steps: &[
        "Twenty times each, A acquires the lock with a renewed lease and releases it, or drops its guard instead.",
        "A acquires the lock again, and the reply is delayed. A cancels the acquire, and then the reply arrives.",
        "A acquires the lock with a short, fixed lease (as the same owner, if it has one), and never releases it.",
        "That lease ends. No renewal of A may extend it, so a new client must get the lock.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[],
    expected: &[(
        Kind::ANY,
        Holds("Hasp registers the renewal before A gets its guard, and removes it before the release"),
    )],
    play: |case| outlive(case).boxed(),
};

async fn outlive(case: &Case<'_>) -> Result<(), Failure> {
    const TIMES: usize = 20;

    let a = case.contender("a").await?;
    let prober = case.separate_client(&a, "prober").await?;
    let owner = case.guarantees().reentrant.then_some(OWNER);
    for _ in 0..TIMES {
        a.acquiring_for(case.renewed(), STEP_LIMIT, owner)?.held().await?.release().await?;
        a.acquiring_for(case.renewed(), STEP_LIMIT, owner)?.held().await?.drop_guard().await?;
    }
    // Without a network, the acquire ends before it could be cancelled.
    if !a.proxies().is_empty() {
        let of_the_lock = || Request::any().with_part(&case.key);
        let replies: Vec<_> = a.proxies().iter().map(|proxy| proxy.when(of_the_lock()).hold_reply()).collect();
        let unwanted = a.acquiring_for(case.renewed(), STEP_LIMIT, owner)?;
        all_seen(&replies).await;
        unwanted.cancel().await?;
        replies.iter().for_each(Armed::release);
    }
    a.acquiring_for(case.short(), STEP_LIMIT, owner)?.held().await?;
    prober.probe(case.short(), case.bound()).await
}
