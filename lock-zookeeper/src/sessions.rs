//! The sessions of one client: creates them, chooses one for each use, and ends them.

mod addresses;
mod dialer;
mod load;
mod logins;
mod probe;
mod proof;
mod session;
#[cfg(feature = "tls-no-provider")]
mod tls;
#[cfg(feature = "tls-no-provider")]
mod tunnel;
mod vote;

use std::collections::HashSet;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, mem};

use futures_util::FutureExt;
use futures_util::future::join_all;
use lock_core::Moment;
use lock_core::backend::timeout;
use lock_core::backend::wait::Turn;
use tokio::runtime::Handle;
use tokio::sync::watch;
use zookeeper_client::{Client, Error as ClientError};

use self::dialer::Dialer;
use self::logins::Logins;
pub(crate) use self::probe::report;
pub(crate) use self::proof::report_delay;
pub(crate) use self::session::{Call, Purpose, Session, SessionUse};
use self::vote::{Fingerprint, Occasion, Vote};
use crate::ZooKeeperOptions;
use crate::error::Failure;
use crate::servers::{Server, Servers};

/// The open sessions. There is only one, unless its [load] leaves no room for another claim. A client cannot be used
/// after its session has ended, so later claims get a new session.
pub(crate) struct Sessions {
    dialer: Arc<Dialer>,
    /// The fingerprints of the ensemble that earlier sessions have used.
    known_ensemble: Mutex<HashSet<Fingerprint>>,
    open: Mutex<OpenSessions>,
    connecting: Turn,
    /// Why the servers grant no session, as far as it is known. Callers that wait for another caller to connect report
    /// these faults too.
    faults: watch::Sender<Vec<String>>,
}

#[derive(Default)]
struct OpenSessions {
    /// Oldest first. Each session except the newest is retired: it ends after its last use.
    sessions: Vec<Arc<Session>>,
    /// Whether the backend was closed, and no lock was claimed since.
    closed: bool,
    /// The runtime on which sessions must run, if a claim has named one.
    runtime: Option<Handle>,
}

impl OpenSessions {
    /// Uses the session with the `preferred` id, or another one that has room. The caller holds the mutex, so a session
    /// cannot be retired at the same time.
    ///
    /// A claim does not use a session whose runtime does not run, or whose server keeps failing. But a request that
    /// undoes a claim must use the claim's own session, because its node may still be created there.
    fn enter(&mut self, purpose: Purpose, preferred: Option<i64>) -> Option<SessionUse> {
        self.sessions.retain(|session| !session.is_over());
        let preferred = self.sessions.iter().find(|session| preferred == Some(session.id()));
        if purpose == Purpose::Call
            && let Some(used) = preferred.and_then(|session| session.enter(purpose))
        {
            return Some(used);
        }
        // Newest first, so that the older sessions run out of uses and end.
        let sessions = preferred.into_iter().chain(self.sessions.iter().rev());
        sessions
            .filter(|session| !session.is_stalled() && !session.is_failing())
            .filter(|session| self.runtime.as_ref().is_none_or(|runtime| session.runtime == runtime.id()))
            .find_map(|session| session.enter(purpose))
    }
}

impl Sessions {
    /// Fails with an explanation if the secrets cannot be used.
    pub(crate) async fn new(options: &ZooKeeperOptions, servers: Servers) -> Result<Self, String> {
        Ok(Self {
            dialer: Arc::new(Dialer::new(options, servers).await?),
            known_ensemble: Mutex::default(),
            open: Mutex::default(),
            connecting: Turn::default(),
            faults: watch::Sender::default(),
        })
    }

    pub(crate) fn logins(&self) -> &Logins {
        &self.dialer.logins
    }

    /// The servers, as error messages name them.
    pub(crate) fn servers(&self) -> &Servers {
        &self.dialer.servers
    }

    pub(crate) fn grown_timeout(&self) -> Option<Duration> {
        self.dialer.request_timeout.grown()
    }

    /// From now on, uses only sessions that run on `runtime`.
    pub(crate) fn run_on(&self, runtime: Handle) {
        self.lock().runtime = Some(runtime);
    }

    /// Uses the session with the `preferred` id, another one that has room, or a new one. One caller connects, and the
    /// others wait for it, each within its own timeout.
    pub(crate) async fn current(
        &self,
        options: &ZooKeeperOptions,
        purpose: Purpose,
        preferred: Option<i64>,
    ) -> Result<SessionUse, Failure> {
        if let Some(used) = self.lock().enter(purpose, preferred) {
            return Ok(used);
        }
        let limit = options.connect_limit;
        // Boxed, so that this rarely used future does not enlarge the future of every request.
        let made = timeout(limit, self.make(options, purpose, preferred).boxed()).await;
        made.map_err(|_elapsed| Failure::ConnectTimeout(limit, self.faults.borrow().clone()))?
    }

    /// Uses a session that is open, if there is one.
    pub(crate) fn existing(&self) -> Option<SessionUse> {
        let preferred = None;
        self.lock().enter(Purpose::Call, preferred)
    }

