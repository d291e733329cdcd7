//! How long a lease still lasts by the server's clock, for a client that has not watched it.
//!
//! In `managedFields`, the server notes which fields each writer owns, and when it last changed one. That time and the
//! header `Date` are rounded down to a second. `renewTime` itself comes from the writer's clock.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use k8s_openapi::jiff::Timestamp;

use super::{MANAGER, Record};

const ROUNDING: Duration = Duration::from_secs(1);

impl Record {
    /// How long a client that has just arrived had to wait when the server answered. None if the server does not tell.
    pub(crate) fn remaining_by_server(&self, clock_margin: Duration) -> Option<Duration> {
        Some(self.life(clock_margin).saturating_sub(self.age()?))
    }

    /// Whether the lease had been over for this long.
    pub(crate) fn has_ended(&self, clock_margin: Duration, ago: Duration) -> bool {
        self.age().is_some_and(|age| age >= self.life(clock_margin).saturating_add(ago))
    }

    /// Whether the lock is held, as far as one reading can tell.
    pub(crate) fn is_held(&self, clock_margin: Duration) -> bool {
        self.holder().is_some() && !self.has_ended(clock_margin, Duration::ZERO)
    }

    /// Whether the lease looks over, but only by a time that not every server moves with a renewal.
    pub(crate) fn end_depends_on_server(&self) -> bool {
        self.holder().is_some() && self.terms_written_at().is_none() && self.has_ended(Duration::ZERO, Duration::ZERO)
    }

    /// Whether the lease was still running by its holder's clock.
    pub(crate) fn looks_renewed(&self) -> bool {
        let age = self.spec.renew_time.as_ref().and_then(|time| self.time_since(time.0));
        age.is_none_or(|age| age < self.life(Duration::ZERO))
    }

    /// The same record without the server's time.
    pub(crate) fn undated(self) -> Self {
        Self { answered_at: None, ..self }
    }

    /// The rest of the ttl, which is up to two seconds too long.
    pub(super) fn rest_of_ttl(&self) -> Option<Duration> {
        let age = self.time_since(self.terms_written_at()?)?;
        Some(self.ttl().saturating_sub(age.saturating_sub(ROUNDING)))
    }

    fn life(&self, clock_margin: Duration) -> Duration {
        let terms = self.terms().map(|(_, terms)| terms);
        // client-go counts from the reply to its write, which may have taken almost a whole ttl.
        let ttl = if terms.is_some() || self.claim().is_some() { self.ttl() } else { self.ttl() * 2 };
        let needs_margin = clock_margin == Duration::MAX || !terms.is_some_and(|terms| terms.is_released);
        (ttl + ROUNDING).saturating_add(if needs_margin { clock_margin } else { Duration::ZERO })
    }

    fn age(&self) -> Option<Duration> {
        self.time_since(self.terms_written_at().or_else(|| self.spec_written_at())?)
    }

    fn time_since(&self, time: Timestamp) -> Option<Duration> {
        Some(self.answered_at?.duration_since(time).try_into().unwrap_or_default())
    }

    fn terms_written_at(&self) -> Option<Timestamp> {
        let field = format!("f:{}", self.terms()?.0);
        let mut ours = self.managed_fields().iter().filter(|entry| is_ours(entry));
        time_of(ours.find(|entry| owns(entry, &["f:metadata", "f:annotations", &field]))?)
    }

    /// The last write of a holder without terms. None if another program may have changed its ttl since.
    fn spec_written_at(&self) -> Option<Timestamp> {
        let owners = |field| self.managed_fields().iter().filter(move |entry| owns(entry, &["f:spec", field]));
        // An apply that has changed nothing has no time.
        let last_write = |field| owners(field).filter_map(time_of).max();
        let written_at = last_write("f:renewTime")?.max(last_write("f:holderIdentity").unwrap_or(Timestamp::MIN));
        let is_holder = |entry| is_ours(entry) || owns(entry, &["f:spec", "f:renewTime"]);
        let has_own_ttl = owners("f:leaseDurationSeconds").any(is_holder);
        let has_older_ttl = last_write("f:leaseDurationSeconds") < Some(written_at);
        (has_own_ttl || has_older_ttl || self.holder().is_none()).then_some(written_at)
    }
}

pub(super) fn is_ours(entry: &ManagedFieldsEntry) -> bool {
    entry.manager.as_deref() == Some(MANAGER)
}

fn owns(entry: &ManagedFieldsEntry, path: &[&str]) -> bool {
    entry.fields_v1.as_ref().is_some_and(|all| path.iter().try_fold(&all.0, |fields, name| fields.get(name)).is_some())
}

fn time_of(entry: &ManagedFieldsEntry) -> Option<Timestamp> {
    Some(entry.time.as_ref()?.0)
}
