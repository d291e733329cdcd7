//! A connection that only subscribes. It is added to a pool or a manager whose own connections cannot. It uses RESP2,
//! so it works with every server that has pub/sub.

use lock_core::backend::timeout;
use lock_core::cli::NO_DANGER;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{BoxFuture, join_all};
use lock_core::Moment;
use redis::aio::{PubSubSink, PubSubStream};
use redis::{AsyncConnectionConfig, Client, ConnectionInfo, PushInfo, PushKind, RedisResult, Value};
use tokio::task::AbortHandle;

use crate::connection::credentials::with_login;
use crate::connection::liveness::Liveness;
use crate::connection::options::ConnectionOptions;
use crate::connection::subscriptions::{PubSubReply, Subscriptions};
use crate::connection::transport::attempts::Attempts;
use crate::connection::transport::authenticated_socket::AuthenticatedSocket;
use crate::connection::transport::current_socket::{CurrentSocket, Pushes};
use crate::connection::transport::multiplexed::RECONNECT_AFTER;
use crate::connection::transport::socket_opener::SocketOpener;
use crate::error::{Cause, Failure};
use crate::wire::address;
use crate::wire::pubsub_command::PubSubCommand;
use crate::wire::role;

/// Opens the connection in the constructor of a strategy, or else at the first subscription. It reconnects when the
/// connection is lost, silent, or leads to a replica.
pub(crate) struct PubSub {
    settings: ConnectionInfo,
    options: ConnectionOptions,
    /// The name of the server in errors.
    server: Arc<str>,
    current_socket: Arc<CurrentSocket<PubSubSocket>>,
    attempts: Attempts,
}

struct PubSubSocket {
    sink: PubSubSink,
    /// A second connection, which asks the server for its role. With RESP2 a subscriber cannot.
    for_role: AuthenticatedSocket,
    since: Moment,
    liveness: Arc<Liveness>,
    /// The task that receives the messages.
    receiving: AbortHandle,
}

impl PubSub {
    pub(crate) fn new(
        settings: ConnectionInfo,
        options: &ConnectionOptions,
        subscriptions: Arc<Subscriptions>,
    ) -> Self {
        let server = address::name(settings.addr());
        let current_socket = Arc::new(CurrentSocket::new(subscriptions));
        let attempts = Attempts::new(options);
        Self { settings, options: options.clone(), server, current_socket, attempts }
    }

    /// Connects within the connect timeout.
    pub(crate) async fn ensure_open(&self) -> Result<(), Failure> {
        let limit = self.options.login_timeout();
        let opened =
            timeout(limit, self.connect(limit)).await.unwrap_or_else(|_| Err(Cause::ConnectTimeout(limit).into()));
        opened.map(drop).map_err(|failure| failure.at(&self.server))
    }

    /// Sends a pub/sub command. Connects only to subscribe: a lost connection has no subscriptions to end or to check.
    pub(crate) async fn send_pubsub(
        &self,
        command: PubSubCommand,
        channels: &[Arc<str>],
        limit: Duration,
    ) -> Result<Option<PubSubReply>, Failure> {
        let reply = match (command, self.current_socket.alive()) {
            (_, Some(socket)) => {
                let answers = socket.liveness.answers();
                let reply = timeout(limit, async {
                    if command == PubSubCommand::Ping {
                        socket.expect_master().await.inspect_err(|_| self.current_socket.discard(&socket))?;
                    }
                    Ok(socket.ask(command, channels).await)
                })
                .await;
                if reply.is_err() && socket.liveness.answers() == answers {
                    tracing::warn!(
                        name: NO_DANGER,
                        ?limit,
                        "the pub/sub connection to Redis does not answer; replacing it"
                    );
                    self.current_socket.discard(&socket);
                }
                reply.unwrap_or_else(|_elapsed| Err(Cause::Timeout(limit).into()))
            }
            (PubSubCommand::Subscribe, None) => {
                // A timeout does not discard the connection here, because connecting has used part of the time.
                let asking = async { Ok(self.connect(limit).await?.ask(command, channels).await) };
                timeout(limit, asking).await.unwrap_or_else(|_elapsed| Err(Cause::Timeout(limit).into()))
            }
            (PubSubCommand::Unsubscribe | PubSubCommand::Ping, None) => return Ok(None),
        };
        reply.map(Some).map_err(|failure: Failure| failure.at(&self.server))
    }

