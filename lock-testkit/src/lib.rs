#![doc = include_str!("../README.md")]
//!
//! ## Where to start
//!
//! | tool | purpose |
//! | --- | --- |
//! | [`RedisServer`] | a private redis-server, which a test can kill, stop and restart |
//! | [`RedisNodes`] | several independent Redis servers |
//! | [`RedisSentinel`], [`RedisCluster`] | private Redis servers with failover, or with sharded keys |
//! | [`EtcdCluster`] | a private etcd with one or more members |
//! | [`PostgresServer`] | a private `PostgreSQL`, also as a replica |
//! | [`PgBouncer`] | a private connection pooler in front of a `PostgresServer` |
//! | [`MySqlServer`] | a private `MariaDB` or `MySQL` |
//! | [`ZooKeeperEnsemble`] | a private ZooKeeper with one or more members |
//! | [`fault::Proxy`] | holds, loses and delays selected messages of all these servers, and cuts connections |
//! | [`fault::WrongAddress`] | an address without a store: a closed port, a silent server, or an HTTP or TLS server |
//! | [`history::History`] | records what happens, and finds overlapping holders, lost updates and decreasing tokens |
//! | [`Process`] | a child process that a test can pause or kill, and that never outlives the test |
//! | [`TempFolder`] | a directory that is removed when its owner ends, even if the owner is killed |
//! | [`simulation`] | random scenarios with bad clocks and networks, run over thousands of seeds without waiting |
//! | [`support`] | helpers for most tests of a lock: make a claim, acquire a lock, wait for a condition |
//! | [`suite`] | one trial for each rule of the `Backend` contract, run against a backend on its real store |
//! | [`sweep`] | disturbs each message of a backend in each way, and checks that a lock never has too many holders |
//! | [`driver`] | turns a backend into a program that Hasp's comparison can measure and test with faults |

pub mod driver;
pub mod fault;
pub mod history;
mod immediate;
mod port;
#[doc(hidden)]
pub mod repetition;
mod resp;
mod server;
pub mod simulation;
pub mod suite;
pub mod support;
pub mod sweep;
#[cfg_attr(not(target_os = "linux"), path = "system/other.rs")]
mod system;
#[doc(hidden)]
pub mod tier;

#[doc(hidden)]
pub use self::immediate::Immediate;
#[cfg(feature = "tls")]
pub use self::server::certificates::Certificates;
pub use self::server::etcd::{EtcdCluster, EtcdClusterBuilder, EtcdMember, EtcdSnapshot};
#[cfg(feature = "tls")]
pub use self::server::kubernetes::{ApiServer, KubernetesCluster, KubernetesClusterBuilder};
pub use self::server::mysql::{MySqlServer, MySqlServerBuilder};
pub use self::server::postgres::{PgBouncer, PgBouncerBuilder, PostgresServer, PostgresServerBuilder};
pub use self::server::process::Process;
pub use self::server::redis::{
    Monitor, Monitored, RedisCluster, RedisClusterBuilder, RedisNodes, RedisSentinel, RedisSentinelBuilder,
    RedisServer, RedisServerBuilder,
};
pub use self::server::temp_folder::TempFolder;
pub use self::server::zookeeper::{ZooKeeperEnsemble, ZooKeeperEnsembleBuilder};
