use std::iter;
use std::sync::Arc;
use std::time::Duration;

use lock_core::{Effect, Error, ErrorKind, LockGuard, Mode, Result};

use crate::error::sqlstate;
use crate::wire::names::Names;
use crate::wire::row::id;
use crate::wire::value::literal;

pub(crate) const NAME: &str = "postgres-lease";

/// How long after the deadline a stopped client's fenced transaction may delay the next holder.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// Turns a timeout of the fence off.
const NO_TIMEOUT: i32 = 0;

/// No grant has this token.
const NO_TOKEN: i64 = -1;

/// The fence of a guard as SQL, for any client: `tokio-postgres`, Diesel, SeaORM, or another version of `sqlx`.
///
/// Run it inside your transaction. If the lock is lost, the statement fails, and the transaction commits nothing. If
/// not, no other client gets the lock before the transaction ends. The permissions and timeouts are the same as for
/// [`FenceTransaction`](crate::FenceTransaction).
///
/// Your program must follow two rules:
///
/// - **Run it in the transaction that writes.** On a pool or before BEGIN it protects nothing, and normally fails. But
///   the server cannot detect this mistake if the client adds to the statement's text, or prepares and runs it in one
///   round trip, as `query_typed` does.
/// - **Run it outside every savepoint and nested transaction.** A rollback to the savepoint would remove the fence.
///
/// | client | how to run `fence` in the transaction `tx` |
/// | --- | --- |
/// | `tokio-postgres` | `tx.execute_raw(&fence.sql(), fence.parameters()).await` |
/// | `sqlx` 0.9 | `sqlx::raw_sql(AssertSqlSafe(fence.sql_with_values())).execute(&mut *tx).await` |
/// | Diesel | `tx.batch_execute(&fence.sql_with_values())` |
/// | SeaORM | `tx.execute_unprepared(&fence.sql_with_values()).await` |
///
/// A transaction that exceeds a timeout of the fence fails with SQLSTATE 25P03 or 25P04. In a read-only transaction the
/// fence fails with 25006, because it locks a row; a retry does not help.
///
/// # Examples
///
/// ```no_run
/// # use lock_core::LockGuard;
/// # async fn pay(client: &mut tokio_postgres::Client, guard: LockGuard) -> Result<(), Box<dyn std::error::Error>> {
/// use lock_postgres::FenceStatement;
///
/// let transaction = client.transaction().await?;
/// let fence = FenceStatement::new(&guard)?;
/// transaction.execute_raw(&fence.sql(), fence.parameters()).await?; // fails if the lock is lost
/// transaction.execute("UPDATE orders SET state = 'paid' WHERE id = 42", &[]).await?;
/// transaction.commit().await?;
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a fence protects nothing until it runs in the transaction"]
pub struct FenceStatement {
    function: Arc<FenceFunction>,
    /// The key, the claim, the token, the idle timeout and the transaction timeout.
    parameters: [String; 5],
}

impl FenceStatement {
    /// The SQLSTATE with which the server refuses the fence of a lost lock.
    pub const LOST: &str = sqlstate::FENCE_LOST;

    /// Returns the fence of `guard`, without a request. Create a new fence for each transaction, because its timeouts
    /// depend on the remaining lease. If the guard knows that its lock is lost, the server always refuses the
    /// statement.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if the guard does not belong to a [`Lease`](crate::Lease), and `Unsupported` if it is a permit
    /// of a semaphore. Roll the transaction back then.
    pub fn new(guard: &LockGuard) -> Result<Self> {
        let grant = guard.grant();
        let refusal = |kind, message| Error::new(kind, Effect::None, NAME, "fence", message).with_key(guard.key());
        // A hold fences the row of its group, which has the group's claim.
        let function_and_claim = grant.state.clone().and_then(|state| match state.downcast::<GroupFence>() {
            Ok(hold) => Some((Arc::clone(&hold.function), hold.group.clone())),
            Err(state) => Some((state.downcast().ok()?, id(&grant.claim))),
        });
        let Some(((function, claim), token)) = function_and_claim.zip(grant.fencing_token) else {
            let message = "this lock is not in the database; acquire it with `lock_postgres::Lease`";
            return Err(refusal(ErrorKind::InvalidInput, message));
        };
        if !matches!(grant.claim.mode, Mode::Exclusive | Mode::Shared) {
            let message = "a fence cannot enforce the number of permits; fence with an exclusive or a shared lock";
            return Err(refusal(ErrorKind::Unsupported, message));
        }
        let token = if guard.is_held() { i64::try_from(token.value()).unwrap_or(NO_TOKEN) } else { NO_TOKEN };
        // The server accepts timeouts of up to `i32::MAX` milliseconds, which is 24 days.
        let idle_ms = i32::try_from((guard.remaining() + TIMEOUT_MARGIN).as_millis()).unwrap_or(i32::MAX);
        // A renewed lease lasts as long as its holder runs, and so may its transaction.
        let total_ms = if grant.claim.lease.is_renewed() { NO_TIMEOUT } else { idle_ms };
        let key = grant.claim.key.as_str().to_owned();
        Ok(Self { function, parameters: [key, claim, token.to_string(), idle_ms.to_string(), total_ms.to_string()] })
    }

