//! Network faults on demand: a [`Proxy`] between a client and a server, and a [`WrongAddress`] without a store behind
//! it.

mod connection;
mod flow;
mod listener;
mod protocol;
mod request;
mod rule;
mod tap;
mod when;
mod wrong_address;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use self::connection::Shared;
pub use self::flow::{Direction, Segments};
#[cfg(feature = "tls")]
pub(crate) use self::listener::bind;
use self::listener::{Command, Listener};
pub(crate) use self::protocol::{Kind, Refusal, Scripts};
pub use self::request::Request;
pub use self::rule::Armed;
pub use self::tap::Message;
pub use self::when::{When, WhenPushed};
pub use self::wrong_address::WrongAddress;
use crate::port::Port;

/// A TCP proxy in front of a server. It can hold, lose and delay messages, and cut connections.
///
/// It parses the protocols of Redis ([`start`](Proxy::start)), etcd ([`start_etcd`](Proxy::start_etcd)), `ZooKeeper`
/// ([`start_zookeeper`](Proxy::start_zookeeper)), `PostgreSQL` ([`start_postgres`](Proxy::start_postgres)), `MySQL`
/// ([`start_mysql`](Proxy::start_mysql)) and Kubernetes ([`start_kubernetes`](Proxy::start_kubernetes)), so it can
/// select requests by their arguments and match each reply to its request. For any other protocol use
/// [`start_opaque`](Proxy::start_opaque). If the proxy cannot parse a message, its thread panics. That closes all its
/// sockets, and dropping the proxy then panics too.
///
/// It runs on its own thread, so it continues when a test blocks its runtime. Its port stays the same for as long as
/// the proxy lives. Dropping the proxy closes every connection.
///
/// Every method takes effect before it returns, and may be called from async code. All connections through one proxy
/// share its faults. To disconnect a single client, give each client its own proxy.
///
/// # Examples
///
/// ```
/// use lock_testkit::RedisServer;
/// use lock_testkit::fault::{Proxy, Request};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let server = RedisServer::start()?;
/// let proxy = Proxy::start(server.addr())?;
/// let client = redis::Client::open(server.url_at(proxy.addr()))?;
/// let mut connection = client.get_multiplexed_async_connection().await?;
///
/// let lost = proxy.when(Request::command("INCR").with_argument("a")).lose_reply();
/// assert!(redis::cmd("INCR").arg("a").exec_async(&mut connection).await.is_err());
/// lost.seen().await;
/// // The client cannot know it, but the server applied the command.
/// assert_eq!(server.command::<u64>(&["GET", "a"])?, 1);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Proxy {
    shared: Arc<Shared>,
    listener: Listener,
}

impl Proxy {
    /// Starts a proxy in front of the Redis at `server`.
    ///
    /// The proxy parses only plain RESP. For a client with TLS, use [`start_opaque`](Proxy::start_opaque).
    ///
    /// # Errors
    ///
    /// If no port is free.
    pub fn start(server: SocketAddr) -> io::Result<Self> {
        Self::start_with(server, Kind::Redis)
    }

    /// Starts a proxy in front of the etcd member at `server`.
    ///
    /// Each message of a client is a request. Its command is the called method (`Txn`, `Range`, `Watch`, `LeaseGrant`,
    /// `LeaseKeepAlive`). Its first argument is the whole protobuf message. The other arguments are all strings and
    /// byte strings in the message, at any depth. So [`with_argument`](Request::with_argument) finds a key, but not a
    /// longer key that begins with it.
    ///
    /// On a stream with many messages, the next message of the server or the end of the stream counts as the reply. A
    /// message that arrives when no reply is pending is a push, as is each event of a watch. The command of such a
    /// push is `Watch`.
    ///
    /// A held message delays only its own stream; other calls on the connection continue. Losing a message or cutting
    /// the connection ends all calls. The proxy changes two things without changing their meaning: it writes header
    /// blocks without HPACK compression, and it sends each message in its own frames. It also leaves out a call's
    /// `grpc-timeout`, so that the server applies a held request however late it is.
    ///
    /// The proxy parses only plain HTTP/2, so it panics if a client uses TLS or etcd's JSON gateway. It forwards
    /// messages that are compressed by gRPC, but cannot see their keys.
    ///
    /// # Errors
    ///
    /// If no port is free.
    ///
    /// # Examples
    ///
    /// ```
    /// # use lock_testkit::EtcdCluster;
    /// use lock_testkit::fault::{Proxy, Request};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let etcd = EtcdCluster::start()?;
    /// let proxy = Proxy::start_etcd(etcd.member(0).addr())?;
    /// let mut client = etcd_client::Client::connect([format!("http://{}", proxy.addr())], None).await?;
    ///
    /// let lost = proxy.when(Request::command("Put").with_argument("a")).lose_reply();
    /// assert!(client.put("a", "1", None).await.is_err());
    /// lost.seen().await;
    /// assert_eq!(client.get("a", None).await?.count(), 1);
    /// # Ok(())
    /// # }
    /// ```
    pub fn start_etcd(server: SocketAddr) -> io::Result<Self> {
        Self::start_with(server, Kind::Etcd)
    }

