//! A simulated client. It handles rounds as `algorithm.rs` and `Locks` do, but without tasks and sockets. Its
//! rounds, timeouts, pauses and deadlines are the crate's own code.

mod host;
mod restorations;
mod rounds;

use std::time::Duration;

use lock_core::{Effect, Moment};
use lock_testkit::simulation::{Clock, Nanos};

use self::host::Host;
use self::restorations::Restorations;
use self::rounds::{OpenRound, Purpose, Rounds};
use super::Flaw;
use super::net::{Input, Net, Timer};
use super::node::{Answer, Request};
use crate::mint;
use crate::round::{Reply, Verdict};
use crate::votes::{End, Votes};

pub(super) struct Client {
    host: Host,
    /// Until then the client's process is paused, and handles no input.
    pub(super) paused_until: Nanos,
    /// The current claim. Its last digit is the number of the client.
    claim: u64,
    rounds: Rounds,
    restorations: Restorations,
    phase: Phase,
    /// Increases with every change of the phase, so that timers of earlier phases can be ignored.
    phase_number: u64,
    /// The periods in which the client has acted under the lock, in simulated time.
    pub(super) holds: Vec<(Nanos, Nanos)>,
    /// The fencing tokens of its grants, each after the time of its grant.
    pub(super) tokens: Vec<(Nanos, u64)>,
    /// Whether a renewal has succeeded that was sent after a forced release.
    pub(super) has_revived: bool,
}

#[derive(Debug)]
enum Phase {
    /// The client does not want the lock, or pauses before it tries again.
    Idle,
    Acquiring,
    Holding(Hold),
    Done,
}

#[derive(Debug)]
struct Hold {
    since: Nanos,
    deadline: Moment,
    ttl: Duration,
    /// The longest ttl that was sent to the nodes.
    longest: Duration,
    /// The round that won the lock.
    won_by: u64,
    token: u64,
    is_renewing: bool,
    /// When the lock was released by force, and the first round after that.
    forced: Option<(Nanos, u64)>,
}

impl Client {
    pub(super) fn new(number: usize, flaw: Option<Flaw>, net: &mut Net) -> Self {
        let mut client = Self {
            host: Host { number, clock: Clock::new(net.plan.clients[number].ppm), origin: Moment::now() },
            paused_until: 0,
            claim: number as u64,
            rounds: Rounds::new(flaw),
            restorations: Restorations::new(flaw),
            phase: Phase::Idle,
            phase_number: 0,
            holds: Vec::new(),
            tokens: Vec::new(),
            has_revived: false,
        };
        client.rest(net);
        client
    }

