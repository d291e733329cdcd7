//! Redis Cluster: finds the node that has a key (redis.io, "Redis cluster specification").
//!
//! The cluster connection of the redis crate is not used, for three reasons:
//!
//! - It sends a request again after a lost connection. A release whose reply was lost would then answer "not held".
//! - It shares a connection between requests and sharded subscriptions. It can take the message that a slot has moved
//!   for the reply to a request, and every later reply then belongs to another request. (Before 1.8.2 it always does,
//!   since then only while it subscribes or unsubscribes.)
//! - While it reads the slots again, one silent node delays the requests to all nodes.
//!
//! While a slot migrates, the server rejects a script unless all its keys are on one node. Acquisitions and renewals
//! then fail with `Unavailable` and are retried. This also affects a free lock whose fence still exists. Renewals are
//! sent separately, so a node that is down does not fail the renewals on other nodes.

mod catch_up;
mod probes;
mod slots;
mod topology;
pub(super) mod watch;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{self, StreamExt};
use lock_core::Moment;
use lock_core::backend::DoubtSignal;
use lock_core::backend::wait::Turn;
use redis::{Client, Cmd, ConnectionInfo, FromRedisValue, Pipeline, RedisResult, ServerError, Value};

use self::slots::{Slots, master_in, slot_of};
use self::topology::Topology;
use self::watch::Watch;
use crate::connection::options::ConnectionOptions;
use crate::connection::subscriptions::{PubSubNode, PubSubReply, Subscriptions};
use crate::connection::transport::dedicated::{DedicatedSocket, Purpose};
use crate::connection::transport::durability::Durability;
use crate::connection::transport::failovers::{self, Failovers};
use crate::connection::transport::multiplexed::Multiplexed;
use crate::connection::transport::reconnector::Server;
use crate::error::{Cause, Failure, server_code};
use crate::wire::address::{Address, client_at};
use crate::wire::pubsub_command::{ChannelKind, PubSubCommand};
use crate::wire::request::{Request, typed};
use crate::wire::slot::slot;

/// How many nodes one request may be sent to. One redirect is normal, and a second one happens while nodes disagree.
const MAX_NODES_PER_REQUEST: usize = 4;

/// How many masters are asked at once, to find one that answers.
const MASTERS_AT_ONCE: usize = 3;

/// The masters of a cluster, and our connections to them.
pub(crate) struct Cluster {
    /// The nodes that are asked for the slots at first. Later they are asked together with the known nodes.
    seeds: Vec<Address>,
    /// The connection settings for every node.
    settings: ConnectionInfo,
    options: ConnectionOptions,
    subscriptions: Arc<Subscriptions>,
    /// Whether the servers support sharded channels, which belong to slots (Redis 7.0).
    sharded: AtomicBool,
    topology: Mutex<Topology>,
    /// Held by the request that reads the slots; the others wait for it.
    reading_slots: Turn,
    /// The same for the request that catches up after a pause.
    catching_up: Turn,
    /// Notified when a slow master has confirmed the slots.
    confirmed: Notify,
    watch: Watch,
    pub(super) failovers: Failovers,
    pub(super) doubt: DoubtSignal,
}

struct Node {
    requests: Arc<Multiplexed>,
    /// A second connection, because the server sends a message when a slot and its channels have moved. The redis
    /// crate can mistake that message for the reply to a request.
    pushes: Multiplexed,
}

/// What a node has answered to a command.
struct Reply {
    value: Value,
    address: Address,
    sent_at: Moment,
}

impl Cluster {
    pub(crate) fn new(
        seeds: &[ConnectionInfo],
        options: &ConnectionOptions,
        subscriptions: Arc<Subscriptions>,
    ) -> Option<Self> {
        let addresses = seeds.iter().map(|seed| Address::of(seed.addr())).collect::<Option<Vec<_>>>()?;
        Some(Self {
            seeds: addresses,
            settings: seeds.first()?.clone(),
            options: options.clone(),
            subscriptions,
            sharded: AtomicBool::new(false),
            topology: Mutex::default(),
            reading_slots: Turn::default(),
            catching_up: Turn::default(),
            confirmed: Notify::new(),
            watch: Watch::new(),
            failovers: Failovers::default(),
            doubt: DoubtSignal::new(),
        })
    }

