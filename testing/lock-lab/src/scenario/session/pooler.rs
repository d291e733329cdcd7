//! Several clients share one session of the store.

use futures_util::FutureExt;
use lock_testkit::PgBouncer;
use lock_testkit::history::Anomaly;

use crate::contender::setup::Setup;
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::scenario::Expected::{CannotApply, Holds};
use crate::scenario::case::Case;
use crate::scenario::steps::take_if_free;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// `PgBouncer`'s documentation, "SQL feature map for pooling modes": session locks never work in transaction mode.
pub(super) const POOLER: Scenario = Scenario {
    id: "S64",
    name: "pooler in transaction mode",
    title: "a pooler gives one session of the store to several clients",
    steps: &[
        "A and B connect to PgBouncer. It gives its only session to a client for one transaction at a time.",
        "A acquires the lock with a long lease.",
        "B tries to acquire the lock, which A still holds. The request of B runs in the same session.",
        "A checks its guard, and acts if the guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::POSTGRES.or("this pooler is for PostgreSQL only")],
    expected: &[
        (Kind::ADVISORY, CannotApply("the constructor refuses a pooler in transaction mode")),
        (Kind::POSTGRES, Holds("the lock is a row, and each request is a transaction of its own")),
    ],
    play: |case| pooler(case).boxed(),
};

async fn pooler(case: &Case<'_>) -> Result<(), Failure> {
    let builder = PgBouncer::builder(case.lab.postgres()?).pool_size(1);
    // Otherwise it refuses clients that send settings.
    let pooler = builder.config("ignore_startup_parameters", "extra_float_digits, options").start()?;
    let (deployment, setup) = (Deployment::pooler(&pooler), Setup::lenient().through_pooler());
    let a = case.contender_at("a", &deployment, setup).await?;
    let b = case.contender_at("b", &deployment, setup).await?;
    let held = a.acquire(case.long()).await?;
    take_if_free(case, &b).await?;
    held.is_held().await?;
    held.release().await?;
    Ok(())
}