    /// Ends each session after its last use. The next claim creates a new one.
    pub(crate) async fn close(&self) -> Result<(), Failure> {
        let sessions = {
            let open = &mut *self.lock();
            open.closed = true;
            mem::take(&mut open.sessions)
        };
        join_all(sessions.iter().map(|session| session.retire())).await.into_iter().collect()
    }

    async fn make(
        &self,
        options: &ZooKeeperOptions,
        purpose: Purpose,
        preferred: Option<i64>,
    ) -> Result<SessionUse, Failure> {
        // The turn ends by itself after the timeout, because its owner may be on a runtime that does not run.
        let _turn = self.connecting.take(options.connect_limit).await;
        if let Some(used) = self.lock().enter(purpose, preferred) {
            return Ok(used);
        }
        let runtime = self.lock().runtime.clone();
        let mut joining = pin!(self.join_ensemble(options));
        let session = poll_fn(|context| {
            // The session's tasks, timers and sockets belong to the runtime that is current when they are created.
            let _current = runtime.as_ref().map(Handle::enter);
            joining.as_mut().poll(context)
        })
        .await?;
        tracing::debug!(?session, "a session was created");
        let used = session.enter(purpose);
        // If the backend is closed, retire the new session after this one request. Otherwise retire the previous
        // session, which could not serve this caller.
        let leaving = {
            let open = &mut *self.lock();
            if open.closed && purpose == Purpose::Call {
                Some(session)
            } else {
                open.closed = false;
                let previous = open.sessions.last().cloned();
                open.sessions.push(session);
                previous
            }
        };
        if let Some(leaving) = leaving
            && let Err(failure) = leaving.retire().await
        {
            tracing::debug!(session = ?leaving, error = ?failure, "a session that is not needed any more did not end");
        }
        used.ok_or_else(|| Failure::Connect(ClientError::ClientClosed, Vec::new()))
    }

    fn lock(&self) -> MutexGuard<'_, OpenSessions> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates a session that the [vote] of the servers accepts.
    async fn join_ensemble(&self, options: &ZooKeeperOptions) -> Result<Arc<Session>, Failure> {
        let mut refused = Vec::new();
        loop {
            let requested_at = Moment::now();
            let digest_count = self.logins().digests().len();
            let client = tokio::select! {
                biased;
                client = self.connect(&refused, options.connect_limit) => client?,
                failure = self.dialer.refused_by_all() => return Err(failure),
            };
            self.dialer.request_timeout.note_login(Moment::now().saturating_duration_since(requested_at));
            let watcher = client.state_watcher();
            let start =
                |client| Session::start(client, watcher, requested_at, digest_count, options, Arc::clone(&self.dialer));
            if !self.servers().are_several() {
                return Ok(start(client));
            }
            let vote = match Vote::take(&self.dialer, options, &client, Occasion::NewSession).await {
                Ok(vote) if !vote.agreeing.is_empty() => vote,
                other => {
                    tracing::debug!(error = ?other.err(), "no server has confirmed a new session; creating another");
                    tokio::time::sleep(vote::PAUSE).await;
                    continue;
                }
            };
            let mut known = self.known_ensemble.lock().unwrap_or_else(PoisonError::into_inner);
            if vote.accepts(&known) {
                let is_foreign = |server: &&Server| refused.contains(server) || vote.dissenting.contains(server);
                for server in self.servers().all.iter().filter(is_foreign) {
                    tracing::warn!(%server, "a server belongs to another ZooKeeper ensemble and is refused");
                }
                known.extend(vote.fingerprints);
                return Ok(start(client));
            }
            refused.extend(&vote.agreeing);
            let is_majority_left = refused.len() * 2 < self.servers().all.len();
            if vote.dissenting.is_empty() || !is_majority_left {
                return Err(vote.failure());
            }
        }
    }

    /// Connects. If this fails or has taken half of the timeout, also checks each server for the reason.
    async fn connect(&self, refused: &[&Server], limit: Duration) -> Result<Client, Failure> {
        self.faults.send_replace(Vec::new());
        let mut connecting = pin!(self.dialer.connect(refused));
        let connected = match timeout(limit / 2, &mut connecting).await {
            Ok(connected) => connected,
            Err(_elapsed) => {
                let checking = async {
                    self.check_servers(limit / 4).await;
                    std::future::pending::<()>().await;
                };
                tokio::select! {
                    biased;
                    connected = &mut connecting => connected,
                    () = checking => unreachable!("the check never ends by itself"),
                }
            }
        };
        match connected {
            Ok(client) => {
                self.faults.send_replace(Vec::new());
                Ok(client)
            }
            Err(error @ (ClientError::Timeout | ClientError::NoHosts | ClientError::ConnectionLoss)) => {
                if self.faults.borrow().is_empty() {
                    self.check_servers(limit / 4).await;
                }
                Err(Failure::Connect(error, self.faults.borrow().clone()))
            }
            Err(error) => Err(Failure::Connect(error, Vec::new())),
        }
    }

    async fn check_servers(&self, limit: Duration) {
        self.faults.send_replace(probe::faults(&self.dialer, limit).await);
    }
}

impl fmt::Debug for Sessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sessions").field("hosts", &self.servers().connect_string()).finish_non_exhaustive()
    }
}
