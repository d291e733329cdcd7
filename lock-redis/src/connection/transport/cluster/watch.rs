//! Detects a failover that requests do not reveal: the old master may be cut off from its peers and still answer, or
//! this client may send it no requests.
//!
//! The masters are asked for the slots in turn. `CLUSTER SLOTS` does not show which of two answers is newer. So a new
//! set of masters needs a majority of the votes of all old and new masters.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use lock_core::backend::timeout;
use tokio::time::{Instant, sleep_until};

use super::Cluster;
use super::slots::masters_in;
use crate::wire::address::Address;

/// Two masters are asked within a second, because one of them may be the old one.
const INTERVAL: Duration = Duration::from_millis(400);

/// Makes `cluster` follow its failovers. It never returns.
pub(crate) async fn run(cluster: &Cluster) {
    let (mut round, mut due) = (Vec::new(), Instant::now() + INTERVAL);
    // The checks run concurrently, so a silent master delays no other. Each master has at most one check.
    let (mut checks, mut asked) = (FuturesUnordered::new(), HashSet::new());
    let start = fastrand::usize(..);
    loop {
        tokio::select! {
            Some(master) = checks.next() => {
                asked.remove(&master);
            }
            () = sleep_until(due) => {
                due = Instant::now() + INTERVAL;
                if round.is_empty() {
                    round.extend(cluster.known_masters().difference(&asked).cloned());
                    round.sort_by_cached_key(Address::to_string);
                    let first = start % round.len().max(1);
                    round.rotate_left(first);
                }
                if let Some(master) = round.pop() {
                    asked.insert(master.clone());
                    checks.push(async move {
                        check(cluster, &master).await;
                        master
                    });
                }
            }
        }
    }
}

/// Asks one master for the slots. If it names another set of masters, they all vote. A node that fails has no vote.
async fn check(cluster: &Cluster, master: &Address) {
    let (ours, limit) = (cluster.known_masters(), cluster.options.login_timeout());
    if !ours.contains(master) {
        return;
    }
    let Ok(slots) = cluster.ask_for_slots(master, limit).await else { return };
    let theirs = masters_in(&slots);
    if theirs.is_empty() || theirs == ours {
        // An outdated node may have made this client connect to a former master again.
        cluster.close_former();
        cluster.confirm(master, &slots);
        return;
    }
    let mut answers: FuturesUnordered<_> = ours.union(&theirs).map(|node| cluster.ask_for_slots(node, limit)).collect();
    let mut missing = answers.len() / 2 + 1;
    // Votes arrive at about the same time, so the wait is shorter after the first agreeing one. Without a majority, the
    // next check asks again.
    let mut vote_timeout = limit;
    while let Ok(Some(answer)) = timeout(vote_timeout, answers.next()).await {
        let Some(slots) = answer.ok().filter(|slots| masters_in(slots) == theirs) else { continue };
        (missing, vote_timeout) = (missing - 1, cluster.options.request_limit);
        if missing == 0 {
            // A request may have read newer slots meanwhile.
            if cluster.known_masters() == ours {
                cluster.set_slots(&slots);
            }
            return;
        }
    }
}
