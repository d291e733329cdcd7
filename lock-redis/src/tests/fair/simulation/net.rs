use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use fastrand::Rng;
use lock_core::Effect;
use lock_testkit::simulation::{Nanos, show};

use super::plan::{Fault, Plan};
use crate::tests::fair::model::{Answer, Entry, Freed};

/// The network between the clients and the server, and the events of the simulation.
#[derive(Debug)]
pub(super) struct Net {
    pub(super) plan: Plan,
    pub(super) now: Nanos,
    pub(super) rng: Rng,
    /// The number of each client's connection for hand-overs. If the client has only one, requests use it too.
    pub(super) connections: Vec<u32>,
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
    /// A request arrives at the server.
    Request(Message),
    /// The server notices that this connection of the client has ended.
    ConnectionEnded {
        client: usize,
        connection: u32,
    },
    /// A message arrives at the client on this connection.
    Arrival {
        client: usize,
        connection: u32,
        input: Input,
    },
    /// A client gets an input.
    Client(usize, Input),
}

/// A request on its way to the server.
#[derive(Clone, Copy, Debug)]
pub(super) struct Message {
    pub(super) client: usize,
    pub(super) connection: u32,
    /// The number of the request; `None` for a copy, whose reply is ignored.
    pub(super) number: Option<u64>,
    pub(super) request: Request,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Request {
    /// With a ticket, the claim joins the queue. `has_ticket`: the client knows a ticket that the server has given it.
    Acquire {
        entry: Entry,
        ticket: Option<i64>,
        has_ticket: bool,
    },
    Renew {
        entry: Entry,
    },
    Release {
        entry: Entry,
    },
    Subscribe,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Reply {
    Acquired(Answer),
    Renewed(bool),
    Freed(Freed),
    Subscribed,
    Failed(Effect),
}

/// The message that wakes a waiter.
#[derive(Clone, Copy, Debug)]
pub(super) struct HandOver {
    pub(super) claim: u32,
    /// Not a part of the real message. The referee needs it for the hold of a waiter that trusts messages.
    pub(super) token: i64,
}

/// An input that makes a client act.
#[derive(Clone, Copy, Debug)]
pub(super) enum Input {
    /// The request with this number has ended.
    Reply {
        number: u64,
        reply: Reply,
    },
    HandOver(HandOver),
    /// The client notices that it needs a new connection.
    Disconnected,
    /// A timer has fired. The client ignores it if it has left the phase in which it set the timer.
    Timer {
        phase: u64,
        timer: Timer,
    },
    /// The caller of this claim does not want to wait any longer.
    Cancel {
        claim: u32,
    },
    /// The next attempt to release this claim is due.
    Release {
        claim: u32,
    },
}

/// What a client does when a timer fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timer {
    Acquire,
    Ask,
    Renew,
    WorkDone,
    Deadline,
}

impl Net {
    pub(super) fn new(plan: Plan, rng: Rng, traced: bool) -> Self {
        let trace = traced.then(|| vec![format!("{plan:?}")]);
        let connections = vec![0; plan.clients.len()];
        let (events, due) = (Vec::new(), BinaryHeap::new());
        let mut net = Self { plan, now: 0, rng, connections, events, due, trace };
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

    /// Sends a request to the server.
    pub(super) fn send(&mut self, message: Message) {
        let Message { client, request, .. } = message;
        self.note(|| format!("client {client} sends {request:?}"));
        if self.happens(self.plan.network.refused) {
            self.reply(message, Reply::Failed(Effect::None));
            return;
        }
        if self.happens(self.plan.network.doubled) {
            let at = self.now + self.rng.i64(self.plan.network.long_delay.clone());
            self.schedule(at, Event::Request(Message { number: None, ..message }));
        }
        if self.passes(client, false) {
            let at = self.arrival(client);
            self.schedule(at, Event::Request(message));
        }
    }

    /// Sends a reply to the client, if it waits for one.
    pub(super) fn reply(&mut self, message: Message, reply: Reply) {
        if let Some(number) = message.number
            && self.passes(message.client, false)
        {
            self.deliver(message.client, message.connection, Input::Reply { number, reply });
        }
    }

    /// Tells a client that it has the lock.
    pub(super) fn push(&mut self, client: usize, connection: u32, hand_over: HandOver) {
        if self.happens(self.plan.network.doubled) {
            self.deliver(client, connection, Input::HandOver(hand_over));
        }
        if self.passes(client, true) {
            self.deliver(client, connection, Input::HandOver(hand_over));
        }
    }

    /// Ends the client's connection. Returns its number. The client notices it soon.
    pub(super) fn disconnect(&mut self, client: usize) -> u32 {
        let ended = self.connections[client];
        self.connections[client] += 1;
        let plan = &self.plan.clients[client];
        let delay = if plan.has_two_connections { &self.plan.network.long_delay } else { &plan.delay };
        let at = self.now + self.rng.i64(delay.clone());
        self.schedule(at, Event::Client(client, Input::Disconnected));
        ended
    }

    /// Whether a request on this connection reaches the server, or its reply the client.
    pub(super) fn is_open(&self, client: usize, connection: u32) -> bool {
        self.plan.clients[client].has_two_connections || self.connections[client] == connection
    }

    pub(super) fn note(&mut self, note: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{} {}", show(self.now), note()));
        }
    }

    pub(super) fn into_trace(self) -> Vec<String> {
        self.trace.unwrap_or_default()
    }

    fn deliver(&mut self, client: usize, connection: u32, input: Input) {
        let at = self.arrival(client);
        self.schedule(at, Event::Arrival { client, connection, input });
    }

    /// Whether a message between the client and the server gets through.
    fn passes(&mut self, client: usize, is_hand_over: bool) -> bool {
        let blackouts = &self.plan.clients[client].blackouts;
        let is_blocked = self.now < self.plan.faults_end
            && blackouts
                .iter()
                .any(|blackout| blackout.time.contains(&self.now) && (is_hand_over || !blackout.only_hand_overs));
        let lost = is_blocked || self.happens(self.plan.network.lost);
        if lost {
            self.note(|| format!("a message between client {client} and the server is lost"));
        }
        !lost
    }

    fn arrival(&mut self, client: usize) -> Nanos {
        let delayed = self.happens(self.plan.network.delayed);
        let delay: &Range<_> = if delayed { &self.plan.network.long_delay } else { &self.plan.clients[client].delay };
        self.now + self.rng.i64(delay.clone())
    }

    fn happens(&mut self, chance: f64) -> bool {
        self.now < self.plan.faults_end && self.rng.f64() < chance
    }
}
