//! One client per endpoint, and a timeout on every call.
//!
//! A client over several endpoints sends a share of its requests to endpoints that are down or silent. So all requests
//! go to one endpoint until it fails. A request that our cluster has certainly not applied then goes to the next
//! endpoint within the same call.

mod address;
mod attempts;
mod channel;
mod client;
mod cluster;
mod connection;
mod heartbeat;
mod keep_alive;
pub(crate) mod login;
mod managed_client;
mod vote;
mod watch;
mod window;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use etcd_client::{
    Client, ConnectOptions, Error as ClientError, GetOptions, GetResponse, LeaseGrantOptions, Txn, TxnResponse,
};
use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use lock_core::backend::timeout;
use lock_core::{Error, ErrorKind, Moment, Secrets};
use tokio::sync::Notify;

use self::address::Endpoint;
pub(crate) use self::address::parse_all;
use self::client::{ClientParts, EndpointClient};
pub(crate) use self::cluster::Cluster;
use self::connection::Answer;
pub(crate) use self::keep_alive::KeepAlive;
use self::vote::Vote;
pub(crate) use self::watch::{ActiveWatch, WatchEvent, Watched};
use self::window::Window;
use crate::error::{EndpointFailure, Failure, OTHER_CLUSTER};
use crate::options::Timeouts;

/// How the revoke of a lease has ended.
pub(crate) struct Revoked {
    pub(crate) answer: Result<(), Failure>,
    /// Whether the request, or a copy that went to another endpoint, may still reach the server.
    pub(crate) may_still_arrive: bool,
}

/// What the server says about the ttl of a lease.
pub(crate) struct LeaseTtl {
    /// None if there is no such lease.
    pub(crate) remaining: Option<Duration>,
    /// The ttl that the server has granted, in seconds.
    pub(crate) granted: i64,
}

/// The id in a header that names no cluster or no member.
const NO_ID: u64 = 0;

pub(crate) struct Endpoints {
    cluster: Arc<Cluster>,
    clients: Vec<EndpointClient>,
    /// The index of the client that gets the requests. Elsewhere, such an index is called `at`.
    current: AtomicUsize,
    answered: Notify,
    expects_new_secrets: AtomicBool,
    timeouts: Timeouts,
}

impl Endpoints {
    pub(crate) fn open(
        endpoints: Vec<Endpoint>,
        options: &ConnectOptions,
        secrets: Option<&Secrets>,
        cluster: Arc<Cluster>,
        timeouts: Timeouts,
    ) -> Self {
        let client =
            |endpoint| EndpointClient::managed(endpoint, options.clone(), secrets.cloned(), &cluster, timeouts);
        let clients: Vec<_> = endpoints.into_iter().map(client).collect();
        // A random start, because otherwise the first member would serve every program.
        let current = AtomicUsize::new(fastrand::usize(..clients.len()));
        Self {
            cluster,
            clients,
            current,
            answered: Notify::new(),
            expects_new_secrets: AtomicBool::new(false),
            timeouts,
        }
    }

    pub(crate) fn provided(client: Client, cluster: Arc<Cluster>, timeouts: Timeouts) -> Self {
        let clients = vec![EndpointClient::provided(client, &cluster, timeouts)];
        Self {
            cluster,
            clients,
            current: AtomicUsize::new(0),
            answered: Notify::new(),
            expects_new_secrets: AtomicBool::new(false),
            timeouts,
        }
    }

    /// Connects until `end`, chooses the cluster, and checks that it has a leader and lets us read. This must succeed
    /// before any other call.
    pub(crate) async fn connect(&self, end: Moment) -> Result<(), Failure> {
        if self.clients.len() > 1 && self.cluster.id.get().is_none() {
            self.adopt(Vote::take(&self.clients, self.timeouts, end).await?);
        } else {
            self.connect_any(end).await?;
        }
        self.get(self.cluster.probe_key.as_bytes(), GetOptions::new().with_keys_only()).await?;
        // Close the other connections, because a firewall may silently drop them while they are idle.
        let current = self.current.load(Ordering::Relaxed);
        for (_, client) in self.clients.iter().enumerate().filter(|(at, _)| *at != current) {
            client.disconnect();
        }
        Ok(())
    }

