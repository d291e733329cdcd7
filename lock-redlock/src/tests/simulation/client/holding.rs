//! What a simulated client does while it holds the lock.

use std::time::Duration;

use lock_testkit::simulation::Nanos;

use super::{Client, Hold, Phase, Purpose};
use crate::tests::simulation::net::{Input, Net, Timer};
use crate::tests::simulation::node::Request;
use crate::votes::End;

impl Client {
    pub(super) fn hold(&mut self, won_by: u64, token: u64, net: &mut Net) {
        self.has_lease(won_by, token, net);
        let open = &self.rounds[&won_by];
        let deadline = self.deadline_of(open, open.ttl, net);
        let (sent_at, ttl) = (open.sent_at, open.ttl);
        net.run.note(|| format!("client {} holds until {:?} of its clock", self.number, self.reading(deadline)));
        let hold =
            Hold { since: net.run.now(), deadline, ttl, longest: ttl, won_by, token, is_renewing: false, forced: None };
        self.enter(Phase::Holding(hold));
        let work = net.plan.ttl.mul_f64(net.run.rng().f64() * 3.0);
        let left = Duration::from_nanos((net.plan.faults_end - net.run.now()).max(0).unsigned_abs());
        self.set_timer(work.min(left), Timer::WorkDone, net);
        self.set_timer_at(deadline, Timer::Deadline, net);
        self.set_timer_at(sent_at.saturating_add(ttl / 3), Timer::Renew, net);
    }

    pub(super) fn renew(&mut self, net: &mut Net) {
        let Phase::Holding(hold) = &mut self.phase else { return };
        if hold.is_renewing {
            return;
        }
        hold.is_renewing = true;
        if net.run.rng().u8(..6) == 0 {
            // In one of six cases, extend the lease by a random ttl.
            hold.ttl = net.plan.ttl.mul_f64(0.5 + net.run.rng().f64() * 1.5);
        }
        hold.longest = hold.longest.max(hold.ttl);
        let (ttl, longest, round) = (hold.ttl, hold.longest, hold.won_by);
        self.start_round(
            Purpose::Renew,
            Request::Renew { claim: self.claim(), round, ttl: longest },
            ttl,
            longest,
            net,
        );
    }

    pub(super) fn renewed(&mut self, round: u64, net: &mut Net) {
        let open = &self.rounds[&round];
        let deadline = self.deadline_of(open, open.ttl, net);
        let next = open.sent_at.saturating_add(open.ttl / 3);
        let Phase::Holding(hold) = &mut self.phase else { return };
        hold.deadline = hold.deadline.max(deadline);
        self.has_revived |= hold.forced.is_some_and(|(_, first_round)| first_round <= round);
        let (deadline, token) = (hold.deadline, hold.token);
        self.has_lease(round, token, net);
        net.run.note(|| format!("client {} holds until {:?} of its clock", self.number, self.reading(deadline)));
        self.set_timer_at(deadline, Timer::Deadline, net);
        self.set_timer_at(next, Timer::Renew, net);
    }

    /// Ends the hold if its deadline has passed.
    pub(super) fn check_deadline(&mut self, net: &mut Net) {
        if let Phase::Holding(hold) = &self.phase
            && hold.deadline <= self.now(net)
        {
            self.end_hold(net);
        }
    }

    /// Releases the lock, even if it may already be lost.
    pub(super) fn end_hold(&mut self, net: &mut Net) {
        let Phase::Holding(hold) = &self.phase else { return };
        let until = self.clock.when(self.reading(hold.deadline)).min(net.run.now());
        // A forced release breaks the lock on purpose.
        self.holds.push((hold.since, hold.forced.map_or(until, |(at, _)| until.min(at))));
        let won_by = hold.won_by;
        self.votes(self.claim).end(End::Released);
        let open = self.rounds.get_mut(&won_by).map(|open| {
            open.state.mark_released();
            open.releasing = (0..net.plan.nodes.len()).collect();
            won_by
        });
        net.run.note(|| format!("client {} ends its hold", self.number));
        if let Some(round) = open {
            let limit = self.now(net).saturating_add(net.plan.request_limit);
            self.schedule(limit, Input::ReleaseLimit { round }, net);
        }
        self.end_claim(open, net);
    }

    /// Records that the lock of this claim is released by force. Returns false if the client does not hold it.
    pub(in crate::tests::simulation) fn force_release(&mut self, claim: u64, now: Nanos) -> bool {
        let is_current = claim == self.claim();
        let Phase::Holding(hold) = &mut self.phase else { return false };
        if is_current {
            hold.forced.get_or_insert((now, self.next_round));
        }
        is_current
    }
}
