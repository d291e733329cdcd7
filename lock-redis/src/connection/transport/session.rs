use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, select_ok};
use lock_core::backend::yielding;
use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::io::tcp::socket2::SockRef;
use redis::{AsyncConnectionConfig, Client, ConnectionAddr, RedisResult};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::connection::credentials::{Latest, Source};
use crate::connection::options::ConnectionOptions;
use crate::connection::transport::greeting::Greeting;
use crate::error::{Cause, Failure, is_torn};

/// The first pause before refused credentials are sent again on an open connection. It doubles with each refusal.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// A connection that authenticates again whenever the program's provider gives new credentials.
pub(crate) struct Session {
    pub(crate) connection: MultiplexedConnection,
    /// Each request that waits for its reply has a clone.
    requests: Arc<()>,
    /// The task that reads and writes, and the one that authenticates. They end when the session is dropped.
    _tasks: JoinSet<()>,
}

impl Session {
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
        let connect = async |client: &Client| {
            let connected = match timeout(limit, connect(client, config, &requests, &mut tasks)).await {
                Ok(connected) => connected,
                Err(_elapsed) => return Err(Cause::Login(limit).into()),
            };
            connected.map_err(|error| Failure::from(error).before_sending().in_handshake())
        };
        let connection = if let Some(source) = &options.credentials {
            let (connection, latest) = source.connect(client, limit, connect).await?;
            tasks.spawn(keep_authenticated(connection.clone(), Arc::clone(source), latest));
            connection
        } else {
            connect(client).await?
        };
        Ok(Self { connection, requests, _tasks: tasks })
    }

    /// The connection for one request, and a token that the request keeps until it has its reply.
    pub(crate) fn for_request(&self) -> (MultiplexedConnection, Arc<()>) {
        (self.connection.clone(), Arc::clone(&self.requests))
    }
}

/// Connects as [`Client::get_multiplexed_async_connection_with_config`] does, but runs the task of the connection so
/// that it writes the requests of several tasks at once. For TLS the client library does not allow that.
async fn connect(
    client: &Client,
    config: AsyncConnectionConfig,
    requests: &Arc<()>,
    tasks: &mut JoinSet<()>,
) -> RedisResult<MultiplexedConnection> {
    let info = client.get_connection_info();
    match info.addr() {
        // The library does not return the linger time, so it has to set it itself.
        ConnectionAddr::Tcp(host, port) if !format!("{:?}", info.tcp_settings()).contains("linger_time: Some") => {
            let stream = connect_tcp(host, *port, info.tcp_settings()).await?;
            start(client, stream, config, requests, tasks).await
        }
        #[cfg(unix)]
        ConnectionAddr::Unix(path) => {
            let stream = tokio::net::UnixStream::connect(path).await?;
            start(client, stream, config, requests, tasks).await
        }
        // The caller limits the time.
        _ => client.get_multiplexed_async_connection_with_config(&config.set_connection_timeout(None)).await,
    }
}

/// Logs in, and starts the task that reads and writes.
async fn start(
    client: &Client,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    config: AsyncConnectionConfig,
    requests: &Arc<()>,
    tasks: &mut JoinSet<()>,
) -> RedisResult<MultiplexedConnection> {
    let settings = client.get_connection_info().redis_settings();
    let greeting = Greeting::default();
    let opened = MultiplexedConnection::new_with_config(settings, greeting.of(stream), config).await;
    let (connection, io) = opened
        .map_err(|error| greeting.refusal().filter(|_| error.is_io_error() || is_torn(&error)).unwrap_or(error))?;
    let requests = Arc::downgrade(requests);
    tasks.spawn(yielding(io, move || requests.strong_count() > 2));
    Ok(connection)
}

/// Connects to the address of `host` that accepts first.
async fn connect_tcp(host: &str, port: u16, settings: &TcpSettings) -> io::Result<TcpStream> {
    let addresses: Vec<_> = lookup_host((host, port)).await?.collect();
    if addresses.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("No address found for host {host}")));
    }
    let (stream, _others) =
        select_ok(addresses.into_iter().map(|address| Box::pin(TcpStream::connect(address)))).await?;
    stream.set_nodelay(settings.nodelay())?;
    let socket = SockRef::from(&stream);
    if let Some(keepalive) = settings.keepalive() {
        socket.set_tcp_keepalive(keepalive)?;
    }
    #[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
    socket.set_tcp_user_timeout(settings.user_timeout())?;
    Ok(stream)
}

/// Sends AUTH with each new user and password. If the server refuses them, the connection keeps its user. They are sent
/// again later, because the server may get the new credentials after this program.
///
/// The redis crate can also do this (`AsyncConnectionConfig::set_credentials_provider`), but it stops for good at the
/// first refusal.
async fn keep_authenticated(
    mut connection: MultiplexedConnection,
    source: Arc<Source>,
    mut latest: watch::Receiver<Latest>,
) {
    // No credentials have been refused yet.
    let mut pause = Duration::MAX;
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
        let mut command = redis::cmd("AUTH");
        command.arg(credentials.username()).arg(credentials.password());
        match command.exec_async(&mut connection).await {
            Ok(()) => pause = Duration::MAX,
            Err(error) if error.is_connection_dropped() || is_torn(&error) => return,
            Err(error) => {
                let error = Failure::from(error).problem();
                tracing::warn!(error, "Redis refuses the new credentials; the connection keeps its user");
            }
        }
    }
}