    /// Reads the slots within the connect timeout. If that is slow, this also connects to the masters, because the
    /// constructor's tests have only the request timeout, which would be too short for a login.
    pub(crate) async fn open(&self) -> Result<(), Failure> {
        let slow_after = Moment::now().saturating_add(self.options.request_limit / 4);
        self.read_slots(self.options.login_timeout()).await?;
        if Moment::now() > slow_after {
            let nodes = self.known_masters().iter().map(|master| self.node(master)).collect::<Result<Vec<_>, _>>()?;
            let connections = nodes.iter().flat_map(|node| [&*node.requests, &node.pushes]);
            let _reported_by_the_first_request = join_all(connections.map(Multiplexed::ensure_open)).await;
        }
        if self.topology().answering.is_none() {
            self.find_answering().await;
        }
        self.watch.note_current();
        Ok(())
    }

    /// Asks the masters until one answers. If none does, the next request reports why.
    pub(crate) async fn find_answering(&self) {
        let masters = self.known_masters();
        let limit = self.options.request_limit;
        let questions: Vec<_> = masters.iter().map(|master| self.ask_for_slots(master, limit)).collect();
        let mut answers = stream::iter(questions).buffer_unordered(MASTERS_AT_ONCE);
        while let Some(Err(_)) = answers.next().await {}
    }

    /// Whether `key` is on the master that has last answered a question about the slots.
    pub(crate) fn has_answered_for(&self, key: &str) -> bool {
        let topology = self.topology();
        master_in(&topology.masters, slot(key)) == topology.answering.as_ref()
    }

    pub(crate) fn is_sharded(&self) -> bool {
        self.sharded.load(Ordering::Relaxed)
    }

    /// The request timeout of the slowest node, if it has grown.
    pub(crate) fn grown_timeout(&self) -> Option<Duration> {
        self.topology().nodes.values().filter_map(|node| node.requests.limit().grown()).max()
    }

    pub(crate) fn set_sharded(&self, sharded: bool) {
        self.sharded.store(sharded, Ordering::Relaxed);
    }

    pub(crate) fn send<'a>(&'a self, request: Request<'a>) -> BoxFuture<'a, Result<Value, Failure>> {
        Box::pin(async move {
            match request {
                Request::One(command) => self.command(command, slot_of(command)).await,
                Request::Many(pipeline) => self.pipeline(pipeline).await,
            }
        })
    }

    /// Sends each command to the node of its key, all at once. A pipeline can go to one node only, and a script to one
    /// slot.
    pub(crate) async fn send_each<T: FromRedisValue>(&self, commands: &[Cmd]) -> Vec<Result<T, Failure>> {
        let answers = join_all(commands.iter().map(|command| self.command(command, slot_of(command)))).await;
        answers.into_iter().map(typed).collect()
    }

    /// Sends each command to the node of its key. Commands without a key go to the node of the first key.
    async fn pipeline(&self, pipeline: &Pipeline) -> Result<Value, Failure> {
        let first = pipeline.cmd_iter().find_map(slot_of);
        let answers = pipeline.cmd_iter().map(|command| self.command(command, slot_of(command).or(first)));
        let answers = join_all(answers).await.into_iter().map(|answer| match answer {
            Err(Failure { cause: Cause::Redis(error), .. }) if error.code().is_some() => {
                Ok(Value::ServerError(ServerError::try_from(error)?))
            }
            answer => answer,
        });
        answers.collect::<Result<_, _>>().map(Value::Array)
    }

    async fn command(&self, command: &Cmd, slot: Option<u16>) -> Result<Value, Failure> {
        let Reply { value, address, sent_at } = self.with_catch_up(slot, self.follow_redirects(command, slot)).await?;
        if slot.is_some_and(|slot| self.is_replaced(&address, slot, sent_at)) {
            return Err(failovers::replaced().at(&address.to_string().into()));
        }
        Ok(value)
    }

