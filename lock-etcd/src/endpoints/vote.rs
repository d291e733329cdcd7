//! Decides at the start which cluster keeps the locks, so that the choice does not depend on which endpoint is first.

use std::sync::Arc;

use etcd_client::ResponseHeader;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use lock_core::Moment;
use lock_core::backend::timeout;

use super::client::EndpointClient;
use crate::error::{EndpointFailure, Failure};
use crate::options::Timeouts;

/// The cluster that the endpoints have chosen.
pub(crate) struct Vote {
    pub(crate) cluster_id: u64,
    /// The answers so far. At least one names the cluster.
    pub(crate) ballots: Vec<Ballot>,
}

/// The answer of one endpoint.
pub(crate) struct Ballot {
    /// The index of the endpoint.
    pub(crate) at: usize,
    /// Names the cluster to which the endpoint leads.
    pub(crate) header: ResponseHeader,
}

impl Vote {
    /// Asks all endpoints at once. A cluster wins as soon as more than half of them name it. Without a majority, it
    /// wins only if all other endpoints are down or silent. Waits until `end` for the first answer, and then for at
    /// most one request timeout.
    pub(crate) async fn take(clients: &[EndpointClient], timeouts: Timeouts, mut end: Moment) -> Result<Self, Failure> {
        let mut pending = FuturesUnordered::new();
        for (at, client) in clients.iter().enumerate() {
            pending.push(client.identify().map(move |answer| (at, answer)));
        }
        let name = |at: usize| Arc::clone(clients[at].name());
        let mut ballots = Vec::new();
        let mut failures = Vec::new();
        let mut silent: Vec<_> = (0..clients.len()).collect();
        // The timeout that the error names for a silent endpoint.
        let mut limit = timeouts.connect;
        while let Ok(Some((at, answer))) = timeout(end.remaining(), pending.next()).await {
            silent.retain(|other| *other != at);
            let is_from_a_member = answer.is_ok() || answer.as_ref().is_err_and(Failure::is_rejection);
            if is_from_a_member {
                (end, limit) = (end.min(Moment::now().saturating_add(timeouts.request)), timeouts.request);
            }
            match answer {
                Ok(header) => {
                    let cluster_id = header.cluster_id();
                    ballots.push(Ballot { at, header });
                    if count(&ballots, cluster_id) > clients.len() / 2 {
                        return Ok(Self { cluster_id, ballots });
                    }
                }
                Err(failure) => failures.push(EndpointFailure { endpoint: name(at), failure }),
            }
        }
        for at in silent {
            clients[at].disconnect();
            failures.push(EndpointFailure { endpoint: name(at), failure: Failure::NotConnected(limit) });
        }
        // All members have the same users. So if only some endpoints deny access, they may be of different clusters.
        let is_denied = failures.iter().any(|failed| failed.failure.is_rejection());
        let cluster_id = match ballots.first() {
            Some(first) if !is_denied => first.header.cluster_id(),
            _ => return Err(Failure::of_all(failures)),
        };
        if count(&ballots, cluster_id) == ballots.len() {
            return Ok(Self { cluster_id, ballots });
        }
        ballots.sort_by_key(|ballot| ballot.at);
        Err(Failure::Disagreement(
            ballots.iter().map(|Ballot { at, header }| (name(*at), header.cluster_id())).collect(),
        ))
    }
}

fn count(ballots: &[Ballot], cluster_id: u64) -> usize {
    ballots.iter().filter(|ballot| ballot.header.cluster_id() == cluster_id).count()
}
