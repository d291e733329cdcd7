//! What a strategy is measured against: the raw commands of its store, and another lock library.

use futures_util::future::BoxFuture;
use lock_core::backend::async_trait;

use crate::Failure;

/// The same work as a lock does, by raw commands of the store. The commands are built for each call, as in a program
/// without a library. No call is cancel safe: a key may be left locked.
#[async_trait]
pub trait Floor: Send + Sync {
    /// Acquires and releases once, and checks both replies.
    async fn pair(&self, name: &str, value: &str) -> Result<(), Failure>;

    /// Sends one small request: a PING, or a read. For etcd it is a transaction, which etcd writes to disk before it
    /// answers. For PostgreSQL it is a message from one connection to another.
    async fn request(&self, name: &str) -> Result<(), Failure>;

    /// Creates keys that [`renew`](Self::renew) renews. On etcd and ZooKeeper, a lease or a session renews any number
    /// of keys, so none is needed.
    async fn hold(&self, _names: &[String]) -> Result<(), Failure> {
        Ok(())
    }

    /// Renews all of these keys once: on Redis by a script for each key, which checks the owner, in one pipeline; on
    /// etcd by a keep-alive of their lease; on ZooKeeper by a request, which keeps their session alive; on PostgreSQL
    /// by one statement; on Kubernetes by one request for each.
    async fn renew(&self, names: &[String]) -> Result<(), Failure>;
}

/// A client of another lock library. It is used as its documentation shows, with its default settings.
#[async_trait]
pub trait Peer: Send + Sync {
    /// Waits for the lock.
    async fn acquire(&self, name: &str) -> Result<PeerRelease, Failure>;

    /// Waits for the releases that the library has left to a task of its own, so that they count as its work.
    async fn finish(&self) -> Result<(), Failure> {
        Ok(())
    }
}

/// Releases the lock of a peer when it is awaited.
pub type PeerRelease = BoxFuture<'static, Result<(), Failure>>;
