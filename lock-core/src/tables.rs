//! What it means to a backend on a database that its tables are missing: they were never created, or they are gone with
//! all their locks. It may change in any release.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::backend::Claim;
use crate::cli::RECORD_SEPARATOR;
use crate::{Advice, Effect, Error, ErrorKind, Moment, Remedy};

const RESTORE: Advice = Advice::about(
    Remedy::Migration,
    "restore them, or wait until the holders of their locks have stopped, and then run {`hasp migrate` or your \
     program's `migrate`}",
);

/// Whether one client has seen its tables, and when it has found them gone.
#[derive(Debug, Default)]
pub struct Presence(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    tables: Tables,
    /// When the last loss was noticed. It stays when the tables are back, because their old holders may still work.
    lost_at: Option<Moment>,
    migrated_at: Option<Moment>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Tables {
    #[default]
    NeverSeen,
    Present,
    Gone,
}

impl Presence {
    /// Notes that a request has found the tables.
    pub fn note_tables(&self) {
        self.state().tables = Tables::Present;
    }

    /// Notes that a request has found no tables. It does not count if it began before this client's last migration
    /// ended, because its answer may be out of date.
    pub fn note_missing(&self, began_at: Moment) {
        let mut state = self.state();
        let is_outdated = state.migrated_at.is_some_and(|migrated_at| began_at < migrated_at);
        if state.tables == Tables::Present && !is_outdated {
            state.tables = Tables::Gone;
            state.lost_at = Some(Moment::now());
        }
    }

    /// Ends the wait for old holders. A program that migrates could also restart, which forgets the loss too.
    pub fn note_migration(&self) {
        *self.state() = State { tables: Tables::Present, lost_at: None, migrated_at: Some(Moment::now()) };
    }

    /// Whether any request has found the tables.
    #[must_use]
    pub fn has_seen_tables(&self) -> bool {
        self.state().tables != Tables::NeverSeen
    }

    /// Takes the error of a request that has found no tables. For a client that has seen them, it is an outage.
    #[must_use]
    pub fn explain_missing(&self, error: Error) -> Error {
        let tables = self.state().tables;
        match tables {
            Tables::NeverSeen => error,
            // They are hidden from this request, or are back already.
            Tables::Present => error.with_kind(ErrorKind::Unavailable),
            Tables::Gone => error.with_kind(ErrorKind::Unavailable).with_advice(RESTORE),
        }
    }

    /// The error for `claim`, if a lease like its own may have outlasted the tables. Its holder may not have noticed
    /// the loss, although another client has created them again.
    #[must_use]
    pub fn too_soon_for(&self, claim: &Claim, backend: &str) -> Option<Error> {
        let left = self.state().lost_at?.saturating_add(claim.lease.ttl()).remaining();
        // A record excludes no work, so waiting protects nothing. And its job may already have run.
        let is_record = claim.key.as_str().contains(RECORD_SEPARATOR);
        (!left.is_zero() && !is_record).then(|| {
            let message = format!(
                "the tables of the locks were dropped, and an earlier holder may still be working; try again in {}s",
                left.as_secs() + 1
            );
            Error::new(ErrorKind::Unavailable, Effect::None, backend, "acquire", message).with_key(&claim.key)
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
