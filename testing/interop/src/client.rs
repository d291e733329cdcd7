//! The foreign clients and their properties.

use lock_stores::library::{self, Library};

/// A client of another project, and our strategy that shares its locks.
#[derive(Debug)]
pub(crate) struct ForeignClient {
    pub(crate) library: Library,
    /// The name of our strategy, as an argument of our own driver.
    pub(crate) ours: &'static str,
    /// The prefix that the foreign client needs before a lock's name, so that both sides use the same lock.
    pub(crate) prefix: &'static str,
    /// Whether it renews its holds while it runs.
    pub(crate) renews: bool,
    /// Whether its releases wake our waiters.
    pub(crate) wakes_us: bool,
    pub(crate) reentrant: bool,
    pub(crate) late_release: LateRelease,
}

/// The result of a client's release if it has already lost the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LateRelease {
    /// The client reports that it no longer held the lock.
    Refused,
    /// The client may report success.
    Unnoticed,
}

pub(crate) const CLIENTS: &[ForeignClient] = &[
    ForeignClient {
        library: library::REDISSON,
        ours: "reentrant",
        prefix: "",
        renews: true,
        wakes_us: true,
        reentrant: true,
        late_release: LateRelease::Refused,
    },
    ForeignClient {
        library: library::REDIS_PY,
        ours: "token-unprefixed",
        prefix: "",
        renews: false,
        wakes_us: false,
        reentrant: false,
        late_release: LateRelease::Refused,
    },
    REDSYNC,
    ForeignClient { library: library::REDSYNC_QUORUM, ours: "redlock", ..REDSYNC },
    RSLOCK,
    ForeignClient { library: library::RSLOCK_QUORUM, ours: "redlock-unprefixed", ..RSLOCK },
    ForeignClient {
        library: library::ETCD_GO,
        ours: "etcd",
        prefix: "hasp/",
        renews: true,
        wakes_us: true,
        reentrant: false,
        late_release: LateRelease::Unnoticed,
    },
    ForeignClient {
        library: library::ETCDCTL,
        ours: "etcd-unprefixed",
        prefix: "",
        renews: true,
        wakes_us: true,
        reentrant: false,
        late_release: LateRelease::Unnoticed,
    },
    ForeignClient {
        library: library::CURATOR,
        ours: "zookeeper-curator",
        prefix: "/hasp/",
        renews: true,
        wakes_us: true,
        reentrant: false,
        late_release: LateRelease::Unnoticed,
    },
    ForeignClient {
        library: library::KAZOO,
        ours: "zookeeper-kazoo",
        prefix: "/hasp/",
        renews: true,
        wakes_us: true,
        reentrant: false,
        late_release: LateRelease::Unnoticed,
    },
];

/// The foreign lock's name begins with our default prefix. With redis-py and rslock, our prefix is empty.
const REDSYNC: ForeignClient = ForeignClient {
    library: library::REDSYNC,
    ours: "token",
    prefix: "hasp:",
    renews: false,
    wakes_us: false,
    reentrant: false,
    late_release: LateRelease::Refused,
};

const RSLOCK: ForeignClient = ForeignClient {
    library: library::RSLOCK,
    ours: "token-unprefixed",
    prefix: "",
    renews: false,
    wakes_us: false,
    reentrant: false,
    // Its release has no result.
    late_release: LateRelease::Unnoticed,
};