    pub(super) fn clock(&mut self) -> &mut Clock {
        &mut self.host.clock
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self.phase, Phase::Done)
    }

    pub(super) fn handle(&mut self, input: Input, net: &mut Net) {
        self.check_deadline(net);
        match input {
            Input::Reply { round, node, reply, answer } => self.call_ended(round, node, reply, answer, net),
            Input::Restore(restoration) => {
                self.restorations.restore(restoration, self.rounds.next_number(), &self.host, net);
            }
            Input::RoundTimeout { round } => {
                let now = self.host.now(net);
                if let Some(open) = self.rounds.open.get_mut(&round) {
                    open.time_out(now);
                    self.update(round, net);
                }
            }
            Input::RequestTimeout { round } => {
                for node in 0..net.plan.nodes.len() {
                    self.call_ended(round, node, Reply::Failed(Effect::Unknown), Answer::default(), net);
                }
            }
            Input::Released { round, node, has_deleted } => {
                self.rounds.release_ended(round, node, has_deleted, &self.host, net);
            }
            Input::ReleaseTimeout { round } => {
                for node in 0..net.plan.nodes.len() {
                    self.rounds.release_ended(round, node, false, &self.host, net);
                }
            }
            Input::Timer { phase, .. } if phase != self.phase_number => {}
            Input::Timer { timer: Timer::Acquire, .. } => {
                if net.run.now() >= net.plan.faults_end {
                    self.end_claim(None, net);
                } else {
                    self.enter(Phase::Acquiring);
                    let (claim, round, ttl) = (self.claim, self.rounds.next, net.plan.ttl);
                    self.rounds.start(
                        Purpose::Acquire,
                        Request::Acquire { claim, round, ttl },
                        ttl,
                        ttl,
                        &self.host,
                        net,
                    );
                }
            }
            Input::Timer { timer: Timer::Renew, .. } => self.renew(net),
            Input::Timer { timer: Timer::WorkDone, .. } => self.end_hold(net),
            // `check_deadline` has handled it.
            Input::Timer { timer: Timer::Deadline, .. } => {}
        }
    }

    fn call_ended(&mut self, round: u64, node: usize, mut reply: Reply, answer: Answer, net: &mut Net) {
        let now = self.host.now(net);
        let Some(open) = self.rounds.open.get_mut(&round) else {
            return self.restorations.restored(round, reply, answer.round, &mut self.rounds, &self.host, net);
        };
        if open.replies[node].is_some() {
            return;
        }
        if reply == Reply::Yes {
            open.readings.push(answer.reading);
            let is_held = matches!(open.purpose, Purpose::Renew | Purpose::Check(_));
            if is_held && !self.restorations.votes(open.claim).counts(node, answer.round) {
                reply = Reply::No;
            }
        }
        open.replies[node] = Some(reply);
        open.state.answered(node, reply, now);
        if reply == Reply::No {
            open.start_restoration(node, &self.host, net);
        }
        self.update(round, net);
    }

    /// Acts on the verdict of a round when there is one.
    fn update(&mut self, round: u64, net: &mut Net) {
        if let Some(verdict) = self.rounds.update(round, &self.host, net) {
            self.decided(round, verdict, net);
        }
        self.rounds.remove_if_ended(round);
    }

    fn decided(&mut self, round: u64, verdict: Verdict, net: &mut Net) {
        let open = &self.rounds.open[&round];
        let is_current = open.claim == self.claim;
        match (open.purpose, &mut self.phase, verdict) {
            (Purpose::Acquire, Phase::Acquiring, Verdict::Won) if net.plan.is_fenced => {
                let (won_at, ttl, token) = (open.sent_at, open.ttl, mint::proposal(&open.readings, None));
                let request = Request::Mint { claim: self.claim, round, token };
                self.rounds.start(Purpose::Mint { won_by: round, won_at, token }, request, ttl, ttl, &self.host, net);
            }
            (Purpose::Acquire, Phase::Acquiring, Verdict::Won) => self.hold(round, 0, net),
            (Purpose::Mint { won_by, token, .. }, Phase::Acquiring, verdict) => {
                if verdict == Verdict::Won {
                    self.tokens.push((net.run.now(), token));
                    self.hold(won_by, token, net);
                } else {
                    self.rounds.revoke(won_by, &self.host, net);
                    self.try_again(net.plan.ttl / 20, net);
                }
                self.rounds.remove_if_ended(won_by);
            }
            (Purpose::Check(check), _, verdict) => self.restorations.checked(check, verdict, &self.host, net),
            (Purpose::Acquire, Phase::Acquiring, Verdict::Refused) => {
                self.try_again(net.plan.options.retry_delay(), net);
            }
            (Purpose::Acquire, Phase::Acquiring, Verdict::TooLate | Verdict::Failed) => {
                self.try_again(net.plan.ttl / 20, net);
            }
            (Purpose::Renew, Phase::Holding(hold), verdict) if is_current && hold.is_renewing => {
                hold.is_renewing = false;
                match verdict {
                    Verdict::Won => self.renewed(round, net),
                    Verdict::Refused => self.end_hold(net),
                    Verdict::TooLate | Verdict::Failed => {
                        let pause = hold.ttl / 20;
                        self.set_timer(pause, Timer::Renew, net);
                    }
                }
            }
            // The round belongs to an earlier phase.
            _ => {}
        }
    }

    fn hold(&mut self, won_by: u64, token: u64, net: &mut Net) {
        let deadline = self.rounds.deadline_of(won_by, &self.host, net);
        let open = self.rounds.open.get_mut(&won_by).expect("the round is open");
        *self.restorations.votes(open.claim) = Votes::new(won_by);
        open.has_lease(token, &self.host, net);
        let OpenRound { sent_at, ttl, .. } = *open;
        net.run
            .note(|| format!("client {} holds until {:?} of its clock", self.host.number, self.host.reading(deadline)));
        let hold =
            Hold { since: net.run.now(), deadline, ttl, longest: ttl, won_by, token, is_renewing: false, forced: None };
        self.enter(Phase::Holding(hold));
        let work = net.plan.ttl.mul_f64(net.run.rng().f64() * 3.0);
        let left = Duration::from_nanos((net.plan.faults_end - net.run.now()).max(0).unsigned_abs());
        self.set_timer(work.min(left), Timer::WorkDone, net);
        self.set_timer_at(deadline, Timer::Deadline, net);
        self.set_timer_at(sent_at.saturating_add(ttl / 3), Timer::Renew, net);
    }

    fn renew(&mut self, net: &mut Net) {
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
        let request = Request::Renew { claim: self.claim, round, ttl: longest };
        self.rounds.start(Purpose::Renew, request, ttl, longest, &self.host, net);
    }

    fn renewed(&mut self, round: u64, net: &mut Net) {
        let deadline = self.rounds.deadline_of(round, &self.host, net);
        let open = self.rounds.open.get_mut(&round).expect("the round is open");
        let next = open.sent_at.saturating_add(open.ttl / 3);
        let Phase::Holding(hold) = &mut self.phase else { return };
        hold.deadline = hold.deadline.max(deadline);
        self.has_revived |= hold.forced.is_some_and(|(_, first_round)| first_round <= round);
        let (deadline, token) = (hold.deadline, hold.token);
        open.has_lease(token, &self.host, net);
        net.run
            .note(|| format!("client {} holds until {:?} of its clock", self.host.number, self.host.reading(deadline)));
        self.set_timer_at(deadline, Timer::Deadline, net);
        self.set_timer_at(next, Timer::Renew, net);
    }

    /// Ends the hold if its deadline has passed.
    fn check_deadline(&mut self, net: &mut Net) {
        if let Phase::Holding(hold) = &self.phase
            && hold.deadline <= self.host.now(net)
        {
            self.end_hold(net);
        }
    }

    /// Releases the lock, even if it may already be lost.
    fn end_hold(&mut self, net: &mut Net) {
        let Phase::Holding(hold) = &self.phase else { return };
        let until = self.host.clock.when(self.host.reading(hold.deadline)).min(net.run.now());
        // A forced release breaks the lock on purpose.
        self.holds.push((hold.since, hold.forced.map_or(until, |(at, _)| until.min(at))));
        let won_by = hold.won_by;
        self.restorations.votes(self.claim).end(End::Released);
        let open = self.rounds.release(won_by, &self.host, net);
        net.run.note(|| format!("client {} ends its hold", self.host.number));
        self.end_claim(open, net);
    }

    /// Records that the lock of this claim is released by force. Returns the round that won it, if it is held.
    pub(super) fn force_release(&mut self, claim: u64, now: Nanos) -> Option<u64> {
        let Phase::Holding(hold) = &mut self.phase else { return None };
        (claim == self.claim).then(|| {
            hold.forced.get_or_insert((now, self.rounds.next));
            hold.won_by
        })
    }

    /// Releases all votes of the current claim, and continues with a new claim. `round` gets the replies.
    fn end_claim(&mut self, round: Option<u64>, net: &mut Net) {
        for node in 0..net.plan.nodes.len() {
            let request = Request::Release { claim: self.claim, round: None };
            self.host.send(node, request, round, net);
        }
        self.claim += 10;
        self.rest(net);
    }

    /// Pauses before the client wants the lock again, or ends if the faults have ended.
    fn rest(&mut self, net: &mut Net) {
        if net.run.now() >= net.plan.faults_end {
            self.enter(Phase::Done);
            return;
        }
        self.enter(Phase::Idle);
        let pause = net.plan.ttl.mul_f64(net.run.rng().f64() / 2.0);
        self.set_timer(pause, Timer::Acquire, net);
    }

    fn try_again(&mut self, pause: Duration, net: &mut Net) {
        if net.run.rng().u8(..50) == 0 {
            self.end_claim(None, net);
            return;
        }
        self.enter(Phase::Idle);
        self.set_timer(pause, Timer::Acquire, net);
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.phase_number += 1;
    }

    fn set_timer(&self, pause: Duration, timer: Timer, net: &mut Net) {
        self.set_timer_at(self.host.now(net).saturating_add(pause), timer, net);
    }

    fn set_timer_at(&self, moment: Moment, timer: Timer, net: &mut Net) {
        self.host.schedule(moment, Input::Timer { phase: self.phase_number, timer }, net);
    }
}
