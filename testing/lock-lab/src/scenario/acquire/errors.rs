//! The store gives errors during an acquire, and a lock may take them for a grant.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use lock_testkit::RedisServer;
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::driver::{SHORT_LEASE, within};
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::steps::new_client_tries;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;
use crate::transcript::log_action_on_store;

pub(super) const STORE_ERRORS: Scenario = Scenario {
    id: "S68",
    name: "errors during an acquire",
    title: "the store gives errors, and the client tries to acquire the lock",
    steps: &[
        "A's connections are cut, and new ones are refused. A tries to acquire the free lock.",
        "On Redis, the servers also refuse every write. C stays connected, and tries too.",
        "If one of them claims to have the lock, the errors end, and B tries to acquire it.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER],
    expected: &[(Kind::ANY, Holds("only the store's answer is a grant, and every error is reported as an error"))],
    play: |case| store_errors(case).boxed(),
};

/// With its defaults, ioredis retries for about ten seconds before it reports an error.
const RETRIES_OF_A_DRIVER: Duration = Duration::from_secs(12);

async fn store_errors(case: &Case<'_>) -> Result<(), Failure> {
    let can_configure = Kind::REDIS(case.kind()) && !case.lab.existing().contains(case.store());
    let servers = if can_configure { case.lab.each_redis(case.store())? } else { &[] };
    let a = case.contender("a").await?;
    let c = if can_configure { Some(case.contender("c").await?) } else { None };
    for proxy in a.proxies() {
        proxy.refuse_connections();
        proxy.cut_connections();
    }
    if can_configure {
        log_action_on_store("refuses every write");
    }
    require_replicas(servers, "99")?;
    let answers = try_join_all([&a].into_iter().chain(&c).map(|client| claims_the_lock(case, client))).await;
    // The next scenario uses the same servers.
    require_replicas(servers, "0")?;
    if answers?.contains(&true) {
        new_client_tries(case, &case.lab.deployment(case.store())?).await?;
    }
    Ok(())
}

/// A client that still waits for its store has claimed nothing.
async fn claims_the_lock(case: &Case<'_>, client: &Contender) -> Result<bool, Failure> {
    let limit = if case.is_driver() { RETRIES_OF_A_DRIVER } else { SHORT_LEASE };
    let outcome = within(limit, client.trying(case.long())?.outcome()).await.transpose()?;
    Ok(outcome.is_some_and(|outcome| outcome.is_ok()))
}

/// With fewer replicas than this, a Redis answers each write with an error.
fn require_replicas(servers: &[RedisServer], count: &str) -> Result<(), Failure> {
    Ok(servers.iter().try_for_each(|server| server.command(&["CONFIG", "SET", "min-replicas-to-write", count]))?)
}
