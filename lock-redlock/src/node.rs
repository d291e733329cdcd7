//! One Redis node, and the requests that it gets.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join3;
use lock_core::backend::DoubtSignal;
use lock_core::{Effect, Error, ErrorKind, FencingToken, Moment, Release, Result};
use lock_redis::{Call, Channel, Connection, ConnectionOptions, Identity, Listener, Script, SetIfAbsent, Ttl};
use tokio::time::timeout;

use crate::entry::{Entry, Names, channel_of};
use crate::force::Target;
use crate::latency::{Latency, Speed};
use crate::mint::Reading;
use crate::reply::{NodeView, Vote, parse_fence, parse_vote, positive};
use crate::scripts;
use crate::server_map::{Assignment, ServerMap};

/// The argument with which `release.lua` deletes the claim's vote, whichever round it comes from.
const ANY_ROUND: &str = "";

/// One node. A node that is down when the program starts is connected on first use.
pub(crate) struct Node {
    /// The node's name in errors.
    pub(crate) name: Arc<str>,
    source: Source,
    opened: OnceLock<Connection>,
    /// Held by the task that opens the connection.
    opening: tokio::sync::Mutex<()>,
    /// Set when all permissions have been checked.
    capabilities: OnceLock<Capabilities>,
    server_map: Arc<ServerMap>,
    /// The signal that all nodes share.
    doubt: DoubtSignal,
    /// The node's index in the list of nodes.
    index: usize,
    pub(crate) latency: Latency,
}

/// What the server of a node supports, and what the user may do there.
struct Capabilities {
    /// The user's permissions for the channels.
    channel: Channel,
    /// The scripts that run in batches. Votes are not batched, because a release could then overtake its vote.
    renew: Script,
    release: Script,
}

enum Source {
    Given(Connection),
    At(String, ConnectionOptions),
}

/// The request for a vote, which all nodes share.
#[derive(Debug)]
pub(crate) struct Ballot {
    entry: Arc<Entry>,
    round: String,
    pub(crate) ttl: Ttl,
    /// The request for a vote without a fence.
    set: Option<SetIfAbsent>,
    /// Whether a node votes although it is about to evict keys.
    pub(crate) is_after_work: bool,
}

impl Ballot {
    pub(crate) fn new(entry: &Arc<Entry>, round: u64, ttl: &Ttl) -> Self {
        let round = round.to_string();
        let set = entry.names.fence.is_none().then(|| SetIfAbsent::new(&entry.names.lock, &entry.value(&round), ttl));
        Self { entry: Arc::clone(entry), round, ttl: ttl.clone(), set, is_after_work: false }
    }
}

/// What distinguishes a grant from the other attempts of its claim; see `grant.lua`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GrantId {
    /// The number of the round that won the lock.
    pub(crate) round: u64,
    pub(crate) token: Option<FencingToken>,
}

impl GrantId {
    /// The round and the token for a script. A grant without a token sends the maximum, which no stored token exceeds.
    fn args(self) -> [String; 2] {
        [self.round, self.token.map_or(u64::MAX, FencingToken::value)].map(|number| number.to_string())
    }
}

/// The renewal of one vote.
#[derive(Clone, Debug)]
pub(crate) struct VoteRenewal {
    pub(crate) entry: Arc<Entry>,
    pub(crate) grant: GrantId,
    pub(crate) ttl: Ttl,
    /// Whether this is the last renewal of the grant, which may shorten the ttl.
    pub(crate) last: bool,
}

impl AsRef<Self> for VoteRenewal {
    fn as_ref(&self) -> &Self {
        self
    }
}

/// Owns the texts that one call of `renew.lua` borrows.
struct RenewalInput<'a> {
    renewal: &'a VoteRenewal,
    keys: Vec<&'a str>,
    won: String,
    token: String,
}

impl<'a> RenewalInput<'a> {
    fn new(renewal: &'a VoteRenewal) -> Self {
        let [won, token] = renewal.grant.args();
        Self { renewal, keys: renewal.entry.names.all(), won, token }
    }

    fn args(&self) -> [&str; 6] {
        let VoteRenewal { entry, ttl, last, .. } = self.renewal;
        let is_last = if *last { "1" } else { "0" };
        [&entry.claim, &ttl.millis, &ttl.fence_millis, &self.won, is_last, &self.token]
    }
}

