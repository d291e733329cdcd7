use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use fastrand::Rng;
use lock_core::{Effect, Moment};
use lock_testkit::simulation::{Nanos, show};

use super::node::{Answer, Request};
use super::plan::{Fault, Plan};
use crate::round::Reply;

/// The network between the clients and the nodes, and the events of the simulation.
#[derive(Debug)]
pub(super) struct Net {
    pub(super) plan: Plan,
    pub(super) now: Nanos,
    pub(super) rng: Rng,
    /// All events, in the order in which they were scheduled.
    events: Vec<Event>,
    /// The times and indices of the events that are still to happen. Events of the same time happen in the order in
    /// which they were scheduled.
    due: BinaryHeap<Reverse<(Nanos, usize)>>,
    trace: Option<Vec<String>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Fault(Fault),
    /// A request arrives at a node.
    Request {
        node: usize,
        message: Message,
    },
    /// A client gets an input.
    Client(usize, Input),
}

/// A request on its way to a node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Message {
    pub(super) client: usize,
    pub(super) request: Request,
    /// The round that waits for the reply, if any does.
    pub(super) round: Option<u64>,
    /// Whether the network has doubled the request.
    pub(super) is_copy: bool,
}

/// An input that makes a client act.
#[derive(Clone, Copy, Debug)]
pub(super) enum Input {
    /// The call to a node has ended.
    Reply { round: u64, node: usize, reply: Reply, answer: Answer },
    /// The release request to a node has ended. It is about the lock that this round has won.
    Released { round: u64, node: usize, has_deleted: bool },
    /// The limit of a round has passed.
    RoundLimit { round: u64 },
    /// The request limit has passed: the calls of a round that have no reply fail.
    RequestLimit { round: u64 },
    /// The same for the releases of the lock that this round has won.
    ReleaseLimit { round: u64 },
    /// The pause between an acquisition and the restoration of a vote has passed.
    Restore(Restoration),
    /// A timer has fired. The client ignores it if it has left the phase in which it set the timer.
    Timer { phase: u64, timer: Timer },
}

/// The restoration of one vote of a lease that a majority has granted or renewed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restoration {
    pub(super) claim: u64,
    pub(super) node: usize,
    pub(super) token: u64,
    pub(super) sent_at: Moment,
    pub(super) ttl: Duration,
}

/// What a client does when a timer fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timer {
    Acquire,
    Renew,
    WorkDone,
    Deadline,
}

impl Net {
    pub(super) fn new(plan: Plan, rng: Rng, traced: bool) -> Self {
        let trace = traced.then(|| vec![format!("{plan:?}")]);
        let mut net = Self { plan, now: 0, rng, events: Vec::new(), due: BinaryHeap::new(), trace };
        for (at, fault) in std::mem::take(&mut net.plan.faults) {
            net.schedule(at, Event::Fault(fault));
        }
        net
    }

    /// The next event. Advances the time to it.
    pub(super) fn next(&mut self) -> Option<Event> {
        let Reverse((at, event)) = self.due.pop()?;
        self.now = at;
        Some(self.events[event])
    }

    pub(super) fn schedule(&mut self, at: Nanos, event: Event) {
        self.due.push(Reverse((at.max(self.now), self.events.len())));
        self.events.push(event);
    }

    /// Sends a request to a node.
    pub(super) fn send(&mut self, node: usize, message: Message) {
        self.note(|| format!("client {} to node {node}: {:?}", message.client, message.request));
        if self.happens(self.plan.network.refused) {
            self.reply(node, message, Reply::Failed(Effect::None), Answer::default());
            return;
        }
        if self.happens(self.plan.network.doubled) {
            let at = self.now + self.rng.i64(self.plan.network.long_delay.clone());
            self.schedule(at, Event::Request { node, message: Message { round: None, is_copy: true, ..message } });
        }
        if self.passes(node, message) {
            let at = self.arrival(message.client);
            self.schedule(at, Event::Request { node, message });
        }
    }

    /// Sends a node's reply to the client, if a round waits for it.
    pub(super) fn reply(&mut self, node: usize, message: Message, reply: Reply, answer: Answer) {
        if let Some(round) = message.round
            && self.passes(node, message)
        {
            let at = self.arrival(message.client);
            let input = match message.request {
                Request::Release { .. } => Input::Released { round, node, has_deleted: reply == Reply::Yes },
                _ => Input::Reply { round, node, reply, answer },
            };
            self.schedule(at, Event::Client(message.client, input));
        }
    }

    pub(super) fn note(&mut self, note: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{} {}", show(self.now), note()));
        }
    }

    pub(super) fn into_trace(self) -> Vec<String> {
        self.trace.unwrap_or_default()
    }

    /// Whether the message, or its reply, gets through.
    fn passes(&mut self, node: usize, message: Message) -> bool {
        let blackouts = &self.plan.clients[message.client].blackouts;
        let is_renewal = matches!(message.request, Request::Renew { .. });
        let is_blocked = self.now < self.plan.faults_end
            && blackouts.iter().any(|blackout| {
                blackout.time.contains(&self.now)
                    && blackout.nodes >> node & 1 == 1
                    && (is_renewal || !blackout.only_renewals)
            });
        let lost = is_blocked || self.happens(self.plan.network.lost);
        if lost {
            self.note(|| format!("lost between client {} and node {node}: {:?}", message.client, message.request));
        }
        !lost
    }

    fn arrival(&mut self, client: usize) -> Nanos {
        let delayed = self.happens(self.plan.network.delayed);
        let delay = if delayed { &self.plan.network.long_delay } else { &self.plan.clients[client].delay };
        self.now + self.rng.i64(delay.clone())
    }

    fn happens(&mut self, chance: f64) -> bool {
        self.now < self.plan.faults_end && self.rng.f64() < chance
    }
}
