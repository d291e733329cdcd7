use std::time::Duration;

use futures_util::FutureExt;
use lock_testkit::fault::Proxy;
use lock_testkit::history::Anomaly;

use crate::contender::setup::Setup;
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// A firewall or a load balancer drops a connection silently after a long idle time, or restarts while its clients go
/// on.
pub(super) const FORGOTTEN: Scenario = Scenario {
    id: "S47",
    name: "silent connection",
    title: "a connection goes silent and is never closed",
    steps: &[
        "A acquires and releases the lock, so it is connected.",
        "The existing connections carry no more data. New connections work.",
        "The lock is free, and A tries to acquire it. A must reconnect and get it within 3 s, six request timeouts.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::SERVER],
    expected: &[
        (Kind::ETCD, Holds("if a request gets no answer within its timeout, the client that sent it is replaced")),
        (Kind::ZOOKEEPER, Holds("a connection that does not answer a ping is replaced, and the session continues")),
        (Kind::ANY, Holds("if a request gets no answer within its timeout, its connection is replaced")),
    ],
    play: |case| forgotten(case).boxed(),
};

async fn forgotten(case: &Case<'_>) -> Result<(), Failure> {
    const REQUEST: Duration = Duration::from_millis(500);
    /// The first attempt fails at the request timeout, and so may its undo.
    const BOUND: Duration = Duration::from_secs(3);

    let a = case.contender_with("a", Setup::short_session().with_request_limit(REQUEST)).await?;
    a.acquire(case.short()).await?.release().await?;
    a.proxies().iter().for_each(Proxy::silence_connections);
    // A probe that ends with an error has no outcome in the history, and therefore counts as stuck.
    drop(a.probe(case.short(), BOUND).await);
    Ok(())
}
