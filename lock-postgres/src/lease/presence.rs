//! What it means that the tables are missing: they were never created, or they are gone with all their locks.

use std::error::Error as _;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::backend::wait::MAX_FLOOR;
use lock_core::backend::{Claim, Replacement};
use lock_core::cli::RECORD_SEPARATOR;
use lock_core::{Effect, Error, ErrorKind, Moment};
use sqlx::error::DatabaseError;

use super::NAME;
use super::statements::Statements;
use crate::error::sqlstate;
use crate::wire::connections::Connections;
use crate::wire::value::Value;

/// The outage lasts at least this long, so that every waiter finds the tables gone before this client creates them.
const SHORTEST_OUTAGE: Duration = MAX_FLOOR.saturating_add(Duration::from_secs(2));

/// Whether this client has seen its tables, and when it has found them gone.
pub(crate) struct Presence {
    /// The schema of the options.
    schema: Option<String>,
    state: Mutex<State>,
    replacement: Replacement,
}

#[derive(Default)]
struct State {
    tables: Tables,
    /// When the last loss was noticed. It stays when the tables are back, because their old holders may still work.
    lost_at: Option<Moment>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Tables {
    #[default]
    NeverSeen,
    Present,
    Gone,
}

impl Presence {
    pub(super) fn new(schema: Option<&str>) -> Self {
        Self { schema: schema.map(str::to_owned), state: Mutex::default(), replacement: Replacement::default() }
    }

    pub(crate) fn note_tables(&self) {
        self.state().tables = Tables::Present;
        self.replacement.clear();
    }

    /// Returns whether `error` shows that the tables are gone, and notes that. If the server does not say otherwise,
    /// they count as gone.
    pub(super) async fn note_error(&self, error: &Error, connections: &Connections, statements: &Statements) -> bool {
        if !lacks_tables(error) {
            return false;
        }
        let values = [Value::Optional(self.schema.as_deref()), Value::Boolean(connections.has_pooler())];
        // Boxed, so that this rare request does not enlarge the future of every release.
        let found = Box::pin(connections.run(&statements.hidden, &values)).await;
        if found.is_ok_and(|found| !found.rows.is_empty()) {
            return false;
        }
        let mut state = self.state();
        if state.tables == Tables::Present {
            *state = State { tables: Tables::Gone, lost_at: Some(Moment::now()) };
        }
        true
    }

    /// Whether the tables were there, and the last request has found them gone.
    pub(crate) fn are_gone(&self) -> bool {
        self.state().tables == Tables::Gone
    }

    /// The error for `claim`, if a lease like its own may have outlasted the tables. Its holder may not have noticed
    /// the loss, whoever has created them again.
    pub(super) fn too_soon_for(&self, claim: &Claim) -> Option<Error> {
        let left = self.state().lost_at?.saturating_add(claim.lease.ttl()).remaining();
        // A record excludes no work, so waiting protects nothing. And its job may already have run.
        let is_record = claim.key.as_str().contains(RECORD_SEPARATOR);
        (!left.is_zero() && !is_record).then(|| {
            let message = format!(
                "the tables of the locks were dropped, and an earlier holder may still be working; try again in {}s",
                left.as_secs() + 1
            );
            Error::new(ErrorKind::Unavailable, Effect::None, NAME, "acquire", message).with_key(&claim.key)
        })
    }

    /// If the tables are missing, reports an outage until a lease like that of `claim` has ended. A program that
    /// created them again sooner could let a new client acquire a lock whose holder has not noticed the loss.
    pub(super) fn delay(&self, error: Error, claim: &Claim) -> Error {
        if lacks_tables(&error) && self.state().tables != Tables::NeverSeen {
            return self.replacement.delay(error, claim.lease.ttl().max(SHORTEST_OUTAGE));
        }
        error
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a request has failed because a table or its schema is missing or hidden.
fn lacks_tables(error: &Error) -> bool {
    let refusal = error.source().and_then(|source| source.downcast_ref::<sqlx::Error>()?.as_database_error());
    error.kind() == ErrorKind::Rejected
        && matches!(
            refusal.and_then(DatabaseError::code).as_deref(),
            Some(sqlstate::UNDEFINED_TABLE | sqlstate::INVALID_SCHEMA_NAME)
        )
}
