mod begin;
mod statement;

use lock_core::{Effect, Error, ErrorKind, LockGuard, Result};
use sqlx::postgres::PgTransactionManager;
use sqlx::{Executor as _, PgConnection, Postgres, Transaction, TransactionManager as _};

use self::begin::begin;
pub use self::statement::FenceStatement;
use self::statement::NAME;
pub(crate) use self::statement::{FenceFunction, GroupFence};
use crate::error::{Failure, explain, sqlstate};

/// Makes a transaction fail. It needs none of our functions, because the guard may belong to another store.
const ABORT: &str = "DO $$ BEGIN RAISE EXCEPTION 'the fence of this transaction was refused'; END $$";

/// Fenced transactions for the guards of [`Lease`](crate::Lease): they fail if the lock is lost.
///
/// A holder that is paused for longer than its lease does not know that it has lost the lock, and goes on writing. A
/// *fenced* transaction prevents this. The fence checks the lock, and locks its row until the transaction ends. If the
/// lock is lost, the transaction fails. Otherwise no other client gets the lock before the transaction ends, even if
/// the lease expires meanwhile. So your tables need no column for a fencing token. See
/// [the guarantees](crate#guarantees) for the conditions.
///
/// The fence of a [reader](lock_core::Lock::shared) keeps writers out in the same way, while other readers come and go.
/// It checks the group of readers, so it fails only when the whole group has been released or replaced. A permit
/// cannot fence a transaction, because a fence cannot enforce the number of permits.
///
/// The transaction must run in the database that has the locks. Its user needs SELECT and UPDATE on `hasp_lease`.
///
/// These methods take the types of `sqlx` 0.8. With any other client, use [`FenceStatement`].
///
/// # The end of the transaction
///
/// Commit first, and then release the lock. If you release first, the next client still has to wait for the commit, and
/// notices it only at its next retry.
///
/// If the client stops inside the transaction, the next holder has to wait. So the fence sets
/// `idle_in_transaction_session_timeout` to the remaining lease plus one second. With a
/// [fixed lease](lock_core::Lease::fixed) on PostgreSQL 17 or newer, it also sets `transaction_timeout`. It never
/// lengthens a timeout that you have set. After either timeout, the next statement or the commit fails, and nothing is
/// written: see [`was_idle_too_long`].
///
/// If the client stalls inside a statement, such as COPY, a waiter ends the transaction one second after the lease
/// expires. If the waiter's user lacks permission, `inspect` and the waiter's error name the transaction, and a user
/// with permission can end it with `force_release`. A holder that is merely slow to send or read also counts as
/// stalled. `PREPARE TRANSACTION` keeps the fence until the commit or rollback, without a timeout.
///
/// The server ends a transaction by closing its connection. So if the stalled transaction finishes at that very moment,
/// the next transaction on its connection fails instead.
///
/// # Examples
///
/// ```no_run
/// # async fn example(pool: sqlx::PgPool) -> Result<(), Box<dyn std::error::Error>> {
/// use lock_core::Locks;
/// use lock_postgres::{FenceTransaction, Lease, LeaseOptions};
///
/// let locks = Locks::new(Lease::from_pool(&pool, LeaseOptions::new()).await?);
/// let guard = locks.lock("orders/42")?.acquire().await?;
///
/// let mut connection = pool.acquire().await?;
/// let mut transaction = guard.begin_fenced(&mut connection).await?;
/// sqlx::query("UPDATE orders SET state = 'paid' WHERE id = 42").execute(&mut *transaction).await?;
/// transaction.commit().await?;
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
pub trait FenceTransaction {
    /// Fences `transaction`: it can be committed only if this guard still holds the lock now. This costs one request.
    /// Prefer [`begin_fenced`](FenceTransaction::begin_fenced), unless other code begins the transaction.
    ///
    /// # Errors
    ///
    /// After an error the transaction can only be rolled back: the server silently treats COMMIT as ROLLBACK. If the
    /// transaction is nested, only the inner transaction fails.
    ///
    /// - `Lost` if the lock is lost.
    /// - `InvalidInput` if the guard does not belong to a [`Lease`](crate::Lease), or if the transaction is inside
    ///   another one: `ROLLBACK TO SAVEPOINT` would remove the fence. Fence the outer transaction.
    /// - `Unsupported` if the guard is a permit of a semaphore.
    /// - `Unavailable` if the transaction conflicts with another, which is possible above READ COMMITTED. Retry the
    ///   transaction. If the loss of the lock caused the conflict, the retry fails with `Lost`.
    /// - `Rejected` if the user lacks a permission, or if the transaction is read-only, as on a replica.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, roll the transaction back: it may not be fenced.
    fn fenced(&self, transaction: &mut Transaction<'_, Postgres>) -> impl Future<Output = Result<()>> + Send;

    /// Begins a fenced transaction. Use it wherever the future may be dropped, as in a web handler, because a cancelled
    /// `begin` of sqlx leaves its connection inside the transaction. This method takes three round trips, one more than
    /// `begin` and [`fenced`](FenceTransaction::fenced). If the future is never dropped, one round trip is enough: give
    /// `begin_with` the text of [`FenceStatement::sql_with_values`], followed by `; BEGIN`.
    ///
    /// To use a connection of a pool, take it with `pool.acquire()`. To choose the isolation level, use sqlx's
    /// `begin_with` and then [`fenced`](FenceTransaction::fenced).
    ///
    /// # Errors
    ///
    /// As for [`fenced`](FenceTransaction::fenced). No transaction has begun then, and the connection is as it was.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the transaction is rolled back. If the server has refused the fence meanwhile, the next statement
    /// on the connection returns that error instead of running; a pool replaces the connection.
    fn begin_fenced<'c>(
        &self,
        connection: &'c mut PgConnection,
    ) -> impl Future<Output = Result<Transaction<'c, Postgres>>> + Send;
}

