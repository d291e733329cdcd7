//! The public type: its constructors, and the operations for operators. `algorithm.rs` has the algorithm.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait, timeout,
};
use lock_core::{Advice, Effect, Error, ErrorKind, LockKey, Release, Remedy, Result};
use lock_redis::{Connection, Ttl};

use crate::algorithm::{Algorithm, Caller, Outcome};
use crate::error::explain;
use crate::merge::Refusals;
use crate::node::Node;
use crate::nodes::{Nodes, never_agree};
use crate::reply::NodeView;
use crate::round::{NO_DEADLINE, Verdict, majority};
use crate::settings::Settings;
use crate::waiter::Waiter;
use crate::won_round::WonRound;
use crate::{RedlockOptions, force, merge};

/// A lock on a majority of independent Redis nodes: the algorithm of redis.io's "Distributed Locks with Redis".
///
/// The [front page](crate#guarantees) has an example and the guarantees.
///
/// # How it works
///
/// To acquire a lock, the client starts a round: it asks every node at the same time to set the lock's key, if the key
/// is free, to a value that only this claim uses. The client has the lock if a majority of the nodes agrees while the
/// lease is valid. Otherwise it releases the lock on every node where the round may have had an effect.
///
/// A renewal needs a majority that still holds the lock for this claim. A release goes to all nodes, and each of them
/// publishes a message. A waiter is subscribed on some of the nodes, and tries again when they have published. A round
/// waits for a node no longer than [`node_limit`](field@RedlockOptions::node_limit), and it ends as soon as the missing
/// replies cannot change its result.
///
/// A holder restores the votes that it lacks, for example on a node that has restarted. Such a vote counts only after
/// a majority of the other votes has confirmed the lock, so it never revives a lock that is lost.
///
/// # The debate
///
/// Kleppmann ("How to do distributed locking", 2016) has three objections. Redlock depends on assumptions about timing,
/// although it looks like a consensus algorithm. A holder that is paused after its check still writes. And there is no
/// fencing token to stop that write. He recommends a single Redis where a lock only saves work, and a consensus system
/// where correctness depends on it.
///
/// Antirez ("Is Redlock safe?", 2016) answers that the validity check detects every pause and delay before it, that
/// later pauses affect every lock with a lease, that a resource which can check tokens has less need of a lock, and
/// that operators can keep clocks from jumping.
///
/// Both describe the algorithm correctly. Use Redlock where two holders waste work but do not damage data, and where a
/// single Redis is not available enough. Where two holders would damage data, the resource must check fencing tokens,
/// whichever lock you use.
///
/// # Fencing tokens
///
/// A plain Redlock has none, because the counters of several nodes disagree. [`fenced`](Redlock::fenced) mints a token
/// in a second round.
///
/// # Keys
///
/// On each node, the key `<prefix><name>` contains `<claim in hex>:<round>[:label]` and lives as long as the lease.
/// With fencing, the key `hasp-redlock-fence:{<prefix><name>}` contains the last token and the claim that minted it. It
/// outlives the lock by a day ([`fence_outlives`](field@RedlockOptions::fence_outlives)). Waiters subscribe to the
/// channel `hasp-redlock-released:{<prefix><name>}`. The key `hasp-redlock-fence:data-loss` tells new clients of a
/// flush.
///
/// An ACL user needs `~<prefix>* ~hasp-redlock-fence:* resetchannels &hasp-redlock-released:*` and these commands:
///
/// - always: EVALSHA, EVAL, GET, SET, DEL, PTTL, PEXPIRE, TIME and INFO
/// - to wake waiters: PUBLISH, SUBSCRIBE, UNSUBSCRIBE, PING and PUBSUB
/// - to list: SCAN
/// - to notice a flush at once: CLIENT
///
/// Waiters poll unless the user has the permissions to wake them on a majority of the nodes. The [`Guarantees`] say so.
#[derive(Debug)]
pub struct Redlock {
    pub(crate) algorithm: Algorithm,
}