    /// From now on, a refused login counts as an outage.
    pub(crate) fn expect_new_secrets(&self) {
        self.expects_new_secrets.store(true, Ordering::Relaxed);
    }

    /// Takes the error of a call that began at `start`. If most endpoints have led that call to another cluster, a new
    /// client would choose that one. So once the leases of `ttl` have ended, the error asks for a restart.
    pub(crate) fn explain_replacement(&self, error: Error, start: Moment, ttl: Duration) -> Error {
        let refused = self.clients.iter().filter(|client| client.membership.is_replaced_since(start)).count();
        if refused > self.clients.len() / 2 && error.kind() == ErrorKind::Unavailable {
            return self.cluster.replacement.delay(error.with_advice(OTHER_CLUSTER), ttl);
        }
        error
    }

    /// The number of endpoints; at least one.
    pub(crate) fn count(&self) -> usize {
        self.clients.len()
    }

    /// The longest that a call may take now.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.grown_timeout().unwrap_or(self.timeouts.request)
    }

    pub(crate) const fn configured_timeout(&self) -> Duration {
        self.timeouts.request
    }

    pub(crate) fn grown_timeout(&self) -> Option<Duration> {
        self.cluster.request_timeout.grown()
    }

    /// Whether the request timeout has grown, because the cluster answers late.
    pub(crate) fn is_slow(&self) -> bool {
        self.grown_timeout().is_some()
    }

    pub(crate) fn window(&self) -> &Window {
        &self.cluster.window
    }

    /// Sends a transaction. Calls `txn` to build it for each attempt.
    pub(crate) async fn txn(&self, txn: impl Fn() -> Txn + Send + Sync) -> Result<TxnResponse, Failure> {
        self.call(&transaction(txn)).await
    }

    /// Sends a transaction that only reads.
    pub(crate) async fn read_txn(&self, txn: impl Fn() -> Txn + Send + Sync) -> Result<TxnResponse, Failure> {
        self.call_idempotent(&transaction(txn)).await
    }

    pub(crate) async fn get(&self, key: &[u8], options: GetOptions) -> Result<GetResponse, Failure> {
        self.call_idempotent(&|parts: &ClientParts| {
            let mut kv = parts.connection.kv.clone();
            let key = key.to_owned();
            let options = options.clone();
            async move { kv.get(key, Some(options)).await }
        })
        .await
    }

    /// Creates a lease with this id and returns the ttl that the server granted, in seconds.
    pub(crate) async fn grant(&self, id: i64, seconds: i64) -> Result<i64, Failure> {
        self.call_idempotent(&|parts: &ClientParts| {
            let mut lease = parts.connection.lease.clone();
            async move { lease.grant(seconds, Some(LeaseGrantOptions::new().with_id(id))).await }
        })
        .await
        .map(|answer| answer.ttl())
    }

    /// Restarts the ttl of a lease. Calls `note` for each answer, even one that arrives after this call has failed.
    pub(crate) async fn keep_alive(
        &self,
        id: i64,
        note: impl Fn(KeepAlive) + Clone + Send + Sync + 'static,
    ) -> Result<(), Failure> {
        let sent_at = Moment::now();
        self.call_idempotent(&|parts: &ClientParts| {
            let connection = Arc::clone(&parts.connection);
            let note = note.clone();
            async move {
                let reply = keep_alive::send(&connection, id).await?;
                if connection.check(reply.origin()).is_ok() {
                    note(KeepAlive { sent_at, term: reply.term() });
                }
                Ok(reply)
            }
        })
        .await
        .map(drop)
        // The holders must stop now, because new clients accept a cluster that has lost data.
        .map_err(|failure| if failure.has_earlier_revision() { Failure::LeaseGone } else { failure })
    }

    pub(crate) async fn revoke(&self, id: i64) -> Revoked {
        let sent = AtomicUsize::new(0);
        let request = |parts: &ClientParts| {
            sent.fetch_add(1, Ordering::Relaxed);
            let mut lease = parts.connection.lease.clone();
            async move { lease.revoke(id).await }
        };
        let answer = self.call_idempotent(&request).await.map(drop);
        let is_uncertain = answer.as_ref().is_err_and(|failure| !failure.had_no_effect());
        let was_repeated = sent.load(Ordering::Relaxed) > 1;
        Revoked { answer, may_still_arrive: is_uncertain || was_repeated }
    }

    pub(crate) async fn time_to_live(&self, id: i64) -> Result<LeaseTtl, Failure> {
        self.call_idempotent(&|parts: &ClientParts| {
            let mut lease = parts.connection.lease.clone();
            async move { lease.time_to_live(id, None).await }
        })
        .await
        .map(|answer| LeaseTtl {
            // The server sends a negative ttl if there is no such lease.
            remaining: u64::try_from(answer.ttl()).ok().map(Duration::from_secs),
            granted: answer.granted_ttl(),
        })
    }

    /// Watches for deletions from now on.
    pub(crate) async fn watch_deletions(&self, watched: &Watched) -> Result<ActiveWatch, Failure> {
        let at = self.current.load(Ordering::Relaxed);
        self.call_idempotent(&|parts: &ClientParts| {
            let signal = parts.heartbeat.subscribe(&parts.connection, self.configured_timeout());
            let events = parts.watches.subscribe(&parts.connection, watched, self.request_timeout());
            async move { Ok(ActiveWatch { events: events.answered().await?, at, signal }) }
        })
        .await
    }

    /// Waits until the next request of any caller succeeds.
    pub(crate) async fn next_answer(&self) {
        self.answered.notified().await;
    }

    /// The failure of a call that timed out while it waited for another caller's request.
    pub(crate) fn timeout_failure(&self) -> Failure {
        let current = &self.clients[self.current.load(Ordering::Relaxed)];
        Failure::Timeout(self.request_timeout()).after(Vec::new(), current.name())
    }

    /// Moves on to the next endpoint, unless another caller has done so since `at` was current.
    pub(crate) fn rotate(&self, at: usize) {
        let next = (at + 1) % self.clients.len();
        // A failed exchange means that another caller has already moved on.
        let _ = self.current.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Continues with one endpoint of the chosen cluster.
    fn adopt(&self, Vote { cluster_id, mut ballots }: Vote) {
        self.cluster.id.get_or_init(|| cluster_id);
        ballots.retain(|ballot| {
            self.clients[ballot.at].membership.check(Some(&ballot.header), cluster::ANY_REVISION).is_ok()
        });
        let chosen = fastrand::choice(ballots).expect("an endpoint has named the chosen cluster");
        self.current.store(chosen.at, Ordering::Relaxed);
    }

    /// Connects to all endpoints at once, and waits for the first connection.
    async fn connect_any(&self, end: Moment) -> Result<(), Failure> {
        let mut pending = FuturesUnordered::new();
        for client in &self.clients {
            pending.push(timeout(end.remaining(), client.connect()).map(move |outcome| (client, outcome)));
        }
        let mut failures = Vec::new();
        while let Some((client, outcome)) = pending.next().await {
            match outcome.unwrap_or(Err(Failure::NotConnected(self.timeouts.connect))) {
                Ok(()) => return Ok(()),
                Err(failure) => failures.push(EndpointFailure { endpoint: Arc::clone(client.name()), failure }),
            }
        }
        Err(Failure::of_all(failures))
    }

    /// Sends a request that is safe to apply twice. If there is no answer after half of the request timeout, this also
    /// sends it to the next endpoint.
    async fn call_idempotent<T, R, F>(&self, request: &R) -> Result<T, Failure>
    where
        R: Fn(&ClientParts) -> F + Send + Sync,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
        T: Answer,
    {
        let at = self.current.load(Ordering::Relaxed);
        // Boxed, so that these rarely used futures do not enlarge the future of every acquisition.
        let mut first = self.call(request).boxed();
        if self.clients.len() == 1 {
            return first.await;
        }
        if let Ok(answer) = timeout(self.request_timeout() / 2, &mut first).await {
            return answer;
        }
        self.rotate(at);
        let second = timeout(self.request_timeout() / 2, self.call(request)).boxed();
        let second = second.map(|answer| answer.unwrap_or_else(|_elapsed| Err(self.timeout_failure())));
        let has_answered = |outcome: &Result<T, Failure>| !matches!(outcome, Err(failure) if failure.is_outage());
        match select(first, second).await {
            Either::Left((outcome, _)) if has_answered(&outcome) => outcome,
            Either::Right((outcome, _)) if has_answered(&outcome) => {
                if let Some(parts) = self.clients[at].usable() {
                    parts.connection.mark_silent();
                }
                outcome
            }
            Either::Left((_, second)) => second.await,
            Either::Right((_, first)) => first.await,
        }
    }

    /// Sends a request to one endpoint after another, until one answers or may have applied it.
    async fn call<T, R, F>(&self, request: &R) -> Result<T, Failure>
    where
        R: Fn(&ClientParts) -> F + Send + Sync,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
        T: Answer,
    {
        let end = Moment::now().saturating_add(self.request_timeout());
        let mut tried = Vec::new();
        loop {
            let at = self.current.load(Ordering::Relaxed);
            let (at, parts) = match self.clients[at].usable() {
                Some(parts) => (at, Ok(parts)),
                // Boxed, so that this rarely used future does not enlarge the future of every request.
                None => self.await_connection(at, &tried, end).boxed().await,
            };
            let failure = match parts {
                Ok(parts) => match self.clients[at].send(request, &parts, end).await {
                    Ok(answer) => {
                        self.answered.notify_waiters();
                        return Ok(answer);
                    }
                    Err(failure) => failure,
                },
                Err(failure) => failure.of_unknown_cluster(),
            };
            let name = self.clients[at].name();
            if !failure.is_outage() {
                return Err(failure.after(tried, name));
            }
            self.rotate(at);
            let failure = if self.expects_new_secrets.load(Ordering::Relaxed) {
                failure.until_new_secrets()
            } else {
                failure.confirmed_by_majority(&tried, self.clients.len())
            };
            let is_last = tried.len() + 1 == self.clients.len() || end.remaining().is_zero();
            if is_last || !failure.is_outage() || !failure.had_no_effect() {
                return Err(failure.after(tried, name));
            }
            tried.push(EndpointFailure { endpoint: Arc::clone(name), failure });
        }
    }

    /// Connects to the endpoint `at`. If that is slow, a connection to an endpoint that was not `tried` may serve
    /// instead, because a renewal must not wait for a login while another connection works.
    async fn await_connection(
        &self,
        at: usize,
        tried: &[EndpointFailure],
        end: Moment,
    ) -> (usize, Result<Arc<ClientParts>, Failure>) {
        let limit = self.request_timeout();
        let another = async {
            tokio::time::sleep(self.configured_timeout() / 4).await;
            let mut pending = FuturesUnordered::new();
            for (other, client) in self.clients.iter().enumerate() {
                let was_tried = tried.iter().any(|earlier| earlier.endpoint == *client.name());
                if other != at && client.existing().is_some() && !was_tried {
                    pending.push(client.parts().map(move |parts| (other, parts)));
                }
            }
            while let Some((other, parts)) = pending.next().await {
                if parts.is_ok() {
                    return Some((other, parts));
                }
            }
            None
        };
        tokio::select! {
            biased;
            parts = timeout(end.remaining(), self.clients[at].parts()) => {
                (at, parts.unwrap_or_else(|_elapsed| Err(Failure::NotConnected(limit))))
            }
            Some((other, parts)) = another => {
                self.current.store(other, Ordering::Relaxed);
                (other, parts)
            }
        }
    }
}

fn transaction(
    txn: impl Fn() -> Txn + Send + Sync,
) -> impl Fn(&ClientParts) -> BoxFuture<'static, Result<TxnResponse, ClientError>> + Send + Sync {
    move |parts| {
        let mut kv = parts.connection.kv.clone();
        let txn = txn();
        async move { kv.txn(txn).await }.boxed()
    }
}

impl fmt::Debug for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.clients.iter().map(EndpointClient::name)).finish()
    }
}