    /// Starts a proxy in front of the `ZooKeeper` member at `server`.
    ///
    /// The command of a request is the name of its operation in `ZooKeeper` (`create`, `create2`, `exists`,
    /// `getChildren2`, `multi`, `ping`, `closeSession`), or the operation's code if the name is not known. `connect`
    /// creates or resumes a session. The arguments are the path, if the operation has one, and everything after the
    /// code. A path does not include the sequence number that `ZooKeeper` appends. The command of a push is
    /// `notification`, and its argument is the path of the watch.
    ///
    /// A four-letter command, such as `srvr`, passes without being counted as a request. The proxy parses only
    /// `ZooKeeper`'s plain protocol, so it panics if a client uses TLS.
    ///
    /// # Errors
    ///
    /// If no port is free.
    ///
    /// # Examples
    ///
    /// ```
    /// # use lock_testkit::ZooKeeperEnsemble;
    /// use lock_testkit::fault::{Proxy, Request};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let ensemble = ZooKeeperEnsemble::start(1)?;
    /// let proxy = Proxy::start_zookeeper(ensemble.addr(0))?;
    /// let client = zookeeper_client::Client::connect(&proxy.addr().to_string()).await?;
    ///
    /// let held = proxy.when(Request::command("exists").with_argument("/a")).hold_reply();
    /// let exists = tokio::spawn(client.check_stat("/a"));
    /// held.seen().await;
    /// assert!(!exists.is_finished());
    /// held.release();
    /// assert!(exists.await??.is_none());
    /// # Ok(())
    /// # }
    /// ```
    pub fn start_zookeeper(server: SocketAddr) -> io::Result<Self> {
        Self::start_with(server, Kind::ZooKeeper)
    }

