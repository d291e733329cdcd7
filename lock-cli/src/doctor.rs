//! `hasp doctor`.
//!
//! Each kind of store has its file with checks, and `lock.rs` tests what all of them have in common.

mod clock;
#[cfg(feature = "etcd")]
mod etcd;
mod failover;
mod finding;
#[cfg(feature = "kubernetes")]
mod kubernetes;
#[cfg(feature = "local")]
mod local;
mod lock;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "etcd")]
mod plain_text;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "redis")]
mod redis;
#[cfg(feature = "zookeeper")]
mod zookeeper;

use clap::Args;
use lock_any::store::Kind;
use lock_core::backend::Backend;
use tracing::instrument::WithSubscriber;
use tracing::subscriber::NoSubscriber;

use self::finding::{Finding, Report, Strategy};
use crate::failure::Failure;
use crate::store::{Store, StoreOptions};
use crate::{output, runtime};

const HELP: &str = "\
Examples:
  hasp doctor --store redis://localhost
  hasp doctor --json | jq '.findings[] | select(.level == \"danger\")'

A danger is a setting that lets two clients hold one lock, or keeps this user from
using locks. A note is a limitation of this kind of store, or a problem that only
costs time. On every store, a holder that is paused for longer than its lease may
write too late; to refuse such a write, check fencing tokens.

A check that could not run is marked UNKNOWN. It does not change the exit code;
to insist on all checks, test that `unchecked` is empty in the JSON.

Exit codes:
  0   no check has found a danger
  1   something endangers a lock
  64  wrong usage
  69  the store cannot be reached, or refuses the request";

/// Something endangers locks.
const ENDANGERED: u8 = 1;

/// Check whether the settings of a store endanger locks, and suggest fixes
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Options {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreOptions,
}

pub(crate) fn run(options: &Options) -> Result<u8, Failure> {
    let mut store = options.store.read_to_operate()?;
    runtime::block_on(async {
        // The connection logs no warnings, because the report covers the settings of the servers.
        let connected = store.connect().with_subscriber(NoSubscriber::new()).await;
        let (mut findings, strategies) = check_servers(&store, connected.as_deref().ok()).await;
        match connected {
            Ok(backend) => {
                findings.extend(lock::check(&backend).await);
                runtime::close(&backend).await;
            }
            // If a server has answered, its findings may explain the failure: it may be a replica, for example.
            Err(failure) if findings.iter().any(|finding| finding.check == "version" && finding.checked) => {
                findings.push(Finding::danger("test lock", "failed", failure.message));
            }
            Err(failure) => return Err(failure),
        }
        let report = Report::new(store.url_without_password(), findings, strategies);
        output::print(&if options.json { report.json() } else { report.table() })?;
        Ok(if report.endangers_locks { ENDANGERED } else { 0 })
    })
}

/// The findings about the servers, and the strategies that can use them. `backend` is `None` if connecting has failed.
async fn check_servers(store: &Store, backend: Option<&dyn Backend>) -> (Vec<Finding>, &'static [Strategy]) {
    match &store.kind {
        #[cfg(feature = "local")]
        Kind::Local(kind) => {
            let is_open = backend.is_some();
            (local::check(&kind.folder, is_open), local::STRATEGIES)
        }
        #[cfg(feature = "redis")]
        Kind::Redis(kind) => (redis::check(&kind.server, backend, &kind.access).await, redis::STRATEGIES),
        #[cfg(feature = "redis")]
        Kind::Redlock(kind) => (redis::check_redlock(&kind.nodes, &kind.access).await, redis::REDLOCK_STRATEGIES),
        #[cfg(feature = "etcd")]
        Kind::Etcd(kind) => (etcd::check(&kind.endpoints, &kind.options).await, etcd::STRATEGIES),
        #[cfg(feature = "postgres")]
        Kind::Postgres(kind) => (postgres::check(kind).await, postgres::STRATEGIES),
        #[cfg(feature = "zookeeper")]
        Kind::ZooKeeper(kind) => (zookeeper::check(kind, store.limits.connect).await, zookeeper::STRATEGIES),
        #[cfg(feature = "kubernetes")]
        Kind::Kubernetes(kind) => {
            (kubernetes::check(kind.connected.as_ref(), kind.options.clock_margin).await, kubernetes::STRATEGIES)
        }
        #[cfg(feature = "mysql")]
        Kind::MySql(kind) => (mysql::check(kind).await, mysql::STRATEGIES),
        _ => unreachable!("the URL of any other store has been refused"),
    }
}
