//! Lets the renewals that wait for their connection share one statement.
//!
//! Only one renewal statement runs at a time. On a slow server, leases would expire in a queue of separate statements.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::batch::{Batches, Outcome};
use lock_core::backend::timeout;
use lock_core::{LockKey, Moment};

use super::statements::Statements;
use crate::error::{Failure, SharedFailure};
use crate::wire::client::row::Row;
use crate::wire::connections::{Answer, Connections, Reservation};
use crate::wire::value::Value;

/// The most leases that one statement renews, so that it finishes well within the request timeout.
pub(super) const BATCH: usize = 1_000;

/// The most leases in a merged statement, unless the request timeout has grown. The keeper's calls have the same limit.
const USUAL_BATCH: usize = 256;

/// [`Batches`] measures calls in bytes, and a batch is full at this size. So we scale the number of leases to it.
const BATCH_BYTES: usize = 64 * 1024;

/// Each call brings the extensions of its own leases.
type Collected = Batches<Vec<Vec<Extension>>, Merged>;

/// What has become of a call in a merged statement.
#[derive(Clone)]
enum Merged {
    Sent(Result<Renewed, SharedFailure>),
    /// The call must be sent alone.
    LeftOut,
}

/// The renewals of one client.
#[derive(Default)]
pub(super) struct Renewals {
    of_leases: Collected,
    of_holds: Collected,
}

/// What a statement renews.
#[derive(Clone, Copy)]
pub(super) enum Rows {
    Leases,
    Holds,
    /// The holds of one group. The statement waits for the group's row, so it is never merged with other calls.
    BusyGroup {
        max_wait_ms: i64,
    },
}

/// The values of `renew.sql` for one lease.
#[derive(Clone)]
pub(super) struct Extension {
    pub(super) key: LockKey,
    pub(super) id: String,
    pub(super) ttl_micros: i64,
    pub(super) is_last: bool,
    pub(super) token: i64,
}

/// The result of a statement.
#[derive(Clone)]
pub(super) struct Renewed {
    pub(super) sent_at: Moment,
    /// `renewed` or `locked`, by claim id. A claim that is missing has lost its lock.
    pub(super) answers: Arc<HashMap<String, String>>,
}

impl Renewals {
    pub(super) async fn run(
        &self,
        connections: &Arc<Connections>,
        statements: &Arc<Statements>,
        rows: Rows,
        extensions: &[Extension],
        deadline: Option<Moment>,
    ) -> Result<Renewed, Failure> {
        let request = Request { connections: Arc::clone(connections), statements: Arc::clone(statements), rows };
        let running = match rows {
            Rows::Leases => self.of_leases.enter(),
            Rows::Holds => self.of_holds.enter(),
            Rows::BusyGroup { .. } => return request.send(extensions, connections.reserve_for_renewal().await?).await,
        };
        let max_leases = if connections.grown_timeout().is_some() { BATCH } else { USUAL_BATCH };
        let size = extensions.len() * BATCH_BYTES / max_leases;
        let send = |calls, reserved| request.clone().send_together(calls, reserved);
        match running
            .in_turn(size, |calls| calls.push(extensions.to_vec()), reserve_in_time(connections, deadline), send)
            .await?
        {
            Outcome::Alone(reserved) => request.send(extensions, reserved).await,
            Outcome::Answered(Merged::Sent(renewed)) => renewed.map_err(Failure::Shared),
            Outcome::Answered(Merged::LeftOut) => {
                request.send(extensions, connections.reserve_for_renewal().await?).await
            }
        }
    }
}

/// Waits for the connection. On a slow server, a renewal leaves the queue when its answer would come after `deadline`,
/// so that those behind it can still be in time.
async fn reserve_in_time(connections: &Connections, deadline: Option<Moment>) -> Result<Reservation, Failure> {
    // A grown timeout allows for two round trips.
    let spare = connections.grown_timeout().zip(deadline).map(|(grown, end)| end.remaining().saturating_sub(grown / 2));
    // The pool offers its suspect connections only after one request timeout.
    let max_wait = spare.unwrap_or(Duration::MAX).max(connections.request_timeout().saturating_mul(2));
    timeout(max_wait, connections.reserve_for_renewal()).await.unwrap_or(Err(Failure::AllInUse { connections: 1 }))
}

#[derive(Clone)]
struct Request {
    connections: Arc<Connections>,
    statements: Arc<Statements>,
    rows: Rows,
}

impl Request {
    /// Sends the calls in one statement, but leaves out a call that repeats a claim of an earlier call. The statement
    /// would apply only one of the two ttls, and its answer would not say which.
    async fn send_together(self, calls: Vec<Vec<Extension>>, reserved: Reservation) -> Vec<Merged> {
        let mut ids = HashSet::new();
        let mut extensions = Vec::new();
        let mut are_sent = Vec::new();
        for call in calls {
            let is_distinct = call.iter().all(|one| !ids.contains(&one.id));
            are_sent.push(is_distinct);
            if is_distinct {
                ids.extend(call.iter().map(|one| one.id.clone()));
                extensions.extend(call);
            }
        }
        let renewed = self.send(&extensions, reserved).await.map_err(SharedFailure::from);
        are_sent
            .into_iter()
            .map(|is_sent| if is_sent { Merged::Sent(renewed.clone()) } else { Merged::LeftOut })
            .collect()
    }

    async fn send(&self, extensions: &[Extension], reserved: Reservation) -> Result<Renewed, Failure> {
        // Only the statements for holds have a parameter for how long they wait for a locked row.
        let (statement, max_wait_ms) = match self.rows {
            Rows::Leases => (&self.statements.renew, None),
            Rows::Holds => (&self.statements.share.renew, Some(0)),
            Rows::BusyGroup { max_wait_ms } => (&self.statements.share.renew_busy, Some(max_wait_ms)),
        };
        let names: Vec<_> = extensions.iter().map(|one| one.key.as_str()).collect();
        let ids: Vec<_> = extensions.iter().map(|one| &*one.id).collect();
        let ttls: Vec<_> = extensions.iter().map(|one| one.ttl_micros).collect();
        let are_last: Vec<_> = extensions.iter().map(|one| one.is_last).collect();
        let tokens: Vec<_> = extensions.iter().map(|one| one.token).collect();
        let mut values = vec![
            Value::Texts(&names),
            Value::Texts(&ids),
            Value::Integers(&ttls),
            Value::Booleans(&are_last),
            Value::Integers(&tokens),
        ];
        values.extend(max_wait_ms.map(Value::Integer));
        let Answer { sent_at, rows, .. } = self.connections.run_in(reserved, statement, &values).await?;
        let read = |row: &Row| Ok((row.try_get("claim")?, row.try_get("answer")?));
        Ok(Renewed { sent_at, answers: Arc::new(rows.iter().map(read).collect::<sqlx::Result<_>>()?) })
    }
}
