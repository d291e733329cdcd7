//! The metrics of one `Locks`, for the recorder that the program has installed. `docs/monitoring.md` explains them.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, Unit, counter, gauge, histogram};

use super::lease_state::HoldEnd;
use crate::LossReason;
use crate::backend::Backend;

/// Whether this build has metrics.
pub(super) const IS_ENABLED: bool = true;

#[derive(Debug)]
pub(super) struct Metrics {
    backend: Arc<dyn Backend>,
    /// Created on first use, so that the program may install its recorder after it has created the `Locks`.
    first: OnceLock<Series>,
    /// `Lazy` has the name of its backend only after it has connected.
    connected: OnceLock<Series>,
}

/// Counts something that exists now, until it is dropped.
#[derive(Debug)]
pub(crate) struct GaugeGuard(Gauge);

/// The time series of a backend. All values of a label exist from the start, because Prometheus does not see the first
/// increase of a counter that begins with 1.
#[derive(Debug)]
struct Series {
    backend: String,
    acquire_duration: Labelled<Histogram>,
    waiters: Gauge,
    held: Gauge,
    hold_duration: Labelled<Histogram>,
    losses: Labelled<Counter>,
    renewals: Labelled<Counter>,
    renewal_margin: Histogram,
    releases: Labelled<Counter>,
    pending_releases: Gauge,
    store_errors: Labelled<Counter>,
    keeper_lag: Histogram,
}

/// A metric for each value of its label.
type Labelled<T> = Vec<(&'static str, T)>;

impl Metrics {
    pub(super) fn new(backend: &Arc<dyn Backend>) -> Self {
        Self { backend: Arc::clone(backend), first: OnceLock::new(), connected: OnceLock::new() }
    }

    pub(super) fn waiter(&self) -> GaugeGuard {
        GaugeGuard::new(&self.series().waiters)
    }

    pub(super) fn held(&self) -> GaugeGuard {
        GaugeGuard::new(&self.series().held)
    }

    pub(super) fn pending_release(&self) -> GaugeGuard {
        GaugeGuard::new(&self.series().pending_releases)
    }

    pub(super) fn acquisition(&self, outcome: &'static str, duration: impl FnOnce() -> Duration) {
        of(&self.series().acquire_duration, outcome, |histogram| histogram.record(duration()));
    }

    pub(super) fn hold(&self, end: HoldEnd, duration: Duration) {
        let end = match end {
            HoldEnd::Released => "released",
            HoldEnd::Expired => "expired",
            HoldEnd::ShutDown => "shut_down",
            HoldEnd::Lost(_) => "lost",
        };
        of(&self.series().hold_duration, end, |histogram| histogram.record(duration));
    }

    pub(super) fn loss(&self, reason: LossReason) {
        let reason = match reason {
            LossReason::MaxHold => "max_hold",
            LossReason::NotHeld => "not_held",
            _ => "expired",
        };
        of(&self.series().losses, reason, |counter| counter.increment(1));
    }

    pub(super) fn renewal(&self, outcome: &'static str) {
        of(&self.series().renewals, outcome, |counter| counter.increment(1));
    }

    pub(super) fn renewal_margin(&self, remaining: Duration, ttl: Duration) {
        self.series().renewal_margin.record(remaining.div_duration_f64(ttl).min(1.0));
    }

    pub(super) fn release(&self, outcome: &'static str) {
        of(&self.series().releases, outcome, |counter| counter.increment(1));
    }

    pub(super) fn store_error(&self, kind: &'static str) {
        of(&self.series().store_errors, kind, |counter| counter.increment(1));
    }

    pub(super) fn keeper_lag(&self, late: Duration) {
        self.series().keeper_lag.record(late);
    }

    fn series(&self) -> &Series {
        let name = self.backend.name();
        let first = self.first.get_or_init(|| Series::new(name));
        if first.backend == name { first } else { self.connected.get_or_init(|| Series::new(name)) }
    }
}

impl Series {
    fn new(backend: &str) -> Self {
        let name = |name, about| Name { backend, name, about };
        Self {
            backend: backend.to_owned(),
            acquire_duration: name(
                "hasp_acquire_duration_seconds",
                "Time from the call of an acquire method to its end, which includes the wait for other holders",
            )
            .durations("outcome", ["acquired", "busy", "failed", "cancelled"]),
            waiters: name("hasp_waiters", "Calls that try to acquire a lock now").gauge(),
            held: name("hasp_locks_held", "Locks that this process holds now").gauge(),
            hold_duration: name(
                "hasp_hold_duration_seconds",
                "Time from the grant of a lock until its holder released it or had to stop",
            )
            .durations("end", ["released", "expired", "shut_down", "lost"]),
            losses: name("hasp_losses_total", "Locks that were lost while their holders worked")
                .counters("reason", ["expired", "not_held", "max_hold"]),
            renewals: name("hasp_renewals_total", "Answers to renewals")
                .counters("outcome", ["renewed", "failed", "not_held"]),
            renewal_margin: name(
                "hasp_renewal_margin_ratio",
                "Part of the lease that was left when a renewal was answered; about 0.66 if all is well",
            )
            .histogram(Unit::Count),
            releases: name("hasp_releases_total", "Ended releases")
                .counters("outcome", ["released", "not_held", "unconfirmed"]),
            pending_releases: name("hasp_pending_releases", "Releases that the store has not confirmed yet").gauge(),
            store_errors: name(
                "hasp_store_errors_total",
                "Failed calls to the store; a batch of renewals counts once for each lock",
            )
            .counters("kind", ["unavailable", "rejected", "backend", "invalid"]),
            keeper_lag: name(
                "hasp_keeper_lag_seconds",
                "How long after its planned time the task ran that renews leases",
            )
            .histogram(Unit::Seconds),
        }
    }
}

/// The name and the description of a metric, and the value of its label `backend`.
struct Name<'a> {
    backend: &'a str,
    name: &'static str,
    about: &'static str,
}

impl Name<'_> {
    fn gauge(self) -> Gauge {
        let Self { backend, name, about } = self;
        gauge!(description: about, unit: Unit::Count, name, "backend" => backend.to_owned())
    }

    fn histogram(self, unit: Unit) -> Histogram {
        let Self { backend, name, about } = self;
        histogram!(description: about, unit: unit, name, "backend" => backend.to_owned())
    }

    fn counters<const N: usize>(self, label: &'static str, values: [&'static str; N]) -> Labelled<Counter> {
        let Self { backend, name, about } = self;
        let counter = |value: &str| {
            let labels = [("backend", backend.to_owned()), (label, value.to_owned())];
            counter!(description: about, unit: Unit::Count, name, &labels)
        };
        values.map(|value| (value, counter(value))).into()
    }

    fn durations<const N: usize>(self, label: &'static str, values: [&'static str; N]) -> Labelled<Histogram> {
        let Self { backend, name, about } = self;
        let histogram = |value: &str| {
            let labels = [("backend", backend.to_owned()), (label, value.to_owned())];
            histogram!(description: about, unit: Unit::Seconds, name, &labels)
        };
        values.map(|value| (value, histogram(value))).into()
    }
}

impl GaugeGuard {
    fn new(gauge: &Gauge) -> Self {
        gauge.increment(1.0);
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

/// Records a value in the metric that has this value of its label.
fn of<T>(metrics: &Labelled<T>, value: &str, record: impl FnOnce(&T)) {
    let metric = metrics.iter().find(|(known, _)| *known == value);
    debug_assert!(metric.is_some(), "{value} is not in the list of the label's values");
    if let Some((_, metric)) = metric {
        record(metric);
    }
}
