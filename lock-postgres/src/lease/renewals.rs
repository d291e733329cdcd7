//! Lets the renewals that wait for their connection share one statement.
//!
//! Only one statement renews at a time. At a slow server, a queue of them would take longer than the leases last.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use lock_core::backend::batch::{Batches, Outcome};
use lock_core::{LockKey, Moment};

use super::statements::Statements;
use crate::error::{Failure, SharedFailure};
use crate::wire::client::row::Row;
use crate::wire::connections::{Answer, Connections, Turn};
use crate::wire::value::Value;

/// How many leases one statement renews, so that it ends well before its limit.
pub(super) const BATCH: usize = 1_000;

/// How many leases of several calls share a statement while the server is quick. The keeper's calls are as large.
const WHILE_QUICK: usize = 256;

/// The size of a full batch of [`Batches`].
const BYTES: usize = 64 * 1024;

/// A call without an answer is sent alone.
type Collected = Batches<Vec<Vec<Wanted>>, Option<Result<Renewed, SharedFailure>>>;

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
    /// The holds of one group, after a wait for its row. They share no statement with others.
    BusyGroup {
        patience_ms: i64,
    },
}

/// The values of `renew.sql` for one lease.
#[derive(Clone)]
pub(super) struct Wanted {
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
    /// By the id of the claim.
    pub(super) answers: Arc<HashMap<String, String>>,
}

impl Renewals {
    pub(super) async fn run(
        &self,
        connections: &Arc<Connections>,
        statements: &Arc<Statements>,
        rows: Rows,
        wanted: &[Wanted],
    ) -> Result<Renewed, Failure> {
        let request = Request { connections: Arc::clone(connections), statements: Arc::clone(statements), rows };
        let running = match rows {
            Rows::Leases => self.of_leases.enter(),
            Rows::Holds => self.of_holds.enter(),
            Rows::BusyGroup { .. } => return request.send(wanted, connections.renewal_turn().await?).await,
        };
        let size = wanted.len() * BYTES / connections.grown_limit().map_or(WHILE_QUICK, |_| BATCH);
        let send = |calls, turn| request.clone().send_together(calls, turn);
        match running.in_turn(size, |calls| calls.push(wanted.to_vec()), connections.renewal_turn(), send).await? {
            Outcome::Alone(turn) => request.send(wanted, turn).await,
            Outcome::Answered(Some(renewed)) => renewed.map_err(Failure::Shared),
            Outcome::Answered(None) => request.send(wanted, connections.renewal_turn().await?).await,
        }
    }
}

#[derive(Clone)]
struct Request {
    connections: Arc<Connections>,
    statements: Arc<Statements>,
    rows: Rows,
}

impl Request {
    /// Leaves out a call that has a claim of an earlier one. The statement would apply only one of their ttls, and its
    /// answer would not say which.
    async fn send_together(self, calls: Vec<Vec<Wanted>>, turn: Turn) -> Vec<Option<Result<Renewed, SharedFailure>>> {
        let (mut ids, mut wanted, mut are_sent) = (HashSet::new(), Vec::new(), Vec::new());
        for call in calls {
            let is_distinct = call.iter().all(|one| !ids.contains(&one.id));
            are_sent.push(is_distinct);
            if is_distinct {
                ids.extend(call.iter().map(|one| one.id.clone()));
                wanted.extend(call);
            }
        }
        let renewed = self.send(&wanted, turn).await.map_err(SharedFailure::from);
        are_sent.into_iter().map(|is_sent| is_sent.then(|| renewed.clone())).collect()
    }

    async fn send(&self, wanted: &[Wanted], turn: Turn) -> Result<Renewed, Failure> {
        let (statement, patience_ms) = match self.rows {
            Rows::Leases => (&self.statements.renew, None),
            Rows::Holds => (&self.statements.share.renew, Some(0)),
            Rows::BusyGroup { patience_ms } => (&self.statements.share.renew_busy, Some(patience_ms)),
        };
        let names: Vec<_> = wanted.iter().map(|one| one.key.as_str()).collect();
        let ids: Vec<_> = wanted.iter().map(|one| &*one.id).collect();
        let ttls: Vec<_> = wanted.iter().map(|one| one.ttl_micros).collect();
        let are_last: Vec<_> = wanted.iter().map(|one| one.is_last).collect();
        let tokens: Vec<_> = wanted.iter().map(|one| one.token).collect();
        let mut values = vec![
            Value::Texts(&names),
            Value::Texts(&ids),
            Value::Integers(&ttls),
            Value::Booleans(&are_last),
            Value::Integers(&tokens),
        ];
        values.extend(patience_ms.map(Value::Integer));
        let Answer { sent_at, rows, .. } = self.connections.run_in(turn, statement, &values).await?;
        let read = |row: &Row| Ok((row.try_get("claim")?, row.try_get("answer")?));
        Ok(Renewed { sent_at, answers: Arc::new(rows.iter().map(read).collect::<sqlx::Result<_>>()?) })
    }
}
