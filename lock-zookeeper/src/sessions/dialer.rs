//! Connects to chosen servers of the connect string.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lock_core::Moment;
use lock_core::backend::{MovableTask, RequestLimit, yielding};
use spawns::{Spawn, Task};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::instrument::WithSubscriber;
use tracing::subscriber::NoSubscriber;
use zookeeper_client::{Client, Connector, Error as ClientError, SessionInfo};

use super::addresses;
use super::logins::{DIGEST, Logins};
#[cfg(feature = "tls-no-provider")]
use super::{tls::Tls, tunnel};
use crate::ZooKeeperOptions;
use crate::error::Failure;
use crate::servers::{Server, Servers};

/// A login counts as slow after this time, or after a twentieth of the connect timeout if that is shorter.
const SLOW_LOGIN: Duration = Duration::from_secs(1);

/// The longest delay of the fallback login. That login must finish before the usual one fails at the session timeout.
const LONGEST_HEAD_START: Duration = Duration::from_secs(3);

/// Why TLS has failed, by the name of the server.
pub(super) type Refusals = watch::Sender<BTreeMap<String, String>>;

/// The servers, and how to connect to them.
pub(super) struct Dialer {
    connector: Connector,
    pub(super) servers: Servers,
    connect_timeout: Duration,
    pub(super) request_timeout: RequestLimit,
    pub(super) logins: Logins,
    #[cfg(feature = "tls-no-provider")]
    tls: Option<Arc<Tls>>,
    refusals: Refusals,
    /// The task of each client.
    tasks: Mutex<Vec<MovableTask>>,
}

impl Dialer {
    /// Fails with an explanation if the secrets cannot be used.
    pub(super) async fn new(options: &ZooKeeperOptions, servers: Servers) -> Result<Self, String> {
        let logins = Logins::new(options).await?;
        Ok(Self {
            connector: options.connector.clone(),
            servers,
            connect_timeout: options.connect_limit,
            request_timeout: RequestLimit::new(options.request_limit, options.has_default_request_timeout()),
            logins,
            #[cfg(feature = "tls-no-provider")]
            tls: options.is_tls.then(|| Tls::new(options.secrets.clone())).transpose()?,
            refusals: Refusals::default(),
            tasks: Mutex::default(),
        })
    }

    /// Forgets earlier refusals, and waits until TLS has failed with every server. The client library would keep
    /// trying.
    pub(super) async fn refused_by_all(&self) -> Failure {
        self.refusals.send_modify(BTreeMap::clear);
        let mut refusals = self.refusals.subscribe();
        let all =
            refusals.wait_for(|found| self.servers.all.iter().all(|server| found.contains_key(&server.to_string())));
        let all = all.await.expect("`self` has the sender");
        Failure::Tls(all.iter().map(|(server, why)| format!("{server} ({why})")).collect::<Vec<_>>().join(", "))
    }

    /// Opens a connection without a session. Returns none if the server needs the connector's own TLS.
    pub(super) async fn open(&self, server: &Server) -> io::Result<Option<Box<dyn Stream>>> {
        #[cfg(feature = "tls-no-provider")]
        if let Some(tls) = &self.tls {
            return Ok(Some(Box::new(tls.connect(server).await?)));
        }
        let stream = addresses::connect(server).await?;
        Ok(if server.is_tls { None } else { Some(Box::new(stream)) })
    }

    /// Creates a session. The client library uses any server that is not `refused`, also when it reconnects.
    ///
    /// The library uses the same timeout for a login and for detecting a silent server. A [fallback
    /// login](Self::connect_as_fallback) has a longer timeout, so its session is slow to leave a silent server. That
    /// session is therefore used only if logins are slow.
    pub(super) async fn connect(&self, refused: &[&Server]) -> Result<Client, ClientError> {
        let hosts = self.servers.only(|server| !refused.contains(&server));
        let fallback = async {
            let slow_at = Moment::now().saturating_add(self.head_start() + self.head_start().min(SLOW_LOGIN));
            let client = self.connect_as_fallback(&hosts).await.filter(|_| Moment::now() >= slow_at)?;
            // If the server was only paused, the usual login is about to succeed too. Give it time to win.
            sleep(self.head_start()).await;
            Some(client)
        };
        tokio::select! {
            biased;
            connected = self.dial(self.connector.clone(), &hosts) => connected,
            Some(client) = fallback => {
                tracing::info!("logins are slow, so this session waits up to the connect timeout for a silent server");
                Ok(client)
            }
        }
    }

