use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lock_core::{Login, Secrets};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, RedisConnectionInfo};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::connection::credentials::{Latest, Source, settings_with, with_login};
use crate::connection::options::ConnectionOptions;
use crate::connection::transport::socket_opener::SocketOpener;
use crate::error::{Cause, Failure, is_truncated};

/// The first pause before refused credentials are sent again on an open connection. It doubles with each refusal.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// The pause while no credentials have been refused. Only new credentials end it.
const NOTHING_TO_REPEAT: Duration = Duration::MAX;

/// A socket that has logged in, and authenticates again whenever the program gives new credentials.
pub(crate) struct AuthenticatedSocket {
    pub(crate) connection: MultiplexedConnection,
    /// Counts the requests in flight, each of which holds a clone.
    requests: Arc<()>,
    /// The task that reads and writes, and the one that authenticates. They end when this is dropped.
    _tasks: JoinSet<()>,
}

impl AuthenticatedSocket {
    /// Connects, with the credentials of the provider if there is one. If it fails, no request for a lock has been
    /// sent.
    pub(crate) fn open<'a>(
        client: &'a Client,
        config: AsyncConnectionConfig,
        options: &'a ConnectionOptions,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Self, Failure>> {
        Box::pin(Self::connect(client, config, options, limit))
    }

    async fn connect(
        client: &Client,
        config: AsyncConnectionConfig,
        options: &ConnectionOptions,
        limit: Duration,
    ) -> Result<Self, Failure> {
        let mut tasks = JoinSet::new();
        let requests = Arc::new(());
        let login = options.login().await;
        let connect = async |client: &Client| {
            let connecting =
                async { SocketOpener::new(client, options, &login)?.connect(config, &requests, &mut tasks).await };
            let connected = match timeout(limit, connecting).await {
                Ok(connected) => connected,
                Err(_elapsed) => return Err(Cause::ConnectTimeout(limit).into()),
            };
            connected.map_err(|error| Failure::from(error).before_sending().in_handshake().with_login(&login))
        };
        let connection = if let Some(source) = &options.credentials {
            let (connection, latest) = source.connect(client, limit, connect).await?;
            tasks.spawn(keep_authenticated(connection.clone(), Arc::clone(source), latest));
            connection
        } else {
            let connection = connect(&with_login(client, &login)?).await?;
            if let Some(secrets) = options.secrets.clone() {
                let settings = client.get_connection_info().redis_settings().clone();
                tasks.spawn(follow_secrets(connection.clone(), settings, secrets, login));
            }
            connection
        };
        Ok(Self { connection, requests, _tasks: tasks })
    }

    /// Returns a handle for one request, and a value that counts the request as in flight until it is dropped.
    pub(crate) fn for_request(&self) -> (MultiplexedConnection, Arc<()>) {
        (self.connection.clone(), Arc::clone(&self.requests))
    }
}

/// Sends AUTH whenever the provider has new credentials. If the server refuses them, the connection keeps its user and
/// retries, because the server may learn the new credentials later than this program.
///
/// The redis crate can also do this (`AsyncConnectionConfig::set_credentials_provider`), but it stops for good at the
/// first refusal.
async fn keep_authenticated(
    mut connection: MultiplexedConnection,
    source: Arc<Source>,
    mut latest: watch::Receiver<Latest>,
) {
    let mut pause = NOTHING_TO_REPEAT;
    let mut subscribe_after = FIRST_PAUSE;
    loop {
        match timeout(pause, latest.changed()).await {
            Ok(Ok(())) => pause = FIRST_PAUSE,
            Ok(Err(_closed)) => {
                // The runtime of the subscription has ended, or the provider has panicked and may do so again.
                sleep(subscribe_after).await;
                subscribe_after = LONGEST_PAUSE.min(subscribe_after * 2);
                latest = source.subscribe();
                continue;
            }
            Err(_elapsed) => pause = LONGEST_PAUSE.min(pause.saturating_mul(2)),
        }
        let Some(Ok(credentials)) = latest.borrow_and_update().clone() else { continue };
        if authenticate(&mut connection, credentials.username(), credentials.password()).await {
            pause = NOTHING_TO_REPEAT;
        }
    }
}

/// Like [`keep_authenticated`], for `secrets`. `settings` has the values that the secrets do not set, and `login` has
/// the secrets with which the connection was opened.
async fn follow_secrets(
    mut connection: MultiplexedConnection,
    settings: RedisConnectionInfo,
    secrets: Secrets,
    mut login: Login,
) {
    let mut pause = NOTHING_TO_REPEAT;
    loop {
        match timeout(pause, secrets.changed(&login)).await {
            Ok(new) => (login, pause) = (new, FIRST_PAUSE),
            // The refused password may be from a file that was being written.
            Err(_elapsed) => (login, pause) = (secrets.reload().await, LONGEST_PAUSE.min(pause.saturating_mul(2))),
        }
        let settings = settings_with(settings.clone(), &login);
        let is_done = match settings.password() {
            Some(password) => authenticate(&mut connection, settings.username().unwrap_or("default"), password).await,
            None => true,
        };
        if is_done {
            pause = NOTHING_TO_REPEAT;
        }
    }
}

/// Sends AUTH. Returns false if it must be sent again.
async fn authenticate(connection: &mut MultiplexedConnection, user: &str, password: &str) -> bool {
    match redis::cmd("AUTH").arg(user).arg(password).exec_async(connection).await {
        Err(error) if !error.is_connection_dropped() && !is_truncated(&error) => {
            let error = Failure::from(error).problem();
            tracing::warn!(error, "Redis refuses the new credentials; the connection keeps its user");
            false
        }
        _ => true,
    }
}
