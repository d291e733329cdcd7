use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::slice;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use lock_core::Moment;
use lock_core::backend::Backend;
use tokio::time::sleep;

use super::case::{Case, Disturbance, Position};
use super::plot::{Plot, Step};
use super::target::Target;
use super::timeline::{Timeline, lock, readable};
use crate::fault::{Armed, Kind, Message, Proxy, Refusal, Request, Scripts};

/// The proxies of a run: one for each client and server. They record the positions, and disturb those of the case.
pub(super) struct Network {
    /// Dropped before the faults, so that a lost request never arrives.
    pub(super) proxies: BTreeMap<&'static str, Vec<Proxy>>,
    pub(super) faults: Vec<Fault>,
    traffic: Arc<Mutex<Traffic>>,
}

/// A disturbance that is armed on one proxy.
pub(super) struct Fault {
    pub(super) client: &'static str,
    server: usize,
    /// Its place among the disturbances of the case.
    index: usize,
    pub(super) disturbance: Disturbance,
    pub(super) armed: Armed,
}

impl Network {
    pub(super) fn start(target: &dyn Target, case: &Case, scripts: &Scripts, timeline: &Timeline) -> io::Result<Self> {
        let kind = target.protocol().kind();
        let traffic = Traffic {
            kind,
            timeline: timeline.clone(),
            step: None,
            messages: Vec::new(),
            replies: BTreeMap::new(),
            last: None,
        };
        let mut network = Self { proxies: BTreeMap::new(), faults: Vec::new(), traffic: Arc::new(Mutex::new(traffic)) };
        network.proxies.extend(case.plot.steps.iter().filter_map(|step| Some((step.client()?, Vec::new()))));
        let begun: Vec<Arc<AtomicBool>> = case.faults.iter().map(|_| Arc::default()).collect();
        for (&client, proxies) in &mut network.proxies {
            for (server, addr) in target.servers().into_iter().enumerate() {
                let proxy = Proxy::start_with(addr, kind)?;
                // A proxy reports a message just before it looks for a fault, so these are the names of that message.
                let current = Arc::new(Mutex::new(Vec::new()));
                let faults = case.faults.iter().cloned().enumerate();
                for (index, (position, disturbance)) in faults.filter(|(_, (at, _))| at.client == client) {
                    let current = Arc::clone(&current);
                    let is_push = position.command == Position::PUSH;
                    let how = disturbance.clone();
                    let known = scripts.clone();
                    let begun = Arc::clone(&begun[index]);
                    let message = Request::matching(move |words| {
                        let current = lock(&current);
                        let is_here = current.contains(&position);
                        let has_begun = begun.fetch_or(is_here, Ordering::SeqCst);
                        match how {
                            Disturbance::Refused(_) => is_here && known.text(words).is_some(),
                            Disturbance::Pause => {
                                is_here || has_begun && current.iter().any(|at| at.is_essential(kind))
                            }
                            Disturbance::Outage => is_here || has_begun,
                            _ => is_here,
                        }
                    });
                    let armed = arm(&proxy, message, is_push, &disturbance, kind, scripts)?;
                    network.faults.push(Fault { client, server, index, disturbance, armed });
                }
                let traffic = Arc::clone(&network.traffic);
                let scripts = scripts.clone();
                proxy.on_message(move |message| {
                    scripts.learn(message);
                    *lock(&current) = lock(&traffic).record(client, server, message).unwrap_or_default();
                });
                proxies.push(proxy);
            }
        }
        Ok(network)
    }

    pub(super) fn addrs(&self, client: &str) -> Vec<SocketAddr> {
        self.proxies[client].iter().map(Proxy::addr).collect()
    }

    pub(super) fn route(&self, servers: &[SocketAddr]) {
        self.proxies.values().for_each(|proxies| route(proxies, servers));
    }

    /// Starts a step. Only messages during steps are positions.
    pub(super) fn begin(&self, number: usize, step: Step) {
        let mut traffic = lock(&self.traffic);
        traffic.step = Some(number);
        traffic.last.take_if(|_| step.is_in_background());
    }

    /// Waits until the clients have reacted to what happened last. If they are slower, the run has another order of
    /// messages, which must be just as safe.
    pub(super) async fn settle(&self) {
        const QUIET: Duration = Duration::from_millis(40);

        for _ in 0..6 {
            sleep(QUIET).await;
            if lock(&self.traffic).last.is_some_and(|last| Moment::now().saturating_duration_since(last) > QUIET / 2) {
                return;
            }
        }
    }

