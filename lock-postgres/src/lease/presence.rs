//! Finds out whether a request has failed because the tables are gone.

use std::error::Error as _;

use lock_core::{Error, ErrorKind};
use sqlx::error::DatabaseError;

use super::statements::Statements;
use crate::error::sqlstate;
use crate::wire::connections::Connections;
use crate::wire::value::Value;

/// Returns whether `error` shows that the tables were dropped, and every lock with them. If the server does not say
/// otherwise, they count as gone. `schema` is that of the options.
pub(super) async fn are_gone(
    error: &Error,
    schema: Option<&str>,
    connections: &Connections,
    statements: &Statements,
) -> bool {
    if !lacks_tables(error) {
        return false;
    }
    let values = [Value::Optional(schema), Value::Boolean(connections.has_pooler())];
    // Boxed, so that this rare request does not enlarge the future of every release.
    let found = Box::pin(connections.run(&statements.hidden, &values)).await;
    !found.is_ok_and(|found| !found.rows.is_empty())
}

/// Whether a request has failed because a table or its schema is missing or hidden.
pub(super) fn lacks_tables(error: &Error) -> bool {
    let refusal = error.source().and_then(|source| source.downcast_ref::<sqlx::Error>()?.as_database_error());
    error.kind() == ErrorKind::Rejected
        && matches!(
            refusal.and_then(DatabaseError::code).as_deref(),
            Some(sqlstate::UNDEFINED_TABLE | sqlstate::INVALID_SCHEMA_NAME)
        )
}
