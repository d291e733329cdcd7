//! Variants of our strategies that only `./x bench` measures: other options, blocking calls, a cluster, and `lock-core`
//! without a store. The lab plays no faults with them.

use std::sync::Arc;

use futures_util::FutureExt;
use lock_core::backend::Backend;
use lock_lab::strategy::Strategy;
use lock_lab::strategy::kind::Kind;
use lock_stores::redis::variant::{token_over_a_pool, unfenced_token};
use lock_testkit::Immediate;

use crate::workload::Workload;

/// The name of the variant that is called through `lock_core::blocking`.
pub(crate) const BLOCKING: &str = "redis-token-blocking";

/// The name of the variant that runs on a private Redis Cluster.
pub(crate) const CLUSTER: &str = "redis-token-cluster";

/// These strategies, and the variants of them that take part in the workload.
pub fn with_variants(workload: Workload, strategies: &[Strategy]) -> Vec<Strategy> {
    let variants = match workload {
        Workload::Uncontended => vec![unfenced_token(), token_over_a_pool(), blocking_token()],
        Workload::Throughput => vec![unfenced_token(), token_over_a_pool()],
        Workload::SlowNetwork => vec![token_over_a_pool()],
        Workload::Contended => vec![token_in_a_cluster()],
        Workload::Leases => vec![core()],
        _ => Vec::new(),
    };
    let is_of_one = |variant: &Strategy| strategies.iter().any(|strategy| strategy.kind() == variant.kind());
    strategies.iter().copied().chain(variants.into_iter().filter(is_of_one)).collect()
}

/// The backend of `redis-token`. Its subject puts blocking locks on top of it.
fn blocking_token() -> Strategy {
    let summary = "as redis-token, with blocking calls";
    Strategy::new(BLOCKING, "hasp-Token-blocking", summary, Kind::Token)
}

/// The backend of `redis-token`. Its endpoint leads to the cluster.
fn token_in_a_cluster() -> Strategy {
    Strategy::new(CLUSTER, "hasp-Token-cluster", "as redis-token, in a Redis Cluster", Kind::Token)
}

/// `lock-core` alone: the store answers at once.
fn core() -> Strategy {
    Strategy::new("lock-core", "hasp-core", "a store that answers at once", Kind::Memory)
        .with_connect(|_| async { Ok(Arc::new(Immediate) as Arc<dyn Backend>) }.boxed())
}
