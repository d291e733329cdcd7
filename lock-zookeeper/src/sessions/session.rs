mod call;
mod releases;
mod rotation;
mod tasks;

use std::fmt;
use std::ops::Deref;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::wait::{PROOF_INTERVAL, Signal};
use lock_core::backend::{LossSignal, timeout};
use tokio::runtime::{self, Handle};
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};
use zookeeper_client::{Client, Error as ClientError, SessionState, StateWatcher};

pub(crate) use self::call::Call;
use self::releases::Releases;
use self::tasks::{forward_states, monitor};
use super::dialer::Dialer;
use super::load::{NODE_BYTES, PathBudget, WAIT_BYTES};
use super::logins::DIGEST;
use super::proof::Proofs;
use super::vote::Approval;
use crate::ZooKeeperOptions;
use crate::error::Failure;
use crate::options::CONNECTION_TIMEOUT;

/// One session. The server decides when it ends, and an ended session is never used again.
pub(crate) struct Session {
    usage: Mutex<Usage>,
    dialer: Arc<Dialer>,
    id: i64,
    pub(super) runtime: runtime::Id,
    timeout: Duration,
    request_timeout: Duration,
    /// Whether the user has set no request timeout, so that the session adapts to a slow server.
    has_adaptive_timeout: bool,
    /// The length of the path at the end of the connect string, which the server puts before all other paths.
    chroot_length: usize,
    nodes: PathBudget,
    waits: PathBudget,
    proofs: Mutex<Proofs>,
    /// Shows waiters that their watches work. Any answer proves this, because events use the same connection.
    signal: Signal,
    lists_nodes: AtomicBool,
    /// Changes with the state of the client. It is `Expired` only if the session could not be resumed.
    states: watch::Receiver<SessionState>,
    /// When the session's task last ran. The client's own task is on the same runtime.
    last_run: Mutex<Moment>,
    /// The server faults since the last normal answer, if there are any.
    faults: Mutex<Option<Faults>>,
    /// Notified when the server answers `NoAuth`.
    denied: Arc<Notify>,
    pub(crate) releases: Releases,
    over: AtomicBool,
    loss: LossSignal,
}

/// When a series of server faults began, and when the latest came.
#[derive(Clone, Copy)]
struct Faults {
    first: Moment,
    last: Moment,
}

/// Counts the uses of a session, and ends a retired one after its last use.
struct Usage {
    /// None once the session has ended: the client library ends a session when the last handle to it is dropped.
    client: Option<Arc<Client>>,
    approval: Approval,
    /// How many digests the client has presented, at least.
    digest_count: usize,
    uses: usize,
    retired: bool,
}

impl Usage {
    /// Takes the client of a retired session without uses. Dropping the client ends the session.
    fn take_unused(&mut self) -> Option<Arc<Client>> {
        if self.retired && self.uses == 0 { self.client.take() } else { None }
    }
}

/// What a session is needed for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To try to acquire a lock. The path is that of the claim's node.
    Try { path_length: usize },
    /// To wait for a lock. This also watches a node whose path has the same length.
    Wait { path_length: usize },
    /// To send one request. If the backend is closed, the session ends after the request.
    Call,
}

/// One use of a session, by a request, a waiter or a grant.
#[derive(Debug)]
pub(crate) struct SessionUse {
    session: Arc<Session>,
    /// The bytes reserved for the path of the claim's node, and for the path of the node that the claim may have to
    /// watch.
    node: Option<OwnedSemaphorePermit>,
    wait: Option<OwnedSemaphorePermit>,
    node_may_exist: bool,
}

impl SessionUse {
    pub(crate) const fn session(&self) -> &Arc<Session> {
        &self.session
    }

    /// Notes that the claim's node may exist from now on. If that is still so when the use ends, its bytes stay
    /// reserved. A reservation that is too high only makes a new session necessary earlier.
    pub(crate) const fn note_node_requested(&mut self) {
        self.node_may_exist = true;
    }

    /// Notes that the server has refused the claim's node, or has confirmed that it is gone.
    pub(crate) const fn note_node_absent(&mut self) {
        self.node_may_exist = false;
    }

