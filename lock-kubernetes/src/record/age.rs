//! How long a lease still lasts by the server's clock, for a client that has not watched it.
//!
//! In `managedFields`, the server records which fields each writer owns, and when it last changed one. That time and
//! the header `Date` are rounded down to a second. `renewTime` itself comes from the writer's clock.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use k8s_openapi::jiff::Timestamp;

use super::terms::PREFIX;
use super::{MANAGER, Record};

/// The fields of the spec.
const HOLDER: &str = "f:holderIdentity";
const RENEWAL: &str = "f:renewTime";
const TTL: &str = "f:leaseDurationSeconds";

const ROUNDING: Duration = Duration::from_secs(1);

/// The shortest ttl to assume for a holder without [`super::Terms`], if another program may have overwritten its ttl.
const UNKNOWN_TTL: Duration = Duration::from_secs(3_600);

impl Record {
    /// How long a new client must wait, from the time of the reply. `None` if the server reports no times.
    pub(crate) fn remaining_by_server(&self, clock_margin: Duration) -> Option<Duration> {
        Some(self.lifetime(clock_margin).saturating_sub(self.age()?))
    }

    /// Whether the lease had expired at least `ago` before the server answered.
    pub(crate) fn has_ended(&self, clock_margin: Duration, ago: Duration) -> bool {
        self.age().is_some_and(|age| age >= self.lifetime(clock_margin).saturating_add(ago))
    }

    /// Whether the lock is held, as far as one reading can tell.
    pub(crate) fn is_held(&self, clock_margin: Duration) -> bool {
        self.holder().is_some() && !self.has_ended(clock_margin, Duration::ZERO)
    }

    /// Whether the lease looks expired, but only by a timestamp that old servers do not update at a renewal.
    pub(crate) fn end_depends_on_server(&self) -> bool {
        self.holder().is_some() && self.terms_written_at().is_none() && self.has_ended(Duration::ZERO, Duration::ZERO)
    }

    /// Whether the lease was still running according to `renewTime`, which comes from the holder's clock.
    pub(crate) fn looks_renewed(&self) -> bool {
        let age = self.spec.renew_time.as_ref().and_then(|time| self.time_since(time.0));
        age.is_none_or(|age| age < self.lifetime(Duration::ZERO))
    }

    /// The same record without the server's time.
    pub(crate) fn without_server_time(self) -> Self {
        Self { answered_at: None, ..self }
    }

    /// Estimates the remaining ttl. The estimate may be up to two seconds too long.
    pub(super) fn rest_of_ttl(&self) -> Option<Duration> {
        let age = self.time_since(self.terms_written_at()?)?;
        let ttl = if self.owners(TTL).any(is_ours) { self.granted_ttl() } else { self.ttl() };
        Some(ttl.saturating_sub(age.saturating_sub(ROUNDING)))
    }

    /// How long after the holder's last write the lock counts as held.
    fn lifetime(&self, clock_margin: Duration) -> Duration {
        let terms = self.terms();
        let is_held_by_hasp = terms.is_some() || self.claim().is_some();
        // client-go counts from the reply to its write, which may have taken almost a whole ttl.
        let ttl = if is_held_by_hasp { self.ttl() } else { self.ttl() * 2 };
        let ttl = if terms.is_none() && self.has_foreign_ttl() { ttl.max(UNKNOWN_TTL) } else { ttl };
        let trusts_no_clock = clock_margin == Duration::MAX;
        let is_released = terms.is_some_and(|terms| terms.is_released);
        let needs_margin = trusts_no_clock || !is_released;
        (ttl + ROUNDING).saturating_add(if needs_margin { clock_margin } else { Duration::ZERO })
    }

    fn age(&self) -> Option<Duration> {
        self.time_since(self.terms_written_at().or_else(|| self.spec_written_at())?)
    }

    fn time_since(&self, time: Timestamp) -> Option<Duration> {
        Some(self.answered_at?.duration_since(time).try_into().unwrap_or_default())
    }

    fn terms_written_at(&self) -> Option<Timestamp> {
        let field = format!("f:{PREFIX}{}", self.stored_terms()?.version);
        let mut ours = self.managed_fields().iter().filter(|entry| is_ours(entry));
        time_of(ours.find(|entry| owns(entry, &["f:metadata", "f:annotations", &field]))?)
    }

    /// The last write of a holder without terms.
    fn spec_written_at(&self) -> Option<Timestamp> {
        let renewed_at = self.last_write(RENEWAL)?;
        Some(self.last_write(HOLDER).map_or(renewed_at, |taken_at| taken_at.max(renewed_at)))
    }

    /// Whether another program may have changed the ttl since the holder's last write.
    fn has_foreign_ttl(&self) -> bool {
        let is_own = self.owners(TTL).any(|entry| is_ours(entry) || owns(entry, &["f:spec", RENEWAL]));
        !is_own && self.last_write(TTL) >= self.spec_written_at()
    }

    /// When an owner of `field` last wrote. The server records no time for an apply that has changed nothing.
    fn last_write(&self, field: &str) -> Option<Timestamp> {
        self.owners(field).filter_map(time_of).max()
    }

    fn owners(&self, field: &str) -> impl Iterator<Item = &ManagedFieldsEntry> {
        self.managed_fields().iter().filter(move |entry| owns(entry, &["f:spec", field]))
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
