//! The store gives errors during an acquire, and a lock may take them for a grant.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::driver::{SHORT_LEASE, within};
use crate::failure::{Failure, NotPlayable};
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::steps::{can_refuse_writes, new_client_tries, while_writes_are_refused};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

pub(super) const STORE_ERRORS: Scenario = Scenario {
    id: "S68",
    name: "errors during an acquire",
    title: "the store gives errors, and the client tries to acquire the lock",
    steps: &[
        "A's connections are cut, and new ones are refused. A tries to acquire the free lock.",
        "With a driver, D is cut off too, and waits for the lock.",
        "On Redis, the servers also refuse every write. C stays connected, and tries too.",
        "If one of them claims to have the lock, the errors end, and B tries to acquire it.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER],
    expected: &[(Kind::ANY, Holds("only the store's answer is a grant, and every error is reported as an error"))],
    play: |case| store_errors(case).boxed(),
};

/// With their defaults, some clients retry for about ten seconds before they report an error, such as ioredis 5.
const RETRIES_OF_A_DRIVER: Duration = Duration::from_secs(12);

async fn store_errors(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.contender("a").await?;
    let waiter = if case.is_driver() { Some(case.contender("d").await?) } else { None };
    let connected = if can_refuse_writes(case) { Some(case.contender("c").await?) } else { None };
    for proxy in [&a].into_iter().chain(&waiter).flat_map(Contender::proxies) {
        proxy.refuse_connections();
        proxy.cut_connections();
    }
    let limit = if case.is_driver() { RETRIES_OF_A_DRIVER } else { SHORT_LEASE };
    let outcomes = while_writes_are_refused(case, async {
        let mut attempts = vec![a.trying(case.long())?];
        attempts.extend(connected.as_ref().map(|client| client.trying(case.long())).transpose()?);
        attempts.extend(waiter.as_ref().map(|client| client.acquiring(case.long(), limit)).transpose()?);
        Ok(join_all(attempts.into_iter().map(|attempt| within(limit, attempt.outcome()))).await)
    })
    .await?;
    // A client that has ended, or still waits for its store, has claimed nothing.
    if outcomes.iter().any(|outcome| matches!(outcome, Some(Ok(Ok(_held))))) {
        return new_client_tries(case, &case.lab.deployment(case.store())?).await;
    }
    // A's client library has reported no error yet, so the lock may still take one for a grant.
    let is_a_silent = outcomes.first().is_some_and(Option::is_none);
    if case.is_driver() && is_a_silent {
        return Err(NotPlayable::NO_ANSWER.into());
    }
    Ok(())
}
