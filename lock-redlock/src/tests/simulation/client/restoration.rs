//! How a simulated client restores a vote, as `redlock/restoration.rs` does.

use std::time::Duration;

use super::{Client, OpenRound, Purpose, claim_of, lease};
use crate::lease::valid_until;
use crate::round::{Reply, Verdict};
use crate::tests::simulation::Flaw;
use crate::tests::simulation::net::{Input, Message, Net, Restoration};
use crate::tests::simulation::node::Request;

/// The check of a restored vote.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check {
    restoration: Restoration,
    /// The number of the request that has found or restored the vote.
    number: u64,
    /// The round of the vote.
    round: u64,
}

impl Client {
    /// Records that a round has granted or renewed a lease, and restores the votes that it lacks so far.
    pub(super) fn has_lease(&mut self, round: u64, token: u64, net: &mut Net) {
        let open = self.rounds.get_mut(&round).expect("the round is open");
        open.lease = Some(token);
        open.state.refusing().into_iter().for_each(|node| self.start_restoration(round, node, net));
    }

    /// Restores the vote that a node has refused, if the round has granted or renewed a lease.
    pub(super) fn start_restoration(&mut self, round: u64, node: usize, net: &mut Net) {
        let OpenRound { purpose, claim, sent_at, ttl, lease: Some(token), .. } = self.rounds[&round] else { return };
        let pause = if matches!(purpose, Purpose::Acquire) { net.plan.options.node_limit(ttl) } else { Duration::ZERO };
        let restoration = Restoration { claim, node, token, sent_at, ttl };
        self.schedule(self.now(net).saturating_add(pause), Input::Restore(restoration), net);
    }

    pub(super) fn restore(&mut self, restoration: Restoration, net: &mut Net) {
        let Restoration { claim, node, token, sent_at, ttl } = restoration;
        let number = self.next_round();
        if !self.is_valid(restoration, net) || !self.votes(claim).begin_restoration(number) {
            return;
        }
        let now = self.now(net);
        let ttl = sent_at.saturating_add(ttl).saturating_duration_since(now);
        let request = Request::Restore { claim: claim_of(self.number, claim), round: number, ttl, token };
        self.restoring.insert(number, restoration);
        net.send(node, Message { client: self.number, request, round: Some(number), is_copy: false });
        self.schedule(now.saturating_add(net.plan.request_limit), Input::RequestLimit { round: number }, net);
    }

    /// Handles the end of the request with this number. `round` is the round of the vote that the node has.
    pub(super) fn restored(&mut self, number: u64, reply: Reply, round: u64, net: &mut Net) {
        let Some(restoration) = self.restoring.remove(&number) else { return };
        let check = Check { restoration, number, round };
        match reply {
            Reply::No => {}
            Reply::Yes if self.flaw == Some(Flaw::RestoredVoteUnchecked) => self.checked(check, Verdict::Won, net),
            Reply::Yes if !self.votes(restoration.claim).needs_undo() => self.start_check(check, net),
            Reply::Yes | Reply::Failed(_) => self.undo_restored(check, net),
        }
    }

    fn start_check(&mut self, check: Check, net: &mut Net) {
        let Restoration { claim, ttl, .. } = check.restoration;
        let request = Request::Inspect { claim: claim_of(self.number, claim) };
        let number = self.start_round(Purpose::Check(check), request, ttl, ttl, net);
        self.rounds.get_mut(&number).expect("the round is open").claim = claim;
    }

    pub(super) fn checked(&mut self, check: Check, verdict: Verdict, net: &mut Net) {
        let Check { restoration, round, .. } = check;
        if self.is_valid(restoration, net) {
            self.votes(restoration.claim).checked(restoration.node, round, verdict);
            net.run.note(|| format!("client {}: the check of a restored vote is {verdict:?}", self.number));
        }
        self.undo_restored(check, net);
    }

    fn undo_restored(&mut self, Check { restoration, number, .. }: Check, net: &mut Net) {
        if self.votes(restoration.claim).needs_undo() {
            let request = Request::Release { claim: claim_of(self.number, restoration.claim), round: Some(number) };
            net.send(restoration.node, Message { client: self.number, request, round: None, is_copy: false });
        }
    }

    fn is_valid(&self, restoration: Restoration, net: &Net) -> bool {
        self.now(net) < valid_until(&lease(restoration.ttl), restoration.sent_at)
    }
}
