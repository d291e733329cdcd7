//! The ways to connect, and what the manual promises on each.

use lock_stores::kind::Kind;
use serde::{Deserialize, Serialize};

const PAGE: &str = include_str!("../../../../docs/redis-connections.md");

/// How clients reach their store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Way {
    Direct,
    /// A second database of Redis. Clients of the first compete for locks of the same names.
    Neighbour,
    Sentinel,
    /// A Redis Cluster.
    Cluster,
    /// The same for a user without `INFO`, whose channels are not sharded.
    UnshardedCluster,
    ManagerWithPushes,
    Manager,
    Pool,
    PoolWithPubSub,
    /// PgBouncer in transaction mode.
    Pooler,
}

/// A column of the manual's table.
#[derive(Clone, Copy)]
pub(crate) enum Promise {
    WakeUp,
    Turn,
    Count,
    Renewal,
}

/// Each way, the end of the names of its tests, and the beginning of its row in the manual.
const WAYS: [(Way, &str, &str); 10] = [
    (Way::Direct, "", "`connect`"),
    (Way::Neighbour, "-neighbour", "the same, if another database"),
    (Way::Sentinel, "-sentinel", "`connect_sentinel`"),
    (Way::Cluster, "-cluster", "`connect_cluster`"),
    (Way::ManagerWithPushes, "-manager-pushes", "`from_manager_with_pushes`"),
    (Way::Manager, "-manager", "`from_manager`"),
    (Way::Pool, "-pool", "`from_pool` (feature"),
    (Way::PoolWithPubSub, "-pool-pubsub", "`from_pool` and"),
    (Way::Pooler, "-pooler", "`postgres::Lease` behind"),
    (Way::UnshardedCluster, "-cluster-unsharded", "`connect_cluster`"),
];

impl Way {
    /// The ways that a strategy has.
    pub(crate) fn of(kind: Kind) -> impl Iterator<Item = Self> {
        WAYS.into_iter().map(|(way, ..)| way).filter(move |way| match way {
            Self::Direct => true,
            Self::Pooler => kind == Kind::PostgresLease,
            _ => matches!(kind, Kind::Token | Kind::Reentrant | Kind::Fair),
        })
    }

    pub(crate) fn suffix(self) -> &'static str {
        self.entry().1
    }

    /// Whether messages have their own connection, so that they can arrive before or after a reply.
    pub(crate) fn has_separate_messages(self) -> bool {
        matches!(self, Self::Cluster | Self::UnshardedCluster | Self::PoolWithPubSub)
    }

    /// Reads the manual's table. It panics if that has a row or a column without a test.
    pub(crate) fn promises(self, promise: Promise) -> bool {
        const HEADINGS: [&str; 4] = ["wakes waiters", "gets its turn", "counts waiters", "a blocked worker"];

        let lines = PAGE.lines().skip_while(|line| !line.starts_with("| way to connect |"));
        let table: Vec<Vec<_>> =
            lines.map_while(|line| Some(line.strip_prefix("| ")?.strip_suffix(" |")?.split(" | ").collect())).collect();
        let [headings, _, rows @ ..] = &table[..] else { panic!("the manual has no table of the ways") };
        assert_eq!(headings[1..].len(), HEADINGS.len(), "each column needs a test");
        for row in rows {
            assert!(WAYS.iter().any(|way| row[0].starts_with(way.2)), "no test connects by {}", row[0]);
        }
        let column = headings.iter().position(|heading| heading.contains(HEADINGS[promise as usize]));
        let row = rows.iter().find(|row| row[0].starts_with(self.entry().2)).expect("the manual has each way");
        match row[column.expect("the manual has each promise")] {
            "yes" => true,
            "no" => false,
            other => panic!("the manual says neither yes nor no for {self:?}, but {other:?}"),
        }
    }

    fn entry(self) -> (Self, &'static str, &'static str) {
        WAYS.into_iter().find(|entry| entry.0 == self).expect("each way is listed")
    }
}
