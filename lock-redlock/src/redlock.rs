mod acquisition;
mod backend;
mod contender;
mod renewal;
mod restoration;
mod vote;
mod won_round;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt};
use lock_core::backend::{Claim, Exclusion, Expiry, Fencing, Guarantees, NodeFailure, OwnerCheck, WakeUp};
use lock_core::{Effect, Error, ErrorKind, LockKey, Moment, Result};
use lock_redis::{Connection, Ttl};

use crate::RedlockOptions;
use crate::ask::{self, Calls, SharedRound, Tally};
use crate::entry::{Entry, Names};
use crate::error::explain;
use crate::node::{Group, Node};
use crate::round::{Round, RoundKind, Verdict, majority};
use crate::stragglers::Stragglers;

/// A lock on a majority of independent Redis nodes: the algorithm of redis.io's "Distributed Locks with Redis".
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
/// # What it guarantees
///
/// The lock works while a majority of the nodes answers: one of three may be down, or two of five. An even number of
/// nodes tolerates no more failures than one node less. No two clients hold a lock before their deadlines, as long as
///
/// - no node loses a lock that it has granted. A node loses locks when it restarts within a ttl without
///   `appendfsync always`, when it evicts keys, and when a replica replaces it. Example: nodes 1, 2 and 3 of five have
///   granted the lock to A. Node 3 restarts empty. Nodes 3, 4 and 5 can now grant the lock to B;
/// - no node's wall clock jumps, because Redis expires keys by that clock;
/// - the clocks of nodes and clients run at the same rate, to within 1 %.
///
/// A node that fails over to a replica is not independent. Use single servers.
///
/// # The debate
///
/// Kleppmann ("How to do distributed locking", 2016) objects that Redlock depends on these timing assumptions although
/// it looks like a consensus algorithm, that a holder that is paused after its check still writes, and that there is no
/// fencing token to stop that write. He recommends a single Redis where a lock only saves work, and a consensus system
/// where correctness depends on it.
///
/// Antirez ("Is Redlock safe?", 2016) answers that the validity check detects every pause and delay before it, that
/// later pauses affect every lock with a lease, that a resource which can check tokens has less need of a lock, and
/// that operators can keep clocks from jumping.
///
/// Both describe the algorithm correctly. Use Redlock where two holders waste work but do not damage data, and where a
/// single Redis is not available enough. Where two holders would damage data, use `lock-etcd` or `lock-zookeeper` and
/// check their tokens.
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
/// channel `hasp-redlock-released:{<prefix><name>}`.
///
/// An ACL user needs `~<prefix>* ~hasp-redlock-fence:* resetchannels &hasp-redlock-released:*` and these commands:
///
/// - always: EVALSHA, EVAL, GET, SET, DEL, PTTL, PEXPIRE, TIME and INFO
/// - to wake waiters: PUBLISH, SUBSCRIBE, UNSUBSCRIBE, PING and PUBSUB
/// - to list: SCAN
///
/// If a majority of the nodes lacks the rights to wake waiters, they poll, and the [`Guarantees`] say so.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_core::Locks;
/// use lock_redlock::Redlock;
///
/// let nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
/// let locks = Locks::new(Redlock::connect(nodes).await?);
/// let guard = locks.lock("orders/42")?.acquire().await?;
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Redlock {
    nodes: Arc<[Node]>,
    options: RedlockOptions,
    fenced: bool,
    /// The number of the last round. Numbers increase over all rounds, so that a release of an old round can leave the
    /// votes of a newer one alone.
    rounds: Arc<AtomicU64>,
    stragglers: Stragglers,
}

