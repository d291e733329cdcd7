//! The foreign clients and their properties.

/// A client of another project, and our strategy that shares its locks.
#[derive(Debug)]
pub(crate) struct ForeignClient {
    pub(crate) name: &'static str,
    /// The command that starts its driver. `{fetched}` stands for the folder into which `./x interop` fetches and
    /// builds the clients, `{drivers}` for the folder of the drivers' sources, and `{program}` for this program.
    pub(crate) command: &'static [&'static str],
    pub(crate) store: Store,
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
    /// Not tested, because pausing the driver does not pause the holder.
    Untested,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Store {
    Etcd,
    Redis,
    /// Three independent Redis servers, of which a majority decides.
    RedisNodes,
    ZooKeeper,
}

pub(crate) const CLIENTS: &[ForeignClient] = &[
    ForeignClient {
        name: "redisson",
        command: &[
            "java",
            "-XX:TieredStopAtLevel=1",
            "-cp",
            "{fetched}/redisson/classes:{fetched}/redisson/lib/*",
            "Driver",
        ],
        store: Store::Redis,
        ours: "reentrant",
        prefix: "",
        renews: true,
        wakes_us: true,
        reentrant: true,
        late_release: LateRelease::Refused,
    },
    ForeignClient {
        name: "redis-py",
        command: &["{fetched}/redis-py/bin/python", "{drivers}/redis-py/driver.py"],
        store: Store::Redis,
        ours: "token-unprefixed",
        prefix: "",
        renews: false,
        wakes_us: false,
        reentrant: false,
        late_release: LateRelease::Refused,
    },
    REDSYNC,
    ForeignClient { name: "redsync-quorum", store: Store::RedisNodes, ours: "redlock", ..REDSYNC },
    RSLOCK,
    ForeignClient { name: "rslock-quorum", store: Store::RedisNodes, ours: "redlock-unprefixed", ..RSLOCK },
    ForeignClient {
        name: "etcd-go",
        command: &["{fetched}/etcd-go/driver"],
        store: Store::Etcd,
        ours: "etcd",
        prefix: "hasp/",
        renews: true,
        wakes_us: true,
        reentrant: false,
        late_release: LateRelease::Unnoticed,
    },
    ForeignClient {
        name: "etcdctl",
        command: &["python3", "{drivers}/etcdctl/driver.py"],
        store: Store::Etcd,
        ours: "etcd-unprefixed",
        prefix: "",
        renews: true,
        wakes_us: true,
        reentrant: false,
        late_release: LateRelease::Untested,
    },
    ForeignClient {
        name: "curator",
        command: &[
            "java",
            "-XX:TieredStopAtLevel=1",
            "-cp",
            "{fetched}/curator/classes:{fetched}/curator/lib/*",
            "Driver",
        ],
        store: Store::ZooKeeper,
        ours: "zookeeper-curator",
        prefix: "/hasp/",
        renews: true,
        wakes_us: true,
        reentrant: false,
        late_release: LateRelease::Unnoticed,
    },
    ForeignClient {
        name: "kazoo",
        command: &["{fetched}/kazoo/bin/python", "{drivers}/kazoo/driver.py"],
        store: Store::ZooKeeper,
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
    name: "redsync",
    command: &["{fetched}/redsync/driver"],
    store: Store::Redis,
    ours: "token",
    prefix: "hasp:",
    renews: false,
    wakes_us: false,
    reentrant: false,
    late_release: LateRelease::Refused,
};

const RSLOCK: ForeignClient = ForeignClient {
    name: "rslock",
    command: &["{program}", "drive", "rslock"],
    store: Store::Redis,
    ours: "token-unprefixed",
    prefix: "",
    renews: false,
    wakes_us: false,
    reentrant: false,
    // Its release has no result.
    late_release: LateRelease::Unnoticed,
};
