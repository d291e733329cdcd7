//! A simulated client. It handles rounds as `redlock.rs` and the driver do, but without tasks and sockets. Its rounds,
//! limits, pauses and deadlines are the crate's own code.

mod holding;
mod restoration;

use std::collections::BTreeMap;
use std::time::Duration;

use lock_core::{Effect, Moment};
use lock_redis::Ttl;
use lock_testkit::simulation::{Clock, Nanos, nanos};

use self::restoration::Check;
use super::Flaw;
use super::net::{Event, Input, Message, Net, Restoration, Timer};
use super::node::{Answer, Request};
use crate::lease::valid_until;
use crate::mint::{self, Reading};
use crate::round::{Reply, Round, RoundKind, Verdict};
use crate::votes::Votes;

pub(super) struct Client {
    number: usize,
    pub(super) clock: Clock,
    flaw: Option<Flaw>,
    /// The moment at which the client's clock reads zero.
    origin: Moment,
    paused_until: Nanos,
    claim: u64,
    next_round: u64,
    /// The rounds that have calls which have not ended.
    rounds: BTreeMap<u64, OpenRound>,
    /// The restorations whose requests have not ended, by their numbers.
    restoring: BTreeMap<u64, Restoration>,
    /// For each claim, which votes count.
    votes: BTreeMap<u64, Votes>,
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

/// What a round asks for.
#[derive(Clone, Copy, Debug)]
enum Purpose {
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
struct OpenRound {
    purpose: Purpose,
    state: Round,
    claim: u64,
    sent_at: Moment,
    ttl: Duration,
    /// The reply of each node; `None` until its call has ended.
    replies: Vec<Option<Reply>>,
    readings: Vec<Reading>,
    /// The token of the lease that this round has granted or renewed; zero without fencing.
    lease: Option<u64>,
    /// The nodes whose release requests have not ended.
    releasing: Vec<usize>,
    limit_has_passed: bool,
    is_decided: bool,
}

impl Client {
    pub(super) fn new(number: usize, flaw: Option<Flaw>, net: &mut Net) -> Self {
        let mut client = Self {
            number,
            clock: Clock::new(net.plan.clients[number].ppm),
            flaw,
            origin: Moment::now(),
            paused_until: 0,
            claim: 0,
            next_round: 0,
            rounds: BTreeMap::new(),
            restoring: BTreeMap::new(),
            votes: BTreeMap::new(),
            phase: Phase::Idle,
            phase_number: 0,
            holds: Vec::new(),
            tokens: Vec::new(),
            has_revived: false,
        };
        client.rest(net);
        client
    }

    /// Pauses the client's process: it handles no input until then.
    pub(super) fn pause(&mut self, until: Nanos) {
        self.paused_until = self.paused_until.max(until);
    }

    pub(super) fn paused_until(&self, now: Nanos) -> Option<Nanos> {
        (now < self.paused_until).then_some(self.paused_until)
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self.phase, Phase::Done)
    }

    pub(super) fn handle(&mut self, input: Input, net: &mut Net) {
        self.check_deadline(net);
        match input {
            Input::Reply { round, node, reply, answer } => self.call_ended(round, node, reply, answer, net),
            Input::Restore(restoration) => self.restore(restoration, net),
            Input::RoundLimit { round } => {
                let now = self.now(net);
                if let Some(open) = self.rounds.get_mut(&round) {
                    open.limit_has_passed = true;
                    open.state.time_passed(now);
                    self.update(round, net);
                }
            }
            Input::RequestLimit { round } => {
                for node in 0..net.plan.nodes.len() {
                    self.call_ended(round, node, Reply::Failed(Effect::Unknown), Answer::default(), net);
                }
            }
            Input::Released { round, node, has_deleted } => self.release_ended(round, node, has_deleted, net),
            Input::ReleaseLimit { round } => {
                for node in 0..net.plan.nodes.len() {
                    self.release_ended(round, node, false, net);
                }
            }
            Input::Timer { phase, .. } if phase != self.phase_number => {}
            Input::Timer { timer: Timer::Acquire, .. } => {
                if net.run.now() >= net.plan.faults_end {
                    self.end_claim(None, net);
                } else {
                    self.enter(Phase::Acquiring);
                    let (claim, round, ttl) = (self.claim(), self.next_round, net.plan.ttl);
                    self.start_round(Purpose::Acquire, Request::Acquire { claim, round, ttl }, ttl, ttl, net);
                }
            }
            Input::Timer { timer: Timer::Renew, .. } => self.renew(net),
            Input::Timer { timer: Timer::WorkDone, .. } => self.end_hold(net),
            // `check_deadline` has handled it.
            Input::Timer { timer: Timer::Deadline, .. } => {}
        }
    }

