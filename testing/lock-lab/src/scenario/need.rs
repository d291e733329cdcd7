//! What a scenario needs of a strategy. It does not apply to a strategy that lacks one of its needs.

use lock_core::backend::{Expiry, WakeUp};
use lock_stores::adapter::Feature;

use crate::strategy::kind::{Group, Kind};

#[derive(Clone, Copy)]
pub(super) struct Need {
    pub(super) is_met_by: Group,
    /// Why the scenario does not apply to the other strategies.
    pub(super) reason: &'static str,
}

impl Need {
    const fn new(is_met_by: Group, reason: &'static str) -> Self {
        Self { is_met_by, reason }
    }

    /// The same need, with a reason that suits one scenario better.
    pub(super) const fn or(self, reason: &'static str) -> Self {
        Self { reason, ..self }
    }
}

// What the store must have.

pub(super) const PROCESSES: Need = Need::new(
    |kind| !Kind::IN_PROCESS(kind),
    "the lock and its clients are in one process, which has one clock, and pauses or ends as a whole",
);
pub(super) const SERVER: Need =
    Need::new(|kind| !Kind::NO_SERVER(kind), "there is no server, and so no request, reply or connection");
pub(super) const LEADER: Need =
    Need::new(|kind| kind.store().has(Feature::Leader), "this strategy's servers elect no leader");
pub(super) const QUOTA: Need = Need::new(
    |kind| kind.store().has(Feature::Quota),
    "this store has no such limit, and exits when the disk for its log is full",
);
pub(super) const REPLICAS: Need =
    Need::new(|kind| kind.store().has(Feature::Replicas), "every write waits for a majority of servers anyway");
pub(super) const WALL_CLOCK: Need = Need::new(
    |kind| kind.store().has(Feature::WallClock),
    "this store ends leases by its monotonic clock; S16 shows this for ZooKeeper",
);
pub(super) const CLOCK_JUMPS: Need =
    Need::new(|kind| (WALL_CLOCK.is_met_by)(kind) || Kind::KUBERNETES(kind), WALL_CLOCK.reason);
pub(super) const WATCHES: Need = Need::new(
    |kind| kind.store().has(Feature::Watches),
    "this strategy's waiters watch no entry; S50 and S51 are about messages",
);

// A fault that only one store can have, or that the lab can cause only there.

pub(super) const REDIS: Need = Need::new(Kind::REDIS, "this strategy does not keep its locks in Redis");
pub(super) const MAJORITY: Need =
    Need::new(Kind::REDLOCKS, "this strategy does not use a majority of independent servers");
pub(super) const ETCD: Need = Need::new(Kind::ETCD, "this strategy does not keep its locks in etcd");
pub(super) const ZOOKEEPER: Need = Need::new(Kind::ZOOKEEPER, "this strategy does not keep its locks in ZooKeeper");
pub(super) const POSTGRES: Need = Need::new(Kind::POSTGRES, "this strategy does not keep its locks in PostgreSQL");
pub(super) const DEMOTION: Need =
    REDIS.or("a server of this store cannot become a replica and then refuse the clients that it keeps");
pub(super) const EVICTION: Need = REDIS.or("this store never discards stored data to make room");
pub(super) const LATE_SYNC: Need =
    REDIS.or("this store writes a lock to disk before it answers, or keeps it only in memory; S36 restarts it");
pub(super) const TRANSACTIONS: Need = POSTGRES.or("the data is not in the store of this strategy's locks");

// What the strategy must have.

pub(super) const FENCING_TOKEN: Need = Need::new(|kind| !Kind::UNFENCED(kind), "this strategy has no fencing token");
pub(super) const NOTIFICATIONS: Need = Need::new(
    |kind| kind.guarantees().wake_up != WakeUp::Poll,
    "this strategy's waiters poll, and get no notification",
);
pub(super) const ORDER: Need = Need::new(
    |kind| kind.guarantees().fair,
    "this strategy promises no order: the first client to ask gets a free lock",
);
pub(super) const REENTRY: Need =
    Need::new(Kind::REENTRANT, "an owner can hold the lock only once; S04 loses its reply");
pub(super) const SCRIPTS: Need =
    Need::new(|kind| Kind::REDIS(kind) && !Kind::NAIVE(kind), "this strategy sends no scripts");
pub(super) const RENEWED_ENTRY: Need = Need::new(
    |kind| Kind::REDIS(kind) || kind == Kind::PostgresLease,
    "the lab deletes only keys of Redis and rows of PostgreSQL here; S31 and S56 end the other locks",
);
pub(super) const SESSION: Need = Need::new(
    |kind| kind.guarantees().expiry == Expiry::Session,
    "this strategy's locks do not depend on a session; in S40, an administrator deletes them",
);
pub(super) const SHARED_SESSION: Need = Need::new(
    |kind| (SESSION.is_met_by)(kind) && !Kind::ADVISORY(kind),
    "this strategy's locks and waiters do not share a session",
);
pub(super) const WATCH_AND_EXEC: Need =
    Need::new(|kind| kind == Kind::TokenWatch, "this strategy does not release with WATCH and EXEC");