impl Redlock {
    /// The guarantees with the default options. Those of an instance may differ in two fields: `request_limit` is its
    /// [`node_limit`](field@RedlockOptions::node_limit) if that is set, and `wake_up` is `Poll` unless a majority of
    /// the nodes wakes waiters.
    pub const GUARANTEES: Guarantees = Guarantees {
        exclusion: Exclusion::WhileLeaseHolds,
        fencing: Fencing::None,
        fair: false,
        reentrant: false,
        idempotent_acquire: true,
        release_check: OwnerCheck::Atomic,
        renew_check: OwnerCheck::Atomic,
        frees_after_crash: true,
        trusts_client_clock: false,
        wake_up: WakeUp::Push,
        node_failure: NodeFailure::SurvivesMinority,
        expiry: Expiry::Entry,
        outlives_client: true,
        min_ttl: Ttl::MIN,
        ttl_step: Ttl::STEP,
        request_limit: RedlockOptions::MAX_NODE_TIMEOUT,
    };

    /// The guarantees of a [`fenced`](Redlock::fenced) lock with the default options. An instance may differ as for
    /// [`GUARANTEES`](Redlock::GUARANTEES).
    pub const FENCED_GUARANTEES: Guarantees = Guarantees { fencing: Fencing::ServerClock, ..Self::GUARANTEES };