    async fn follow_redirects(&self, command: &Cmd, slot: Option<u16>) -> Result<Reply, Failure> {
        let until = Moment::now().saturating_add(self.options.request_limit);
        let mut address = self.master_of(slot).await?;
        let mut is_after_ask = false;
        for _ in 0..MAX_NODES_PER_REQUEST {
            let node = self.node(&address)?;
            let sent_at = Moment::now();
            let answer = if is_after_ask {
                node.ask(command, until.remaining()).await
            } else {
                node.requests.send(Request::One(command), until.remaining()).await
            };
            match answer {
                Err(Failure { cause: Cause::Redis(error), .. }) if error.redirect_node().is_some() => {
                    is_after_ask = server_code(&error) == Some("ASK");
                    if !is_after_ask {
                        self.suspect(&address);
                    }
                    let redirected = address.redirected(&error).map(|address| self.options.reachable(address));
                    address = redirected.ok_or_else(|| Failure::from(error).at(&address.to_string().into()))?;
                    self.note_redirect(&address);
                    // This node may have been promoted, and its grant arrives before the slots show that.
                    if let Some(slot) = slot.filter(|_| !is_after_ask && !self.topology().has_master(&address)) {
                        self.failovers.note(slot..=slot);
                    }
                }
                Err(failure) => {
                    let is_timeout = matches!(failure.cause, Cause::Timeout(_));
                    // A timeout in a slow cluster does not make the node suspect, because reading the slots would delay
                    // the next request. `watch::run` still detects a failover.
                    if failure.suggests_failover() && !(is_timeout && self.grown_timeout().is_some()) {
                        self.suspect(&address);
                    }
                    // The node had only the rest of the request timeout, but the error names the whole timeout.
                    return Err(if is_timeout {
                        failure.with_cause(Cause::Timeout(self.options.request_limit))
                    } else {
                        failure
                    });
                }
                Ok(value) => return Ok(Reply { value, address, sent_at }),
            }
        }
        let message = format!("{address} and other nodes disagree on slot {}", slot.unwrap_or_default());
        Err(Cause::Master(message).into())
    }

    /// Whether the node at `address` has been replaced as the master of `slot` since a request was sent to it.
    fn is_replaced(&self, address: &Address, slot: u16, sent_at: Moment) -> bool {
        self.failovers.since(sent_at, slot).is_some() && self.topology().former.contains(address)
    }

    /// The end of the lock delay on the master of `slot`. Fails if that is about to evict keys.
    pub(crate) async fn lock_delay(&self, slot: u16) -> Result<Option<Moment>, Failure> {
        let node = {
            let topology = self.topology();
            master_in(&topology.masters, slot).and_then(|master| topology.nodes.get(master)).cloned()
        };
        if let Some(node) = node { node.requests.lock_delay().await } else { Ok(None) }
    }

    /// A dedicated connection to the node that has `key`.
    pub(crate) async fn dedicated(&self, key: &str, purpose: Purpose) -> Result<DedicatedSocket, Failure> {
        self.catch_up().await?;
        let address = self.master_of(Some(slot(key))).await?;
        DedicatedSocket::take(&self.node(&address)?.requests, purpose, self.options.request_limit).await.inspect_err(
            |failure| {
                if failure.suggests_failover() {
                    self.suspect(&address);
                }
            },
        )
    }

    /// Notes that the node of `key` may no longer be its master, if the failure suggests it.
    pub(crate) fn failed(&self, key: &str, failure: &Failure) {
        if failure.suggests_failover()
            && let Some(address) = self.known_master(Some(slot(key)))
        {
            self.suspect(&address);
        }
    }

    /// Reads the slots and returns all masters, for a command that every master must get.
    pub(crate) async fn masters(&self) -> Result<Vec<Address>, Failure> {
        self.catch_up().await?;
        self.read_slots(self.options.request_limit / 2).await?;
        Ok(self.known_masters().into_iter().collect())
    }