    /// Notes that the claim does not wait any more.
    pub(crate) fn note_wait_over(&mut self) {
        self.wait = None;
    }
}

impl Deref for SessionUse {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.session
    }
}

impl Drop for SessionUse {
    fn drop(&mut self) {
        if let Some(node) = self.node.take_if(|_| self.node_may_exist) {
            node.forget();
        }
        let unused = {
            let mut usage = self.session.usage();
            usage.uses -= 1;
            usage.take_unused()
        };
        if unused.is_some() {
            self.session.over.store(true, Ordering::Release);
        }
    }
}

impl Session {
    /// Starts the session of a client that began to connect at `requested_at`. Create `watcher` before the servers
    /// vote, so that it reports a reconnection during the vote.
    pub(super) fn start(
        client: Client,
        watcher: StateWatcher,
        requested_at: Moment,
        digest_count: usize,
        options: &ZooKeeperOptions,
        dialer: Arc<Dialer>,
    ) -> Arc<Self> {
        let timeout = client.session_timeout();
        let approval = Approval::new(&dialer, &watcher);
        let (changes, states) = watch::channel(client.state());
        let session = Arc::new(Self {
            id: client.session_id().0,
            runtime: Handle::current().id(),
            chroot_length: client.path().len(),
            nodes: PathBudget::new(NODE_BYTES),
            waits: PathBudget::new(WAIT_BYTES),
            usage: Mutex::new(Usage {
                client: Some(Arc::new(client)),
                approval,
                digest_count,
                uses: 0,
                retired: false,
            }),
            dialer,
            timeout,
            request_timeout: options.request_limit,
            has_adaptive_timeout: options.has_default_request_timeout(),
            proofs: Mutex::new(Proofs::new(timeout, requested_at)),
            signal: Signal::new(),
            lists_nodes: AtomicBool::new(true),
            states: states.clone(),
            last_run: Mutex::new(Moment::now()),
            faults: Mutex::default(),
            denied: Arc::default(),
            releases: Releases::new(),
            over: AtomicBool::new(false),
            loss: LossSignal::new(),
        });
        tokio::spawn(forward_states(Arc::downgrade(&session), watcher, changes, options.clone()));
        tokio::spawn(monitor(Arc::downgrade(&session), states, session.heartbeat_interval()));
        if let Some(secrets) = &options.secrets {
            tokio::spawn(rotation::follow(Arc::downgrade(&session), secrets.clone(), options.clone()));
        }
        session
    }

    /// The session's id on the server, which is the owner of its ephemeral nodes.
    pub(crate) const fn id(&self) -> i64 {
        self.id
    }

    /// The timeout that was negotiated with the server.
    pub(crate) const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Whether the session cannot be used any more. Only [`loss`](Self::loss) shows whether its locks are lost.
    pub(crate) fn is_over(&self) -> bool {
        self.over.load(Ordering::Acquire)
    }

    /// Whether the session's runtime does not run, so that no request is answered until it runs again.
    pub(crate) fn is_stalled(&self) -> bool {
        // The task runs at each heartbeat. Allow it to miss one.
        let longest_interval = (self.timeout / 8).min(PROOF_INTERVAL);
        let limit = (longest_interval + self.current_request_timeout()) * 2;
        let last_run = *self.last_run.lock().unwrap_or_else(PoisonError::into_inner);
        Moment::now().saturating_duration_since(last_run) > limit
    }

    /// Whether the server has answered only with server faults for a whole request timeout. The client library stays
    /// with a server for as long as the connection works, so only a new session can reach another one.
    pub(crate) fn is_failing(&self) -> bool {
        self.faults()
            .is_some_and(|Faults { first, last }| last.saturating_duration_since(first) >= self.request_timeout)
    }

    /// Fires when the server has ended the session, or a vote has found that its server has left the ensemble.
    pub(crate) const fn loss(&self) -> &LossSignal {
        &self.loss
    }

    /// Proves that the connection would deliver the event of a watch.
    pub(crate) const fn signal(&self) -> &Signal {
        &self.signal
    }