    /// Starts a proxy in front of the `PostgreSQL` or `PgBouncer` at `server`.
    ///
    /// A request is one message of the simple protocol, or all messages that a client sends up to a Sync. Its command
    /// is the text of the first comment in the SQL, such as `hasp acquire` in `/* hasp acquire */ UPDATE ...`, or else
    /// the first word of the SQL. The arguments are the SQL, and the values of its parameters in their own encoding. A
    /// prepared statement has the SQL with which it was prepared.
    ///
    /// `connect` opens a connection; its arguments are the names and values of the connection's parameters. `Parse`
    /// prepares SQL without running it. `Sync` does neither, and some pools send it to test a connection. `cancel` is
    /// the request to cancel a query, which has its own connection. The command of a push is `notification`, and its
    /// arguments are the channel and the text.
    ///
    /// The proxy parses only the plain protocol of `PostgreSQL`, so it panics if a connection uses TLS.
    ///
    /// # Errors
    ///
    /// If no port is free.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::process::Command;
    /// # use lock_testkit::PostgresServer;
    /// use lock_testkit::fault::{Proxy, Request};
    ///
    /// # fn main() -> std::io::Result<()> {
    /// # let server = PostgresServer::start()?;
    /// let proxy = Proxy::start_postgres(server.addr())?;
    /// let _lost = proxy.when(Request::command("make a")).lose_reply();
    /// let url = server.url_at(proxy.addr());
    /// let status = Command::new("psql").args([&url, "-c", "/* make a */ CREATE TABLE a (b int)"]).status()?;
    /// assert!(!status.success());
    /// // The client cannot know it, but the server has created the table.
    /// server.query("SELECT * FROM a")?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn start_postgres(server: SocketAddr) -> io::Result<Self> {
        Self::start_with(server, Kind::Postgres)
    }

    /// Starts a proxy in front of the `MySQL` or `MariaDB` at `server`.
    ///
    /// A request is one text query, which may have several statements. Its command is the text of a comment at the
    /// start of the SQL, or else the first word of the SQL. The arguments are the SQL, and the value of each hex
    /// literal in it: `X'6b6579'` is `key`. `connect` logs in, and its argument is the user. `ping` tests a connection.
    /// There are no pushes.
    ///
    /// The proxy parses only the plain text protocol. It panics on TLS, on a prepared statement, and on a packet of
    /// 16 MiB or more.
    ///
    /// # Errors
    ///
    /// If no port is free.
    pub fn start_mysql(server: SocketAddr) -> io::Result<Self> {
        Self::start_with(server, Kind::MySql)
    }

    /// Starts a proxy in front of an API server of Kubernetes that takes plain HTTP/1.1 at `server`.
    ///
    /// The command of a request is its verb (`get`, `list`, `watch`, `create`, `update`, `delete`), or `check` for a
    /// dry run. The arguments are the name of the object and the body. If the URL names no object, the last part of its
    /// path replaces the name. A reply is the status code, a space and the body. Each event of a watch is a push with
    /// the command `watch`, except the bookmarks.
    ///
    /// # Errors
    ///
    /// If no port is free.
    pub fn start_kubernetes(server: SocketAddr) -> io::Result<Self> {
        Self::start_with(server, Kind::Kubernetes)
    }

    /// Starts a proxy that does not parse the messages. Faults of whole connections work. [`when`](Proxy::when) never
    /// matches, and no requests are counted.
    ///
    /// # Errors
    ///
    /// If no port is free.
    pub fn start_opaque(server: SocketAddr) -> io::Result<Self> {
        Self::start_with(server, Kind::Opaque)
    }

    pub(crate) fn start_with(server: SocketAddr, kind: Kind) -> io::Result<Self> {
        let shared = Arc::new(Shared::new(server, kind));
        let listener = Listener::start(Arc::clone(&shared))?;
        Ok(Self { shared, listener })
    }

    /// The address at which the proxy listens, on 127.0.0.1.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.listener.addr()
    }

    /// Keeps the port reserved after the end of the proxy.
    pub(crate) fn reserve_port(&self) -> Arc<Port> {
        Arc::clone(&self.listener.port)
    }

    /// The server to which new connections go.
    #[must_use]
    pub fn server(&self) -> SocketAddr {
        self.shared.server()
    }

    /// Routes new connections to `server`, like a DNS name or a load balancer after a failover. Existing connections
    /// stay with their server.
    pub fn set_server(&self, server: SocketAddr) {
        self.shared.set_server(server);
    }

    /// Starts to describe a fault for the requests that match.
    ///
    /// # Examples
    ///
    /// A request that reaches the server after its client has given up:
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use lock_testkit::RedisServer;
    /// # use lock_testkit::fault::{Proxy, Request};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let server = RedisServer::start()?;
    /// # let proxy = Proxy::start(server.addr())?;
    /// # let client = redis::Client::open(server.url_at(proxy.addr()))?;
    /// # let mut connection = client.get_multiplexed_async_connection().await?;
    /// let held = proxy.when(Request::command("SET").with_argument("a")).hold_request();
    /// let mut command = redis::cmd("SET");
    /// let set = command.arg("a").arg(1).exec_async(&mut connection);
    /// assert!(tokio::time::timeout(Duration::from_millis(20), set).await.is_err());
    /// drop(connection);
    /// assert_eq!(server.command::<u64>(&["EXISTS", "a"])?, 0);
    ///
    /// held.seen().await;
    /// held.release();
    /// while server.command::<u64>(&["EXISTS", "a"])? == 0 {
    ///     tokio::time::sleep(Duration::from_millis(1)).await;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn when(&self, request: Request) -> When<'_> {
        When { shared: &self.shared, request, every_time: false }
    }

    /// Starts to describe a fault for the pushes that match. A push is a message that the server sends without a
    /// request. It has a command and arguments like a request. For Redis these are the words of a message to a
    /// subscriber (`message`, the channel, the text). For the others see [`start_etcd`](Proxy::start_etcd),
    /// [`start_zookeeper`](Proxy::start_zookeeper), [`start_postgres`](Proxy::start_postgres) and `start_kubernetes`.
    pub fn when_pushed(&self, push: Request) -> WhenPushed<'_> {
        WhenPushed { shared: &self.shared, push, every_time: false }
    }

    /// Forwards nothing in either direction until [`heal`](Proxy::heal). Requests and new connections hang without an
    /// error. Delayed messages arrive after `heal`, as if TCP had sent them again.
    pub fn black_hole(&self) {
        self.shared.set_open(false);
    }

    /// Ends [`black_hole`](Proxy::black_hole).
    pub fn heal(&self) {
        self.shared.set_open(true);
    }

    /// Forwards nothing more on the existing connections, but does not close them, like a firewall that has lost its
    /// state. New connections work. [`cut_connections`](Proxy::cut_connections) also closes the silenced connections.
    pub fn silence_connections(&self) {
        self.shared.silence_connections();
    }

    /// Closes every connection now. New connections are accepted.
    pub fn cut_connections(&self) {
        self.shared.report_fault("cuts all connections");
        self.listener.execute(Command::Cut).expect("cutting does not fail");
    }

    /// Refuses new connections until [`accept_connections`](Proxy::accept_connections). Existing connections continue.
    pub fn refuse_connections(&self) {
        self.shared.report_fault("refuses new connections");
        self.listener.execute(Command::Refuse).expect("closing a listener does not fail");
    }

    /// Ends [`refuse_connections`](Proxy::refuse_connections), on the same port.
    ///
    /// # Errors
    ///
    /// If another process has taken the port in the meantime.
    pub fn accept_connections(&self) -> io::Result<()> {
        self.shared.report_fault("accepts new connections again");
        self.listener.execute(Command::Accept)
    }

    /// Delays all messages in this direction by `delay`. The delay does not depend on their size or number, so the
    /// throughput stays the same. Zero ends the delay. The resolution is one millisecond.
    pub fn set_delay(&self, direction: Direction, delay: Duration) {
        self.shared.report_fault(if delay.is_zero() { "no longer delays messages" } else { "delays messages" });
        self.shared.set_flow(direction, |flow| flow.delay = delay);
    }

    /// Keeps each new connection silent for `delay`, like a server that is slow to log clients in. Its later messages
    /// and existing connections are not delayed. Zero ends the delay. The resolution is one millisecond.
    pub fn set_connect_delay(&self, delay: Duration) {
        self.shared.report_fault(if delay.is_zero() { "no longer delays connections" } else { "delays connections" });
        self.shared.set_connect_delay(delay);
    }

    /// Lets each new connection wait up to `max_wait` for the server to listen, instead of closing it at once. The
    /// proxy has accepted the connection by then, so a client that tries again only after a refusal would give up.
    pub(crate) fn set_server_wait(&self, max_wait: Duration) {
        self.shared.set_server_wait(max_wait);
    }

    /// Sends the bytes in this direction as small TCP segments, each with a pause after it. `None` ends this.
    pub fn set_segments(&self, direction: Direction, segments: Option<Segments>) {
        self.shared.set_flow(direction, |flow| flow.segments = segments);
    }

    /// How many requests with this command have arrived, including those that were held or lost. Zero for an opaque
    /// proxy.
    #[must_use]
    pub fn count(&self, command: &str) -> u64 {
        self.shared.tap().counts().get(&command.to_ascii_uppercase()).copied().unwrap_or(0)
    }

    /// How many requests of each command have arrived. The names are in capitals.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<String, u64> {
        self.shared.tap().counts().clone()
    }

    /// The last 1,000 requests that have arrived, oldest first. Each is the command and its arguments.
    #[must_use]
    pub fn recent(&self) -> Vec<Vec<Bytes>> {
        self.shared.tap().recent()
    }

    /// Calls `listener` with each message as it arrives, before a fault holds or loses it, and with each fault. There
    /// is one listener; a second call replaces it. The proxy's thread calls it, so it must not block. An opaque proxy
    /// reports only faults.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::sync::mpsc::channel;
    /// # use lock_testkit::RedisServer;
    /// # use lock_testkit::fault::{Message, Proxy};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let server = RedisServer::start()?;
    /// let proxy = Proxy::start(server.addr())?;
    /// let (sender, messages) = channel();
    /// proxy.on_message(move |message| {
    ///     // The receiver is gone when the test is over.
    ///     let _ = sender.send(message.clone());
    /// });
    /// let mut connection = redis::Client::open(server.url_at(proxy.addr()))?.get_connection()?;
    /// redis::cmd("SET").arg("a").arg(1).exec(&mut connection)?;
    /// let answer = messages.iter().find_map(|message| match message {
    ///     Message::Reply { request, reply } if request[0] == "SET" => Some(reply),
    ///     _ => None,
    /// });
    /// assert_eq!(answer.unwrap(), "+OK\r\n");
    /// # Ok(())
    /// # }
    /// ```
    pub fn on_message(&self, listener: impl FnMut(&Message) + Send + 'static) {
        self.shared.tap().listen(Box::new(listener));
    }

    /// How many connections the proxy has accepted.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.shared.tap().connections()
    }
}
