//! Carries the messages between the actors and the store, in the order of the world's time.
//!
//! An actor runs ahead of the others until it sends a message, because only the answers to its own requests can affect
//! it. An event is handled once every actor has reached its time.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use fastrand::Rng;
use lock_testkit::simulation::{Clock, Hold, Nanos, Report, nanos, show};
use tokio::sync::oneshot;

use super::Flaw;
use super::actor::Actor;
use super::backend::Message;
use super::ends::{judge_entry, judge_shutdown};
use super::plan::{Plan, PlannedFault};
use super::progress::{Disturbance, Outcomes};
use super::store::{Op, Request, Store, StoreReply};
use crate::LockKey;
use crate::backend::ClaimId;

pub(super) struct World {
    plan: Plan,
    rng: Rng,
    actors: Vec<Actor>,
    store: Store,
    /// Until when the store is unavailable.
    away: Nanos,
    /// Until when it is slow.
    slow: Nanos,
    /// Sorted by time. Events of the same time are sorted by creation.
    events: BTreeMap<(Nanos, u64), Event>,
    next_event: u64,
    claims: HashMap<ClaimId, usize>,
    keys: HashMap<LockKey, usize>,
    outcomes: Arc<Outcomes>,
    trace: Option<Vec<(Nanos, String)>>,
}

#[derive(Debug)]
enum Event {
    Fault(PlannedFault),
    Request {
        request: Request,
        /// `None` for a duplicate, whose answer is ignored.
        reply: Option<oneshot::Sender<StoreReply>>,
    },
    Reply {
        request: Request,
        answer: StoreReply,
        reply: oneshot::Sender<StoreReply>,
    },
}

impl World {
    pub(super) fn new(seed: u64, draw: impl FnOnce(&mut Rng) -> Plan, flaw: Option<Flaw>, traced: bool) -> Self {
        let mut rng = Rng::with_seed(seed);
        // The jitter of `Locks`, and the choices of the users.
        fastrand::seed(rng.u64(..));
        let (plan, outcomes) = (draw(&mut rng), Arc::default());
        let actors =
            (0..plan.actors.len()).map(|number| Actor::new(&plan, number, &mut rng, &outcomes, flaw, traced)).collect();
        let mut world = Self {
            actors,
            store: Store::new(Clock::new(plan.store_ppm), flaw),
            rng,
            away: 0,
            slow: 0,
            events: BTreeMap::new(),
            next_event: 0,
            claims: HashMap::new(),
            keys: HashMap::new(),
            outcomes,
            trace: traced.then(|| vec![(0, format!("{plan:?}"))]),
            plan,
        };
        for (at, fault) in std::mem::take(&mut world.plan.faults) {
            world.schedule(at, Event::Fault(fault));
        }
        world
    }

    pub(super) fn run(mut self) -> Report {
        loop {
            let next = self.events.keys().next().map_or(self.plan.end, |(at, _)| *at);
            if let Some(behind) = self.actors.iter().position(|actor| actor.now() < next) {
                self.run_actor(behind);
            } else if let Some(((at, _), event)) = self.events.pop_first() {
                self.handle(at, event);
            } else {
                return self.end();
            }
        }
    }

    fn run_actor(&mut self, number: usize) {
        let mut own = self.events.iter().filter(|(_, event)| event.reaches(number)).map(|((at, _), _)| *at);
        let until = own.next().unwrap_or(self.plan.end);
        let messages = self.actors[number].run(until);
        if let Some(trace) = &mut self.trace {
            let notes = self.actors[number].notes().into_iter();
            trace.extend(notes.map(|(at, note)| (at, format!("actor {number} {note}"))));
        }
        let now = self.actors[number].now();
        // Waiters send most requests, and would otherwise cause most stalls.
        let is_of_holder = messages.iter().any(|message| message.token.is_some());
        let stalls = self.plan.actors[number].stalls / if is_of_holder { 1.0 } else { 20.0 };
        if !messages.is_empty() && self.happens(now, stalls) {
            let during = self.rng.i64(0..nanos(self.plan.ttl) * 2);
            self.fault(now, PlannedFault::Stall { actor: number, during });
        }
        for message in messages {
            self.send(number, now, message);
        }
    }

    fn send(&mut self, actor: usize, now: Nanos, message: Message) {
        if message.op == Op::Acquire && self.actors[actor].log.is_unfinished(&message.key) {
            self.outcomes.fail(format!("actor {actor} records a run at {} whose work has not finished", show(now)));
        }
        let next = self.claims.len();
        let claim = *self.claims.entry(message.claim).or_insert(next);
        let key = *self.keys.entry(message.key).or_insert(claim);
        let Message { op, mode, ttl, token, reply, .. } = message;
        let request = Request { actor, op, key, claim, mode, ttl, token, sent_at: now };
        self.note(now, || format!("sent: {request:?}"));
        if self.happens(now, self.plan.network.refused) {
            let delay = self.delay(actor, now);
            self.schedule(now + delay, Event::Reply { request, answer: StoreReply::Refused, reply });
            return;
        }
        if self.happens(now, self.plan.network.doubled) {
            let delay = self.rng.i64(self.plan.network.long_delay.clone());
            self.schedule(now + delay, Event::Request { request, reply: None });
        }
        if self.passes(now, request) {
            let delay = self.delay(actor, now);
            self.schedule(now + delay, Event::Request { request, reply: Some(reply) });
        }
    }

