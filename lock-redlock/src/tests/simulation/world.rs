use fastrand::Rng;
use lock_testkit::simulation::{Clock, Hold, Report};

use super::Flaw;
use super::client::Client;
use super::net::{Event, Message, Net};
use super::node::{Node, Request};
use super::plan::{Fault, Plan};
use crate::round::{Reply, majority};

/// The clients, the nodes and the network between them.
pub(super) struct World {
    net: Net,
    nodes: Vec<Node>,
    clients: Vec<Client>,
    /// The claims whose locks were released by force, each with the round that won it.
    forced: Vec<(u64, u64)>,
}

impl World {
    pub(super) fn new(seed: u64, flaw: Option<Flaw>, traced: bool) -> Self {
        let mut rng = Rng::with_seed(seed);
        // `RedlockOptions::retry_delay` uses the thread's own generator.
        fastrand::seed(rng.u64(..));
        let plan = Plan::draw(&mut rng, flaw);
        let nodes = plan.nodes.iter().map(|ppm| Node::new(Clock::new(*ppm))).collect();
        let mut net = Net::new(plan, rng, traced);
        let clients = (0..net.plan.clients.len()).map(|number| Client::new(number, flaw, &mut net)).collect();
        Self { net, nodes, clients, forced: Vec::new() }
    }

    pub(super) fn run(mut self) -> Report {
        while let Some(event) = self.net.run.advance(self.net.plan.end) {
            match event {
                Event::Fault(fault) => self.inject(fault),
                Event::Request { node, message } => self.deliver(node, message),
                Event::Client(number, _) if self.net.run.now() < self.clients[number].paused_until => {
                    self.net.run.schedule(self.clients[number].paused_until, event);
                }
                Event::Client(number, input) => self.clients[number].handle(input, &mut self.net),
            }
        }
        self.end()
    }

    fn deliver(&mut self, node: usize, message: Message) {
        let Message { client, request, is_copy, .. } = message;
        let is_restoring = matches!(request, Request::Restore { .. } | Request::Inspect { .. });
        if is_restoring && self.net.plan.has_forced_releases && self.net.run.rng().u8(..8) == 0 {
            self.force_release(client, request.claim());
        }
        // A late vote of the winning round can outlast a forced release, and a node cannot tell a copy from its
        // original. Without them, only a restoration or a vote of a lost round could revive the lock.
        let is_excluded = self.forced.iter().any(|&(claim, won_by)| {
            claim == request.claim()
                && if let Request::Acquire { round, .. } = request { round == won_by } else { is_copy }
        });
        if is_excluded || self.net.run.now() < self.nodes[node].down_until {
            self.net.run.note(|| format!("node {node} does not get {request:?}"));
            return;
        }
        let answer = self.nodes[node].apply(self.net.run.now(), request);
        let reply = if answer.is_some() { Reply::Yes } else { Reply::No };
        self.net.run.note(|| format!("node {node} to client {client}: {request:?}: {reply:?}"));
        self.net.reply(node, message, reply, answer.unwrap_or_default());
    }

    /// Deletes the votes of a holder on a bare majority of the nodes.
    fn force_release(&mut self, client: usize, claim: u64) {
        let Some(won_by) = self.clients[client].force_release(claim, self.net.run.now()) else { return };
        let mut nodes: Vec<_> = (0..self.nodes.len()).collect();
        self.net.run.rng().shuffle(&mut nodes);
        nodes.truncate(majority(nodes.len()));
        self.net.run.note(|| format!("claim {claim} is released by force on the nodes {nodes:?}"));
        nodes.into_iter().for_each(|node| self.nodes[node].delete(claim));
        self.forced.push((claim, won_by));
    }

    fn inject(&mut self, fault: Fault) {
        self.net.run.note(|| format!("{fault:?}"));
        let now = self.net.run.now();
        match fault {
            Fault::Pause { client, during } => {
                self.clients[client].paused_until = self.clients[client].paused_until.max(now + during);
            }
            Fault::ClientJump { client, by } => self.clients[client].clock().step(now, by),
            Fault::Outage { node, during } => {
                self.nodes[node].down_until = self.nodes[node].down_until.max(now + during);
            }
            Fault::RestartEmpty { node, during } => {
                self.nodes[node].lose_data();
                self.nodes[node].down_until = self.nodes[node].down_until.max(now + during);
            }
            Fault::NodeJump { node, by } => self.nodes[node].clock.step(now, by),
        }
    }

    fn end(self) -> Report {
        let mut report = Report::default();
        let end = self.net.plan.end;
        if let Some(number) = self.clients.iter().position(|client| !client.is_done()) {
            report.faults.push(format!("client {number} still waits for the lock or holds it at the end"));
        }
        if let Some(node) = self.nodes.iter().position(|node| !node.is_free(end)) {
            report.faults.push(format!("node {node} still holds the lock at the end"));
        }
        if let Some(number) = self.clients.iter().position(|client| client.has_revived) {
            report.faults.push(format!("client {number} has revived a lock that was released by force"));
        }
        let mut tokens: Vec<_> = self.clients.iter().flat_map(|client| &client.tokens).collect();
        tokens.sort_unstable();
        if let Some(pair) = tokens.windows(2).find(|pair| pair[0].1 >= pair[1].1) {
            report.faults.push(format!("the token {} follows the token {}", pair[1].1, pair[0].1));
        }
        let mut holds = Vec::new();
        for (holder, client) in self.clients.iter().enumerate() {
            holds.extend(client.holds.iter().map(|&(from, until)| Hold { from, until, holder }));
        }
        report.judge("client", holds);
        report.trace = self.net.run.into_trace();
        report
    }
}
