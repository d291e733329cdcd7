//! The strategies of this workspace. A new one needs a row in the table below, a [`Kind`], and a constructor in the
//! client of its store.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, err};
use lock_core::backend::Backend;
use lock_core::{Effect, Error, ErrorKind, Result};

use crate::endpoint::Endpoint;
use crate::kind::Kind;
use crate::strategy::Strategy;

/// The kind, the name, the name in benchmark results, and the summary of each strategy.
#[rustfmt::skip]
const ALL: &[(Kind, &str, &str, &str)] = &[
    (Kind::Memory, "memory", "hasp-Memory",
        "a table in the process"),
    (Kind::Local, "local", "hasp-Local",
        "the name of a file in a directory, changed by rename"),
    (Kind::SetnxExpire, "naive-setnx-expire", "hasp-SetnxExpire",
        "SETNX, then EXPIRE; GET, compare, DEL"),
    (Kind::GetSet, "naive-getset", "hasp-GetSet",
        "SETNX of an expiry time, GETSET of an expired one; GET, compare, DEL"),
    (Kind::BlindDelete, "naive-blind-delete", "hasp-BlindDelete",
        "SET NX PX; DEL without a comparison"),
    (Kind::Token, "redis-token", "hasp-Token",
        "script: SET NX PX and a fencing token; script: compare and delete"),
    (Kind::TokenWatch, "redis-token-watch", "hasp-Token-watch",
        "as redis-token; WATCH, GET, compare, MULTI, DEL, EXEC on a pinned connection"),
    (Kind::Reentrant, "redis-reentrant", "hasp-Reentrant",
        "Redisson's hash of owners and counts, by scripts; a fencing token"),
    (Kind::Fair, "redis-fair", "hasp-Fair",
        "as redis-token; a queue of waiters, and the release hands the lock over"),
    (Kind::Redlock, "redlock", "hasp-Redlock",
        "as redis-token on five independent Redis servers; a majority decides"),
    (Kind::RedlockFenced, "redlock-fenced", "hasp-Redlock-fenced",
        "as redlock; a second round creates a fencing token"),
    (Kind::Etcd, "etcd", "hasp-Etcd",
        "a key under a lease, in order of create revision"),
    (Kind::ZooKeeper, "zookeeper", "hasp-ZooKeeper",
        "an ephemeral sequential node, in order of creation"),
    (Kind::PostgresAdvisory, "postgres-advisory", "hasp-Advisory",
        "PostgreSQL's session lock: pg_try_advisory_lock, with a new login for each lock"),
    (Kind::PostgresLease, "postgres-lease", "hasp-Lease",
        "a row in a table, with a fencing token; a release wakes the first waiter"),
    (Kind::Kubernetes, "kubernetes", "hasp-Kubernetes",
        "a Lease, written only if it has not changed; clients end it when they see no renewal"),
];

/// The strategies that only the sweep and the benchmark use. They have no faults, no soak and no row in a comparison.
pub const OUTSIDE_LAB: [Strategy; 1] = [Strategy::new(
    "mysql",
    "hasp-MySql",
    "a row in a table of MySQL or MariaDB, with a fencing token; only for sweep and bench",
    Kind::MySql,
)];

/// The strategies that run unless a command names others: all except Kubernetes, whose server Debian does not have.
#[must_use]
pub fn all() -> Vec<Strategy> {
    known().into_iter().filter(|strategy| !Kind::KUBERNETES(strategy.kind())).collect()
}

/// Every strategy of the lab, also those whose store is not built.
#[must_use]
pub fn known() -> Vec<Strategy> {
    ALL.iter().map(|&(kind, name, peer, summary)| Strategy::new(name, peer, summary, kind)).collect()
}

/// Every strategy: those of the lab, and [the others](OUTSIDE_LAB).
pub fn every() -> impl Iterator<Item = Strategy> {
    known().into_iter().chain(OUTSIDE_LAB)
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