/// Returns whether a fenced transaction has failed because it was idle, or open, for longer than the lease allowed.
/// The transaction has then written nothing, and the server has closed the connection.
#[must_use]
pub fn was_idle_too_long(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code);
    matches!(code.as_deref(), Some(sqlstate::IDLE_IN_TRANSACTION_SESSION_TIMEOUT | sqlstate::TRANSACTION_TIMEOUT))
}

impl FenceTransaction for LockGuard {
    async fn fenced(&self, transaction: &mut Transaction<'_, Postgres>) -> Result<()> {
        let refusal = match fence(self) {
            Ok(_) if depth(transaction) > 1 => {
                let message = "the transaction is inside another one, and a rollback to its savepoint would remove the \
                            fence; fence the outer transaction";
                error(self, ErrorKind::InvalidInput, message)
            }
            Ok(fence) => {
                transaction.execute(fence.as_str()).await.map_err(|failure| refused(self, failure))?;
                return Ok(());
            }
            Err(refusal) => refusal,
        };
        // The client has refused the fence, so the server would still commit. Any error here aborts the transaction.
        let _aborted = transaction.execute(ABORT).await;
        Err(refusal)
    }

    async fn begin_fenced<'c>(&self, connection: &'c mut PgConnection) -> Result<Transaction<'c, Postgres>> {
        if depth(connection) > 0 {
            let message = "the connection is inside a transaction; fence that one with `fenced`";
            return Err(error(self, ErrorKind::InvalidInput, message));
        }
        // The server runs both statements in one transaction. If the fence fails, it skips BEGIN, so nothing stays
        // open.
        begin(connection, format!("{}; BEGIN", fence(self)?)).await.map_err(|failure| refused(self, failure))
    }
}

/// The SQL of the fence. It is sent as text, which also works through a pooler.
fn fence(guard: &LockGuard) -> Result<String> {
    guard.check()?;
    Ok(FenceStatement::new(guard)?.call_with_values())
}

fn depth(connection: &PgConnection) -> usize {
    PgTransactionManager::get_transaction_depth(connection)
}

fn refused(guard: &LockGuard, failure: sqlx::Error) -> Error {
    let failure = Failure::Request(failure);
    let is_read_only = failure.is_read_only();
    match failure {
        // On our own connections this is an outage, but a retry on the caller's connection would fail again.
        Failure::Request(source) if is_read_only => {
            let message = "the transaction is read-only, but a fence locks a row, even for a reader (25006); use a \
                           READ WRITE transaction on the primary";
            error(guard, ErrorKind::Rejected, message).with_source(source)
        }
        failure => explain(failure, NAME, "fence").with_key(guard.key()),
    }
}

fn error(guard: &LockGuard, kind: ErrorKind, message: &str) -> Error {
    Error::new(kind, Effect::None, NAME, "fence", message).with_key(guard.key())
}
