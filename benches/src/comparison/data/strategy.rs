//! The strategies and the peers of a comparison.

use lock_core::backend::{Exclusion, Fencing, Guarantees};
use lock_lab::strategy::Strategy;
use lock_lab::strategy::kind::{Kind, Store};
use lock_workloads::peer::Peer;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A strategy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct StrategyInfo {
    /// Its name, such as `redis-token`.
    pub(crate) name: String,
    /// What it does, in half a line.
    pub(crate) summary: String,
    /// Its group. Reports separate the groups.
    pub(crate) group: StrategyGroup,
    /// What it guarantees, in a few words.
    pub(crate) guarantee: String,
    /// Whether it promises that there is only one holder while no fault occurs.
    pub(crate) excludes: bool,
    /// Whether it is a lock that `--driver` or `--peers` has added. The summary of your own driver is its command.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) driver: bool,
    /// The version of a library that `--peers` has added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<String>,
    /// What a reader of a driver's cells must know, a warning each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) warnings: Vec<String>,
}

impl StrategyInfo {
    pub(crate) fn new(strategy: &Strategy) -> Self {
        let driver = strategy.driver();
        let guarantees = driver.is_none().then(|| strategy.kind().guarantees());
        Self {
            name: strategy.name().to_owned(),
            summary: strategy.summary().to_owned(),
            group: StrategyGroup::of(strategy),
            guarantee: guarantees.as_ref().map_or_else(|| "unknown".to_owned(), in_words),
            excludes: guarantees.is_some_and(|promised| promised.exclusion != Exclusion::BestEffort),
            driver: driver.is_some(),
            version: driver.and_then(|driver| driver.version.clone()),
            warnings: driver.iter().flat_map(|driver| driver.found.warnings()).map(str::to_owned).collect(),
        }
    }

    /// Whether `--driver` has added it.
    pub(crate) const fn is_users(&self) -> bool {
        self.driver && self.version.is_none()
    }

    /// Whether somebody could choose it.
    pub(crate) fn is_serious(&self) -> bool {
        !matches!(self.group, StrategyGroup::Naive | StrategyGroup::Mutant)
    }
}

/// What a strategy guarantees, as in "one holder within its lease; fencing token from the server's clock".
fn in_words(guarantees: &Guarantees) -> String {
    let exclusion = match guarantees.exclusion {
        Exclusion::BestEffort => "best effort",
        _ => "one holder within its lease",
    };
    let fencing = match guarantees.fencing {
        Fencing::None => "no fencing token",
        Fencing::ProcessLife => "fencing token for the life of the process",
        Fencing::ServerClock => "fencing token from the server's clock",
        Fencing::Consensus => "fencing token from consensus",
        _ => "fencing token from a counter in the store",
    };
    format!("{exclusion}; {fencing}")
}

/// Another lock library, with its default settings. It is measured in the process of the comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PeerInfo {
    /// Its name in the measurements, such as `rslock`.
    pub(crate) name: String,
    /// Its version.
    pub(crate) version: String,
    /// What is measured, in half a line.
    pub(crate) summary: String,
    /// The group of the strategies that use the same store.
    pub(crate) group: StrategyGroup,
}

impl From<Peer> for PeerInfo {
    fn from(peer: Peer) -> Self {
        Self {
            name: peer.name().to_owned(),
            version: peer.version().to_owned(),
            summary: peer.summary().to_owned(),
            group: StrategyGroup::of_store(peer.store()),
        }
    }
}

/// A group of strategies, in the order in which reports show them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StrategyGroup {
    /// On one Redis server.
    Redis,
    /// On a majority of Redis servers.
    Redlock,
    /// On a store with consensus.
    Consensus,
    /// In PostgreSQL.
    Postgres,
    /// In a directory of one machine.
    Local,
    /// In one process.
    Memory,
    /// Wrong on purpose.
    Naive,
    /// Strategies with a deliberate flaw, which test the faults.
    Mutant,
}

impl StrategyGroup {
    fn of(strategy: &Strategy) -> Self {
        match strategy.kind() {
            Kind::Driver(store) => Self::of_store(store),
            _ if strategy.name().starts_with("mutant-") => Self::Mutant,
            kind if Kind::NAIVE(kind) => Self::Naive,
            kind => Self::of_store(kind.store()),
        }
    }

    const fn of_store(store: Store) -> Self {
        match store {
            Store::Process => Self::Memory,
            Store::Folder => Self::Local,
            Store::Redis => Self::Redis,
            Store::Nodes => Self::Redlock,
            Store::Etcd | Store::ZooKeeper | Store::Kubernetes => Self::Consensus,
            Store::Postgres => Self::Postgres,
            Store::MySql => panic!("the command line keeps MySQL out of a comparison"),
        }
    }
}
