//! The rounds of a simulated client, from their first request until their last call has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use lock_core::Moment;
use lock_redis::Ttl;

use super::host::Host;
use super::restorations::Check;
use crate::algorithm::valid_until;
use crate::mint::Reading;
use crate::round::{Reply, Round, RoundKind, Verdict};
use crate::tests::simulation::Flaw;
use crate::tests::simulation::net::{Input, Net, Restoration};
use crate::tests::simulation::node::Request;

pub(super) struct Rounds {
    flaw: Option<Flaw>,
    /// The number of the next round or restoration.
    pub(super) next: u64,
    pub(super) open: BTreeMap<u64, OpenRound>,
}

/// What a round asks for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Acquire,
    /// A token for the round `won_by`, which was sent at `won_at`.
    Mint {
        won_by: u64,
        won_at: Moment,
        token: u64,
    },
    Renew,
    Check(Check),
}

/// A round that has calls which have not ended.
pub(super) struct OpenRound {
    pub(super) purpose: Purpose,
    pub(super) state: Round,
    pub(super) claim: u64,
    pub(super) sent_at: Moment,
    pub(super) ttl: Duration,
    /// The reply of each node; `None` until its call has ended.
    pub(super) replies: Vec<Option<Reply>>,
    pub(super) readings: Vec<Reading>,
    /// The token of the lease that this round has granted or renewed; zero without fencing.
    lease: Option<u64>,
    /// The nodes whose release requests have not ended.
    releasing: Vec<usize>,
    has_timed_out: bool,
    is_decided: bool,
}

impl Rounds {
    pub(super) fn new(flaw: Option<Flaw>) -> Self {
        Self { flaw, next: 0, open: BTreeMap::new() }
    }

    /// Starts a round. The client counts on a lease of `ttl`, and the nodes get a ttl of `sent`.
    pub(super) fn start(
        &mut self,
        purpose: Purpose,
        request: Request,
        ttl: Duration,
        sent: Duration,
        host: &Host,
        net: &mut Net,
    ) {
        let number = self.next_number();
        let (sent_at, nodes) = (host.now(net), net.plan.nodes.len());
        let timeout_at = sent_at.saturating_add(net.plan.options.node_timeout(sent));
        let since = if let Purpose::Mint { won_at, .. } = purpose { won_at } else { sent_at };
        let valid_until = match self.flaw {
            Some(Flaw::DeadlineFromReply) => None,
            Some(Flaw::NoDriftAllowance) => Some(since.saturating_add(sent)),
            _ => Some(valid_until(&lease(sent), since)),
        };
        let kind = if matches!(purpose, Purpose::Acquire) { RoundKind::Acquire } else { RoundKind::Held };
        let open = OpenRound {
            purpose,
            state: Round::new(kind, nodes, timeout_at, valid_until),
            claim: request.claim(),
            sent_at,
            ttl,
            replies: vec![None; nodes],
            readings: Vec::new(),
            lease: None,
            releasing: Vec::new(),
            has_timed_out: false,
            is_decided: false,
        };
        self.open.insert(number, open);
        for node in 0..nodes {
            host.send(node, request, Some(number), net);
        }
        host.schedule(timeout_at, Input::RoundTimeout { round: number }, net);
        let request_timeout = sent_at.saturating_add(net.plan.request_timeout);
        host.schedule(request_timeout, Input::RequestTimeout { round: number }, net);
    }

    /// Undoes the votes of a round that must be undone. Returns the verdict of the round if that is new.
    pub(super) fn update(&mut self, round: u64, host: &Host, net: &mut Net) -> Option<Verdict> {
        let now = host.now(net);
        let open = self.open.get_mut(&round)?;
        let verdict = if self.flaw == Some(Flaw::QuorumOfAnswered) {
            open.verdict_of_answered(now)
        } else {
            open.state.verdict()
        };
        let is_flawed_win = verdict == Some(Verdict::Won) && open.state.verdict() != verdict;
        let new_verdict = verdict.filter(|_| !std::mem::replace(&mut open.is_decided, verdict.is_some()));
        self.undo(round, is_flawed_win, host, net);
        if let Some(verdict) = new_verdict {
            net.run.note(|| format!("client {}: round {round} is {verdict:?}", host.number));
        }
        new_verdict
    }

    /// Undoes a round that has won, but has got no token.
    pub(super) fn revoke(&mut self, round: u64, host: &Host, net: &mut Net) {
        self.open.get_mut(&round).expect("the round waits for its token").state.revoke();
        self.undo(round, false, host, net);
    }

