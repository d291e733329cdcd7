use fastrand::Rng;
use lock_core::Effect;
use lock_testkit::simulation::Run;

use super::plan::{Fault, Plan};
use crate::tests::fair::model::{Answer, Entry, Freed};

/// The network between the clients and the server, and the events of the simulation.
#[derive(Debug)]
pub(super) struct Net {
    pub(super) plan: Plan,
    pub(super) run: Run<Event>,
    /// The number of each client's connection for hand-overs. If the client has only one, requests use it too.
    pub(super) connections: Vec<u32>,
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
        let mut run = Run::new(rng, plan.network.clone(), plan.faults_end, traced);
        run.note(|| format!("{plan:?}"));
        for &(at, fault) in &plan.faults {
            run.schedule(at, Event::Fault(fault));
        }
        Self { connections: vec![0; plan.clients.len()], plan, run }
    }

    /// Sends a request to the server.
    pub(super) fn send(&mut self, message: Message) {
        let Message { client, request, .. } = message;
        self.run.note(|| format!("client {client} sends {request:?}"));
        if self.run.refuses() {
            self.reply(message, Reply::Failed(Effect::None));
            return;
        }
        if self.run.doubles() {
            let at = self.run.now() + self.run.rng().i64(self.plan.network.long_delay.clone());
            self.run.schedule(at, Event::Request(Message { number: None, ..message }));
        }
        if self.passes(client, false) {
            self.transmit(client, Event::Request(message));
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
        if self.run.doubles() {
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
        let at = self.run.now() + self.run.rng().i64(delay.clone());
        self.run.schedule(at, Event::Client(client, Input::Disconnected));
        ended
    }

    /// Whether a request on this connection reaches the server, or its reply the client.
    pub(super) fn is_open(&self, client: usize, connection: u32) -> bool {
        self.plan.clients[client].has_two_connections || self.connections[client] == connection
    }

    fn deliver(&mut self, client: usize, connection: u32, input: Input) {
        self.transmit(client, Event::Arrival { client, connection, input });
    }

    /// Whether a message between the client and the server gets through.
    fn passes(&mut self, client: usize, is_hand_over: bool) -> bool {
        let blackouts = &self.plan.clients[client].blackouts;
        let is_blocked = blackouts
            .iter()
            .any(|blackout| blackout.time.contains(&self.run.now()) && (is_hand_over || !blackout.only_hand_overs));
        let lost = self.run.loses(is_blocked);
        if lost {
            self.run.note(|| format!("a message between client {client} and the server is lost"));
        }
        !lost
    }

    fn transmit(&mut self, client: usize, arrival: Event) {
        self.run.transmit(self.plan.clients[client].delay.clone(), arrival);
    }
}