    /// One statement with the placeholders `$1`, `$2` and so on. It is the same for all guards of a
    /// [`Lease`](crate::Lease), so a client can prepare it once. Its result has no meaning.
    #[must_use]
    pub fn sql(&self) -> String {
        in_transaction(&self.function.call("$1::text, $2::text, $3::text::bigint, $4::text::bigint, $5::text::bigint"))
    }

    /// The values of the placeholders in [`sql`](Self::sql), in their order. All have the type `text`. Their number may
    /// change in a later version.
    #[must_use]
    pub fn parameters(&self) -> &[String] {
        &self.parameters
    }

    /// The same statement with its values quoted in the text, for a pooler that does not keep prepared statements.
    #[must_use]
    pub fn sql_with_values(&self) -> String {
        in_transaction(&self.call_with_values())
    }

    /// The fence without the check of [`in_transaction`], for a caller that is certain to be in a transaction.
    pub(super) fn call_with_values(&self) -> String {
        let [key, claim, token, idle_ms, total_ms] = &self.parameters;
        self.function.call(&format!("{}, {}, {token}, {idle_ms}, {total_ms}", literal(key), literal(claim)))
    }

    /// Returns whether the server has refused this statement because the lock is lost.
    ///
    /// It looks for the fence's message in `error` and its sources, because Diesel does not report the SQLSTATE
    /// ([`LOST`](Self::LOST)). After any other error, roll the transaction back, too. Above READ COMMITTED, a loss can
    /// appear as a conflict (SQLSTATE 40001); the repeated transaction is then refused.
    #[must_use]
    pub fn is_refusal(&self, error: &dyn std::error::Error) -> bool {
        let [key, ..] = &self.parameters;
        let message = format!("the lock \"{key}\" is lost");
        iter::successors(Some(error), |&error| error.source()).any(|error| error.to_string().contains(&message))
    }
}

/// Makes `fence` fail if it is a transaction of its own, which would end before any write.
///
/// SQL cannot ask whether BEGIN has run, so the check compares times. Without BEGIN, the transaction starts with the
/// message that sends the statement, or that binds its values and so creates a cursor. After BEGIN, it is older.
///
/// A query that is longer than this statement passes, because it may contain BEGIN or the writes. The error comes from
/// a failing cast, which is the only way to raise our own message outside a function.
fn in_transaction(fence: &str) -> String {
    let with_length = |length: usize| {
        format!(
            "SELECT CASE WHEN length(btrim(current_query(), concat(chr(9), chr(10), chr(32), chr(59)))) = {length:06} \
             AND now() IN (SELECT statement_timestamp() \
             UNION ALL SELECT creation_time FROM pg_cursors WHERE statement = current_query()) \
             THEN 'the fence is outside a transaction, so run BEGIN on its connection first' ELSE 'true' END::boolean \
             FROM ({fence}) AS fence (is_held) WHERE is_held"
        )
    };
    with_length(with_length(0).chars().count())
}

/// What the grant of a hold carries. A reader fences the row of its group, which is the row that a writer needs.
#[derive(Debug)]
pub(crate) struct GroupFence {
    pub(crate) function: Arc<FenceFunction>,
    /// The claim in the group's row.
    pub(crate) group: String,
}

/// The function that fences a transaction. Each grant carries it.
#[derive(Debug)]
pub(crate) struct FenceFunction {
    name: String,
    search_path: Option<String>,
}

impl FenceFunction {
    pub(crate) fn new(names: &Names) -> Self {
        Self { name: names.apply("hasp_fence"), search_path: names.search_path() }
    }

    /// The SQL that calls the function, and then restores the transaction's `search_path`. It is a single statement,
    /// because a query with several statements cannot have parameters.
    pub(crate) fn call(&self, arguments: &str) -> String {
        let call = format!("{}({arguments})", self.name);
        // A statement without FROM is faster.
        let Some(path) = &self.search_path else { return format!("SELECT {call}") };
        // CASE fixes the order of the three calls. `set_config` never returns NULL, and the fence never false.
        format!(
            "WITH former AS MATERIALIZED (SELECT current_setting('search_path') AS path) \
             SELECT CASE WHEN set_config('search_path', {}, true) IS NULL THEN false \
             WHEN {call} THEN set_config('search_path', path, true) IS NOT NULL END FROM former",
            literal(path)
        )
    }
}
