use std::time::Duration;

use fastrand::Rng;
use lock_core::{Effect, Moment};
use lock_testkit::simulation::Run;

use super::node::{Answer, Request};
use super::plan::{Fault, Plan};
use crate::round::Reply;

/// The network between the clients and the nodes, and the events of the simulation.
#[derive(Debug)]
pub(super) struct Net {
    pub(super) plan: Plan,
    pub(super) run: Run<Event>,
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
    /// The timeout of a round has passed.
    RoundTimeout { round: u64 },
    /// The request timeout has passed: the calls of a round that have no reply fail.
    RequestTimeout { round: u64 },
    /// The same for the releases of the lock that this round has won.
    ReleaseTimeout { round: u64 },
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
        let mut run = Run::new(rng, plan.network.clone(), plan.faults_end, traced);
        run.note(|| format!("{plan:?}"));
        for &(at, fault) in &plan.faults {
            run.schedule(at, Event::Fault(fault));
        }
        Self { plan, run }
    }

    /// Sends a request to a node.
    pub(super) fn send(&mut self, node: usize, message: Message) {
        self.run.note(|| format!("client {} to node {node}: {:?}", message.client, message.request));
        if self.run.refuses() {
            self.reply(node, message, Reply::Failed(Effect::None), Answer::default());
            return;
        }
        if self.run.doubles() {
            let at = self.run.now() + self.run.rng().i64(self.plan.network.long_delay.clone());
            self.run.schedule(at, Event::Request { node, message: Message { round: None, is_copy: true, ..message } });
        }
        if self.passes(node, message) {
            self.transmit(message.client, Event::Request { node, message });
        }
    }

    /// Sends a node's reply to the client, if a round waits for it.
    pub(super) fn reply(&mut self, node: usize, message: Message, reply: Reply, answer: Answer) {
        if let Some(round) = message.round
            && self.passes(node, message)
        {
            let input = match message.request {
                Request::Release { .. } => Input::Released { round, node, has_deleted: reply == Reply::Yes },
                _ => Input::Reply { round, node, reply, answer },
            };
            self.transmit(message.client, Event::Client(message.client, input));
        }
    }

    /// Whether the message, or its reply, gets through.
    fn passes(&mut self, node: usize, message: Message) -> bool {
        let blackouts = &self.plan.clients[message.client].blackouts;
        let is_renewal = matches!(message.request, Request::Renew { .. });
        let is_blocked = blackouts.iter().any(|blackout| {
            blackout.time.contains(&self.run.now())
                && blackout.nodes >> node & 1 == 1
                && (is_renewal || !blackout.only_renewals)
        });
        let lost = self.run.loses(is_blocked);
        if lost {
            self.run.note(|| format!("lost between client {} and node {node}: {:?}", message.client, message.request));
        }
        !lost
    }

    fn transmit(&mut self, client: usize, arrival: Event) {
        self.run.transmit(self.plan.clients[client].delay.clone(), arrival);
    }
}