    /// Connects to the nodes at `urls` with the default options; see [`Connection::connect_with`] for the forms of a
    /// URL.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Redlock::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect<U: AsRef<str>>(urls: impl IntoIterator<Item = U>) -> Result<Self> {
        Self::connect_with(urls, RedlockOptions::new()).await
    }

    /// Connects to the nodes at `urls` with `options`. A minority of the nodes may be down: they are connected on first
    /// use. This waits for a majority until the connect timeout, and for the other nodes until the request timeout.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if there is no URL, if two URLs lead to the same server, or if an option is invalid;
    /// `Unavailable` if no majority can be reached; and every other error that [`Connection::connect_with`] returns for
    /// a node.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept. A slow login may continue until it times out.
    pub async fn connect_with<U: AsRef<str>>(
        urls: impl IntoIterator<Item = U>,
        options: RedlockOptions,
    ) -> Result<Self> {
        let mut nodes = Vec::new();
        let mut seen = HashSet::new();
        for url in urls {
            if !seen.insert(url.as_ref().to_owned()) {
                return Err(invalid("a URL is listed twice, and each node has one vote; list each node once"));
            }
            nodes.push(Node::at(url.as_ref(), options.connection_to(nodes.len()))?);
        }
        if options.node_secrets.keys().any(|node| *node >= nodes.len()) {
            return Err(invalid("there are secrets for a node without a URL; count the nodes from 0"));
        }
        Self::connect_nodes(nodes, options).await
    }

    /// Uses connections that the program already has, one per node.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Redlock::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_connections(
        nodes: impl IntoIterator<Item = Connection>,
        options: RedlockOptions,
    ) -> Result<Self> {
        let nodes = nodes.into_iter().map(Node::from_connection).collect();
        Self::connect_nodes(nodes, options).await
    }

    /// Adds fencing tokens, at the cost of a second round per acquisition.
    ///
    /// Each node that votes for the claim also returns its last token and its clock. The new token is the greatest last
    /// token of the majority plus one, or the greatest clock of the majority in microseconds, whichever is greater. The
    /// second round stores it on every node where the lock still belongs to this claim and no other claim has stored an
    /// equal or greater token. This round needs a majority as well, and the validity is checked again. If either fails,
    /// the lock is released. A retry makes a new token. A claim that is repeated after its grant keeps its token if a
    /// majority still has the votes that won the grant.
    ///
    /// A token is greater than the token of the previous grant if at least one of two conditions holds:
    ///
    /// - a node that is in both majorities has kept its data;
    /// - the time from the previous grant to the start of the successful attempt is longer than the largest difference
    ///   between the nodes' clocks, and no clock steps back.
    ///
    /// If neither holds, a token may be smaller than the previous one. To avoid this case, keep a node that has lost
    /// its data out of service for longer than the largest difference between the clocks.
    ///
    /// The faults that the [guarantees](crate#guarantees) exclude can lead to two holders at the same time. The token
    /// that is minted later is then the greater one, as long as a node that is in both majorities has kept its data.
    #[must_use]
    pub fn fenced(mut self) -> Self {
        self.algorithm.settings.fenced = true;
        self
    }

    async fn connect_nodes(nodes: Vec<Node>, options: RedlockOptions) -> Result<Self> {
        let redlock = Self::from_nodes(nodes, options)?;
        let Algorithm { nodes, settings, .. } = &redlock.algorithm;
        nodes.check(settings.options.connection.request_limit, &settings.options.prefix).await?;
        Ok(redlock)
    }

    fn from_nodes(nodes: Vec<Node>, options: RedlockOptions) -> Result<Self> {
        options.check()?;
        if nodes.is_empty() {
            return Err(invalid("the list of nodes is empty; give at least one node, preferably three or five"));
        }
        let nodes = Nodes::new(nodes, &options.prefix);
        Ok(Self { algorithm: Algorithm::new(nodes, Settings { options, fenced: false }) })
    }

    /// Returns the grant when it may be used. Only a waiter has a `stop`.
    async fn after_lock_delay(&self, grant: Grant, stop: Option<&Stop>) -> Result<Option<Grant>> {
        match WonRound::of(&grant).and_then(|won| won.delay_end) {
            Some(end) => lock_redis::wait_out_lock_delay(self, grant, end, stop).await,
            None => Ok(Some(grant)),
        }
    }

    /// Reads a lock on all nodes that answer.
    async fn views(
        &self,
        key: &LockKey,
        operation: &'static str,
        agree: fn(&Option<NodeView>, &Option<NodeView>) -> bool,
    ) -> Result<Vec<Option<NodeView>>> {
        let Algorithm { nodes, settings, .. } = &self.algorithm;
        let names = Arc::new(settings.names(key, operation)?);
        let calls = nodes.calls(|nodes, at| {
            let names = Arc::clone(&names);
            async move { nodes[at].inspect(&names).await }
        });
        let views = nodes.read(nodes.read_timeout(&settings.options), self.name(), operation, calls, agree).await;
        views.map_err(|error| error.with_key(key))
    }

    fn merged(&self, views: &[Option<NodeView>], key: &LockKey, operation: &'static str) -> Result<Inspection> {
        merge::inspection(views, self.algorithm.nodes.len()).ok_or_else(|| {
            let message = "too few nodes answered to decide whether the lock is held; try again when all nodes are up";
            Error::new(ErrorKind::Unavailable, Effect::None, self.name(), operation, message).with_key(key)
        })
    }

    /// Reads the lock, and ends the grant that it has found.
    async fn force(&self, key: &LockKey, seen: Option<&Inspection>) -> Result<Release> {
        let Algorithm { nodes, settings, .. } = &self.algorithm;
        let views = self.views(key, "force_release", never_agree).await?;
        if let Some(seen) = seen
            && !self.merged(&views, key, "force_release")?.has_grant_of(seen)
        {
            return Ok(Release::NotHeld);
        }
        let targets = Arc::new(force::targets(&views, nodes.len()));
        if targets.is_empty() {
            return Ok(Release::NotHeld);
        }
        let names = Arc::new(settings.names(key, "force_release")?);
        let node_timeout = nodes.read_timeout(&settings.options);
        let calls = nodes.calls(|nodes, at| {
            let names = Arc::clone(&names);
            let targets = Arc::clone(&targets);
            async move { nodes[at].force_release(&names, &targets).await }
        });
        let tally = nodes.ask(node_timeout, NO_DEADLINE, calls).await;
        match tally.verdict {
            Verdict::Won => Ok(Release::Released),
            Verdict::Refused => Ok(Release::NotHeld),
            // The lock is now free on a majority, and at least one of these nodes held it.
            Verdict::Failed if tally.yes.len() + tally.no >= majority(nodes.len()) => Ok(Release::Released),
            Verdict::Failed | Verdict::TooLate => {
                Err(explain(&tally, nodes, node_timeout, self.name(), "force_release").with_key(key))
            }
        }
    }
}