    /// Delivers the messages that arrive after this step. Returns whether there were any.
    pub(super) async fn deliver(&self, step: usize) -> bool {
        let due = [Disturbance::Late(step), Disturbance::ReplyLate(step)];
        let due: Vec<_> = self.happened().filter(|fault| due.contains(&fault.disturbance)).collect();
        for fault in &due {
            lock(&self.traffic).last = None;
            fault.armed.release();
            self.settle().await;
        }
        !due.is_empty()
    }

    /// Ends the faults. A connection that has lost a message is closed, as TCP does in the end.
    pub(super) fn heal(&self) {
        lock(&self.traffic).step = None;
        for fault in self.happened() {
            match fault.disturbance {
                Disturbance::Lost => self.proxies[fault.client][fault.server].cut_connections(),
                _ => self.end(fault),
            }
        }
    }

    /// Ends a disturbance on all proxies.
    pub(super) fn end(&self, fault: &Fault) {
        self.faults.iter().filter(|other| other.index == fault.index).for_each(|other| other.armed.release());
    }

    /// Whether all disturbances have happened.
    pub(super) fn has_reached(&self, case: &Case) -> bool {
        (0..case.faults.len()).all(|index| self.happened().any(|fault| fault.index == index))
    }

    /// How many replies the servers have sent to this client during the steps.
    pub(super) fn replies_to(&self, client: &str) -> usize {
        lock(&self.traffic).replies.get(client).copied().unwrap_or(0)
    }

    pub(super) fn happened(&self) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(|fault| fault.armed.times_seen() > 0)
    }

    /// The messages that followed the last disturbance of the case.
    pub(super) fn messages_after(&self, case: &Case) -> Vec<Recorded> {
        let traffic = lock(&self.traffic);
        let is_disturbed = |message: &Recorded| case.faults.iter().any(|(at, _)| *at == message.position);
        traffic.messages.rsplit(is_disturbed).next().unwrap_or_default().to_vec()
    }
}

/// Keeps the ports of these proxies reserved until their client has ended. A client that still has something to undo
/// reconnects after its run, and must not reach the next user of a port.
pub(super) fn reserve_ports(proxies: &[Proxy], client: &Arc<dyn Backend>) {
    let ports = proxies.iter().map(Proxy::reserve_port).collect::<Vec<_>>();
    let client = Arc::downgrade(client);
    tokio::spawn(async move {
        while client.strong_count() > 0 {
            sleep(Duration::from_millis(500)).await;
        }
        // For the backend's own tasks.
        sleep(Duration::from_secs(3)).await;
        drop(ports);
    });
}

/// Sends new connections to these servers. Open ones stay where they are.
pub(super) fn route(proxies: &[Proxy], servers: &[SocketAddr]) {
    for (proxy, server) in proxies.iter().zip(servers).filter(|(proxy, server)| proxy.server() != **server) {
        proxy.set_server(*server);
    }
}

fn arm(
    proxy: &Proxy,
    message: Request,
    is_push: bool,
    how: &Disturbance,
    kind: Kind,
    scripts: &Scripts,
) -> io::Result<Armed> {
    use Disturbance::{Cancel, Cut, Error, Event, Late, Lost, Outage, Pause, Refused, ReplyLate, ReplyLost, Torn};

    let impossible = || io::Error::new(io::ErrorKind::InvalidInput, format!("`{how}` cannot happen to this message"));
    Ok(match (is_push, how) {
        (true, Lost) => proxy.when_pushed(message).discard(),
        (true, Cut) => proxy.when_pushed(message).lose(),
        (true, Late(_) | Cancel | Event(_)) => proxy.when_pushed(message).hold(),
        (true, Torn) => proxy.when_pushed(message).tear(),
        (true, _) => return Err(impossible()),
        (_, Lost | Late(_) | Cancel | Event(_)) => proxy.when(message).hold_request(),
        (_, Cut) => proxy.when(message).cut(),
        (_, ReplyLost) => proxy.when(message).lose_reply(),
        (_, ReplyLate(_)) => proxy.when(message).hold_reply(),
        (_, Refused(command)) => proxy.when(message).refuse(Refusal::InScript(command.clone(), scripts.clone())),
        (_, Torn) => proxy.when(message).tear_reply(),
        (_, Pause) => proxy.when(message).every_time().hold_request(),
        (_, Outage) => proxy.when(message).every_time().cut(),
        (_, Error(error)) if error == Refusal::FULL => {
            proxy.when(message).refuse(Refusal::full(kind).ok_or_else(impossible)?)
        }
        (_, Error(error)) => {
            let (_, refusal) =
                Refusal::transient(kind).iter().find(|(name, _)| name == error).ok_or_else(impossible)?;
            proxy.when(message).refuse(refusal.clone())
        }
    })
}