    /// The ttl, counted from `sent_at`, that an answered write sent at that moment has proven.
    pub(crate) fn ttl(&self, sent_at: Moment) -> Duration {
        self.proofs().ttl(sent_at)
    }

    /// Notes that a write sent at this moment was answered.
    pub(crate) fn note_write(&self, sent_at: Moment) {
        self.proofs().record_write(sent_at);
    }

    /// When the last answered write was sent, unless that is long ago.
    pub(crate) fn recent_write(&self) -> Option<Moment> {
        self.proofs().recent_write()
    }

    /// Whether the server can list the nodes of a session. Before `ZooKeeper` 3.6 it cannot and closes the connection
    /// instead, so each session tries only once.
    pub(crate) fn lists_nodes(&self) -> bool {
        self.lists_nodes.load(Ordering::Relaxed)
    }

    pub(crate) fn note_no_lists(&self) {
        self.lists_nodes.store(false, Ordering::Relaxed);
    }

    /// Waits for the connection and begins a call. Without a connection, the client library would queue requests
    /// without a bound and send them later, even if their futures were dropped. So this sends no request until there is
    /// a connection, and the servers have approved it.
    pub(crate) async fn call(&self) -> Result<Call<'_>, Failure> {
        let until = Moment::now().saturating_add(self.request_timeout);
        let mut states = self.states.clone();
        let (client, approval) = loop {
            // Before the check, so that no later change is missed.
            states.mark_unchanged();
            let (client, approval) = {
                let usage = self.usage();
                (usage.client.clone().ok_or(ClientError::ClientClosed)?, usage.approval.clone())
            };
            match client.state() {
                SessionState::SyncConnected if approval.check().is_ok() => break (client, approval),
                SessionState::ConnectedReadOnly => break (client, approval),
                SessionState::Expired if !self.may_resume() => return Err(self.note_end(ClientError::SessionExpired)),
                SessionState::SyncConnected | SessionState::Disconnected | SessionState::Expired => {
                    match timeout(until.remaining(), states.changed()).await {
                        Ok(Ok(())) => {}
                        Ok(Err(_runtime_has_ended)) => return Err(self.note_end(ClientError::ClientClosed)),
                        Err(_elapsed) => return Err(Failure::Disconnected(self.request_timeout)),
                    }
                }
                SessionState::AuthFailed => return Err(self.note_end(ClientError::AuthFailed)),
                SessionState::Closed => return Err(self.note_end(ClientError::ClientClosed)),
            }
        };
        Ok(Call { session: self, client, approval, sent_at: Moment::now(), until })
    }

    /// Begins a renewal or a heartbeat. Unless the user has set a request timeout, the call waits for at least
    /// [`CONNECTION_TIMEOUT`]. A retry would only queue behind it, and the client library leaves a silent server by
    /// itself.
    pub(crate) async fn long_call(&self) -> Result<Call<'_>, Failure> {
        let mut call = self.call().await?;
        if self.has_adaptive_timeout {
            call.until = call.until.max(call.sent_at.saturating_add(CONNECTION_TIMEOUT));
        }
        Ok(call)
    }

    /// Runs a request. While it is slow, the client's task is moved to this worker, because its own worker may be
    /// blocked. A new session would not help, because the locks belong to this session.
    pub(crate) async fn despite_blocked_worker<T>(&self, request: impl Future<Output = T> + Send) -> T {
        const SLOW: Duration = Duration::from_millis(100);

        let mut request = pin!(request);
        loop {
            match timeout(SLOW, &mut request).await {
                Ok(answer) => return answer,
                Err(_elapsed) => self.dialer.move_clients_here(),
            }
        }
    }

    /// Adds a use, unless the session has ended or has no room for the claim's paths.
    pub(crate) fn enter(self: &Arc<Self>, purpose: Purpose) -> Option<SessionUse> {
        let (node, wait) = match purpose {
            Purpose::Try { path_length } => (Some(self.nodes.reserve(self.chroot_length + path_length)?), None),
            Purpose::Wait { path_length } => {
                let bytes = self.chroot_length + path_length;
                (Some(self.nodes.reserve(bytes)?), Some(self.waits.reserve(bytes)?))
            }
            Purpose::Call => (None, None),
        };
        let mut usage = self.usage();
        if self.is_over() || usage.client.is_none() {
            return None;
        }
        usage.uses += 1;
        drop(usage);
        Some(SessionUse { session: Arc::clone(self), node, wait, node_may_exist: false })
    }

    /// Ends the session after its last use. If it is not in use now, waits for its end.
    pub(crate) async fn retire(&self) -> Result<(), Failure> {
        let unused = {
            let mut usage = self.usage();
            usage.retired = true;
            usage.take_unused()
        };
        let Some(client) = unused else { return Ok(()) };
        self.over.store(true, Ordering::Release);
        let mut states = client.state_watcher();
        drop(client);
        let ended = async {
            while !states.peek_state().is_terminated() {
                states.changed().await;
            }
        };
        let limit = self.current_request_timeout();
        timeout(limit, ended).await.map_err(|_elapsed| Failure::NotClosed(limit))
    }

    /// Whether the report of an expiry may still turn out to come from a server of another ensemble.
    fn may_resume(&self) -> bool {
        self.dialer.servers.are_several() && *self.states.borrow() != SessionState::Expired
    }

    /// Replaces the client if a server has reported an expiry too early, and another server still knows the session.
    async fn resume(&self) -> Option<StateWatcher> {
        if !self.may_resume() || self.ttl(Moment::now()).is_zero() {
            return None;
        }
        let session = self.usage().client.as_ref()?.session().clone();
        let client = timeout(self.current_request_timeout(), self.dialer.resume(&session)).await.ok()??;
        tracing::warn!("a server did not know a live session, so it may belong to another ZooKeeper ensemble");
        let watcher = client.state_watcher();
        let usage = &mut *self.usage();
        *usage.client.as_mut()? = Arc::new(client);
        usage.digest_count = 0;
        Some(watcher)
    }

    /// Sends the digests that the client lacks, before any later request. Returns how many it then has.
    fn present_digests(&self) -> usize {
        let usage = &mut *self.usage();
        let digests = self.dialer.logins.digests();
        if let Some(client) = &usage.client {
            for digest in &digests[usage.digest_count..] {
                // The client library sends it now, and again on each new connection.
                drop(client.auth(DIGEST, digest.as_bytes()));
            }
        }
        usage.digest_count = digests.len();
        usage.digest_count
    }

    /// How often the session's task sends a request, so that the session is never silent for long.
    fn heartbeat_interval(&self) -> Duration {
        /// The client library counts its connection timeout from the last reply, and pings only after half of that
        /// time. This interval leaves more than 3 s for a reply when the server becomes slow.
        const BEFORE_SLOW_REPLY: Duration = Duration::from_millis(600);

        (self.timeout / 8).min(if self.has_adaptive_timeout { BEFORE_SLOW_REPLY } else { PROOF_INTERVAL })
    }

    /// The request timeout, which may have grown. A renewal or a heartbeat may wait longer; see `long_call`.
    fn current_request_timeout(&self) -> Duration {
        self.dialer.request_timeout.grown().unwrap_or(self.request_timeout)
    }

    /// Notes that the server has answered a request sent at this moment.
    fn note_answer(&self, sent_at: Moment) {
        self.proofs().record(sent_at);
        self.signal.prove(sent_at, self.current_request_timeout());
        *self.faults() = None;
    }

    fn note_fault(&self) {
        let now = Moment::now();
        self.faults().get_or_insert(Faults { first: now, last: now }).last = now;
    }

    fn note_end(&self, error: ClientError) -> Failure {
        self.over.store(true, Ordering::Release);
        if error == ClientError::SessionExpired {
            self.loss.fire();
        }
        error.into()
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn faults(&self) -> MutexGuard<'_, Option<Faults>> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn proofs(&self) -> MutexGuard<'_, Proofs> {
        self.proofs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("id", &format_args!("{:#x}", self.id))
            .field("timeout", &self.timeout)
            .field("over", &self.is_over())
            .finish_non_exhaustive()
    }
}
