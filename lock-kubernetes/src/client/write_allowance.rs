use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::answer::Answer;

/// How long a write is assumed to take until one has been measured.
const FIRST_WRITE_SECS: u64 = 5;
/// The most extra time that a write gets.
const MAX_ALLOWANCE_SECS: u64 = 8;

/// The time that a write gets in addition to the usual timeout. Clones share their state.
///
/// A webhook or a slow disk delays only writes. `RequestLimit` cannot allow for that alone: it grows only after a
/// request has timed out, and quick reads make it fall back.
#[derive(Clone)]
pub(super) enum WriteAllowance {
    /// The user has set the timeout, so writes get no extra time.
    Zero,
    /// A write gets as much extra time as the last one took, in whole seconds.
    LastWrite(Arc<AtomicU64>),
}

impl WriteAllowance {
    pub(super) fn new(may_grow: bool) -> Self {
        if may_grow { Self::LastWrite(Arc::new(AtomicU64::new(FIRST_WRITE_SECS))) } else { Self::Zero }
    }

    pub(super) fn time(&self) -> Duration {
        match self {
            Self::Zero => Duration::ZERO,
            Self::LastWrite(seconds) => Duration::from_secs(seconds.load(Ordering::Relaxed).min(MAX_ALLOWANCE_SECS)),
        }
    }

    /// A dry run can be quicker than a real write, but not slower. So it can only raise the allowance.
    pub(super) fn note_dry_run(&self, answer: &Answer) {
        if let Self::LastWrite(seconds) = self {
            seconds.fetch_max(answer.took.as_secs(), Ordering::Relaxed);
        }
    }

    /// Only a successful write counts, because a refused write may not have reached the webhooks or the disk.
    pub(super) fn note_write(&self, answer: &Answer) {
        if answer.code.is_success() {
            self.set(answer.took);
        }
    }

    /// A timeout ends the allowance, because a silent server may be dead and not slow.
    pub(super) fn note_timeout(&self) {
        self.set(Duration::ZERO);
    }

    fn set(&self, time: Duration) {
        if let Self::LastWrite(seconds) = self {
            seconds.store(time.as_secs(), Ordering::Relaxed);
        }
    }
}