    fn call_ended(&mut self, round: u64, node: usize, mut reply: Reply, answer: Answer, net: &mut Net) {
        let now = self.now(net);
        let Some(open) = self.rounds.get_mut(&round) else { return self.restored(round, reply, answer.round, net) };
        if open.replies[node].is_some() {
            return;
        }
        if reply == Reply::Yes {
            open.readings.push(answer.reading);
            let is_held = matches!(open.purpose, Purpose::Renew | Purpose::Check(_));
            if is_held && !self.votes.entry(open.claim).or_default().counts(node, answer.round) {
                reply = Reply::No;
            }
        }
        open.replies[node] = Some(reply);
        open.state.answered(node, reply, now);
        if reply == Reply::No {
            self.start_restoration(round, node, net);
        }
        self.update(round, net);
    }

    /// Repeats the release on a node where it has missed the vote.
    fn release_ended(&mut self, round: u64, node: usize, has_deleted: bool, net: &mut Net) {
        let Some(open) = self.rounds.get_mut(&round) else { return };
        open.releasing.retain(|releasing| *releasing != node);
        if open.state.release_ended(node, has_deleted) {
            let request = Request::Release { claim: claim_of(self.number, open.claim), round: None };
            net.send(node, Message { client: self.number, request, round: None, is_copy: false });
        }
        self.remove_if_ended(round);
    }

    /// Undoes the votes of a round that must be undone, and acts on its verdict when there is one.
    fn update(&mut self, round: u64, net: &mut Net) {
        let now = self.now(net);
        let Some(open) = self.rounds.get_mut(&round) else { return };
        let verdict = if self.flaw == Some(Flaw::QuorumOfAnswered) {
            open.verdict_of_answered(now, self.flaw)
        } else {
            open.state.verdict()
        };
        let is_flawed_win = verdict == Some(Verdict::Won) && open.state.verdict() != verdict;
        let new_verdict = verdict.filter(|_| !std::mem::replace(&mut open.is_decided, verdict.is_some()));
        self.undo(round, is_flawed_win, net);
        if let Some(verdict) = new_verdict {
            net.run.note(|| format!("client {}: round {round} is {verdict:?}", self.number));
            self.decided(round, verdict, net);
        }
        self.remove_if_ended(round);
    }

    fn remove_if_ended(&mut self, round: u64) {
        let is_minting = |open: &OpenRound| {
            !open.is_decided && matches!(open.purpose, Purpose::Mint { won_by, .. } if won_by == round)
        };
        if self.rounds.values().any(is_minting) {
            return;
        }
        let has_ended = |open: &OpenRound| open.replies.iter().all(Option::is_some) && open.releasing.is_empty();
        if self.rounds.get(&round).is_some_and(has_ended) {
            self.rounds.remove(&round);
        }
    }