/// Whether the undo of a vote wakes the waiters. It must if they may have mistaken its claim for the holder.
#[derive(Clone, Copy)]
pub(crate) enum Waiters {
    Wake,
    LeaveAsleep,
}

impl Node {
    pub(crate) fn at(url: &str, mut options: ConnectionOptions) -> Result<Self> {
        options.marker = "hasp-redlock-fence:data-loss";
        Ok(Self::new(Connection::server_at(url)?, Source::At(url.to_owned(), options)))
    }

    pub(crate) fn from_connection(connection: Connection) -> Self {
        Self::new(connection.server(), Source::Given(connection))
    }

    fn new(name: Arc<str>, source: Source) -> Self {
        let opened = OnceLock::new();
        let opening = tokio::sync::Mutex::default();
        let capabilities = OnceLock::new();
        Self {
            name,
            source,
            opened,
            opening,
            capabilities,
            server_map: Arc::default(),
            doubt: DoubtSignal::new(),
            index: 0,
            latency: Latency::new(),
        }
    }

    /// Makes this the node with `index` among those that share `server_map` and `doubt`.
    pub(crate) fn among(self, server_map: &Arc<ServerMap>, doubt: &DoubtSignal, index: usize) -> Self {
        Self { server_map: Arc::clone(server_map), doubt: doubt.clone(), index, ..self }
    }

    pub(crate) fn speed(&self) -> Speed {
        self.latency.speed(self.known_connection().and_then(Connection::grown_request_limit))
    }

    /// The connection, unless it has never been opened.
    fn known_connection(&self) -> Option<&Connection> {
        match &self.source {
            Source::Given(connection) => Some(connection),
            Source::At(..) => self.opened.get(),
        }
    }

    /// Connects if necessary. Fails if another node is connected to the same server, which would then have two votes.
    /// No request about a lock has been sent at that point.
    pub(crate) async fn connection(&self) -> Result<&Connection> {
        self.identified().await.map(|(connection, _)| connection)
    }

    /// The connection and the identity of its server. No task relies on another task to connect, because the other
    /// task's runtime may have stopped.
    async fn identified(&self) -> Result<(&Connection, Arc<Identity>)> {
        let connection = match &self.source {
            Source::Given(connection) => connection,
            Source::At(url, options) => match self.opened.get() {
                Some(connection) => connection,
                // Boxed, here and below, to keep the future of every request small.
                None => Box::pin(self.open_for_request(url, options)).await?,
            },
        };
        if self.capabilities.get().is_none() {
            let capabilities = Box::pin(check_permissions(connection, &self.server_map.prefix)).await?;
            connection.doubt_signal().into_iter().for_each(|signal| self.doubt.follow(signal));
            self.capabilities.get_or_init(|| capabilities);
        }
        let identity = connection.identity().await?;
        self.check_distinct(connection, &identity).await?;
        Ok((connection, identity))
    }

    /// Fails if the server belongs to another node.
    async fn check_distinct(&self, connection: &Connection, identity: &Arc<Identity>) -> Result<()> {
        let other = match self.server_map.assign(self.index, &self.name, identity) {
            Assignment::Own => return Ok(()),
            Assignment::Taken(other) => other,
            Assignment::NeedsMark => match Box::pin(self.server_map.mark(self.index, connection, identity)).await? {
                Some(other) => other,
                None => return Ok(()),
            },
        };
        connection.reconnect();
        let message = format!("{} is the same server as {other}, and each server has one vote", self.name);
        Err(Error::new(ErrorKind::InvalidInput, Effect::None, "redis", "connect", message)
            .with_advice("list each server once"))
    }

    /// Opens the connection unless the program has passed one, and sends no request about a lock.
    pub(crate) async fn log_in(&self) -> Result<()> {
        match &self.source {
            Source::Given(_) => Ok(()),
            Source::At(url, options) => self.open(url, options).await.map(drop),
        }
    }

    /// Opens the connection. If the login outlasts the request timeout, this request fails, but later requests can use
    /// the connection.
    async fn open_for_request(&self, url: &str, options: &ConnectionOptions) -> Result<&Connection> {
        let late_at = Moment::now().saturating_add(options.request_limit);
        let connection = self.open(url, options).await?;
        if Moment::now() < late_at { Ok(connection) } else { Err(self.login_timed_out(options.request_limit)) }
    }

