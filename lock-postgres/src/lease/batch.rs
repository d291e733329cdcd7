//! Lets writers share one statement and its commit, if they start together or are waiting for a connection.
//!
//! The statements in `sql/batch` serve only the common case: nobody waits for the lock, and no other transaction has
//! locked its row. Any other claim gets no row in the answer, and is sent again alone. If the server refuses the batch,
//! every claim is sent again alone. So a fenced row delays no other lock, and each claim gets its own error.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Claim;
use lock_core::backend::batch::{Batches, Outcome};
use lock_core::{FencingToken, LockKey, Moment};

use super::statements::Statements;
use crate::error::{Failure, SharedFailure};
use crate::wire::client::row::Row;
use crate::wire::connections::{Answer, Connections, Reservation};
use crate::wire::row::{micros, stored};
use crate::wire::value::Value;

/// The batches of one step of the algorithm.
pub(super) struct Batch {
    step: Step,
    /// Each call's answer has the row of its claim, or no row if the batch has skipped the claim.
    collected: Batches<Vec<Call>, Result<Answer, SharedFailure>>,
}

#[derive(Clone, Copy)]
pub(super) enum Step {
    Acquire,
    Release,
}

/// One claim's values in a batch.
#[derive(Clone)]
pub(super) struct Call {
    key: LockKey,
    id: String,
    /// Only an acquisition sends the ttl and the label.
    ttl_micros: i64,
    label: Option<Arc<str>>,
    /// Only a release sends the token.
    token: i64,
}

impl Call {
    pub(super) fn acquire(claim: &Claim, id: &str, ttl: Duration) -> Self {
        let key = claim.key.clone();
        let label = claim.label.clone();
        Self { key, id: id.to_owned(), ttl_micros: micros(ttl), label, token: 0 }
    }

    pub(super) fn release(key: &LockKey, id: &str, token: FencingToken) -> Self {
        Self { key: key.clone(), id: id.to_owned(), ttl_micros: 0, label: None, token: stored(Some(token)) }
    }
}

impl Batch {
    pub(super) fn new(step: Step) -> Self {
        Self { step, collected: Batches::default() }
    }

    /// Runs `call` in a batch if possible. Otherwise it runs the statement for a single lock, with `values`.
    pub(super) async fn run(
        &self,
        connections: &Arc<Connections>,
        statements: &Arc<Statements>,
        call: Call,
        values: &[Value<'_>],
    ) -> Result<Answer, Failure> {
        let alone = match self.step {
            Step::Acquire => &statements.acquire,
            Step::Release => &statements.release,
        };
        let bytes = call.key.as_str().len() + call.id.len() + call.label.as_deref().map_or(0, str::len);
        let send = |calls, reserved| send(self.step, Arc::clone(connections), Arc::clone(statements), calls, reserved);
        let running = self.collected.enter();
        match running.in_turn(bytes, |calls| calls.push(call.clone()), connections.reserve(), send).await? {
            Outcome::Alone(reserved) => connections.run_in(reserved, alone, values).await,
            Outcome::Answered(Ok(answer)) => connections.run_if_no_row(answer, alone, values).await,
            Outcome::Answered(Err(failure)) => Err(Failure::Shared(failure)),
        }
    }
}

async fn send(
    step: Step,
    connections: Arc<Connections>,
    statements: Arc<Statements>,
    calls: Vec<Call>,
    reserved: Reservation,
) -> Vec<Result<Answer, SharedFailure>> {
    let names: Vec<_> = calls.iter().map(|call| call.key.as_str()).collect();
    let ids: Vec<_> = calls.iter().map(|call| &*call.id).collect();
    let answer = match step {
        Step::Acquire => {
            let ttls: Vec<_> = calls.iter().map(|call| call.ttl_micros).collect();
            let labels: Vec<_> = calls.iter().map(|call| call.label.as_deref()).collect();
            let values = [Value::Texts(&names), Value::Texts(&ids), Value::Integers(&ttls), Value::Optionals(&labels)];
            connections.run_in(reserved, &statements.acquire_batch, &values).await
        }
        Step::Release => {
            let tokens: Vec<_> = calls.iter().map(|call| call.token).collect();
            let values = [Value::Texts(&names), Value::Texts(&ids), Value::Integers(&tokens)];
            connections.run_in(reserved, &statements.release_batch, &values).await
        }
    };
    let answers = match answer {
        Err(failure) if failure.is_refusal() => {
            let is_repeated = matches!(failure, Failure::Repeated(_));
            // A call without a row is sent again alone, and so gets its own error.
            let skipped = Answer { sent_at: Moment::now(), rows: Vec::new(), is_repeated };
            Ok(vec![skipped; calls.len()])
        }
        answer => answer.and_then(|answer| divide(answer, &calls)),
    };
    match answers {
        Ok(answers) => answers.into_iter().map(Ok).collect(),
        Err(failure) => vec![Err(failure.into()); calls.len()],
    }
}

/// Gives each call its row. If two calls are equal, only the first gets the row, because the server applied only one.
fn divide(Answer { sent_at, rows, is_repeated }: Answer, calls: &[Call]) -> Result<Vec<Answer>, Failure> {
    let by_claim = |row: Row| Ok(((row.try_get("name")?, row.try_get("claim")?), row));
    let mut rows = rows.into_iter().map(by_claim).collect::<sqlx::Result<HashMap<(String, String), Row>>>()?;
    let own = |call: &Call| rows.remove(&(call.key.as_str().to_owned(), call.id.clone()));
    Ok(calls.iter().map(own).map(|row| Answer { sent_at, rows: Vec::from_iter(row), is_repeated }).collect())
}
