//! What a row of the table contains, as types of `lock-core`.

use std::time::Duration;

use lock_core::FencingToken;
use lock_core::backend::Claim;

use super::client::row::Row;

/// The number of columns in the answer to a writer.
const EXCLUSIVE_COLUMNS: usize = 5;

/// The answer of `acquire.sql`, or of `hold/acquire.sql`.
pub(crate) enum Reply {
    Granted {
        token: FencingToken,
        /// For a hold, the claim in the row of its group.
        group: Option<String>,
    },
    /// The lock is busy.
    Held {
        /// The token of the holder, in the answer to a writer.
        holder: Option<FencingToken>,
        remaining: Duration,
        /// If the claim waits: its ticket, and whether it has just entered an empty queue.
        entered: Option<(i64, bool)>,
        /// Only earlier waiters keep this reader or permit from the lock, and a transaction may be blocking them.
        may_be_blocked: bool,
    },
    /// The lock is free, but it is the turn of an earlier reader or permit.
    Behind { ticket: i64 },
    /// The lock is free, but another transaction has locked its row.
    Locked,
}

impl Reply {
    /// Returns `None` for an empty row.
    pub(crate) fn read(row: &Row) -> Result<Option<Self>, sqlx::Error> {
        let Some(answer) = row.try_get::<Option<String>, _>("answer")? else { return Ok(None) };
        Ok(Some(match &*answer {
            "granted" => {
                let group = if row.len() > EXCLUSIVE_COLUMNS { row.try_get("group_claim")? } else { None };
                Self::Granted { token: token(row.try_get("token")?), group }
            }
            "held" => {
                let ticket: Option<i64> = row.try_get("ticket")?;
                let is_first: Option<bool> = row.try_get("is_first")?;
                let may_be_blocked = row.len() > EXCLUSIVE_COLUMNS && row.try_get("may_be_blocked")?;
                let holder = if row.len() > EXCLUSIVE_COLUMNS { None } else { Some(token(row.try_get("token")?)) };
                Self::Held {
                    holder,
                    remaining: duration(row.try_get("remaining")?),
                    entered: ticket.zip(is_first),
                    may_be_blocked,
                }
            }
            "behind" => Self::Behind { ticket: row.try_get("ticket")? },
            _ => Self::Locked,
        }))
    }
}

/// The claim as text.
pub(crate) fn id(claim: &Claim) -> String {
    format!("{:032x}", claim.id.bits())
}

pub(crate) fn token(value: i64) -> FencingToken {
    FencingToken::new(value.unsigned_abs())
}

/// The token as a statement's argument. `None` becomes 0, which no grant has.
pub(crate) fn stored(token: Option<FencingToken>) -> i64 {
    token.map_or(0, |token| token.value().cast_signed())
}

/// Converts a ttl that has already been checked and rounded.
pub(crate) fn micros(ttl: Duration) -> i64 {
    i64::try_from(ttl.as_micros()).expect("365 days are fewer than 2^63 microseconds")
}

/// Converts a remaining time, which is negative if the lease has just expired.
pub(crate) fn duration(micros: i64) -> Duration {
    Duration::from_micros(u64::try_from(micros).unwrap_or(0))
}
