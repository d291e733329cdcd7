//! The ways to connect, and what the manual promises on each.

use lock_stores::kind::Kind;
use serde::{Deserialize, Serialize};

const PAGE: &str = include_str!("../../../../docs/stores/redis.md");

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

struct Entry {
    way: Way,
    /// The end of the names of its tests.
    suffix: &'static str,
    /// The beginning of its row in the manual's table, which has only the ways to Redis.
    row: Option<&'static str>,
}

const WAYS: [Entry; 10] = [
    Entry { way: Way::Direct, suffix: "", row: Some("`connect`") },
    Entry { way: Way::Neighbour, suffix: "-neighbour", row: Some("the same, if another database") },
    Entry { way: Way::Sentinel, suffix: "-sentinel", row: Some("`connect_sentinel`") },
    Entry { way: Way::Cluster, suffix: "-cluster", row: Some("`connect_cluster`") },
    Entry { way: Way::ManagerWithPushes, suffix: "-manager-pushes", row: Some("`from_manager_with_pushes`") },
    Entry { way: Way::Manager, suffix: "-manager", row: Some("`from_manager`") },
    Entry { way: Way::Pool, suffix: "-pool", row: Some("`from_pool` (feature") },
    Entry { way: Way::PoolWithPubSub, suffix: "-pool-pubsub", row: Some("`from_pool` and") },
    Entry { way: Way::Pooler, suffix: "-pooler", row: None },
    Entry { way: Way::UnshardedCluster, suffix: "-cluster-unsharded", row: Some("`connect_cluster`") },
];

impl Way {
    /// The ways that a strategy has.
    pub(crate) fn of(kind: Kind) -> impl Iterator<Item = Self> {
        WAYS.into_iter().map(|entry| entry.way).filter(move |way| match way {
            Self::Direct => true,
            Self::Pooler => kind == Kind::PostgresLease,
            _ => matches!(kind, Kind::Token | Kind::Reentrant | Kind::Fair),
        })
    }

    pub(crate) fn suffix(self) -> &'static str {
        self.entry().suffix
    }

    /// Whether messages have their own connection, so that they can arrive before or after a reply.
    pub(crate) fn has_separate_messages(self) -> bool {
        matches!(self, Self::Cluster | Self::UnshardedCluster | Self::PoolWithPubSub)
    }

    /// Reads the manual's table. It panics if that has a row or a column without a test.
    pub(crate) fn promises(self, promise: Promise) -> bool {
        const HEADINGS: [&str; 4] = ["wakes waiters", "gets its turn", "counts waiters", "a blocked worker"];

        // Behind a pooler, waiters poll, and nobody sees them. So only a lease's renewal is promised.
        let Some(start) = self.entry().row else { return matches!(promise, Promise::Renewal) };
        let lines = PAGE.lines().skip_while(|line| !line.starts_with("| way to connect |"));
        let table: Vec<Vec<_>> =
            lines.map_while(|line| Some(line.strip_prefix("| ")?.strip_suffix(" |")?.split(" | ").collect())).collect();
        let [headings, _, rows @ ..] = &table[..] else { panic!("the manual has no table of the ways") };
        assert_eq!(headings[1..].len(), HEADINGS.len(), "each column needs a test");
        for row in rows {
            let is_tested = WAYS.iter().filter_map(|entry| entry.row).any(|start| row[0].starts_with(start));
            assert!(is_tested, "no test connects by {}", row[0]);
        }
        let column = headings.iter().position(|heading| heading.contains(HEADINGS[promise as usize]));
        let row = rows.iter().find(|row| row[0].starts_with(start)).expect("the manual has each way");
        match row[column.expect("the manual has each promise")] {
            "yes" => true,
            "no" => false,
            other => panic!("the manual says neither yes nor no for {self:?}, but {other:?}"),
        }
    }

    fn entry(self) -> Entry {
        WAYS.into_iter().find(|entry| entry.way == self).expect("each way is listed")
    }
}