    pub(crate) async fn send_to<T: FromRedisValue + Send>(
        &self,
        address: &Address,
        command: &Cmd,
    ) -> Result<T, Failure> {
        typed(self.node(address)?.requests.send(Request::One(command), self.options.request_limit).await)
    }

    /// The node that sends the messages of `channel`, if it is known.
    pub(crate) fn pubsub_node(&self, channel: &str) -> Option<Address> {
        self.known_master(Some(slot(channel)))
    }

    pub(crate) async fn find_pubsub_node(&self, channel: &str) -> Result<(), Failure> {
        self.master_of(Some(slot(channel))).await.map(drop)
    }

    pub(crate) async fn send_pubsub(
        &self,
        node: &PubSubNode,
        command: PubSubCommand,
        channels: &[Arc<str>],
    ) -> Result<Option<PubSubReply>, Failure> {
        let PubSubNode::At(address) = node else { return Ok(None) };
        // The connections to a former master are closed.
        if command == PubSubCommand::Unsubscribe && !self.topology().nodes.contains_key(address) {
            return Ok(None);
        }
        let node = self.node(address)?;
        let kind = if self.is_sharded() { ChannelKind::Sharded } else { ChannelKind::Plain };
        let answer = node.pushes.send_pubsub(command, channels, kind, self.options.request_limit).await;
        let suggests_failover = match &answer {
            Ok(Some(answered)) => {
                answered.outcomes.iter().flat_map(|outcome| outcome.as_ref().err()).any(Failure::suggests_failover)
            }
            Ok(None) => false,
            Err(failure) => failure.suggests_failover() || matches!(failure.cause, Cause::Master(_)),
        };
        if suggests_failover {
            self.suspect(address);
        }
        answer
    }

    fn node(&self, address: &Address) -> Result<Arc<Node>, Failure> {
        let mut topology = self.topology();
        if let Some(node) = topology.nodes.get(address) {
            return Ok(Arc::clone(node));
        }
        let client = client_at(&self.settings, address)?;
        let multiplexed = |client: Client, subscriptions, doubt| {
            let durability = Durability::of_node(&self.options, doubt);
            Multiplexed::new(Server::At(client), &self.options, subscriptions, durability).with_any_role()
        };
        let node = Arc::new(Node {
            requests: Arc::new(multiplexed(client.clone(), Arc::default(), self.doubt.clone())),
            pushes: multiplexed(client, Arc::clone(&self.subscriptions), DoubtSignal::new()),
        });
        node.choose_marker(address, &topology.masters);
        topology.nodes.insert(address.clone(), Arc::clone(&node));
        Ok(node)
    }

    fn topology(&self) -> MutexGuard<'_, Topology> {
        self.topology.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Gives a master the first marker that lies in its slots, so that all clients choose the same one. The marker is
    /// the fence of a test lock that is never taken.
    fn choose_marker(&self, address: &Address, masters: &[Slots]) {
        const CANDIDATES: u32 = 100_000;

        if masters.iter().any(|slots| slots.master == *address) {
            let mut keys = (0..CANDIDATES).map(|number| format!("hasp-fence:{{hasp-probe-{number}}}"));
            let key = keys.find(|key| master_in(masters, slot(key)) == Some(address));
            key.iter().for_each(|key| self.requests.reconnector.durability.set_marker(key));
        }
    }

    /// Sends a request for a slot that is being moved to this node.
    async fn ask(&self, command: &Cmd, limit: Duration) -> Result<Value, Failure> {
        let mut pipeline = Pipeline::with_capacity(2);
        pipeline.cmd("ASKING").add_command(command.clone()).ignore_errors();
        let (_, answer): (Value, RedisResult<Value>) =
            typed(self.requests.send(Request::Many(&pipeline), limit).await)?;
        Ok(answer?)
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("seeds", &self.seeds).field("masters", &self.topology().masters).finish()
    }
}