    fn handle(&mut self, at: Nanos, event: Event) {
        match event {
            Event::Fault(fault) => self.fault(at, fault),
            Event::Request { request, .. } if at < self.away => {
                self.note(at, || format!("lost, because the store is unavailable: {request:?}"));
            }
            Event::Request { request, reply } => {
                let hiccup = self.plan.hiccup.as_ref().filter(|hiccup| hiccup.time.contains(&at));
                let answer = match hiccup.map(|hiccup| (hiccup.disturbance, hiccup.time.end)) {
                    Some((Disturbance::Silence, _)) => return,
                    Some((Disturbance::PausedWrites, end)) if request.op != Op::Inspect => {
                        return self.schedule(end, Event::Request { request, reply });
                    }
                    Some((Disturbance::NoConnection, _)) => StoreReply::Refused,
                    Some((Disturbance::Full, _)) if request.op == Op::Acquire => StoreReply::Full,
                    Some((Disturbance::TornReplies, _)) => {
                        self.store.apply(at, request);
                        StoreReply::Torn
                    }
                    _ => self.store.apply(at, request),
                };
                self.note(at, || format!("store: {request:?}: {answer:?}"));
                if let Some(reply) = reply
                    && self.passes(at, request)
                {
                    let delay = self.delay(request.actor, at)
                        + if at < self.slow { nanos(self.plan.request_timeout) } else { 0 };
                    self.schedule(at + delay, Event::Reply { request, answer, reply });
                }
            }
            Event::Reply { request, answer, reply } => {
                let late = reply.send(answer).is_err();
                self.note(at, || {
                    let late = if late { ", too late" } else { "" };
                    format!("received: the answer {answer:?} to {request:?}{late}")
                });
            }
        }
    }

    fn fault(&mut self, at: Nanos, fault: PlannedFault) {
        self.note(at, || format!("{fault:?}"));
        match fault {
            PlannedFault::Stop { actor, during } => self.actors[actor].stop(during),
            PlannedFault::Suspend { actor, during } => self.actors[actor].suspend(during),
            PlannedFault::Jump { actor, by } => self.actors[actor].jump(by),
            PlannedFault::Stall { actor, during } => self.actors[actor].stall(during),
            PlannedFault::EndRuntime { actor } => self.actors[actor].end_runtime(self.plan.ttl * 3),
            PlannedFault::Slow { during } => self.slow = at + during,
            PlannedFault::Away { during } => self.away = self.away.max(at + during),
            PlannedFault::Forget => self.store.forget(),
            PlannedFault::StoreJump { by } => self.store.clock.step(at, by),
        }
    }

    /// Whether a message arrives.
    fn passes(&mut self, now: Nanos, request: Request) -> bool {
        let blackouts = &self.plan.actors[request.actor].blackouts;
        let dark = blackouts.iter().any(|blackout| {
            blackout.time.contains(&now.min(self.plan.faults_end)) && (!blackout.of_renewals || request.op == Op::Renew)
        });
        let lost = dark || self.happens(now, self.plan.network.lost);
        if lost {
            self.note(now, || format!("lost: {request:?}, or its reply"));
        }
        !lost
    }

    fn delay(&mut self, actor: usize, now: Nanos) -> Nanos {
        let delayed = self.happens(now, self.plan.network.delayed);
        let delay = if delayed { &self.plan.network.long_delay } else { &self.plan.actors[actor].delay };
        self.rng.i64(delay.clone())
    }

    fn happens(&mut self, now: Nanos, chance: f64) -> bool {
        now < self.plan.faults_end && self.rng.f64() < chance
    }

    fn schedule(&mut self, at: Nanos, event: Event) {
        self.events.insert((at, self.next_event), event);
        self.next_event += 1;
    }

    fn note(&mut self, at: Nanos, note: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push((at, note()));
        }
    }

    fn end(self) -> Report {
        let mut report = Report { faults: self.outcomes.faults(), ..Report::default() };
        if !self.store.is_free(self.plan.end) {
            report.faults.push("the store still keeps the lock at the end".to_owned());
        }
        if let Some(hiccup) = &self.plan.hiccup {
            let logs: Vec<_> = self.actors.iter().map(|actor| actor.log.entries()).collect();
            let entries = self.store.history();
            report.faults.extend(entries.filter_map(|entry| judge_entry(entry, &logs[entry.actor], hiccup)));
            report.faults.extend(logs.iter().filter_map(|log| judge_shutdown(log, hiccup)));
        }
        let mut holds = Vec::new();
        for (holder, actor) in self.actors.into_iter().enumerate() {
            holds.extend(actor.end(&mut report).into_iter().map(|(from, until)| Hold { from, until, holder }));
        }
        report.judge("actor", holds);
        let mut trace = self.trace.unwrap_or_default();
        trace.sort_by_key(|(at, _)| *at);
        report.trace = trace.into_iter().map(|(at, note)| format!("{} {note}", show(at))).collect();
        report
    }
}

impl Event {
    /// Whether the event, or a result of it, reaches the actor.
    fn reaches(&self, number: usize) -> bool {
        match self {
            Self::Fault(
                PlannedFault::Stop { actor, .. }
                | PlannedFault::Suspend { actor, .. }
                | PlannedFault::Jump { actor, .. }
                | PlannedFault::Stall { actor, .. }
                | PlannedFault::EndRuntime { actor },
            ) => *actor == number,
            Self::Request { request, reply: Some(_) } | Self::Reply { request, .. } => request.actor == number,
            Self::Fault(_) | Self::Request { reply: None, .. } => false,
        }
    }
}