/// A request or a push of a run.
#[derive(Clone, Debug)]
pub(super) struct Recorded {
    pub(super) position: Position,
    step: usize,
    is_essential: bool,
    words: Vec<Bytes>,
}

impl Recorded {
    /// All that can happen to this message in this plot.
    pub(super) fn disturbances(&self, plot: &Plot, target: &dyn Target, scripts: &Scripts) -> Vec<Disturbance> {
        let mut all = vec![Disturbance::Lost, Disturbance::Cut, Disturbance::Torn, Disturbance::Cancel];
        all.extend((self.step..=plot.steps.len()).map(Disturbance::Late));
        all.extend(target.events().iter().map(|&event| Disturbance::Event(event.to_owned())));
        if self.position.command != Position::PUSH {
            all.extend([Disturbance::ReplyLost, Disturbance::ReplyLate(self.step)]);
            all.extend(scripts.commands(&self.words).into_iter().map(Disturbance::Refused));
            if Refusal::applies_to(&self.words[0]) {
                let errors = Refusal::transient(target.protocol().kind()).iter();
                all.extend(errors.map(|&(name, _)| Disturbance::Error(name.to_owned())));
            }
        }
        if self.is_essential {
            all.extend([Disturbance::Pause, Disturbance::Outage]);
            // Only a candidate waits for room.
            if plot.has_election() && Refusal::full(target.protocol().kind()).is_some() {
                all.push(Disturbance::Error(Refusal::FULL.to_owned()));
            }
        }
        all
    }
}

struct Traffic {
    kind: Kind,
    timeline: Timeline,
    step: Option<usize>,
    messages: Vec<Recorded>,
    replies: BTreeMap<&'static str, usize>,
    /// When a server sent the last message, unless a client has sent one since.
    last: Option<Moment>,
}

impl Traffic {
    /// Notes a message, and returns its positions if it has any: that by its command, and one from each step so far.
    fn record(&mut self, client: &'static str, server: usize, message: &Message) -> Option<Vec<Position>> {
        let step = self.step?;
        let (arrow, command, words) = match message {
            Message::Request(words) => {
                self.last = None;
                ("->", readable(words.get(..1)?, 40).replace(|letter: char| !letter.is_alphanumeric(), "_"), words)
            }
            Message::Push(words) => ("<-", Position::PUSH.to_owned(), words),
            Message::Reply { reply, .. } => {
                self.last = Some(Moment::now());
                *self.replies.entry(client).or_default() += 1;
                self.timeline.note(client, format_args!("  <- {server}  {}", readable(slice::from_ref(reply), 90)));
                return None;
            }
            Message::Fault(what) => {
                self.timeline.note(client, format_args!("  !! {server}  the network {what}"));
                return None;
            }
        };
        let is_same = |other: &&Recorded| other.position.client == client && other.position.command == command;
        let position = Position { client, number: self.messages.iter().filter(is_same).count() + 1, command };
        self.timeline.note(client, format_args!("  {arrow} {server}  {position} {}", readable(words.get(1..)?, 8)));
        // Copied, because a slice would keep the whole receive buffer alive.
        let words = words.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        let is_essential = position.is_essential(self.kind);
        self.messages.push(Recorded { position: position.clone(), step, is_essential, words });
        let is_counted = |other: &&Recorded| other.position.client == client && other.is_essential;
        let mut positions = Vec::new();
        if is_essential {
            let steps: Vec<_> = self.messages.iter().filter(is_counted).map(|other| other.step).collect();
            let count_from = |first| steps.iter().filter(|step| **step >= first).count();
            positions.extend((1..=step).map(|first| Position::from_step(client, first, count_from(first))));
        }
        positions.push(position);
        Some(positions)
    }
}
