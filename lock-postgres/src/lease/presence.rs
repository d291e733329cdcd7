//! What it means that the tables are missing: they were never created, or they are gone with all their locks.

use std::error::Error as _;
use std::sync::atomic::{AtomicBool, Ordering};

use lock_core::backend::{Claim, Replacement};
use lock_core::{Error, ErrorKind};
use sqlx::error::DatabaseError;

use super::statements::Statements;
use crate::error::sqlstate;
use crate::wire::connections::Connections;
use crate::wire::value::Value;

/// Whether this client has seen its tables.
pub(crate) struct Presence {
    /// The schema of the options.
    schema: Option<String>,
    was_seen: AtomicBool,
    replacement: Replacement,
}

impl Presence {
    pub(super) fn new(schema: Option<&str>) -> Self {
        Self {
            schema: schema.map(str::to_owned),
            was_seen: AtomicBool::new(false),
            replacement: Replacement::default(),
        }
    }

    /// Whether `error` shows that the tables are gone. If the server does not say otherwise, they count as gone.
    pub(super) async fn are_gone(&self, error: &Error, connections: &Connections, statements: &Statements) -> bool {
        let values = [Value::Optional(self.schema.as_deref()), Value::Boolean(connections.has_pooler())];
        // Boxed, so that this rare request does not enlarge the future of every release.
        lacks_tables(error)
            && !Box::pin(connections.run(&statements.hidden, &values)).await.is_ok_and(|found| !found.rows.is_empty())
    }

    pub(crate) fn note_tables(&self) {
        self.was_seen.store(true, Ordering::Relaxed);
        self.replacement.clear();
    }

    /// If the tables are gone, reports an outage until a lease like that of `claim` has ended. A program that created
    /// them again sooner could acquire a lock whose holder has not noticed the loss.
    pub(super) fn delay(&self, error: Error, claim: &Claim) -> Error {
        if lacks_tables(&error) && self.was_seen.load(Ordering::Relaxed) {
            return self.replacement.delay(error, claim.lease.ttl());
        }
        error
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
