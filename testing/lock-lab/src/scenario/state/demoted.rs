//! The old master has become a replica, and its clients are still connected to it.

use std::time::Duration;

use futures_util::FutureExt;
use lock_core::Lease;
use lock_testkit::RedisServer;
use lock_testkit::history::Anomaly;
use tokio::time::{sleep, timeout};

use super::failover::Replicated;
use crate::contender::handles::RemoteHold;
use crate::contender::protocol::Answer;
use crate::failure::Failure;
use crate::figure::Figure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// A DNS name, a load balancer and a Kubernetes Service all behave like this: none of them closes existing connections.
pub(super) const DEMOTED: Scenario = Scenario {
    id: "S35demoted",
    name: "demoted master keeps its clients",
    title: "an address moves to the new master, but clients stay on the old one",
    steps: &[
        "A and B connect to a master by its address. (Redlock: they reach two of three servers, one such a master.)",
        "A acquires the lock with a long lease, and B waits for it.",
        "The master hands over to its replica (FAILOVER). It keeps its connections, and refuses writes (READONLY).",
        "From now on, the address leads new connections to the new master.",
        "A renews its lease, and releases the lock. B gets the lock, and releases it.",
        "A new client must get the lock at once, and not only when A's lease would have ended.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap, Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::SERVER, need::DEMOTION],
    expected: &[
        (
            Kind::ONE_REDIS,
            Holds("the client leaves a server that refuses writes, and connects to the same address again"),
        ),
        (
            Kind::REDLOCKS,
            Holds("the client reconnects to each server as `redis-token` does, and has its majority again"),
        ),
    ],
    play: |case| demoted(case).boxed(),
};

/// Longer than all failed attempts together.
const LEASE: Lease = Lease::fixed(Duration::from_secs(30));

/// How long A retries a renewal. The driver retries an acquire or a release for the same time by default.
const LIMIT: Duration = Duration::from_secs(5);

async fn demoted(case: &Case<'_>) -> Result<(), Failure> {
    let pair = Replicated::start(case, 1).await?;
    let new_master = &pair.replicas[0].server;
    let (a, b) = (pair.servers.client(case, "a").await?, pair.servers.client(case, "b").await?);
    let held = a.acquire(LEASE).await?;
    // This is longer than a renewal and a release that both fail.
    let waiting = b.acquiring(LEASE, LIMIT * 5 / 2)?;
    hand_over(case, &pair.servers.faulty.server, new_master).await?;
    for client in [&a, &b] {
        client.proxy().set_server(new_master.addr());
    }

    let is_renewed = renew(&held).await?;
    let is_released = held.release().await? == Answer::Released;
    let next = waiting.outcome().await?;
    let failed = [is_renewed, is_released, next.is_ok()].into_iter().filter(|succeeded| !succeeded).count();
    case.measured(Figure { of: "calls (of 3) that fail after the failover", value: failed as f64, at_most: Some(0.0) });
    if let Ok(next) = next {
        next.release().await?;
    }
    case.probe_at_once_at(&pair.servers.with(new_master)).await
}

/// The master stops accepting writes, waits until its replica has all data, and then becomes its replica's replica.
async fn hand_over(case: &Case<'_>, master: &RedisServer, replica: &RedisServer) -> Result<(), Failure> {
    let is = |server: &RedisServer, role: &str| {
        server.command::<String>(&["INFO", "replication"]).map(|info| info.contains(role))
    };
    master.command::<()>(&["FAILOVER"])?;
    case.until("master and replica had changed roles", || Ok(is(replica, "role:master")? && is(master, "role:slave")?))
        .await
}

/// Retries a renewal after each error, as the keeper does. Returns whether it succeeded within the timeout.
async fn renew(held: &RemoteHold) -> Result<bool, Failure> {
    const PAUSE: Duration = Duration::from_millis(50);

    let renewing = async {
        while !matches!(held.extend(LEASE.ttl()).await?, Answer::Renewed { .. }) {
            sleep(PAUSE).await;
        }
        Ok(true)
    };
    timeout(LIMIT, renewing).await.unwrap_or(Ok(false))
}
