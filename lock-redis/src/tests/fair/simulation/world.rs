use fastrand::Rng;
use lock_core::Effect;
use lock_testkit::simulation::{Clock, Nanos, Report};

use super::Flaw;
use super::client::Client;
use super::net::{Event, HandOver, Input, Message, Net, Reply, Request};
use super::plan::{Fault, Plan};
use super::referee::Referee;
use crate::tests::fair::model::{Server, Settings};

/// The clients, the server and the network between them.
pub(super) struct World {
    net: Net,
    server: Server,
    server_clock: Clock,
    /// Until when the server is unavailable.
    down_until: Nanos,
    clients: Vec<Client>,
    referee: Referee,
}

impl World {
    pub(super) fn new(seed: u64, flaw: Option<Flaw>, traced: bool) -> Self {
        let mut rng = Rng::with_seed(seed);
        let plan = Plan::draw(&mut rng);
        let millis = |duration: std::time::Duration| i64::try_from(duration.as_millis()).expect("it is short");
        let settings = Settings {
            life: millis(plan.options.life()),
            pickup_ttl: millis(plan.options.pickup_ttl()),
            fence_outlives: millis(plan.options.fence_outlives),
            limit: plan.waiters_per_script,
        };
        let server = Server::new(settings, plan.clients.len());
        let server_clock = Clock::new(plan.server_ppm);
        let referee = Referee::new(settings, plan.order());
        let mut net = Net::new(plan, rng, traced);
        let clients = (0..net.plan.clients.len()).map(|number| Client::new(number, flaw, &mut net)).collect();
        Self { net, server, server_clock, down_until: 0, clients, referee }
    }

    pub(super) fn run(mut self) -> Report {
        while let Some(event) = self.net.run.advance(self.net.plan.end) {
            match event {
                Event::Fault(fault) => self.inject(fault),
                Event::Request(message) => self.serve(message),
                Event::ConnectionEnded { client, connection } => {
                    let subscribed = &mut self.server.subscribed[client];
                    *subscribed = subscribed.filter(|on| *on != connection);
                }
                Event::Arrival { client, connection, input } => {
                    let is_hand_over = matches!(input, Input::HandOver(_));
                    let is_noticed = is_hand_over && self.clients[client].connection() != connection;
                    if self.net.is_open(client, connection) && !is_noticed {
                        self.net.run.schedule(self.net.run.now(), Event::Client(client, input));
                    }
                }
                Event::Client(number, input) => {
                    let client = &mut self.clients[number];
                    match client.stopped_until(self.net.run.now()) {
                        Some(until) => self.net.run.schedule(until, event),
                        None => client.handle(input, &mut self.net),
                    }
                }
            }
        }
        self.end()
    }

    /// Runs a request on the server.
    fn serve(&mut self, message: Message) {
        let Message { client, connection, request, .. } = message;
        if self.net.run.now() < self.down_until || !self.net.is_open(client, connection) {
            return;
        }
        // In microseconds, and long after the clock's beginning.
        let now = 1_000_000_000_000 + self.server_clock.reading(self.net.run.now()) / 1_000;
        self.server.begin(now);
        self.referee.before(&self.server, &request, now);
        let reply = match request {
            Request::Acquire { entry, ticket, .. } => Reply::Acquired(self.server.acquire(now, entry, ticket)),
            Request::Renew { entry } => Reply::Renewed(self.server.renew(now, entry)),
            Request::Release { entry } => Reply::Freed(self.server.release(now, entry)),
            Request::Subscribe if self.net.connections[client] == connection => {
                self.server.subscribed[client] = Some(connection);
                Reply::Subscribed
            }
            Request::Subscribe => Reply::Failed(Effect::Unknown),
        };
        self.net.run.note(|| format!("server to client {client}: {request:?}: {reply:?}"));
        self.referee.after(&self.server, now);
        if let Some((woken, (_, token))) = self.server.woken.zip(self.server.granted) {
            let (to, hand_over) = (woken.client, HandOver { claim: woken.claim, token });
            self.net.run.note(|| format!("server to client {to}: {hand_over:?}"));
            if let Some(connection) = self.server.subscribed[to] {
                self.net.push(to, connection, hand_over);
            }
        }
        self.net.reply(message, reply);
    }

    fn inject(&mut self, fault: Fault) {
        self.net.run.note(|| format!("{fault:?}"));
        let now = self.net.run.now();
        match fault {
            Fault::Stop { client, during } => self.clients[client].stop(now + during),
            Fault::ClientJump { client, by } => self.clients[client].clock.step(now, by),
            Fault::Crash { client } => {
                // The kernel closes the socket.
                let connection = self.net.disconnect(client);
                self.net.run.schedule(now, Event::ConnectionEnded { client, connection });
                self.referee.ended(self.clients[client].claim());
                self.clients[client].crash(&mut self.net);
            }
            Fault::Disconnect { client, noticed_after } => {
                let connection = self.net.disconnect(client);
                self.net.run.schedule(now + noticed_after, Event::ConnectionEnded { client, connection });
            }
            Fault::Outage { during } => self.down_until = self.down_until.max(now + during),
            Fault::RestartEmpty { during } => {
                self.server.restart_empty();
                self.referee.restarted();
                self.down_until = self.down_until.max(now + during);
                for client in 0..self.clients.len() {
                    self.net.disconnect(client);
                }
            }
            Fault::ServerJump { by } => self.server_clock.step(now, by),
        }
    }

    fn end(self) -> Report {
        let mut report = Report::default();
        if let Some(number) = self.clients.iter().position(|client| !client.is_done()) {
            report.faults.push(format!("client {number} still waits for the lock or holds it at the end"));
        }
        let holds = self
            .clients
            .iter()
            .enumerate()
            .flat_map(|(holder, client)| client.holds.iter().map(move |held| (holder, *held)));
        self.referee.judge(&holds.collect::<Vec<_>>(), &mut report);
        report.trace = self.net.run.into_trace();
        report
    }
}