    fn decided(&mut self, round: u64, verdict: Verdict, net: &mut Net) {
        let open = &self.rounds[&round];
        let is_current = open.claim == self.claim;
        match (open.purpose, &mut self.phase, verdict) {
            (Purpose::Acquire, Phase::Acquiring, Verdict::Won) if net.plan.is_fenced => {
                let (won_at, ttl, token) = (open.sent_at, open.ttl, mint::proposal(&open.readings));
                let request = Request::Mint { claim: self.claim(), token };
                self.start_round(Purpose::Mint { won_by: round, won_at, token }, request, ttl, ttl, net);
            }
            (Purpose::Acquire, Phase::Acquiring, Verdict::Won) => self.hold(round, 0, net),
            (Purpose::Mint { won_by, token, .. }, Phase::Acquiring, verdict) => {
                if verdict == Verdict::Won {
                    self.tokens.push((net.run.now(), token));
                    self.hold(won_by, token, net);
                } else {
                    self.rounds.get_mut(&won_by).expect("the round waits for its token").state.revoke();
                    self.undo(won_by, false, net);
                    self.try_again(net.plan.ttl / 20, net);
                }
                self.remove_if_ended(won_by);
            }
            (Purpose::Check(check), _, verdict) => self.checked(check, verdict, net),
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

    /// Releases all votes of the current claim, and continues with a new claim. `round` gets the replies.
    fn end_claim(&mut self, round: Option<u64>, net: &mut Net) {
        for node in 0..net.plan.nodes.len() {
            let request = Request::Release { claim: self.claim(), round: None };
            net.send(node, Message { client: self.number, request, round, is_copy: false });
        }
        self.claim += 1;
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

    /// Starts a round. The client counts on a lease of `ttl`, and the nodes get a ttl of `sent`.
    /// Returns the number of the round.
    fn start_round(&mut self, purpose: Purpose, request: Request, ttl: Duration, sent: Duration, net: &mut Net) -> u64 {
        let number = self.next_round();
        let (sent_at, nodes) = (self.now(net), net.plan.nodes.len());
        let limit = sent_at.saturating_add(net.plan.options.node_limit(sent));
        let since = if let Purpose::Mint { won_at, .. } = purpose { won_at } else { sent_at };
        let valid_until = match self.flaw {
            Some(Flaw::DeadlineFromReply) => None,
            Some(Flaw::NoDriftAllowance) => Some(since.saturating_add(sent)),
            _ => Some(valid_until(&lease(sent), since)),
        };
        let kind = if matches!(purpose, Purpose::Acquire) { RoundKind::Acquire } else { RoundKind::Held };
        let open = OpenRound {
            purpose,
            state: Round::new(kind, nodes, limit, valid_until),
            claim: self.claim,
            sent_at,
            ttl,
            replies: vec![None; nodes],
            readings: Vec::new(),
            lease: None,
            releasing: Vec::new(),
            limit_has_passed: false,
            is_decided: false,
        };
        self.rounds.insert(number, open);
        for node in 0..nodes {
            net.send(node, Message { client: self.number, request, round: Some(number), is_copy: false });
        }
        self.schedule(limit, Input::RoundLimit { round: number }, net);
        let request_limit = sent_at.saturating_add(net.plan.request_limit);
        self.schedule(request_limit, Input::RequestLimit { round: number }, net);
        number
    }

    /// Sends the requests that undo a round's votes, unless the client counts the round as won because of its flaw.
    fn undo(&mut self, round: u64, is_flawed_win: bool, net: &mut Net) {
        let Some(open) = self.rounds.get_mut(&round) else { return };
        while let Some(node) = open.state.next_undo() {
            let claim = claim_of(self.number, open.claim);
            if !is_flawed_win {
                let round = (self.flaw != Some(Flaw::UndoOfAnyRound)).then_some(round);
                let request = Request::Release { claim, round };
                net.send(node, Message { client: self.number, request, round: None, is_copy: false });
            }
        }
    }

    /// The deadline of a lease of `ttl` that this round has won or renewed.
    fn deadline_of(&self, open: &OpenRound, ttl: Duration, net: &Net) -> Moment {
        match self.flaw {
            Some(Flaw::DeadlineFromReply) => valid_until(&lease(ttl), self.now(net)),
            Some(Flaw::NoDriftAllowance) => open.sent_at.saturating_add(ttl),
            _ => valid_until(&lease(ttl), open.sent_at),
        }
    }

    fn next_round(&mut self) -> u64 {
        self.next_round += 1;
        self.next_round - 1
    }

    fn votes(&mut self, claim: u64) -> &mut Votes {
        self.votes.entry(claim).or_default()
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.phase_number += 1;
    }

    fn set_timer(&self, pause: Duration, timer: Timer, net: &mut Net) {
        self.set_timer_at(self.now(net).saturating_add(pause), timer, net);
    }

    fn set_timer_at(&self, moment: Moment, timer: Timer, net: &mut Net) {
        self.schedule(moment, Input::Timer { phase: self.phase_number, timer }, net);
    }

    fn schedule(&self, moment: Moment, input: Input, net: &mut Net) {
        net.run.schedule(self.clock.when(self.reading(moment)), Event::Client(self.number, input));
    }

    fn claim(&self) -> u64 {
        claim_of(self.number, self.claim)
    }

    fn now(&self, net: &Net) -> Moment {
        self.origin.saturating_add(Duration::from_nanos(self.clock.reading(net.run.now()).unsigned_abs()))
    }

    fn reading(&self, moment: Moment) -> Nanos {
        nanos(moment.saturating_duration_since(self.origin))
    }
}

impl OpenRound {
    /// The verdict of a client that counts a majority of the nodes that answered as a majority of all nodes.
    fn verdict_of_answered(&self, now: Moment, flaw: Option<Flaw>) -> Option<Verdict> {
        debug_assert_eq!(flaw, Some(Flaw::QuorumOfAnswered));
        let count = |wanted| self.replies.iter().filter(|reply| **reply == Some(wanted)).count();
        let (yes, no) = (count(Reply::Yes), count(Reply::No));
        if !self.limit_has_passed && self.replies.iter().any(Option::is_none) {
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

fn claim_of(client: usize, claim: u64) -> u64 {
    claim * 10 + client as u64
}

fn lease(ttl: Duration) -> Ttl {
    Ttl::new(ttl, "redlock", "simulated").expect("the ttl is within the range")
}
