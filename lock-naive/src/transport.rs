use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::{Moment, Secrets};
use redis::aio::{ConnectionLike, ConnectionManager, MultiplexedConnection};
use redis::{AsyncConnectionConfig, Client, Cmd, FromRedisValue, RedisError, RedisResult, cmd};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::error::{is_server_fault, is_truncated};

/// How old a connection must be before it is replaced because its server refuses requests. After a failover the address
/// may lead to the new master, so reconnecting can help. The minimum age prevents a reconnect for every request while
/// the same server keeps refusing.
const REPLACE_AFTER: Duration = Duration::from_secs(1);

/// The connection that all requests share.
pub(crate) enum Transport {
    /// Our own connection, which reconnects after a loss. The redis crate's manager does not, once a server has refused
    /// it: it returns the same error for every later request.
    Own(Box<Reconnector>),
    /// The caller's connection.
    Manager(ConnectionManager),
}

impl Transport {
    /// Connects if there is no connection.
    pub(crate) async fn open(&self, connect_timeout: Duration) -> RedisResult<()> {
        if let Self::Own(own) = self { own.current(connect_timeout).await.map(drop) } else { Ok(()) }
    }

    /// Sends `command` and reads the reply. Sets `sent` before the command can have an effect.
    pub(crate) async fn ask<T: FromRedisValue>(
        &self,
        command: &Cmd,
        connect_timeout: Duration,
        sent: &mut bool,
    ) -> RedisResult<T> {
        let own = match self {
            Self::Own(own) => own,
            Self::Manager(manager) => {
                *sent = true;
                return command.query_async(&mut manager.clone()).await;
            }
        };
        let OpenConnection { mut connection, since } = own.current(connect_timeout).await?;
        *sent = true;
        command.query_async(&mut connection).await.inspect_err(|error| own.failed(error, since, connect_timeout))
    }

    /// Whether the server answers a PING on the present connection. If so, it has answered all earlier requests too.
    pub(crate) fn answers(&self) -> impl Future<Output = bool> + use<> {
        enum Present {
            Own(MultiplexedConnection),
            Manager(ConnectionManager),
            Closed,
        }

        let present = match self {
            Self::Own(own) => {
                own.current.borrow().clone().map_or(Present::Closed, |open| Present::Own(open.connection))
            }
            Self::Manager(manager) => Present::Manager(manager.clone()),
        };
        async move {
            match present {
                Present::Own(mut connection) => answers_ping(&mut connection).await,
                Present::Manager(mut manager) => answers_ping(&mut manager).await,
                Present::Closed => false,
            }
        }
    }

    /// Sets the connection aside, so that the next request reconnects. The old connection is used again if it answers
    /// first, because the server may accept no new connections. Does nothing if the connection is newer than `since`.
    pub(crate) fn set_aside(&self, since: Moment) {
        let Self::Own(own) = self else { return };
        let Some(OpenConnection { mut connection, .. }) = own.take(since) else { return };
        let current = Arc::clone(&own.current);
        let mut probe = JoinSet::new();
        probe.spawn(async move {
            if answers_ping(&mut connection).await {
                current.send_modify(|current| {
                    current.get_or_insert(OpenConnection { connection, since: Moment::now() });
                });
            }
        });
        own.tasks().probe = probe;
    }
}

pub(crate) struct Reconnector {
    client: Client,
    secrets: Option<Secrets>,
    current: Arc<watch::Sender<Option<OpenConnection>>>,
    /// Held by the request that connects.
    connecting: tokio::sync::Mutex<()>,
    tasks: Mutex<Tasks>,
}

#[derive(Clone)]
struct OpenConnection {
    connection: MultiplexedConnection,
    since: Moment,
}

#[derive(Default)]
struct Tasks {
    /// The login that continues when its request has given up.
    login: JoinSet<()>,
    /// When a refusal has last caused a login.
    replaced_at: Option<Moment>,
    /// The task that waits for a silent connection to answer.
    probe: JoinSet<()>,
}

