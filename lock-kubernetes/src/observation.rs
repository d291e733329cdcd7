use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use lock_core::backend::Claim;
use lock_core::{FencingToken, Moment};

use crate::record::{Record, Terms};

/// A Lease, and since when this client has seen no renewal of it. The holder sent its last renewal before that moment.
/// So the holder's deadline is less than a ttl after it, whatever any wall clock shows.
#[derive(Clone, Debug)]
pub(crate) struct Observation {
    pub(crate) record: Record,
    pub(crate) since: Moment,
    ends_at: Moment,
    /// Whether this client has seen the Lease change.
    has_changed: bool,
}

impl Observation {
    /// Starts with a record that has just arrived.
    pub(crate) fn new(record: Record) -> Self {
        let since = Moment::now();
        Self { ends_at: since.saturating_add(record.ttl()), record, since, has_changed: false }
    }

    /// Updates the observation with a record that has just arrived.
    pub(crate) fn update(&mut self, record: Record) {
        if !record.has_write_of(&self.record) {
            (self.since, self.has_changed) = (Moment::now(), true);
            let ends_at = self.since.saturating_add(record.ttl());
            // Only its holder can shorten a lease.
            self.ends_at = if record.lacks_renewal_since(&self.record) { ends_at.max(self.ends_at) } else { ends_at };
        }
        self.record = record;
    }

    /// How long the lease may still last, by this client's monotonic clock.
    pub(crate) fn remaining(&self) -> Duration {
        self.ends_at.remaining()
    }

    /// The Lease, renewed by its holder. Only a delayed release may shorten the lease. Any other renewal may have been
    /// overtaken by an extension, on which the holder relies.
    pub(crate) fn renewed(&self, claim: &Claim, mut terms: Terms, token: FencingToken) -> Lease {
        if !terms.is_released {
            let remaining = self.remaining().min(self.record.ttl_in_terms().unwrap_or_default());
            let seconds = remaining.as_secs() + u64::from(remaining.subsec_nanos() > 0);
            terms.ttl = terms.ttl.max(Duration::from_secs(seconds));
        }
        self.record.renewed(claim, terms, token)
    }

    /// How long a candidate must still wait. The server's clock is used only until this client sees a write. So a wrong
    /// clock cannot mislead a candidate that has seen the holder renew.
    pub(crate) fn time_to_wait(&self, clock_margin: Duration) -> Duration {
        if self.record.holder().is_none() {
            return Duration::ZERO;
        }
        let by_server = self.record.remaining_by_server(clock_margin).filter(|_| !self.has_changed);
        by_server.map_or_else(|| self.remaining(), |by_server| by_server.min(self.remaining()))
    }
}

/// Updates an observation, or starts it.
pub(crate) fn observe(observation: &mut Option<Observation>, record: Record) -> &Observation {
    match observation {
        Some(observation) => {
            observation.update(record);
            observation
        }
        None => observation.insert(Observation::new(record)),
    }
}
