//! Decides at the start which cluster keeps the locks, so that the choice does not depend on which endpoint is first.

use std::sync::Arc;

use etcd_client::ResponseHeader;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use lock_core::Moment;
use lock_core::backend::timeout;

use super::client::EndpointClient;
use crate::error::Failure;
use crate::options::Timeouts;

/// The cluster that the endpoints have chosen.
pub(crate) struct Vote {
    pub(crate) cluster_id: u64,
    /// The answers so far, each with the index of its endpoint. At least one names the cluster.
    pub(crate) answers: Vec<(usize, ResponseHeader)>,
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
        let (mut answers, mut failures) = (Vec::new(), Vec::new());
        let (mut silent, mut limit): (Vec<_>, _) = ((0..clients.len()).collect(), timeouts.connect);
        while let Ok(Some((at, answer))) = timeout(end.remaining(), pending.next()).await {
            silent.retain(|other| *other != at);
            if answer.as_ref().err().is_none_or(Failure::is_rejection) {
                (end, limit) = (end.min(Moment::now().saturating_add(timeouts.request)), timeouts.request);
            }
            match answer {
                Ok(header) => {
                    let cluster_id = header.cluster_id();
                    answers.push((at, header));
                    if count(&answers, cluster_id) > clients.len() / 2 {
                        return Ok(Self { cluster_id, answers });
                    }
                }
                Err(failure) => failures.push((name(at), failure)),
            }
        }
        for at in silent {
            clients[at].disconnect();
            failures.push((name(at), Failure::NotConnected(limit)));
        }
        // All members have the same users. So if only some endpoints deny access, they may be of different clusters.
        if answers.is_empty() || failures.iter().any(|(_, failure)| failure.is_rejection()) {
            return Err(Failure::of_all(failures));
        }
        let cluster_id = answers[0].1.cluster_id();
        if count(&answers, cluster_id) == answers.len() {
            return Ok(Self { cluster_id, answers });
        }
        answers.sort_by_key(|(at, _)| *at);
        Err(Failure::Disagreement(answers.iter().map(|(at, header)| (name(*at), header.cluster_id())).collect()))
    }
}

fn count(answers: &[(usize, ResponseHeader)], cluster_id: u64) -> usize {
    answers.iter().filter(|(_, header)| header.cluster_id() == cluster_id).count()
}
