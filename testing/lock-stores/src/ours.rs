//! The strategies of this workspace. A new one needs an entry in [`all`], a [`Kind`], and a constructor in the module
//! of its store.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, err};
use lock_core::backend::Backend;
use lock_core::{Effect, Error, ErrorKind, Result};

use crate::endpoint::Endpoint;
use crate::kind::Kind;
use crate::strategy::Strategy;

/// All strategies, from the simplest to the strongest, also those whose store is not built.
#[must_use]
pub fn all() -> Vec<Strategy> {
    vec![
        Strategy::new("memory", "hasp-Memory", "a table in the process", Kind::Memory, |at| of(Kind::Memory, at)),
        Strategy::new("local", "hasp-Local", "the name of a file in a folder, changed by rename", Kind::Local, |at| {
            of(Kind::Local, at)
        }),
        Strategy::new(
            "naive-setnx-expire",
            "hasp-SetnxExpire",
            "SETNX, then EXPIRE; GET, compare, DEL",
            Kind::SetnxExpire,
            |at| of(Kind::SetnxExpire, at),
        ),
        Strategy::new(
            "naive-getset",
            "hasp-GetSet",
            "SETNX of an expiry time, GETSET of an expired one; GET, compare, DEL",
            Kind::GetSet,
            |at| of(Kind::GetSet, at),
        ),
        Strategy::new(
            "naive-blind-delete",
            "hasp-BlindDelete",
            "SET NX PX; DEL without a comparison",
            Kind::BlindDelete,
            |at| of(Kind::BlindDelete, at),
        ),
        Strategy::new(
            "redis-token",
            "hasp-Token",
            "script: SET NX PX and a fencing token; script: compare and delete",
            Kind::Token,
            |at| of(Kind::Token, at),
        ),
        Strategy::new(
            "redis-token-watch",
            "hasp-Token-watch",
            "as redis-token; WATCH, GET, compare, MULTI, DEL, EXEC on a pinned connection",
            Kind::TokenWatch,
            |at| of(Kind::TokenWatch, at),
        ),
        Strategy::new(
            "redis-reentrant",
            "hasp-Reentrant",
            "Redisson's hash of owners and counts, by scripts; a fencing token",
            Kind::Reentrant,
            |at| of(Kind::Reentrant, at),
        ),
        Strategy::new(
            "redis-fair",
            "hasp-Fair",
            "as redis-token; a queue of waiters, and the release hands the lock over",
            Kind::Fair,
            |at| of(Kind::Fair, at),
        ),
        Strategy::new(
            "redlock",
            "hasp-Redlock",
            "as redis-token on five independent Redis servers; a majority decides",
            Kind::Redlock,
            |at| of(Kind::Redlock, at),
        ),
        Strategy::new(
            "redlock-fenced",
            "hasp-Redlock-fenced",
            "as redlock; a second round creates a fencing token",
            Kind::RedlockFenced,
            |at| of(Kind::RedlockFenced, at),
        ),
        Strategy::new("etcd", "hasp-Etcd", "a key under a lease, in order of create revision", Kind::Etcd, |at| {
            of(Kind::Etcd, at)
        }),
        Strategy::new(
            "zookeeper",
            "hasp-ZooKeeper",
            "an ephemeral sequential node, in order of creation",
            Kind::ZooKeeper,
            |at| of(Kind::ZooKeeper, at),
        ),
        Strategy::new(
            "postgres-advisory",
            "hasp-Advisory",
            "PostgreSQL's session lock: pg_try_advisory_lock, with a new login for each lock",
            Kind::PostgresAdvisory,
            |at| of(Kind::PostgresAdvisory, at),
        ),
        Strategy::new(
            "postgres-lease",
            "hasp-Lease",
            "a row in a table, with a fencing token; a release wakes the first waiter",
            Kind::PostgresLease,
            |at| of(Kind::PostgresLease, at),
        ),
    ]
}

/// Connects a backend of the strategy of this kind.
pub fn of(kind: Kind, at: &Endpoint) -> BoxFuture<'_, Result<Arc<dyn Backend>>> {
    match crate::client(kind.store()) {
        Ok(client) => client.connect(kind, at),
        Err(error) => {
            err(Error::new(ErrorKind::InvalidInput, Effect::None, kind.store().name(), "connect", error.to_string()))
                .boxed()
        }
    }
}
