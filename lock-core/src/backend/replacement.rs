use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::{Error, ErrorKind, Moment};

/// Delays the report that the store was replaced, for a backend that cannot use the new one until its program restarts.
///
/// Every lock is free in the new store, while the holders in the old one may not have noticed their loss. So a program
/// must not restart at once. It sees an outage for one ttl, and only then a refusal.
#[derive(Debug, Default)]
pub struct Replacement {
    noticed_at: Mutex<Option<Moment>>,
}

impl Replacement {
    /// Notes an answer of the store that the backend has always used. The next replacement is delayed in full again.
    pub fn clear(&self) {
        *self.noticed_at() = None;
    }

    /// Takes an error that shows a replacement. Returns it as `Unavailable` until `ttl` has passed since the first such
    /// error, and as `Rejected` from then on.
    ///
    /// Give `error` advice about [`Restart`](crate::Remedy::Restart), so that the refusal ends an election.
    #[must_use]
    pub fn delay(&self, error: Error, ttl: Duration) -> Error {
        let leases_end = self.noticed_at().get_or_insert_with(Moment::now).saturating_add(ttl);
        error.with_kind(if leases_end.remaining().is_zero() { ErrorKind::Rejected } else { ErrorKind::Unavailable })
    }

    fn noticed_at(&self) -> MutexGuard<'_, Option<Moment>> {
        self.noticed_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::Effect;

    #[tokio::test(start_paused = true)]
    async fn the_refusal_comes_one_ttl_after_the_last_answer_of_the_old_store() {
        let (replacement, ttl) = (Replacement::default(), Duration::from_secs(30));
        let seen = |kind, ttl| {
            let error = replacement.delay(Error::new(kind, Effect::None, "test", "acquire", "replaced"), ttl);
            (error.kind(), error.is_temporary())
        };
        for kind in [ErrorKind::Rejected, ErrorKind::Unavailable] {
            assert_eq!(seen(kind, ttl), (ErrorKind::Unavailable, true));
            advance(ttl).await;
            assert_eq!(seen(kind, ttl * 2), (ErrorKind::Unavailable, true));
            assert_eq!(seen(kind, ttl), (ErrorKind::Rejected, false));
            replacement.clear();
        }
    }
}