    /// Tries once to create a session at this server.
    pub(super) async fn connect_to(&self, server: &Server) -> Result<Client, ClientError> {
        self.dial(self.connector.clone().with_fail_eagerly(), &self.servers.only(|one| one == server)).await
    }

    /// Gives the usual login a head start. Then tries each host once, with the connect timeout in place of the
    /// connector's connection timeout.
    pub(super) async fn connect_as_fallback(&self, hosts: &Servers) -> Option<Client> {
        sleep(self.head_start()).await;
        let connector = self.connector.clone().with_connection_timeout(self.connect_timeout).with_fail_eagerly();
        self.dial(connector, hosts).await.inspect_err(|error| tracing::debug!(%error, "a fallback login failed")).ok()
    }

    /// Resumes a session that a server has reported as expired, because that server may belong to another ensemble. The
    /// client library does not say which server it was, so each attempt leaves out a different server.
    pub(super) async fn resume(&self, session: &SessionInfo) -> Option<Client> {
        for suspect in &self.servers.all {
            let connector = self.connector.clone().with_session(session.clone()).with_fail_eagerly();
            match self.dial(connector, &self.servers.only(|server| server != suspect)).await {
                Ok(client) if client.session_id() == session.id() => {
                    // This server may lag behind the previous one. Later requests wait for the `sync`, which is sent
                    // now.
                    drop(client.sync("/"));
                    return Some(client);
                }
                other => tracing::debug!(error = ?other.err(), "a session was not resumed"),
            }
        }
        None
    }

    /// [Moves](MovableTask::move_here) the tasks of this runtime's clients to the caller's worker.
    pub(super) fn move_clients_here(&self) {
        self.tasks().iter().for_each(MovableTask::move_here);
    }

    fn tasks(&self) -> MutexGuard<'_, Vec<MovableTask>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn head_start(&self) -> Duration {
        LONGEST_HEAD_START.min(self.connect_timeout / 20)
    }

    /// Creates a session with the current secrets. Its connection writes the requests of several tasks together.
    async fn dial(&self, connector: Connector, servers: &Servers) -> Result<Client, ClientError> {
        self.logins.reload().await;
        let (mut connector, hosts, tunnels) = match self {
            #[cfg(feature = "tls-no-provider")]
            Self { tls: Some(tls), refusals, .. } => {
                tunnel::open(tls, refusals, connector, servers).await.map_err(|error| {
                    tracing::warn!(%error, "TLS needs a port on 127.0.0.1, and none can be opened");
                    ClientError::NoHosts
                })?
            }
            _ => (connector, addresses::avoid_silent(servers).await.connect_string(), JoinSet::new()),
        };
        for digest in &*self.logins.digests() {
            connector = connector.with_auth(DIGEST, digest.as_bytes());
        }
        let spawner = ClientSpawner { dialer: self, tunnels: Arc::new(tunnels) };
        let mut connecting = spawner.quiet(connector.connect(&hosts).boxed());
        poll_fn(|context| {
            // The client library spawns the task of the session during one of these polls.
            let _scope = spawns::enter(&spawner);
            connecting.as_mut().poll(context)
        })
        .await
    }
}

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

struct ClientSpawner<'a> {
    dialer: &'a Dialer,
    /// The tunnels end with the task of the session.
    tunnels: Arc<JoinSet<()>>,
}

impl ClientSpawner<'_> {
    /// Silences the client library's log if it would name tunnels instead of servers. The tunnels log their own errors.
    fn quiet<'a, T: 'a>(&self, future: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
        if self.tunnels.is_empty() { future } else { future.with_subscriber(NoSubscriber::new()).boxed() }
    }
}

impl Spawn for ClientSpawner<'_> {
    fn spawn(&self, task: Task) {
        let tunnels = Arc::clone(&self.tunnels);
        let is_shared = || true;
        let client = yielding(self.quiet(Box::into_pin(task.future)), is_shared).map(move |()| drop(tunnels));
        let mut tasks = self.dialer.tasks();
        tasks.retain(|task| !task.is_finished());
        tasks.push(MovableTask::spawn(&Handle::current(), client));
    }
}
