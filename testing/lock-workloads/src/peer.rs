//! Other lock libraries, which run beside our strategies. Each is used as its documentation shows it, with its default
//! settings.

use lock_lab::existing::ExistingServers;
use lock_lab::strategy::Strategy;
use lock_lab::strategy::kind::Store;

/// A library, and the store that it uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    /// `rslock` on one Redis.
    Rslock,
    /// `rslock` on five Redis servers.
    RslockQuorum,
    /// The Lock RPC of etcd.
    EtcdClient,
    /// The lock recipe of `zookeeper-client`.
    ZooKeeperClient,
}

impl Peer {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Rslock, Self::RslockQuorum, Self::EtcdClient, Self::ZooKeeperClient];

    /// The peers of these strategies: those that use the same stores. They run on private servers only.
    pub fn of(strategies: &[Strategy], existing: &ExistingServers) -> Vec<Self> {
        let is_used = |store| strategies.iter().any(|strategy| strategy.kind().store() == store);
        Self::ALL.into_iter().filter(|peer| is_used(peer.store()) && !existing.contains(peer.store())).collect()
    }

    /// The store that it uses.
    pub const fn store(self) -> Store {
        match self {
            Self::Rslock => Store::Redis,
            Self::RslockQuorum => Store::Nodes,
            Self::EtcdClient => Store::Etcd,
            Self::ZooKeeperClient => Store::ZooKeeper,
        }
    }

    /// Its name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rslock => "rslock",
            Self::RslockQuorum => "rslock-quorum",
            Self::EtcdClient => "etcd-client",
            Self::ZooKeeperClient => "zookeeper-client",
        }
    }

    /// What is measured, in half a line.
    pub const fn summary(self) -> &'static str {
        match self {
            Self::Rslock => "on one Redis",
            Self::RslockQuorum => "on five Redis servers",
            Self::EtcdClient => "the Lock RPC of the server",
            Self::ZooKeeperClient => "its lock recipe, whose release does not wait for the server",
        }
    }

    /// The version of the library, as in `Cargo.lock`.
    pub fn version(self) -> &'static str {
        const PACKAGES: &str = include_str!("../../../Cargo.lock");

        let library = self.name().trim_end_matches("-quorum");
        let package = PACKAGES.split_once(&format!("name = \"{library}\"\nversion = \""));
        package.and_then(|(_, rest)| rest.split('"').next()).expect("lock-stores depends on the library")
    }
}

#[cfg(test)]
mod tests {
    use lock_lab::named;

    use super::*;

    #[test]
    fn every_peer_has_the_version_of_its_library() {
        for peer in Peer::ALL {
            let parts: Vec<_> = peer.version().split('.').map(str::parse::<u32>).collect();
            assert!(parts.len() == 3 && parts.iter().all(Result::is_ok), "{peer:?}: {}", peer.version());
        }
    }

    #[test]
    fn a_peer_runs_on_private_servers_of_a_strategy() {
        let strategies = named::all(&["redis-token".to_owned(), "etcd".to_owned()]).unwrap();
        assert_eq!(Peer::of(&strategies, &ExistingServers::default()), [Peer::Rslock, Peer::EtcdClient]);
        let existing = ExistingServers::new(&["redis=redis://127.0.0.1:6379".to_owned()]).unwrap();
        assert_eq!(Peer::of(&strategies, &existing), [Peer::EtcdClient]);
    }
}
