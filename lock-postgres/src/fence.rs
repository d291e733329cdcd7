mod begin;
mod statement;

use lock_core::{Effect, Error, ErrorKind, LockGuard, Result};
use sqlx::postgres::PgTransactionManager;
use sqlx::{Executor as _, PgConnection, Postgres, Transaction, TransactionManager as _};

use self::begin::begin;
pub use self::statement::FenceStatement;
use self::statement::NAME;
pub(crate) use self::statement::{FenceFunction, GroupFence};
use crate::error::{Failure, explain};

/// Makes a transaction fail. It needs none of our functions, because the guard may belong to another store.
const ABORT: &str = "DO $$ BEGIN RAISE EXCEPTION 'the fence of this transaction was refused'; END $$";

/// Makes a transaction fail if the lock is lost: for guards of [`Lease`](crate::Lease).
///
/// A holder that is stopped for longer than its lease does not know that it has lost the lock, and writes as if it still
/// had it. A *fenced* transaction of such a holder changes nothing. The fence checks the lock and locks its row until
/// the transaction ends. If the lock is lost, the transaction fails. If not, no other client can be granted the lock
/// before the transaction has ended, even if the lease ends in the meantime. So the tables of the program need no column
/// for a fencing token.
///
/// The fence of a [reader](lock_core::Lock::shared) keeps writers out in the same way, while other readers come and go.
/// A permit has no fence, because none could keep the number of permits.
///
/// The transaction must run in the database that has the locks. Its user needs SELECT and UPDATE on `hasp_lease`.
///
/// These methods take the types of `sqlx` 0.8. With any other client, use [`FenceStatement`].
///
/// # The end of the transaction
///
/// Commit first, and release the lock then. If the lock is released first, the next client can still not get it, and
/// learns of the commit only when it tries again.
///
/// If the client stops inside the transaction, the next holder has to wait. So the fence limits how long the transaction
/// may be idle (`idle_in_transaction_session_timeout`): to the rest of the lease plus one second. With a
/// [fixed lease](lock_core::Lease::fixed), it also limits how long the transaction may last, if the server has
/// `transaction_timeout` (PostgreSQL 17). Shorter limits of the program stay. After such a limit the next statement, also
/// the commit, fails, and nothing was written: see [`was_idle_too_long`].
///
/// If the client stops inside a statement, such as a COPY, a client that wants the lock ends the transaction a second
/// after the lease, if its user may. Otherwise `inspect` and the waiter's error name the transaction, and
/// `force_release` ends it. `PREPARE TRANSACTION` keeps the fence until `COMMIT PREPARED`, without a limit.
///
/// The server ends a connection, not a transaction. So if the transaction finishes at that very moment, the next one on
/// its connection fails. A holder that is slow to send or read counts as stopped once its lease has ended.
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
    /// After an error the transaction can only be rolled back. The server takes a commit for a rollback, and reports
    /// no error for it. If the transaction is inside another one, only the inner one fails.
    ///
    /// - `Lost` if the lock is lost.
    /// - `InvalidInput` if the guard does not belong to a [`Lease`](crate::Lease), or if the transaction is inside
    ///   another one: `ROLLBACK TO SAVEPOINT` would remove the fence. Fence the outer transaction.
    /// - `Unsupported` if the guard is a permit of a semaphore.
    /// - `Unavailable` if the transaction conflicts with another one, which is possible above READ COMMITTED. Repeat
    ///   it. If the conflict was the loss of the lock, the repetition says so.
    /// - `Rejected` if the user of the transaction lacks a right, or if the transaction is read-only, as on a replica.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, roll the transaction back: it may not be fenced.
    fn fenced(&self, transaction: &mut Transaction<'_, Postgres>) -> impl Future<Output = Result<()>> + Send;

    /// Begins a fenced transaction. Use it wherever the future may be dropped, as in the handler of a web service: a
    /// dropped `begin` of the client crate leaves its connection inside the transaction. This takes three round trips,
    /// one more than `begin` and [`fenced`](FenceTransaction::fenced). Where no future is dropped, one round trip is
    /// enough: give `begin_with` the text of [`FenceStatement::sql_with_values`], followed by `; BEGIN`.
    ///
    /// To use a connection of a pool, take it with `pool.acquire()`. For another isolation level than the default, use
    /// `begin_with` of the client crate and [`fenced`](FenceTransaction::fenced).
    ///
    /// # Errors
    ///
    /// As for [`fenced`](FenceTransaction::fenced). No transaction has begun then, and the connection is as it was.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the transaction is rolled back. If the server has refused the fence meanwhile, the next statement on
    /// the connection returns that error instead of running; a pool replaces the connection.
    fn begin_fenced<'c>(
        &self,
        connection: &'c mut PgConnection,
    ) -> impl Future<Output = Result<Transaction<'c, Postgres>>> + Send;
}

/// Returns whether a fenced transaction has failed because it was idle, or open, for longer than the lease allowed.
/// Nothing of it was written. The server has closed the connection.
#[must_use]
pub fn was_idle_too_long(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code);
    matches!(code.as_deref(), Some("25P03" | "25P04"))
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
        // The server does not know of this refusal, and would commit. Any error of this statement prevents that.
        let _aborted = transaction.execute(ABORT).await;
        Err(refusal)
    }

    async fn begin_fenced<'c>(&self, connection: &'c mut PgConnection) -> Result<Transaction<'c, Postgres>> {
        if depth(connection) > 0 {
            let message = "the connection is inside a transaction; fence that one with `fenced`";
            return Err(error(self, ErrorKind::InvalidInput, message));
        }
        // The server runs both in one transaction. If the fence fails, BEGIN does not run, and no transaction is left open.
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
        // The caller has chosen this connection, so unlike one of ours it does not get better by a repetition.
        Failure::Request(source) if is_read_only => {
            let message = "the transaction is read-only, but a fence locks a row, also that of a reader (25006); use a \
                           READ WRITE transaction on the primary";
            error(guard, ErrorKind::Rejected, message).with_source(source)
        }
        failure => explain(failure, NAME, "fence").with_key(guard.key()),
    }
}

fn error(guard: &LockGuard, kind: ErrorKind, message: &str) -> Error {
    Error::new(kind, Effect::None, NAME, "fence", message).with_key(guard.key())
}
