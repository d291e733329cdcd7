//! What a row of the table contains, as types of `lock-core`.

use std::time::Duration;

use lock_core::backend::Claim;
use lock_core::{FencingToken, Mode};

use super::client::row::Row;

/// A waiter's *ticket* is its place in the queue. This is the ticket of a claim that is not in the queue.
pub(crate) const NO_TICKET: i64 = 0;

/// Lets a release end any grant of its claim.
pub(crate) const ANY_TOKEN: Option<FencingToken> = None;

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
        /// `None` if the claim does not wait.
        place: Option<Place>,
        /// Only earlier waiters keep this reader or permit from the lock, and a transaction may be blocking them.
        may_be_blocked: bool,
    },
    /// The lock is free, but it is the turn of an earlier reader or permit.
    Behind { ticket: i64 },
    /// The lock is free, but another transaction has locked its row.
    Locked,
    /// The lock has changed while the statement ran, so the answer is empty.
    Changed,
}

/// Where a claim waits in the queue.
pub(crate) struct Place {
    pub(crate) ticket: i64,
    /// Whether the claim has just entered an empty queue.
    pub(crate) is_first: bool,
}

impl Reply {
    /// Reads the answer to a claim with this `mode`. The statement of a writer has other columns than that of a hold.
    pub(crate) fn read(rows: &[Row], mode: Mode) -> Result<Self, sqlx::Error> {
        let Some(row) = rows.first() else { return Ok(Self::Changed) };
        let Some(answer) = row.try_get::<Option<String>, _>("answer")? else { return Ok(Self::Changed) };
        let is_writer = mode.is_exclusive();
        Ok(match &*answer {
            "granted" => {
                let group = if is_writer { None } else { row.try_get("group_claim")? };
                Self::Granted { token: token(row.try_get("token")?), group }
            }
            "held" => {
                let ticket: Option<i64> = row.try_get("ticket")?;
                let is_first: Option<bool> = row.try_get("is_first")?;
                Self::Held {
                    holder: if is_writer { Some(token(row.try_get("token")?)) } else { None },
                    remaining: duration(row.try_get("remaining")?),
                    place: ticket.zip(is_first).map(|(ticket, is_first)| Place { ticket, is_first }),
                    may_be_blocked: !is_writer && row.try_get("may_be_blocked")?,
                }
            }
            "behind" => Self::Behind { ticket: row.try_get("ticket")? },
            _ => Self::Locked,
        })
    }
}

/// The claim as text.
pub(crate) fn id(claim: &Claim) -> String {
    format!("{:032x}", claim.id.bits())
}

pub(crate) fn token(value: i64) -> FencingToken {
    FencingToken::new(value.unsigned_abs())
}

/// The token as a statement's argument. [`ANY_TOKEN`] becomes 0, which no grant has.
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