    /// Opens the connection. One task at a time may use the whole connect timeout. Any other task waits for that task
    /// for half of the request timeout, and then tries by itself for the other half.
    async fn open(&self, url: &str, options: &ConnectionOptions) -> Result<&Connection> {
        let max_wait = options.request_limit;
        let turn = timeout(max_wait / 2, self.opening.lock()).await;
        if let Some(connection) = self.opened.get() {
            return Ok(connection);
        }
        let connecting = Connection::connect_with(url, options.clone());
        let connection = if turn.is_ok() {
            connecting.await?
        } else {
            timeout(max_wait / 2, connecting).await.map_err(|_elapsed| self.login_timed_out(max_wait))??
        };
        Ok(self.opened.get_or_init(|| connection))
    }

    /// The error of a node that has not let the client log in within `max_wait`.
    pub(crate) fn login_timed_out(&self, max_wait: Duration) -> Error {
        let message = format!("{} did not answer within {max_wait:?}", self.name);
        Error::new(ErrorKind::Unavailable, Effect::None, "redis", "connect", message)
            .with_advice("check that it is up and reachable")
    }

    /// Fails if the connection has changed to another server since the request was sent. That server may belong to
    /// another node, which would then have two votes.
    async fn check_same(&self, connection: &Connection, asked: &Arc<Identity>) -> Result<()> {
        let answered = connection.identity().await.map_err(|error| error.with_effect(Effect::Unknown))?;
        if Arc::ptr_eq(asked, &answered) {
            return Ok(());
        }
        if asked.is_same_as(&answered) {
            // Without a run id, only the address is known to be the same.
            return self
                .check_distinct(connection, &answered)
                .await
                .map_err(|error| error.with_effect(Effect::Unknown));
        }
        let message = format!("the server behind {} changed during the request", self.name);
        Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, "redis", "connect", message).with_advice("try again"))
    }

    /// Asks for the node's vote. With fencing, a vote includes the fence and the node's clock.
    pub(crate) async fn acquire(&self, ballot: &Ballot) -> Result<Vote> {
        let (connection, asked) = self.identified().await?;
        // On a free lock this command does the same as the script, at a fraction of the cost. If the lock is taken, the
        // script finds out whether this claim holds it.
        let vote = match &ballot.set {
            Some(set) if connection.set_if_absent("acquire", set).await? => Ok(Reading::default()),
            // Boxed, to keep the future of a plain vote small.
            _ => Box::pin(self.vote_by_script(connection, ballot)).await?,
        };
        let Ok(reading) = vote else { return Ok(vote) };
        self.check_same(connection, &asked).await?;
        let delay_end = match connection.lock_delay(&ballot.entry.names.lock).await {
            Ok(delay_end) => delay_end,
            Err(_) if ballot.is_after_work => None,
            // The round undoes the vote of a node that may evict it.
            Err(refusal) => return Err(refusal.with_effect(Effect::Unknown)),
        };
        Ok(Ok(Reading { delay_end, ..reading }))
    }

    async fn vote_by_script(&self, connection: &Connection, ballot: &Ballot) -> Result<Vote> {
        let Ballot { entry, round, ttl, .. } = ballot;
        let keys = entry.names.all();
        let waiting = entry.names.channel();
        let count = self.capabilities().channel.count();
        let args = [&*entry.claim, round, &ttl.millis, &entry.label, waiting, count];
        let call = Call { keys: &keys, args: &args };
        let answer: (Vec<u64>, Option<Vec<u8>>) = connection.run_script("acquire", &scripts::ACQUIRE, &call).await?;
        let (numbers, holder) = &answer;
        parse_vote(numbers, holder.as_deref()).ok_or_else(|| {
            let message = format!("a script on {} returned {answer:?}", self.name);
            Error::new(ErrorKind::Backend, Effect::Unknown, "redis", "acquire", message)
                .with_advice("this is a bug in lock-redlock, report it")
        })
    }

    /// Stores `token` for a ballot that has won. Returns `None` if the node refuses.
    pub(crate) async fn mint(&self, ballot: &Ballot, token: u64) -> Result<Option<()>> {
        let Ballot { entry, round, ttl, .. } = ballot;
        let keys = entry.names.all();
        let token = token.to_string();
        let call = Call { keys: &keys, args: &[&entry.claim, &token, &ttl.fence_millis, round] };
        let (connection, asked) = self.identified().await?;
        let answer = connection.run_script("acquire", &scripts::MINT, &call).await?;
        self.check_same(connection, &asked).await?;
        Ok(positive(answer).map(drop))
    }

    /// Renews a batch of locks. An item's result is the round of its vote, or `None` if the claim has none.
    pub(crate) async fn renew(&self, batch: &[impl AsRef<VoteRenewal> + Sync]) -> Vec<Result<Option<u64>>> {
        let (connection, asked) = match self.identified().await {
            Ok(identified) => identified,
            Err(error) => return vec![Err(error); batch.len()],
        };
        let inputs: Vec<_> = batch.iter().map(|renewal| RenewalInput::new(renewal.as_ref())).collect();
        let args: Vec<_> = inputs.iter().map(RenewalInput::args).collect();
        let calls: Vec<_> = inputs.iter().zip(&args).map(|(input, args)| Call { keys: &input.keys, args }).collect();
        let answers = connection.run_script_for_each("renew", &self.capabilities().renew, &calls).await;
        if let Err(error) = self.check_same(connection, &asked).await {
            return vec![Err(error); batch.len()];
        }
        answers.into_iter().map(|answer| answer.map(positive)).collect()
    }

    /// Gives the claim a vote of `round` that lasts for `remaining`, if the lock is free, and stores its token. Returns
    /// the round of the claim's vote, or `None` if another claim has the lock.
    pub(crate) async fn restore(
        &self,
        entry: &Entry,
        round: u64,
        remaining: Duration,
        token: Option<(FencingToken, &Ttl)>,
    ) -> Result<Option<u64>> {
        let keys = entry.names.all();
        let round = round.to_string();
        let millis = remaining.as_millis().max(1).to_string();
        // Without fencing, the script reads neither of these.
        let (token, fence_millis) = token.map_or((0, ""), |(token, ttl)| (token.value(), &*ttl.fence_millis));
        let args = [&*entry.claim, &round, &millis, &entry.label, &token.to_string(), fence_millis];
        let call = Call { keys: &keys, args: &args };
        let (connection, asked) = self.identified().await?;
        let answer = connection.run_script("renew", &scripts::RESTORE, &call).await?;
        self.check_same(connection, &asked).await?;
        Ok(positive(answer))
    }

    /// The round of the claim's vote, or `None` if it has none. This changes nothing.
    pub(crate) async fn vote_of(&self, entry: &Entry) -> Result<Option<u64>> {
        let (connection, asked) = self.identified().await?;
        let seen = self.inspect(&entry.names).await?;
        self.check_same(connection, &asked).await?;
        Ok(seen.and_then(|seen| entry.round_in(&seen.value)))
    }

    /// Deletes the claim's vote, and wakes the waiters. Returns how many this node has woken, or `None` if there was no
    /// vote, or if the vote was not part of `grant`.
    pub(crate) async fn release(
        &self,
        entry: &Entry,
        grant: Option<GrantId>,
        operation: &'static str,
    ) -> Result<Option<u64>> {
        let (connection, channel) = self.publishing().await?;
        let claim = &*entry.claim;
        let waiting = channel.to_publish(entry.names.channel());
        let publish = channel.publish();
        let keys = entry.names.all();
        let grant = grant.map(GrantId::args);
        let call = match &grant {
            Some([won, token]) => Call { keys: &keys, args: &[claim, ANY_ROUND, waiting, publish, won, token] },
            None => Call { keys: &[&entry.names.lock], args: &[claim, ANY_ROUND, waiting, publish] },
        };
        let answer = self.delete(connection, operation, &self.capabilities().release, &call).await?;
        Ok(answer.map(|answer| Channel::waiters(connection, entry.names.channel(), answer)))
    }

    /// Deletes the claim's vote if it comes from `round` or an earlier round.
    pub(crate) async fn undo(&self, entry: &Entry, round: u64, waiters: Waiters) -> Result<Option<()>> {
        let (connection, channel) = self.publishing().await?;
        let claim = &*entry.claim;
        let round = round.to_string();
        let args: &[&str] = match waiters {
            Waiters::Wake => &[claim, &round, channel.to_publish(entry.names.channel()), channel.publish()],
            Waiters::LeaveAsleep => &[claim, &round],
        };
        let call = Call { keys: &[&entry.names.lock], args };
        Ok(self.delete(connection, "acquire", &self.capabilities().release, &call).await?.map(drop))
    }

    /// Deletes the vote if it is one of `targets`, and wakes the waiters. Returns `None` otherwise.
    pub(crate) async fn force_release(&self, names: &Names, targets: &[Target]) -> Result<Option<()>> {
        let (connection, channel) = self.publishing().await?;
        let waiting = channel.to_publish(names.channel());
        let publish = channel.publish();
        for target in targets {
            let last_round;
            let (script, args) = match target {
                Target::Claim { claim, round } => {
                    last_round = round.to_string();
                    (&*scripts::RELEASE, vec![&**claim, &last_round, waiting, publish])
                }
                Target::Foreign(value) => (&*scripts::FORCE_RELEASE, vec![waiting, publish, value]),
            };
            let call = Call { keys: &[&names.lock], args: &args };
            if self.delete(connection, "force_release", script, &call).await?.is_some() {
                return Ok(Some(()));
            }
        }
        Ok(None)
    }

    /// Returns the answer of the script if it has deleted the vote.
    async fn delete(
        &self,
        connection: &Connection,
        operation: &'static str,
        script: &Script,
        call: &Call<'_>,
    ) -> Result<Option<i64>> {
        let answer = connection.run_script(operation, script, call).await?;
        Ok((self.capabilities().channel.released(answer) == Release::Released).then_some(answer))
    }

    /// The connection, and the permissions to publish over it.
    async fn publishing(&self) -> Result<(&Connection, &Channel)> {
        let connection = self.connection().await?;
        Ok((connection, &self.capabilities().channel))
    }

    fn capabilities(&self) -> &Capabilities {
        self.capabilities.get().expect("it is set before the first request")
    }

    /// Whether this node wakes its waiters, as far as is known.
    pub(crate) fn pushes(&self) -> bool {
        self.capabilities.get().is_some_and(|capabilities| capabilities.channel.pushes())
    }

    /// Subscribes a waiter to the releases on this node. Returns `None` if the node has not been reached yet, or does
    /// not wake its waiters.
    pub(crate) fn listen(&self, channel: &str) -> Option<Listener> {
        self.known_connection()?.subscribe(channel).filter(|_| self.pushes())
    }

    /// Reads the lock. Returns `None` if it is free on this node.
    pub(crate) async fn inspect(&self, names: &Names) -> Result<Option<NodeView>> {
        let keys = names.all();
        let call = Call { keys: &keys, args: &[] };
        let seen: Option<(Vec<u8>, u64, Option<String>)> =
            self.connection().await?.run_script("inspect", &scripts::INSPECT, &call).await?;
        Ok(seen
            .map(|(value, remaining, fence)| NodeView::new(&value, remaining, fence.as_deref().and_then(parse_fence))))
    }

    /// The keys of locks that begin with `prefix`.
    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<String>> {
        self.connection().await?.strings_beginning_with(prefix).await
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The address may hold a password.
        match (&self.source, self.opened.get()) {
            (Source::Given(connection), _) | (_, Some(connection)) => connection.fmt(f),
            _ => write!(f, "Node({}, not connected)", self.name),
        }
    }
}

