//! All nodes of one Redlock: sends a request to each of them, and finishes the calls that outlast their round.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt, StreamExt};
use lock_core::backend::{DoubtSignal, WakeUp};
use lock_core::cli::NO_DANGER;
use lock_core::{Effect, Moment, Result};
use tokio::time::{Instant, sleep};

use crate::ask::{self, Calls, SharedRound, Tally};
use crate::entry::Entry;
use crate::error::explain;
use crate::mint::Reading;
use crate::node::{Node, Waiters};
use crate::round::{Round, RoundKind, Verdict, majority};
use crate::server_map::ServerMap;
use crate::stragglers::Stragglers;
use crate::{RedlockOptions, latency};

/// The nodes, and what their rounds share. A clone is a handle for a task in the background.
#[derive(Clone, Debug)]
pub(crate) struct Nodes {
    nodes: Arc<[Node]>,
    /// The number of the last round. Numbers increase over all rounds, so that a release of an old round can leave the
    /// votes of a newer one alone.
    rounds: Arc<AtomicU64>,
    pub(crate) stragglers: Stragglers,
    /// Raised when any node may have lost its votes.
    pub(crate) doubt: DoubtSignal,
}

impl Nodes {
    pub(crate) fn new(nodes: Vec<Node>, prefix: &str) -> Self {
        let server_map = ServerMap::new(prefix);
        let doubt = DoubtSignal::new();
        let nodes = nodes.into_iter().enumerate().map(|(index, node)| node.among(&server_map, &doubt, index)).collect();
        Self { nodes, rounds: Arc::default(), stragglers: Stragglers::default(), doubt }
    }

    pub(crate) fn next_round(&self) -> u64 {
        self.rounds.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn calls<T, F>(&self, call: impl Fn(Arc<[Node]>, usize) -> F) -> Calls<T>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        (0..self.len()).map(|at| self.call(at, &call)).collect()
    }

