//! A cancel-safe way to begin a transaction.
//!
//! If sqlx's `begin` is cancelled, the connection silently stays inside the transaction, and its next user's writes are
//! never committed. A drop guard cannot help, because `begin` borrows the connection. sqlx does undo the cancelled
//! `begin` of a nested transaction. So we obtain the `Transaction` value from a nested `begin`, roll both levels back,
//! and then open the real transaction through that value.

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
            // `drop` can poll only once, so the ROLLBACK goes through `begin`: no other call sends SQL on its first
            // poll. The connection reads the reply before its next request.
            drop(PgTransactionManager::begin(self.connection, Some("ROLLBACK".into())).now_or_never());
        }
    }
}
