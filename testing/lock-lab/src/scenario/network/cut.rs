use futures_util::FutureExt;
use lock_testkit::fault::Proxy;
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::contender::client::RemoteClient;
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::requests::{ends_the_release, takes_the_lock};
use crate::scenario::steps::{all_seen, contender_with_scripts};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

pub(super) const IN_FLIGHT: Scenario = Scenario {
    id: "S48",
    name: "connection breaks during a request",
    title: "the connection breaks with a release and an acquire in flight",
    steps: &[
        "A acquires the lock with a long lease and releases it. The store applies the release; its reply is delayed.",
        "On the same connection, A tries to acquire another lock with a long lease.",
        "All of A's connections are cut.",
        "A learns what is known about each call. If A got the other lock, it releases it.",
        "A new client must get both locks long before A's leases would have ended.",
    ],
    breaks_by: &[Anomaly::Stuck, Anomaly::DishonestOutcome],
    tolerated: &[],
    needs: &[need::SERVER],
    expected: &[
        (
            Kind::NAIVE,
            Holds("the acquire's effect is unknown, so it is undone; the release is repeated, which changes nothing"),
        ),
        (
            |kind| kind == Kind::TokenWatch,
            Holds("a missing reply to EXEC does not count as success, and the repeated release finds the lock gone"),
        ),
        (Kind::ADVISORY, Holds("each lock ends with its connection")),
        (Kind::CONSENSUS, Holds("each entry has its own name, so the client finds it again and removes it")),
        (
            Kind::ANY,
            Holds("both effects are unknown: the acquire is undone, and the release is repeated until it is answered"),
        ),
    ],
    play: |case| in_flight(case).boxed(),
};

async fn in_flight(case: &Case<'_>) -> Result<(), Failure> {
    let a = contender_with_scripts(case, "a").await?;
    let held = a.acquire(case.long()).await?;
    let releases: Vec<_> = a.proxies().iter().map(|proxy| proxy.when(ends_the_release(case)).hold_reply()).collect();
    let releasing = held.releasing()?;
    all_seen(&releases).await;
    let takes_other = || takes_the_lock(case).with_part(format!("{}{OTHER}", case.key));
    // On the connection of the release, this reply follows the delayed one. On another connection it would arrive at
    // once.
    let acquires: Vec<_> = a.proxies().iter().map(|proxy| proxy.when(takes_other()).hold_reply()).collect();
    let acquiring = on_other_lock(case, &a).trying(case.long())?;
    let is_sent = |proxy: &Proxy| proxy.recent().iter().any(|arguments| takes_other().matches(arguments));
    case.until("the acquire was on its way", || Ok(a.proxies().iter().all(is_sent))).await?;
    a.proxies().iter().for_each(Proxy::cut_connections);
    drop((releases, acquires));
    releasing.answer().await?;
    if let Ok(held) = acquiring.outcome().await? {
        held.release().await?;
    }
    let prober = case.contender("prober").await?;
    prober.probe(case.short(), case.bound()).await?;
    on_other_lock(case, &prober).probe(case.short(), case.bound()).await
}

/// The suffix of the other lock's name.
const OTHER: &str = "-other";

/// The same client for the other lock.
fn on_other_lock(case: &Case<'_>, contender: &Contender) -> RemoteClient {
    contender.on(&format!("{}{OTHER}", case.key))
}
