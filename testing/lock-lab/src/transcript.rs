//! Records a play of a scenario: the messages on the wire, what the lab does, and what the store says about the lock.

use std::fmt;
use std::sync::{Arc, Mutex};

use lock_testkit::fault::{Message, Proxy};
use tracing::field::{Field, Visit};
use tracing::instrument::WithSubscriber;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Subscriber;
use tracing::{Event, Metadata};

use crate::mutex::lock;
use crate::observer::{Clock, Observations, Observer};
use crate::strategy::kind::Kind;

/// The `tracing` target of the lab's actions. The test kit logs its own actions to `lock_testkit::act`.
const TARGET: &str = "lock_lab::act";

/// Logs what the lab does to everything, such as a step of all clocks.
pub(crate) fn log_action(what: &str) {
    tracing::info!(target: TARGET, "{what}");
}

/// Logs what the lab does to a client or its process.
pub(crate) fn log_action_on(client: &str, what: &str) {
    tracing::info!(target: TARGET, client, "{what}");
}

/// Logs what the lab does to the store without the test kit.
pub(crate) fn log_action_on_store(what: &str) {
    tracing::info!(target: TARGET, store = true, "{what}");
}

/// The record of one play. Clones share it.
#[derive(Clone)]
pub(crate) struct Transcript {
    clock: Clock,
    log: Arc<Mutex<Log>>,
    observer: Arc<Observer>,
}

/// What was recorded. The messages and the actions are in no particular order.
#[derive(Default)]
pub(crate) struct Log {
    /// When the play began, after its preparation.
    pub(crate) begun_ns: u64,
    pub(crate) messages: Vec<WireMessage>,
    pub(crate) actions: Vec<Action>,
    /// The ports of the servers, in the order in which clients connected to them.
    pub(crate) servers: Vec<u16>,
    pub(crate) observations: Observations,
}

/// A message between a client and one of its servers.
pub(crate) struct WireMessage {
    pub(crate) t_ns: u64,
    pub(crate) client: String,
    /// The server's port. None if it is not a server of the store.
    pub(crate) port: Option<u16>,
    pub(crate) message: Message,
}

/// An action of the lab.
pub(crate) struct Action {
    pub(crate) t_ns: u64,
    pub(crate) affects: Affected,
    pub(crate) what: String,
}

/// What an action affects.
#[derive(Default)]
pub(crate) enum Affected {
    #[default]
    Everything,
    Client(String),
    Store,
    /// The server at this port.
    Server(u16),
}

impl Transcript {
    /// Starts to record a play with a strategy of this kind. `key` is the name of its lock.
    pub(crate) fn start(clock: impl Fn() -> u64 + Send + Sync + 'static, kind: Kind, key: &str) -> Self {
        let clock: Clock = Arc::new(clock);
        let observer = Arc::new(Observer::new(Arc::clone(&clock), kind, key));
        Self { clock, log: Arc::default(), observer }
    }

    /// Records what the lab does to servers, clients and clocks while `play` runs. The actions belong to this play even
    /// if another one runs at the same time, because only this future logs to this transcript.
    pub(crate) fn with_actions<F: Future>(&self, play: F) -> impl Future<Output = F::Output> {
        play.with_subscriber(ActionRecorder(self.clone()))
    }

    /// Marks the beginning of the play. What happened before only prepared the scenario.
    pub(crate) fn begin(&self) {
        lock(&self.log).begun_ns = (self.clock)();
    }

    /// Starts to record what passes through a client's proxies, and what their servers say about the lock. `urls` are
    /// the addresses of the servers. The play begins with the first client.
    pub(crate) fn record(&self, client: &str, proxies: &[Proxy], urls: &[String]) {
        let wake_ups = self.observer.observe(urls);
        let mut log = lock(&self.log);
        if log.begun_ns == 0 {
            log.begun_ns = (self.clock)();
        }
        let ports: Vec<_> = proxies.iter().map(|proxy| proxy.server().port()).collect();
        for port in &ports {
            if !log.servers.contains(port) {
                log.servers.push(*port);
            }
        }
        drop(log);
        for ((proxy, port), wake_up) in proxies.iter().zip(ports).zip(wake_ups) {
            let (transcript, client) = (self.clone(), client.to_owned());
            proxy.on_message(move |message| {
                transcript.add(&client, Some(port), message);
                match message {
                    Message::Request(words) => transcript.observer.learn_from(words),
                    // The store may have changed the entry.
                    _ => wake_up.notify_one(),
                }
            });
        }
    }

    /// Starts to record what passes between a client and the resource that the lock protects.
    pub(crate) fn record_resource(&self, client: &str, proxy: &Proxy) {
        let (transcript, client) = (self.clone(), client.to_owned());
        proxy.on_message(move |message| transcript.add(&client, None, message));
    }

    fn add(&self, client: &str, port: Option<u16>, message: &Message) {
        let (t_ns, client, message) = ((self.clock)(), client.to_owned(), message.clone());
        lock(&self.log).messages.push(WireMessage { t_ns, client, port, message });
    }

    /// Ends the recording, and returns it.
    pub(crate) async fn finish(self) -> Log {
        let observations = self.observer.finish().await;
        Log { observations, ..std::mem::take(&mut *lock(&self.log)) }
    }
}

/// Records the actions of the lab and of the test kit, which both log them with `tracing`.
struct ActionRecorder(Transcript);

impl Subscriber for ActionRecorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        [TARGET, "lock_testkit::act"].contains(&metadata.target())
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = ActionFields::default();
        event.record(&mut fields);
        let action = Action { t_ns: (self.0.clock)(), affects: fields.affects, what: fields.what };
        lock(&self.0.log).actions.push(action);
    }

    // These targets have no spans.
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[derive(Default)]
struct ActionFields {
    affects: Affected,
    what: String,
}

impl Visit for ActionFields {
    fn record_u64(&mut self, field: &Field, value: u64) {
        if let ("port", Ok(port)) = (field.name(), u16::try_from(value)) {
            self.affects = Affected::Server(port);
        }
    }

    fn record_bool(&mut self, field: &Field, _: bool) {
        if field.name() == "store" {
            self.affects = Affected::Store;
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "client" {
            self.affects = Affected::Client(value.to_owned());
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.what = format!("{value:?}");
        }
    }
}