    /// Records that the lock which a round has won is released. Returns the round if it is open, to get the replies.
    pub(super) fn release(&mut self, round: u64, host: &Host, net: &mut Net) -> Option<u64> {
        let open = self.open.get_mut(&round)?;
        open.state.mark_released();
        open.releasing = (0..net.plan.nodes.len()).collect();
        host.schedule(host.now(net).saturating_add(net.plan.request_timeout), Input::ReleaseTimeout { round }, net);
        Some(round)
    }

    /// Repeats the release on a node where it has missed the vote.
    pub(super) fn release_ended(&mut self, round: u64, node: usize, has_deleted: bool, host: &Host, net: &mut Net) {
        let Some(open) = self.open.get_mut(&round) else { return };
        open.releasing.retain(|releasing| *releasing != node);
        if open.state.release_ended(node, has_deleted) {
            host.send(node, Request::Release { claim: open.claim, round: None }, None, net);
        }
        self.remove_if_ended(round);
    }

    pub(super) fn remove_if_ended(&mut self, round: u64) {
        let is_minting = |open: &OpenRound| {
            !open.is_decided && matches!(open.purpose, Purpose::Mint { won_by, .. } if won_by == round)
        };
        if self.open.values().any(is_minting) {
            return;
        }
        let has_ended = |open: &OpenRound| open.replies.iter().all(Option::is_some) && open.releasing.is_empty();
        if self.open.get(&round).is_some_and(has_ended) {
            self.open.remove(&round);
        }
    }

    /// The deadline of a lease that this round has won or renewed.
    pub(super) fn deadline_of(&self, round: u64, host: &Host, net: &Net) -> Moment {
        let OpenRound { sent_at, ttl, .. } = self.open[&round];
        match self.flaw {
            Some(Flaw::DeadlineFromReply) => valid_until(&lease(ttl), host.now(net)),
            Some(Flaw::NoDriftAllowance) => sent_at.saturating_add(ttl),
            _ => valid_until(&lease(ttl), sent_at),
        }
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    /// Sends the requests that undo a round's votes, unless the client counts the round as won because of its flaw.
    fn undo(&mut self, round: u64, is_flawed_win: bool, host: &Host, net: &mut Net) {
        let Some(open) = self.open.get_mut(&round) else { return };
        while let Some(node) = open.state.next_undo() {
            if !is_flawed_win {
                let round = (self.flaw != Some(Flaw::UndoOfAnyRound)).then_some(round);
                host.send(node, Request::Release { claim: open.claim, round }, None, net);
            }
        }
    }
}

impl OpenRound {
    pub(super) fn time_out(&mut self, now: Moment) {
        self.has_timed_out = true;
        self.state.time_passed(now);
    }

    /// Records that the round has granted or renewed a lease, and restores the votes that it lacks so far.
    pub(super) fn has_lease(&mut self, token: u64, host: &Host, net: &mut Net) {
        self.lease = Some(token);
        self.state.refusing().into_iter().for_each(|node| self.start_restoration(node, host, net));
    }

    /// Restores the vote that a node has refused, if the round has granted or renewed a lease.
    pub(super) fn start_restoration(&self, node: usize, host: &Host, net: &mut Net) {
        let Self { purpose, claim, sent_at, ttl, lease: Some(token), .. } = *self else { return };
        let pause =
            if matches!(purpose, Purpose::Acquire) { net.plan.options.node_timeout(ttl) } else { Duration::ZERO };
        let restoration = Restoration { claim, node, token, sent_at, ttl };
        host.schedule(host.now(net).saturating_add(pause), Input::Restore(restoration), net);
    }

    /// The verdict of a client that counts a majority of the nodes that answered as a majority of all nodes.
    fn verdict_of_answered(&self, now: Moment) -> Option<Verdict> {
        let count = |wanted| self.replies.iter().filter(|reply| **reply == Some(wanted)).count();
        let (yes, no) = (count(Reply::Yes), count(Reply::No));
        if !self.has_timed_out && self.replies.iter().any(Option::is_none) {
            return None;
        }
        Some(if valid_until(&lease(self.ttl), self.sent_at) <= now {
            Verdict::TooLate
        } else if yes > no {
            Verdict::Won
        } else if no > 0 {
            Verdict::Refused
        } else {
            Verdict::Failed
        })
    }
}

pub(super) fn lease(ttl: Duration) -> Ttl {
    Ttl::new(ttl, "redlock", "simulated").expect("the ttl is within the range")
}
