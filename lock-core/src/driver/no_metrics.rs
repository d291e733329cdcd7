//! Replaces `metrics.rs` in a build without the feature `metrics`: the types have no size, and the methods do nothing.

use std::sync::Arc;
use std::time::Duration;

use super::lease_state::HoldEnd;
use crate::LossReason;
use crate::backend::Backend;

#[derive(Debug)]
pub(super) struct Metrics;

/// Whether this build has metrics.
pub(super) const IS_ENABLED: bool = false;

#[derive(Debug)]
pub(crate) struct GaugeGuard;

impl Metrics {
    pub(super) fn new(_: &Arc<dyn Backend>) -> Self {
        Self
    }

    pub(super) fn waiter(&self) -> GaugeGuard {
        GaugeGuard
    }

    pub(super) fn held(&self) -> GaugeGuard {
        GaugeGuard
    }

    pub(super) fn pending_release(&self) -> GaugeGuard {
        GaugeGuard
    }

    pub(super) fn acquisition(&self, _outcome: &'static str, _duration: impl FnOnce() -> Duration) {}

    pub(super) fn hold(&self, _: HoldEnd, _: Duration) {}

    pub(super) fn loss(&self, _: LossReason) {}

    pub(super) fn renewal(&self, _outcome: &'static str) {}

    pub(super) fn renewal_margin(&self, _remaining: Duration, _ttl: Duration) {}

    pub(super) fn release(&self, _outcome: &'static str) {}

    pub(super) fn store_error(&self, _kind: &'static str) {}

    pub(super) fn keeper_lag(&self, _: Duration) {}
}