    /// Drops the connection unless it is new, so that the worker subscribes again. The address may lead to another
    /// server by now.
    pub(crate) fn reconnect_later(&self) {
        if let Some(socket) = self.current_socket.alive()
            && Moment::now().saturating_duration_since(socket.since) > RECONNECT_AFTER
        {
            self.current_socket.discard(&socket);
        }
    }

    async fn connect(&self, limit: Duration) -> Result<Arc<PubSubSocket>, Failure> {
        let connect = |limit| -> BoxFuture<'static, _> {
            Box::pin(open(self.settings.clone(), self.options.clone(), Arc::clone(&self.current_socket), limit))
        };
        self.attempts.until_open(limit, || self.current_socket.alive(), &connect).await
    }
}

async fn open(
    settings: ConnectionInfo,
    options: ConnectionOptions,
    current_socket: Arc<CurrentSocket<PubSubSocket>>,
    limit: Duration,
) -> Result<(), Failure> {
    let client = Client::open(settings)?;
    // `for_role` connects first. If the address moves to a new master before the subscriber connects, `for_role` then
    // finds a replica, and both connections are replaced.
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let for_role = AuthenticatedSocket::open(&client, config, &options, limit).await?;
    let login = options.login().await;
    let connect = async |client: &Client| {
        let connected = async { SocketOpener::new(client, &options, &login)?.connect_pubsub().await }.await;
        connected.map_err(|error| Failure::from(error).before_sending().with_login(&login))
    };
    let connected = match &options.credentials {
        Some(source) => {
            let (connected, _newer_credentials) = source.connect(&client, limit, connect).await?;
            connected
        }
        None => connect(&with_login(&client, &login)?).await?,
    };
    let (sink, messages) = connected.split();
    let liveness = Arc::new(Liveness::default());
    let receiving = tokio::spawn(receive(messages, current_socket.pushes(&liveness))).abort_handle();
    current_socket.put(PubSubSocket { sink, for_role, since: Moment::now(), liveness, receiving }, &Weak::new());
    Ok(())
}

impl AsRef<Arc<Liveness>> for PubSubSocket {
    fn as_ref(&self) -> &Arc<Liveness> {
        &self.liveness
    }
}

impl PubSubSocket {
    async fn expect_master(&self) -> Result<(), Failure> {
        let (mut connection, _in_flight) = self.for_role.for_request();
        role::expect_master(role::request(role::RESP2).query_async(&mut connection).await.map_err(Failure::from))
    }

    /// Sends one command for each channel, all at once. The server refuses a command with several channels as a whole.
    async fn ask(&self, command: PubSubCommand, channels: &[Arc<str>]) -> PubSubReply {
        let outcomes = if command == PubSubCommand::Ping {
            vec![self.answered(self.sink.clone().ping::<Value>().await.map(drop)).or_else(accept_refusal)]
        } else {
            join_all(channels.iter().map(|channel| async {
                let mut sink = self.sink.clone();
                self.answered(match command {
                    PubSubCommand::Subscribe => sink.subscribe(&**channel).await,
                    PubSubCommand::Unsubscribe | PubSubCommand::Ping => sink.unsubscribe(&**channel).await,
                })
            }))
            .await
        };
        PubSubReply { liveness: Arc::clone(&self.liveness), outcomes }
    }

    fn answered(&self, answer: RedisResult<()>) -> Result<(), Failure> {
        self.liveness.answered();
        answer.map_err(Failure::from)
    }
}

impl Drop for PubSubSocket {
    fn drop(&mut self) {
        self.receiving.abort();
    }
}

fn accept_refusal(failure: Failure) -> Result<(), Failure> {
    if failure.is_refusal() { Ok(()) } else { Err(failure) }
}

/// Receives messages until the connection or its runtime ends.
async fn receive(mut messages: PubSubStream, pushes: Pushes) {
    while let Some(message) = messages.next().await {
        let channel = Value::BulkString(message.get_channel_name().into());
        let payload = Value::BulkString(message.get_payload_bytes().into());
        pushes.take(PushInfo { kind: PushKind::Message, data: vec![channel, payload] });
    }
}