#[async_trait]
impl Backend for Redlock {
    fn name(&self) -> &str {
        self.algorithm.settings.name()
    }

    fn guarantees(&self) -> Guarantees {
        let Algorithm { nodes, settings, .. } = &self.algorithm;
        let promised = if settings.fenced { Self::FENCED_GUARANTEES } else { Self::GUARANTEES };
        Guarantees { wake_up: nodes.wake_up(), request_limit: settings.options.read_timeout(), ..promised }
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.algorithm.nodes.grown_timeout(&self.algorithm.settings.options)
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let ttl = self.algorithm.settings.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let entry = self.algorithm.settings.entry(claim, "acquire")?;
        match self.algorithm.acquire(claim, &ttl, &entry, Caller::Newcomer).await? {
            Outcome::Granted(grant) => self.after_lock_delay(grant, None).await,
            Outcome::Refused(_) => Ok(None),
        }
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let ttl = self.algorithm.settings.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let entry = self.algorithm.settings.entry(claim, "acquire")?;
        let refusals = if let Some(waiters) = stop.steps_back_for() {
            Refusals { waiters, ..Refusals::default() }
        } else {
            match self.algorithm.acquire(claim, &ttl, &entry, Caller::Newcomer).await? {
                Outcome::Granted(grant) => return self.after_lock_delay(grant, Some(stop)).await,
                Outcome::Refused(refusals) => refusals,
            }
        };
        let waiter = Waiter { algorithm: &self.algorithm, claim, ttl: &ttl, entry: &entry, stop };
        // Boxed, so that the future of a waiter does not enlarge that of an acquisition that need not wait.
        let Some(grant) = Box::pin(waiter.wait(refusals)).await? else { return Ok(None) };
        self.after_lock_delay(grant, Some(stop)).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        self.algorithm.renew(batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.algorithm.release(grant).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.algorithm.abandon(claim).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        // A client that steps back reads the lock at each turn, so a slow node must not delay this.
        self.merged(&self.views(key, "inspect", merge::agree).await?, key, "inspect")
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let Algorithm { nodes, settings, .. } = &self.algorithm;
        if settings.options.prefix.is_empty() {
            let message = "without a prefix, locks cannot be distinguished from other keys";
            let error = Error::new(ErrorKind::Unsupported, Effect::None, self.name(), "list", message);
            return Err(
                error.with_advice(Advice::about(Remedy::Prefix, "set one with {`RedlockOptions::with_prefix`}"))
            );
        }
        let prefix: Arc<str> = format!("{}{prefix}", settings.options.prefix).into();
        let calls = nodes.calls(|nodes, at| {
            let prefix = Arc::clone(&prefix);
            async move { nodes[at].list(&prefix).await }
        });
        let found = nodes.read(nodes.read_timeout(&settings.options), self.name(), "list", calls, never_agree).await?;
        let held = merge::held_keys(&found, nodes.len()).into_iter();
        // A name that is not a valid `LockKey` does not belong to a lock.
        Ok(held.filter_map(|key| LockKey::new(key.strip_prefix(&settings.options.prefix)?).ok()).collect())
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.force(key, None).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        self.force(key, Some(seen)).await
    }

    async fn close(&self) -> Result<()> {
        let Algorithm { nodes, settings, .. } = &self.algorithm;
        // Connections close with their last clone. Wait for one node timeout, so that the pending undo requests reach
        // the nodes that answer. The calls to slower nodes continue. If the program ends first, those votes expire with
        // their ttl.
        let _ended_or_late = timeout(nodes.read_timeout(&settings.options), nodes.stragglers.ended()).await;
        Ok(())
    }
}

fn invalid(message: &str) -> Error {
    Error::new(ErrorKind::InvalidInput, Effect::None, "redlock", "connect", message)
}
