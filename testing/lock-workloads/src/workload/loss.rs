//! How soon a holder learns that its lock is lost.

use futures_util::future::try_join_all;
use lock_core::Lease;
use lock_lab::failure::Failure;
use lock_lab::strategy::Strategy;
use lock_memory::Memory;

use super::entry::EntryEnds;
use super::run::{Round, Run};
use super::subject::Subject;
use crate::measure::{Figures, Stopwatch};

/// All rounds at the same time, because they only wait.
pub(super) async fn rounds(run: &Run<'_>) -> Result<Vec<Round>, Failure> {
    let stores: Vec<_> = run.subjects.iter().map(Subject::store).collect();
    let ends = EntryEnds::observe(run.stores, &stores).await?;
    let ends = &ends;
    try_join_all((0..run.size.rounds).map(|_| {
        try_join_all(run.subjects.iter().filter_map(Subject::strategy).map(move |strategy| async move {
            let play = || lose(run, ends, strategy);
            run.repetitions.after_outage(strategy.name(), play().await, play).await
        }))
    }))
    .await
}

async fn lose(run: &Run<'_>, ends: &EntryEnds, strategy: &Strategy) -> Result<Figures, Failure> {
    let (ttl, store) = (run.time(), strategy.kind().store());
    let mut through = run.stores.proxied(store, &Memory::new())?;
    let direct = run.stores.endpoint(store, &Memory::new())?;
    through.endpoint.session = Some(ttl);
    let observer = strategy.backend(&direct).await?;
    // A round that has failed may have left its lock held.
    let key = run.stores.key(&format!("loss-{:x}-{}", fastrand::u64(..), strategy.name()));
    let locks = strategy.connect(&through.endpoint).await?;
    let guard = locks.lock(&key)?.with_lease(Lease::renewed(ttl)).acquire().await?;
    // After the first renewal, and at any moment between two.
    tokio::time::sleep(ttl.mul_f64(0.4 + fastrand::f64() / 3.0)).await;
    through.proxies.iter().for_each(lock_testkit::fault::Proxy::black_hole);
    let silent = Stopwatch::start();
    let lost = async {
        guard.lost().await;
        Ok(Stopwatch::start())
    };
    let (end, lost) = tokio::try_join!(ends.clone().of(store, &observer, &key), lost)?;
    // A client with a session would repeat its release for the rest of the run.
    let _store_is_silent = locks.shutdown_within(ttl / 10).await;
    // Without an entry, the lease had been lost before, because this machine is too slow.
    Ok(end.map_or_else(Figures::new, |end| {
        Figures::from([("lost_ms", lost.ms_since(silent)), ("margin_ms", end.ms_since(lost))])
    }))
}