/// Acquires, renews and releases a test key, so that a missing permission is reported before there is a real lock. The
/// permissions for the channels are optional.
async fn check_permissions(connection: &Connection, prefix: &str) -> Result<Capabilities> {
    let claim = format!("{:032x}", fastrand::u128(..));
    let key = format!("{prefix}hasp-probe-{claim}");
    // If the key expired on a slow connection, its renewal and release would skip the commands under test.
    let ttl = Ttl::new(Duration::from_secs(10), "redlock", "connect")?.millis;
    let keys = &[&*key];
    let round = "1";
    let is_last = "0";
    let no_label = "";
    let no_channel = "";
    let no_count = "";
    let runs = [
        (&*scripts::ACQUIRE, Call { keys, args: &[&claim, round, &ttl, no_label, no_channel, no_count] }),
        (&*scripts::RENEW, Call { keys, args: &[&claim, &ttl, &ttl, round, is_last] }),
        (&*scripts::RELEASE, Call { keys, args: &[&claim, ANY_ROUND] }),
    ];
    let channel = channel_of(&format!("{prefix}probe"));
    let [mut renew, mut release] = [&scripts::RENEW_TEXT, &scripts::RELEASE_TEXT].map(|text| Script::new(text));
    let (rehearsed, channel, _has_batches) = join3(
        connection.rehearse(&runs, !prefix.is_empty()),
        connection.test_channel(&channel),
        connection.enable_batches(prefix, &mut [&mut renew, &mut release]),
    )
    .await;
    Ok(Capabilities { channel: rehearsed.and(channel)?, renew, release })
}
