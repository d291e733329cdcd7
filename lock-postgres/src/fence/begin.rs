//! Begins a transaction in a way that may be cancelled.
//!
//! If the `begin` of the client crate is dropped, its connection stays inside the transaction, and nobody knows: the
//! next user's writes are never committed. The crate undoes only the begin of an inner transaction, and it keeps the
//! connection borrowed, so no guard of ours can help. Therefore the `Transaction` is made as an inner one, and then
//! given the transaction that is wanted.

use futures_util::FutureExt as _;
use sqlx::postgres::PgTransactionManager;
use sqlx::{Connection as _, PgConnection, Postgres, Transaction, TransactionManager as _};

/// Runs `sql`, which must end with BEGIN. If it fails or the future is dropped, no transaction stays open.
pub(crate) async fn begin(connection: &mut PgConnection, sql: String) -> sqlx::Result<Transaction<'_, Postgres>> {
    open(connection, "BEGIN".to_owned()).await?;
    let mut transaction = connection.begin().await?;
    // Both rollbacks travel with the next request.
    PgTransactionManager::start_rollback(&mut transaction);
    PgTransactionManager::start_rollback(&mut transaction);
    open(&mut transaction, sql).await?;
    Ok(transaction)
}

async fn open(connection: &mut PgConnection, sql: String) -> sqlx::Result<()> {
    let mut opening = Opening { connection, is_answered: false };
    let answer = PgTransactionManager::begin(opening.connection, Some(sql.into())).await;
    opening.is_answered = true;
    answer
}

/// Rolls back if it is dropped before the server has answered.
struct Opening<'c> {
    connection: &'c mut PgConnection,
    is_answered: bool,
}

impl Drop for Opening<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            // Only this call sends its text before it waits. The connection reads the reply before its next request.
            drop(PgTransactionManager::begin(self.connection, Some("ROLLBACK".into())).now_or_never());
        }
    }
}
