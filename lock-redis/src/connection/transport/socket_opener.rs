//! Opens one socket: TCP, TLS and the handshake of Redis.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, select_ok};
use lock_core::Login;
use lock_core::backend::yielding;
use redis::aio::{MultiplexedConnection, PubSub};
use redis::io::tcp::TcpSettings;
use redis::io::tcp::socket2::SockRef;
use redis::{AsyncConnectionConfig, Client, ConnectionAddr, RedisResult};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::connection::options::ConnectionOptions;
use crate::connection::transport::first_error::FirstError;
#[cfg(feature = "tls-no-provider")]
use crate::connection::transport::tls::{self, Tls};
use crate::error::is_truncated;

/// A client with the certificates of one login.
pub(crate) struct SocketOpener {
    client: Client,
    /// `None` if there is no TLS, or if the redis crate handles it.
    #[cfg(feature = "tls-no-provider")]
    tls: Option<Tls>,
}

impl SocketOpener {
    #[cfg(feature = "tls-no-provider")]
    pub(crate) fn new(client: &Client, options: &ConnectionOptions, login: &Login) -> RedisResult<Self> {
        tls::prepare(client, options, login).map(|(client, tls)| Self { client, tls })
    }

    /// Refuses certificates. The program may have enabled TLS in the redis crate, which would silently ignore them.
    #[cfg(not(feature = "tls-no-provider"))]
    pub(crate) fn new(client: &Client, _: &ConnectionOptions, login: &Login) -> RedisResult<Self> {
        let is_tls = matches!(client.get_connection_info().addr(), ConnectionAddr::TcpTls { .. });
        if is_tls && (login.authority().is_some() || login.certificate().is_some()) {
            return Err((redis::ErrorKind::InvalidClientConfig, "certificates need the feature `tls`").into());
        }
        Ok(Self { client: client.clone() })
    }

    /// Connects as [`Client::get_multiplexed_async_connection_with_config`] does, but spawns the I/O task itself, so
    /// that one write can carry the requests of several tasks. This is not possible if the redis crate handles TLS.
    pub(crate) async fn connect(
        &self,
        config: AsyncConnectionConfig,
        requests: &Arc<()>,
        tasks: &mut JoinSet<()>,
    ) -> RedisResult<MultiplexedConnection> {
        let client = &self.client;
        let info = self.client.get_connection_info();
        #[cfg(feature = "tls-no-provider")]
        if let Some(stream) = self.connect_tls().await? {
            return start(client, stream, config, requests, tasks).await;
        }
        match info.addr() {
            // The redis crate has no getter for the linger time. If one is set, that crate must open the socket.
            ConnectionAddr::Tcp(host, port) if !format!("{:?}", info.tcp_settings()).contains("linger_time: Some") => {
                let stream = connect_tcp(host, *port, info.tcp_settings()).await?;
                start(client, stream, config, requests, tasks).await
            }
            #[cfg(unix)]
            ConnectionAddr::Unix(path) => {
                let stream = tokio::net::UnixStream::connect(path).await?;
                start(client, stream, config, requests, tasks).await
            }
            // The caller has its own timeout.
            _ => client.get_multiplexed_async_connection_with_config(&config.set_connection_timeout(None)).await,
        }
    }

    /// Opens a connection with little traffic, such as one to a sentinel.
    pub(crate) fn connect_within<'a>(
        &'a self,
        limit: Duration,
        config: AsyncConnectionConfig,
        tasks: &'a mut JoinSet<()>,
    ) -> BoxFuture<'a, RedisResult<MultiplexedConnection>> {
        Box::pin(
            async move { timeout(limit, self.connect(config, &Arc::new(()), tasks)).await.map_err(io::Error::from)? },
        )
    }

    pub(crate) async fn connect_pubsub(&self) -> RedisResult<PubSub> {
        #[cfg(feature = "tls-no-provider")]
        if let Some(stream) = self.connect_tls().await? {
            return PubSub::new(self.client.get_connection_info().redis_settings(), stream).await;
        }
        self.client.get_async_pubsub().await
    }

    #[cfg(feature = "tls-no-provider")]
    async fn connect_tls(&self) -> io::Result<Option<tls::Stream>> {
        let info = self.client.get_connection_info();
        let (Some(tls), ConnectionAddr::TcpTls { host, port, .. }) = (&self.tls, info.addr()) else { return Ok(None) };
        tls.connect(connect_tcp(host, *port, info.tcp_settings()).await?).await.map(Some)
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
    let first_error = FirstError::default();
    let opened = MultiplexedConnection::new_with_config(settings, first_error.of(stream), config).await;
    let (connection, io) = opened.map_err(|error| {
        first_error.refusal().filter(|_| error.is_io_error() || is_truncated(&error)).unwrap_or(error)
    })?;
    let requests = Arc::downgrade(requests);
    // The socket itself has one reference, and each request in flight has another.
    let in_flight = move || requests.strong_count().saturating_sub(1);
    tasks.spawn(yielding(io, move || in_flight() > 1));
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