    /// Makes a call to the node with the index `at`.
    pub(crate) fn call<T, F>(
        &self,
        at: usize,
        call: impl Fn(Arc<[Node]>, usize) -> F,
    ) -> BoxFuture<'static, (usize, Result<T>)>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let nodes = Arc::clone(&self.nodes);
        let began = Instant::now();
        let noted = move |answer: Result<T>| {
            nodes[at].latency.record_call(answer.is_ok().then(|| began.elapsed()));
            (at, answer)
        };
        call(Arc::clone(&self.nodes), at).map(noted).boxed()
    }

    /// How long a round waits for a node if the lease has this ttl.
    pub(crate) fn timeout_for(&self, options: &RedlockOptions, ttl: Duration) -> Duration {
        self.grown_timeout(options).map_or_else(|| options.node_timeout(ttl), |grown| grown.min(ttl))
    }

    /// How long an operation without a ttl waits for a node.
    pub(crate) fn read_timeout(&self, options: &RedlockOptions) -> Duration {
        self.grown_timeout(options).unwrap_or_else(|| options.read_timeout())
    }

    /// The longer node timeout that applies while there is no majority without a slow node. A timeout that the user has
    /// set never grows.
    pub(crate) fn grown_timeout(&self, options: &RedlockOptions) -> Option<Duration> {
        if options.node_limit.is_some() {
            return None;
        }
        latency::grown_timeout(self.iter().map(Node::speed), majority(self.len()))
    }

    /// Runs a round about a lock that this claim holds, with `calls` as its requests.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        max_wait: Duration,
        valid_until: Option<Moment>,
        mut calls: Calls<Option<T>>,
    ) -> Tally<T> {
        let timeout_at = Moment::now().saturating_add(max_wait);
        let round = SharedRound::new(Round::new(RoundKind::Held, self.len(), timeout_at, valid_until));
        let tally = ask::ask(&round, &mut calls).await;
        self.finish_in_background(calls);
        tally
    }

    /// Returns the replies that arrive within `max_wait`. Fails if they are not from a majority.
    /// It waits for no further node once a majority of the replies `agree`.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        max_wait: Duration,
        backend: &str,
        operation: &'static str,
        mut calls: Calls<T>,
        agree: fn(&T, &T) -> bool,
    ) -> Result<Vec<T>> {
        let has_majority = |answers: &[(usize, Result<T>)]| {
            let replies = || answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
            replies().any(|one| replies().filter(|other| agree(one, other)).count() >= majority(self.len()))
        };
        let answers = ask::gather(Moment::now().saturating_add(max_wait), &mut calls, has_majority).await;
        self.finish_in_background(calls);
        let mut replies = Vec::new();
        let mut failures = Vec::new();
        let mut silent: Vec<_> = (0..self.len()).collect();
        for (node, answer) in answers {
            silent.retain(|&silent| silent != node);
            match answer {
                Ok(one) => replies.push(one),
                Err(error) => failures.push((node, error)),
            }
        }
        if replies.len() >= majority(self.len()) {
            return Ok(replies);
        }
        let tally = Tally { verdict: Verdict::Failed, yes: replies, no: 0, failures, silent };
        Err(explain(&tally, self, max_wait, backend, operation).with_effect(Effect::None))
    }

    pub(crate) fn finish_in_background<T: Send + 'static>(&self, calls: Calls<T>) {
        if !calls.is_empty() {
            self.stragglers.spawn(ask::finish(calls));
        }
    }

    /// Runs the remaining calls of a round in the background, and releases the votes that must be undone. Calls `then`
    /// when all that has ended.
    pub(crate) fn settle(
        &self,
        round: SharedRound,
        calls: Calls<Option<Reading>>,
        entry: &Arc<Entry>,
        round_number: u64,
        then: impl FnOnce() + Send + 'static,
    ) {
        if calls.is_empty() && !round.lock().has_undo() {
            then();
            return;
        }
        // Unless the round was refused, waiters may have mistaken this claim for the holder, so the undo wakes them.
        let is_refused = round.lock().verdict() == Some(Verdict::Refused);
        let waiters = if is_refused { Waiters::LeaveAsleep } else { Waiters::Wake };
        let nodes = Arc::clone(&self.nodes);
        let entry = Arc::clone(entry);
        let undo = move |at: usize| -> BoxFuture<'static, ()> {
            let nodes = Arc::clone(&nodes);
            let entry = Arc::clone(&entry);
            Box::pin(async move {
                if let Err(error) = nodes[at].undo(&entry, round_number, waiters).await {
                    // Log only the kind, because the text may contain the key.
                    tracing::debug!(error = ?error.kind(), "a vote could not be released; it ends with its ttl");
                }
            })
        };
        let mut rest = Box::pin(async move {
            ask::settle(round, calls, undo).await;
            then();
        });
        // Send the releases that are due now, before the caller's next requests to these nodes.
        if (&mut rest).now_or_never().is_none() {
            self.stragglers.spawn(rest);
        }
    }

    /// Whether a majority of the nodes wakes its waiters. A node that was never reached counts as not waking them.
    pub(crate) fn wake_up(&self) -> WakeUp {
        let pushing = self.iter().filter(|node| node.pushes()).count();
        if pushing >= majority(self.len()) { WakeUp::Push } else { WakeUp::Poll }
    }

    /// Fails if no majority can be reached, or if any node fails with a permanent error. Then it waits until the lock
    /// delay is over on a majority, for keys that begin with `prefix`.
    pub(crate) async fn check(&self, request_limit: Duration, prefix: &str) -> Result<()> {
        let logins = self.log_in(request_limit).await;
        // Boxed, because otherwise the type of the caller's future is too large for the compiler.
        let checks = self.iter().zip(logins).map(|(node, login)| {
            async move {
                login?;
                node.connection().await?.lock_delay(prefix).await
            }
            .boxed()
        });
        let tried = join_all(checks.collect::<Vec<_>>()).await;
        let mut failures = Vec::new();
        let mut delay_ends: Vec<_> = tried.iter().flatten().copied().collect();
        delay_ends.sort_unstable();
        for (node, tried) in tried.into_iter().enumerate() {
            let Err(error) = tried else { continue };
            if !error.is_temporary() {
                return Err(error);
            }
            tracing::warn!(
                name: NO_DANGER,
                %error,
                "a Redlock node is down or full; it is connected on first use after it is back"
            );
            failures.push((node, error));
        }
        if let Some(delay_end) = delay_ends.get(majority(self.len()) - 1) {
            if let Some(end) = delay_end {
                tracing::debug!("the nodes have just started or lost their data; waiting for former holders to stop");
                sleep(end.remaining()).await;
            }
            return Ok(());
        }
        let verdict = Verdict::Failed;
        let yes = vec![(); delay_ends.len()];
        let silent = Vec::new();
        let tally = Tally { verdict, yes, no: 0, failures, silent };
        Err(explain(&tally, self, request_limit, "redlock", "connect").with_effect(Effect::None))
    }

    /// Logs in on each node. After the request timeout, this waits only until a majority has logged in, or no longer
    /// can. The other logins continue in the background.
    async fn log_in(&self, max_wait: Duration) -> Vec<Result<()>> {
        let needed = majority(self.len());
        let mut calls = self.calls(|nodes, at| async move { nodes[at].log_in().await });
        let mut ended = ask::gather(Moment::now().saturating_add(max_wait), &mut calls, ask::none_suffice).await;
        loop {
            let connected = ended.iter().filter(|(_, login)| login.is_ok()).count();
            if connected >= needed || connected + calls.len() < needed {
                break;
            }
            ended.extend(calls.next().await);
        }
        self.finish_in_background(calls);
        let mut logins: Vec<_> = self.iter().map(|node| Err(node.login_timed_out(max_wait))).collect();
        for (node, login) in ended {
            logins[node] = login;
        }
        logins
    }
}

/// Makes [`Nodes::read`] wait for every node.
pub(crate) fn never_agree<T>(_one: &T, _other: &T) -> bool {
    false
}

impl Deref for Nodes {
    type Target = [Node];

    fn deref(&self) -> &[Node] {
        &self.nodes
    }
}
