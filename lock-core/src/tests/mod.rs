//! Tests of the lease rules and `Locks`, in virtual time, against a scripted store.

mod acquire;
mod batch;
mod blocked_worker;
#[cfg(feature = "blocking")]
mod blocking;
mod cancel;
mod delayed_release;
mod doubt;
mod election;
mod fairness;
mod follower;
mod grace;
mod granted_ttl;
mod groups;
mod keeper;
mod lazy;
mod lease;
mod lease_state;
mod logging;
#[cfg(feature = "metrics")]
mod metrics;
mod modes;
mod nested;
mod once;
mod outage;
mod refusals;
mod release;
mod run;
mod runtimes;
mod scale;
mod secrets;
mod set;
mod shutdown;
mod simulation;
mod slow_store;
mod spawn_blocking;
pub(crate) mod store;
mod unknown_errors;
mod values;
mod wait;

use std::time::Duration;

use proptest::test_runner::{Config as ProptestConfig, RngSeed};
use store::Store;
use tokio::runtime::{Builder, Runtime};

use crate::{Lease, Locks, Moment, Options};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const TTL: Duration = ms(1_000);

/// Creates locks on `store`, with renewed leases of one second.
fn locks(store: &Store) -> Locks {
    locks_with(store, Options::new())
}

fn locks_with(store: &Store, options: Options) -> Locks {
    Locks::with_options(store.clone(), options.with_lease(Lease::renewed(TTL)))
}

/// Lets `duration` pass, and every task run that can.
async fn pass(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Lets every task run that can, without any time passing.
async fn settle() {
    for _ in 0..50 {
        tokio::task::yield_now().await;
    }
}

/// A runtime in virtual time.
fn paused() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

/// A runtime in virtual time, so far ahead of real time that [`continuing`] never has to go back.
fn first_runtime() -> Runtime {
    let runtime = paused();
    runtime.block_on(pass(TTL * 86_400));
    runtime
}

/// Another runtime in virtual time, whose clock starts where that of `earlier` stands.
fn continuing(earlier: &Runtime) -> Runtime {
    let now = {
        let _clock = earlier.enter();
        tokio::time::Instant::now()
    };
    let runtime = paused();
    runtime.block_on(async { tokio::time::sleep_until(now).await });
    runtime
}

fn seeded() -> ProptestConfig {
    ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() }
}

fn since(start: Moment) -> Duration {
    Moment::now().saturating_duration_since(start)
}