impl Reconnector {
    pub(crate) fn new(client: Client, secrets: Option<Secrets>) -> Self {
        Self {
            client,
            secrets,
            current: Arc::default(),
            connecting: tokio::sync::Mutex::default(),
            tasks: Mutex::default(),
        }
    }

    async fn current(&self, connect_timeout: Duration) -> RedisResult<OpenConnection> {
        let mut current = self.current.subscribe();
        let opened = async { current.wait_for(Option::is_some).await.ok().and_then(|open| open.clone()) };
        let connecting = async {
            let _turn = self.connecting.lock().await;
            if let Some(ended) = self.start_login(connect_timeout)
                && let Ok(opened) = ended.await
            {
                return opened;
            }
            // Do not wait for a login that is already running. Its server may be silent, and the address may lead to
            // another server by now.
            log_in(self.client.clone(), self.secrets.clone(), Arc::clone(&self.current)).await
        };
        let open = tokio::select! {
            biased;
            Some(open) = opened => return Ok(open),
            opened = connecting => opened?,
        };
        // Cancel the background tasks, because a login that is still running may lead to a former server.
        *self.tasks() = Tasks::default();
        Ok(open)
    }

    /// Logs in from a task, unless that task is running already.
    fn start_login(&self, max_wait: Duration) -> Option<oneshot::Receiver<RedisResult<OpenConnection>>> {
        let mut tasks = self.tasks();
        tasks.login.try_join_next();
        if !tasks.login.is_empty() {
            return None;
        }
        let login = log_in(self.client.clone(), self.secrets.clone(), Arc::clone(&self.current));
        let (end, ended) = oneshot::channel();
        tasks.login.spawn(async move {
            if let Ok(opened) = timeout(max_wait, login).await {
                let _nobody_waits = end.send(opened);
            }
        });
        Some(ended)
    }

    /// Closes or replaces the connection that was opened at `since`, if the error calls for that.
    fn failed(&self, error: &RedisError, since: Moment, connect_timeout: Duration) {
        let is_old = |moment: Moment| Moment::now() > moment.saturating_add(REPLACE_AFTER);
        let was_just_replaced = || self.tasks().replaced_at.is_some_and(|replaced_at| !is_old(replaced_at));
        let is_replica = matches!(error.code(), Some("READONLY" | "MASTERDOWN" | "REDIRECT"));
        if error.is_connection_dropped() || is_truncated(error) || (is_replica && is_old(since)) {
            self.take(since);
        } else if is_server_fault(error) && is_old(since) && !was_just_replaced() {
            // The connection stays until there is a new one, because it may still serve other requests.
            self.tasks().replaced_at = Some(Moment::now());
            self.start_login(connect_timeout);
        }
    }

    /// Removes the connection, unless it is newer than `since`.
    fn take(&self, since: Moment) -> Option<OpenConnection> {
        let mut taken = None;
        self.current.send_modify(|current| taken = current.take_if(|open| open.since <= since));
        taken
    }

    fn tasks(&self) -> MutexGuard<'_, Tasks> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A refusal is an answer, too.
async fn answers_ping(connection: &mut impl ConnectionLike) -> bool {
    match cmd("PING").exec_async(connection).await {
        Ok(()) => true,
        Err(error) => error.code().is_some(),
    }
}

/// Opens a connection, and makes it the current one.
async fn log_in(
    mut client: Client,
    secrets: Option<Secrets>,
    current: Arc<watch::Sender<Option<OpenConnection>>>,
) -> RedisResult<OpenConnection> {
    if let Some(secrets) = secrets {
        let login = secrets.reload().await;
        let info = client.get_connection_info();
        let mut settings = info.redis_settings().clone();
        if let Some(user) = login.user() {
            settings = settings.set_username(user);
        }
        if let Some(password) = login.password() {
            settings = settings.set_password(password);
        }
        client = Client::open(info.clone().set_redis_settings(settings))?;
    }
    // The callers have their own timeouts.
    let settings = AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let connection = client.get_multiplexed_async_connection_with_config(&settings).await?;
    let open = OpenConnection { connection, since: Moment::now() };
    current.send_replace(Some(open.clone()));
    Ok(open)
}
