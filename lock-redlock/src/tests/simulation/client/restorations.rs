//! How a simulated client restores a vote, as `restoration.rs` does.

use std::collections::BTreeMap;

use lock_core::Moment;

use super::host::Host;
use super::rounds::{Purpose, Rounds, lease};
use crate::algorithm::valid_until;
use crate::round::{Reply, Verdict};
use crate::tests::simulation::Flaw;
use crate::tests::simulation::net::{Input, Net, Restoration};
use crate::tests::simulation::node::Request;
use crate::votes::Votes;

pub(super) struct Restorations {
    flaw: Option<Flaw>,
    /// The restorations whose requests have not ended, by their numbers.
    restoring: BTreeMap<u64, Restoration>,
    /// For each claim, which votes count.
    votes: BTreeMap<u64, Votes>,
}

/// The check of a restored vote.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check {
    restoration: Restoration,
    /// The number of the request that has found or restored the vote.
    number: u64,
    /// The round of the vote.
    round: u64,
}

impl Restorations {
    pub(super) fn new(flaw: Option<Flaw>) -> Self {
        Self { flaw, restoring: BTreeMap::new(), votes: BTreeMap::new() }
    }

    pub(super) fn votes(&mut self, claim: u64) -> &mut Votes {
        self.votes.entry(claim).or_default()
    }

    pub(super) fn restore(&mut self, restoration: Restoration, number: u64, host: &Host, net: &mut Net) {
        let Restoration { claim, node, token, sent_at, ttl } = restoration;
        let now = host.now(net);
        if !is_valid(restoration, now) || !self.votes(claim).begin_restoration(number, false) {
            return;
        }
        let ttl = sent_at.saturating_add(ttl).saturating_duration_since(now);
        let request = Request::Restore { claim, round: number, ttl, token };
        self.restoring.insert(number, restoration);
        host.send(node, request, Some(number), net);
        host.schedule(now.saturating_add(net.plan.request_timeout), Input::RequestTimeout { round: number }, net);
    }

    /// Handles the end of the request with this number. `round` is the round of the vote that the node has.
    pub(super) fn restored(
        &mut self,
        number: u64,
        reply: Reply,
        round: u64,
        rounds: &mut Rounds,
        host: &Host,
        net: &mut Net,
    ) {
        let Some(restoration) = self.restoring.remove(&number) else { return };
        let check = Check { restoration, number, round };
        match reply {
            Reply::No => {}
            Reply::Yes if self.flaw == Some(Flaw::RestoredVoteUnchecked) => {
                self.checked(check, Verdict::Won, host, net);
            }
            Reply::Yes if !self.votes(restoration.claim).needs_undo() => {
                let Restoration { claim, ttl, .. } = restoration;
                rounds.start(Purpose::Check(check), Request::Inspect { claim }, ttl, ttl, host, net);
            }
            Reply::Yes | Reply::Failed(_) => self.undo_restored(check, host, net),
        }
    }

    pub(super) fn checked(&mut self, check: Check, verdict: Verdict, host: &Host, net: &mut Net) {
        let Check { restoration, round, .. } = check;
        if is_valid(restoration, host.now(net)) {
            self.votes(restoration.claim).checked(restoration.node, round, verdict);
            net.run.note(|| format!("client {}: the check of a restored vote is {verdict:?}", host.number));
        }
        self.undo_restored(check, host, net);
    }

    fn undo_restored(&mut self, Check { restoration, number, .. }: Check, host: &Host, net: &mut Net) {
        if self.votes(restoration.claim).needs_undo() {
            let request = Request::Release { claim: restoration.claim, round: Some(number) };
            host.send(restoration.node, request, None, net);
        }
    }
}

fn is_valid(restoration: Restoration, now: Moment) -> bool {
    now < valid_until(&lease(restoration.ttl), restoration.sent_at)
}
