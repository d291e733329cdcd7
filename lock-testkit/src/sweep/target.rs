use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lock_core::backend::{Backend, async_trait};
use lock_core::{LockGuard, Result};

use crate::fault::Kind;

/// A backend on its servers. [`on_servers`] makes one; implement the trait to add planned events or checks.
#[async_trait]
pub trait Target: Send + Sync + 'static {
    /// What the servers speak.
    fn protocol(&self) -> Protocol;

    /// Where new connections go now. An event may change the addresses, but not their number.
    fn servers(&self) -> Vec<SocketAddr>;

    /// A new client that reaches each of the [`servers`](Target::servers) at the address with the same index.
    ///
    /// # Errors
    ///
    /// As the backend's constructor.
    async fn connect(&self, at: Vec<SocketAddr>, request_limit: Duration) -> Result<Arc<dyn Backend>>;

    /// The names of the planned events that lose no data, such as `failover`.
    fn events(&self) -> &[&str] {
        &[]
    }

    /// Carries out one of the [`events`](Target::events), on a thread that may block. The proxies forward the held
    /// messages when this method calls `resume`, or else when it returns.
    ///
    /// # Errors
    ///
    /// If the servers refuse. This ends the sweep.
    fn cause(&self, event: &str, _resume: &mut dyn FnMut()) -> io::Result<()> {
        Err(io::Error::new(io::ErrorKind::Unsupported, format!("the event `{event}` is listed, but not implemented")))
    }

    /// What a lock has left in the store for ever, apart from what `inspect` shows.
    ///
    /// # Errors
    ///
    /// If the store cannot be read.
    fn leftovers(&self, _key: &str) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// The store's transactions, if a guard can fence them.
    fn transactions(&self) -> Option<&dyn Transactions> {
        None
    }

    /// Whether the clients count the votes of independent servers. Such a target implements
    /// [`occupy_minority`](Target::occupy_minority).
    fn has_votes(&self) -> bool {
        false
    }

    /// Gives the lock to a foreign client on a minority of the servers, or removes that entry if `is_occupied` is
    /// false. It runs on a thread that may block.
    ///
    /// # Errors
    ///
    /// If the servers refuse. This counts as a violation.
    fn occupy_minority(&self, _key: &str, _is_occupied: bool) -> io::Result<()> {
        Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "the target has votes, but `occupy_minority` is not implemented",
        ))
    }
}

/// Transactions that only the holder of a lock can commit.
#[async_trait]
pub trait Transactions: Send + Sync {
    /// Writes the guard's key in a transaction, fences it, awaits `pause`, and commits even if the fence was refused.
    ///
    /// # Errors
    ///
    /// If the transaction fails.
    async fn write(&self, at: Vec<SocketAddr>, guard: &LockGuard, pause: BoxFuture<'_, ()>) -> io::Result<()>;

    /// Whether a write of this key was committed.
    ///
    /// # Errors
    ///
    /// If the store cannot be read.
    fn is_written(&self, key: &str) -> io::Result<bool>;
}

/// The protocol between a backend and its servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    /// RESP. The sweep learns a script when a client sends its text, so start with servers that know no scripts.
    Redis,
    /// gRPC of etcd.
    Etcd,
    /// The protocol of `ZooKeeper`.
    ZooKeeper,
    /// The protocol of `PostgreSQL`.
    Postgres,
    /// Any other one over TCP. Each write of a client counts as a request. There are no pushes and no error replies.
    ///
    /// Writes that arrive together count as one. A request of 4 KiB or more lasts until the server sends something.
    Other,
    /// Plain HTTP/1.1 to an API server of Kubernetes.
    Kubernetes,
    /// The text protocol of `MySQL` and `MariaDB`.
    MySql,
}

impl Protocol {
    pub(super) const fn kind(self) -> Kind {
        match self {
            Self::Redis => Kind::Redis,
            Self::Etcd => Kind::Etcd,
            Self::ZooKeeper => Kind::ZooKeeper,
            Self::Postgres => Kind::Postgres,
            Self::Kubernetes => Kind::Kubernetes,
            Self::MySql => Kind::MySql,
            Self::Other => Kind::Turns,
        }
    }
}

/// A target without planned events. `connect` is as [`Target::connect`].
pub fn on_servers<C, F, B>(protocol: Protocol, servers: Vec<SocketAddr>, connect: C) -> Arc<dyn Target>
where
    C: Fn(Vec<SocketAddr>, Duration) -> F + Send + Sync + 'static,
    F: Future<Output = Result<B>> + Send + 'static,
    B: Backend,
{
    let connect: Connect = Box::new(move |at, request_limit| {
        let backend = connect(at, request_limit);
        Box::pin(async move { Ok(Arc::new(backend.await?) as _) })
    });
    Arc::new(OnServers { protocol, servers, connect })
}

type Connect = Box<dyn Fn(Vec<SocketAddr>, Duration) -> BoxFuture<'static, Result<Arc<dyn Backend>>> + Send + Sync>;

struct OnServers {
    protocol: Protocol,
    servers: Vec<SocketAddr>,
    connect: Connect,
}

#[async_trait]
impl Target for OnServers {
    fn protocol(&self) -> Protocol {
        self.protocol
    }

    fn servers(&self) -> Vec<SocketAddr> {
        self.servers.clone()
    }

    async fn connect(&self, at: Vec<SocketAddr>, request_limit: Duration) -> Result<Arc<dyn Backend>> {
        (self.connect)(at, request_limit).await
    }
}
