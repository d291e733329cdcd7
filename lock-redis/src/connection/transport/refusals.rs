//! Decides when to reconnect because a server keeps refusing requests. The caller decides which errors count.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use lock_core::Moment;

/// How long a server may refuse requests before we connect again. The address may lead to another server by then.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// The pause doubles up to this, because the address may lead to the same server each time.
const LONGEST_PAUSE: Duration = Duration::from_secs(8);

/// After this time without a refusal, the next one begins a new series.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);

/// The refusals of one address. Answers in between do not end a series: a server that refuses writes may answer reads.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<Option<Series>>);

struct Series {
    last: Moment,
    pause: Duration,
    leave_at: Moment,
}

impl Refusals {
    /// Counts a refusal, and returns whether it is time to connect again.
    pub(crate) fn count(&self) -> bool {
        let mut series = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Moment::now();
        series.take_if(|series| now > series.last.saturating_add(FORGOTTEN_AFTER));
        let first = Series { last: now, pause: FIRST_PAUSE, leave_at: now.saturating_add(FIRST_PAUSE) };
        let series = series.get_or_insert(first);
        series.last = now;
        let is_due = now >= series.leave_at;
        if is_due {
            series.pause = LONGEST_PAUSE.min(series.pause * 2);
            series.leave_at = now.saturating_add(series.pause);
        }
        is_due
    }
}
