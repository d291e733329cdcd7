//! Tools to test locks: private servers, faults on demand, a recorder with checks, and a conformance suite for backends
//! of [`lock_core`].
//!
//! Each tool works on its own, with any client and any lock:
//!
//! | tool | purpose |
//! | --- | --- |
//! | [`RedisServer`] | a private redis-server, which a test can kill, stop and restart |
//! | [`RedisNodes`] | several independent Redis servers |
//! | [`RedisSentinel`], [`RedisCluster`] | private Redis servers with failover, or with sharded keys |
//! | [`EtcdCluster`] | a private etcd with one or more members |
//! | [`PostgresServer`] | a private `PostgreSQL`, also as a replica |
//! | [`PgBouncer`] | a private connection pooler in front of a `PostgresServer` |
//! | [`ZooKeeperEnsemble`] | a private ZooKeeper with one or more members |
//! | [`fault::Proxy`] | holds, loses and delays selected messages of all these servers, and cuts connections |
//! | [`fault::WrongAddress`] | an address without a store: a closed port, a silent server, or an HTTP or TLS server |
//! | [`history::History`] | records what happens, and finds overlapping holders, lost updates and decreasing tokens |
//! | [`Process`] | a child process that a test can pause or kill, and that never outlives the test |
//! | [`TempFolder`] | a directory that is removed when its owner ends, even if the owner is killed |
//! | [`simulation`] | random scenarios with bad clocks and networks, run over thousands of seeds without waiting |
//! | [`support`] | helpers for most tests of a lock: make a claim, acquire a lock, wait for a condition |
//! | [`suite`] | one trial for each rule of the `Backend` contract, run against a backend on its real store |
//! | [`sweep`] | disturbs each message of a backend in each way, and checks that a lock never has two holders |
//! | [`driver`] | makes a backend a program that Hasp's comparison can measure and break |
//!
//! The private servers, [`Process`] and [`sweep`] need Linux. On other systems they compile, and fail with
//! [`Unsupported`](std::io::ErrorKind::Unsupported).
//!
//! The feature `tls` adds `Certificates` for private servers that speak TLS, and `KubernetesCluster`.
//!
//! Each action on a server, such as killing or stopping it, is logged as a `tracing` event with the target
//! `lock_testkit::act` and the server's `port`. So a log shows it between the messages of the program under test.
//!
//! # Examples
//!
//! This lock is released by a DEL without an owner check. The network delays the DEL until another client has the lock:
//!
//! ```
//! use std::time::Duration;
//!
//! use lock_core::{Moment, Release};
//! use lock_testkit::RedisServer;
//! use lock_testkit::fault::{Proxy, Request};
//! use lock_testkit::history::{History, Anomaly};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let server = RedisServer::start()?;
//! let proxy = Proxy::start(server.addr())?;
//! let history = History::new();
//! let (a, b) = (history.actor("a"), history.actor("b"));
//!
//! // Client A goes through the proxy, client B does not.
//! let mut a_redis = redis::Client::open(server.url_at(proxy.addr()))?.get_multiplexed_async_connection().await?;
//! let set = |ttl: &'static str| redis::cmd("SET").arg("lock").arg("x").arg("NX").arg("PX").arg(ttl).to_owned();
//! let deadline = |ttl| Moment::now().saturating_add(Duration::from_millis(ttl));
//!
//! let (attempt, until) = (a.acquiring("lock"), deadline(30));
//! set("30").exec_async(&mut a_redis).await?;
//! let a_hold = attempt.granted(None, until);
//! a_hold.releasing();
//! let held = proxy.when(Request::command("DEL")).hold_request();
//! let del = tokio::spawn(async move { redis::cmd("DEL").arg("lock").query_async::<u64>(&mut a_redis).await });
//! held.seen().await;
//!
//! let (attempt, until) = loop {
//!     let (attempt, until) = (b.acquiring("lock"), deadline(60_000));
//!     match server.command::<Option<String>>(&["SET", "lock", "x", "NX", "PX", "60000"])? {
//!         Some(_) => break (attempt, until),
//!         None => attempt.busy(),
//!     }
//!     tokio::time::sleep(Duration::from_millis(2)).await;
//! };
//! let b_hold = attempt.granted(None, until);
//! held.release();
//! assert_eq!(del.await??, 1);
//! a_hold.released(Release::Released);
//! if server.command::<u64>(&["EXISTS", "lock"])? == 0 {
//!     b_hold.renewal_lost();
//! }
//!
//! let events = history.events();
//! assert!(Anomaly::InLeaseOverlap.find(&events).is_empty());
//! assert_eq!(Anomaly::Stolen.find(&events).len(), 1);
//! # Ok(())
//! # }
//! ```

mod deprecated;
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
pub use self::server::postgres::{PgBouncer, PgBouncerBuilder, PostgresServer, PostgresServerBuilder};
pub use self::server::process::Process;
pub use self::server::redis::{
    Monitor, Monitored, RedisCluster, RedisClusterBuilder, RedisNodes, RedisSentinel, RedisSentinelBuilder,
    RedisServer, RedisServerBuilder,
};
pub use self::server::temp_folder::TempFolder;
pub use self::server::zookeeper::{ZooKeeperEnsemble, ZooKeeperEnsembleBuilder};