impl Redlock {
    /// The guarantees with the default options.
    #[doc(hidden)]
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
        request_limit: RedlockOptions::LONGEST_LIMIT,
    };

    /// The guarantees of a [`fenced`](Redlock::fenced) lock with the default options.
    #[doc(hidden)]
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
    /// use. This waits for a majority as long as the connect limit, and for the other nodes as long as the request
    /// limit.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if there is no URL, if two URLs lead to the same server, or if an option is invalid;
    /// `Unavailable` if no majority can be reached; and every other error that [`Connection::connect_with`] returns for
    /// a node.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept. A slow login may continue until its limit.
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
            nodes.push(Node::at(url.as_ref(), options.connection.clone())?);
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
    /// the lock is released.
    ///
    /// A token is greater than the token of the previous grant if at least one of two conditions holds:
    ///
    /// - a node that is in both majorities has kept its data;
    /// - the time between minting the two tokens is longer than the largest difference between the nodes' clocks, and
    ///   no clock steps back.
    ///
    /// If neither holds, a token may be smaller than the previous one. To avoid this case, keep a node that has lost
    /// its data out of service for longer than the largest difference between the clocks.
    ///
    /// The faults that [`Redlock`] lists can lead to two holders at the same time. The token that is minted later is
    /// then the greater one, as long as a node that is in both majorities has kept its data.
    #[must_use]
    pub fn fenced(mut self) -> Self {
        self.fenced = true;
        self
    }

    async fn connect_nodes(nodes: Vec<Node>, options: RedlockOptions) -> Result<Self> {
        let redlock = Self::from_nodes(nodes, options)?;
        redlock.check_nodes().await?;
        Ok(redlock)
    }

    pub(crate) fn from_nodes(nodes: Vec<Node>, options: RedlockOptions) -> Result<Self> {
        options.check()?;
        if nodes.is_empty() {
            return Err(invalid("the list of nodes is empty; give at least one node, preferably three or five"));
        }
        let group = Group::new(&options.prefix);
        let nodes = nodes.into_iter().enumerate().map(|(number, node)| node.in_group(&group, number)).collect();
        let (rounds, stragglers) = (Arc::default(), Stragglers::default());
        Ok(Self { nodes, options, fenced: false, rounds, stragglers })
    }

    /// Fails if no majority can be reached, or if any node fails for another reason than that it is down.
    async fn check_nodes(&self) -> Result<()> {
        let logins = self.log_in().await;
        // Boxed, because otherwise the type of the caller's future is too large for the compiler.
        let checks = self.nodes.iter().zip(logins).map(|(node, login)| {
            async move {
                login?;
                node.connection().await
            }
            .boxed()
        });
        let tried = join_all(checks.collect::<Vec<_>>()).await;
        let mut failures = Vec::new();
        for (node, tried) in tried.into_iter().enumerate() {
            let Err(error) = tried else { continue };
            if error.kind() != ErrorKind::Unavailable {
                return Err(error);
            }
            tracing::warn!(%error, "a Redlock node is down; it is connected on first use after it is back");
            failures.push((node, error));
        }
        let connected = self.nodes.len() - failures.len();
        if connected >= majority(self.nodes.len()) {
            return Ok(());
        }
        let (verdict, yes, silent) = (Verdict::Failed, vec![(); connected], Vec::new());
        let tally = Tally { verdict, yes, no: 0, failures, silent };
        let limit = self.options.connection.request_limit;
        Err(explain(&tally, &self.nodes, limit, "redlock", "connect").with_effect(Effect::None))
    }

    /// Logs in on each node. Only the nodes that a majority needs are awaited for longer than the request limit; the
    /// other logins continue in the background.
    async fn log_in(&self) -> Vec<Result<()>> {
        let (limit, needed) = (self.options.connection.request_limit, majority(self.nodes.len()));
        let mut calls = self.calls(|nodes, at| async move { nodes[at].log_in().await });
        let mut ended = ask::gather(Moment::now().saturating_add(limit), &mut calls).await;
        loop {
            let connected = ended.iter().filter(|(_, login)| login.is_ok()).count();
            if connected >= needed || connected + calls.len() < needed {
                break;
            }
            ended.extend(calls.next().await);
        }
        self.run_out(calls);
        let mut logins: Vec<_> = self.nodes.iter().map(|node| Err(node.not_within(limit))).collect();
        for (node, login) in ended {
            logins[node] = login;
        }
        logins
    }

    /// Whether a majority of the nodes wakes its waiters. Nodes that were never reached are not counted.
    fn wake_up(&self) -> WakeUp {
        let pushing = self.nodes.iter().filter(|node| node.pushes()).count();
        if pushing >= majority(self.nodes.len()) { WakeUp::Push } else { WakeUp::Poll }
    }

    fn name(&self) -> &'static str {
        if self.fenced { "redlock-fenced" } else { "redlock" }
    }

    fn ttl(&self, ttl: Duration, operation: &'static str, key: &LockKey) -> Result<Ttl> {
        let ttl = Ttl::new(ttl, self.name(), operation).map_err(|error| error.with_key(key))?;
        Ok(ttl.with_fence_outlives(self.options.fence_outlives))
    }

    fn names(&self, key: &LockKey, operation: &'static str) -> Result<Names> {
        Names::new(&self.options.prefix, key, self.fenced, self.name(), operation)
    }

    fn entry(&self, claim: &Claim, operation: &'static str) -> Result<Arc<Entry>> {
        Ok(Arc::new(Entry::new(self.names(&claim.key, operation)?, claim)))
    }

    /// Makes a call to each node.
    fn calls<T, F>(&self, call: impl Fn(Arc<[Node]>, usize) -> F) -> Calls<T>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        ask::calls(&self.nodes, call)
    }

    /// Runs a round about a lock that this claim holds, with `calls` as its requests.
    async fn ask<T: Send + 'static>(
        &self,
        limit: Duration,
        valid_until: Option<Moment>,
        mut calls: Calls<Option<T>>,
    ) -> Tally<T> {
        let limit = Moment::now().saturating_add(limit);
        let round = SharedRound::new(Round::new(RoundKind::Held, self.nodes.len(), limit, valid_until));
        let tally = ask::ask(&round, &mut calls).await;
        self.run_out(calls);
        tally
    }

    fn too_late(&self, operation: &'static str, ttl: Duration) -> Error {
        let says = format!(
            "a majority answered after the lease of {ttl:?} had ended; use a longer ttl, or nodes with a lower latency"
        );
        Error::new(ErrorKind::Unavailable, Effect::Unknown, self.name(), operation, says)
    }

    fn run_out<T: Send + 'static>(&self, calls: Calls<T>) {
        if !calls.is_empty() {
            self.stragglers.spawn(ask::run_out(calls));
        }
    }

    /// Deletes the claim's key on every node. Each node reports whether the key existed, and `vote` turns that into its
    /// vote. `won` is the round that won the lock, if it is known.
    async fn release_all(
        &self,
        claim: &Claim,
        ttl: Duration,
        operation: &'static str,
        won: Option<SharedRound>,
        vote: fn(Option<()>) -> Option<()>,
    ) -> Result<(Tally<()>, Duration)> {
        let entry = self.entry(claim, operation)?;
        let limit = self.options.node_limit(ttl);
        let calls = self.calls(|nodes, at| {
            let (entry, won) = (Arc::clone(&entry), won.clone());
            async move {
                let mut released = nodes[at].release(&entry, operation).await;
                if let Some(won) = won
                    && won.lock().release_ended(at, matches!(released, Ok(Some(()))))
                {
                    released = Box::pin(nodes[at].release(&entry, operation)).await;
                }
                released.map(vote)
            }
        });
        Ok((self.ask(limit, None, calls).await, limit))
    }

    /// Returns the replies that arrive within the limit. Fails if they are not from a majority.
    async fn read<T: Send + 'static>(&self, operation: &'static str, mut calls: Calls<T>) -> Result<Vec<T>> {
        let limit = self.options.read_limit();
        let answers = ask::gather(Moment::now().saturating_add(limit), &mut calls).await;
        self.run_out(calls);
        let (mut said, mut failures) = (Vec::new(), Vec::new());
        let mut silent: Vec<_> = (0..self.nodes.len()).collect();
        for (node, answer) in answers {
            silent.retain(|&silent| silent != node);
            match answer {
                Ok(one) => said.push(one),
                Err(error) => failures.push((node, error)),
            }
        }
        if said.len() >= majority(self.nodes.len()) {
            return Ok(said);
        }
        let tally = Tally { verdict: Verdict::Failed, yes: said, no: 0, failures, silent };
        Err(explain(&tally, &self.nodes, limit, self.name(), operation).with_effect(Effect::None))
    }
}

fn invalid(says: &str) -> Error {
    Error::new(ErrorKind::InvalidInput, Effect::None, "redlock", "connect", says)
}
