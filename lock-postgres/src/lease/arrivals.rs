//! Sends the attempts of one key's readers and permits in one request. Separate requests would only wait for each other
//! at the group's row, and use up the connections meanwhile.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{iter, slice};

use lock_core::backend::{Claim, timeout};
use lock_core::{Effect, ErrorKind, LockKey, Result};
use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot;

use super::NAME;
use super::statements::Statements;
use super::wake_ups::LONGEST_ENTRY;
use crate::error::{Failure, explain};
use crate::wire::connections::{Answer, Connections};
use crate::wire::row::{NO_TICKET, id, micros};
use crate::wire::value::Value;

/// The most claims in one request. The renewals of the group wait while it runs.
const BATCH: usize = 100;

/// One attempt of a reader or a permit.
pub(super) struct Arrival {
    pub(super) claim: Claim,
    pub(super) ttl: Duration,
    /// The ticket in the store's queue, or [`NO_TICKET`] before the claim has one. `None` if the claim does not wait.
    pub(super) ticket: Option<i64>,
}

/// The attempts that are not sent yet. Each runtime has its own queues, because another runtime may not be running.
#[derive(Clone, Default)]
pub(super) struct Arrivals(Arc<Mutex<Queues>>);

/// A queue exists as long as its [`Sender`].
type Queues = HashMap<(Id, LockKey), VecDeque<Pending>>;

struct Pending {
    arrival: Arrival,
    caller: oneshot::Sender<Result<Answer>>,
}

/// Sends the attempts of one queue. It runs as a task, so that a caller that is not polled delays no other caller.
struct Sender {
    arrivals: Arrivals,
    /// `None` once it has removed the queue.
    queue: Option<(Id, LockKey)>,
    connections: Arc<Connections>,
    statements: Arc<Statements>,
}

impl Arrivals {
    /// Returns an answer with the row of this claim.
    pub(super) async fn ask(
        &self,
        connections: &Arc<Connections>,
        statements: &Arc<Statements>,
        arrival: Arrival,
    ) -> Result<Answer> {
        let key = arrival.claim.key.clone();
        let (caller, answer) = oneshot::channel();
        let queue = (Handle::current().id(), key.clone());
        let has_sender = {
            let mut queues = self.queues();
            let has_sender = queues.contains_key(&queue);
            queues.entry(queue.clone()).or_default().push_back(Pending { arrival, caller });
            has_sender
        };
        if !has_sender {
            let connections = Arc::clone(connections);
            let statements = Arc::clone(statements);
            tokio::spawn(Sender { arrivals: self.clone(), queue: Some(queue), connections, statements }.run());
        }
        // Allow time for the batch that is in flight, and then for the batch with this attempt.
        let max_wait = connections.longest_request().saturating_mul(2);
        let answer = match timeout(max_wait, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_runtime_has_ended)) => Err(explain(Failure::ReplyLost, NAME, "acquire")),
            Err(_elapsed) => Err(explain(Failure::Timeout(max_wait), NAME, "acquire")),
        };
        answer.map_err(|error| error.with_key(&key))
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Sender {
    async fn run(mut self) {
        while let Some(batch) = self.next_batch() {
            match self.send(&batch).await {
                // The server cannot store one of the labels. Send each claim alone, so that the others succeed.
                Err(error)
                    if batch.len() > 1 && error.kind() == ErrorKind::InvalidInput && error.effect() == Effect::None =>
                {
                    for pending in batch {
                        let answer = self.send(slice::from_ref(&pending)).await;
                        deliver(vec![pending], answer);
                    }
                }
                answer => deliver(batch, answer),
            }
        }
    }

    fn next_batch(&mut self) -> Option<Vec<Pending>> {
        let mut queues = self.arrivals.queues();
        let queue = queues.get_mut(self.queue.as_ref()?)?;
        let wanted = iter::from_fn(|| queue.pop_front()).filter(|pending| !pending.caller.is_closed());
        let batch: Vec<_> = wanted.take(BATCH).collect();
        if batch.is_empty() {
            queues.remove(&self.queue.take()?);
            return None;
        }
        Some(batch)
    }

    async fn send(&self, batch: &[Pending]) -> Result<Answer> {
        let arrivals = || batch.iter().map(|pending| &pending.arrival);
        let ids: Vec<_> = arrivals().map(|arrival| id(&arrival.claim)).collect();
        let ids: Vec<_> = ids.iter().map(String::as_str).collect();
        let ttls: Vec<_> = arrivals().map(|arrival| micros(arrival.ttl)).collect();
        let labels: Vec<_> = arrivals().map(|arrival| arrival.claim.label.as_deref()).collect();
        let waits: Vec<_> = arrivals().map(|arrival| arrival.ticket.is_some()).collect();
        let tickets: Vec<_> = arrivals().map(|arrival| arrival.ticket.unwrap_or(NO_TICKET)).collect();
        let sizes: Vec<_> = arrivals().map(|arrival| arrival.claim.mode.stored_size().map_or(0, i64::from)).collect();
        let values = [
            Value::Text(batch[0].arrival.claim.key.as_str()),
            Value::Texts(&ids),
            Value::Integers(&ttls),
            Value::Optionals(&labels),
            Value::Booleans(&waits),
            Value::Integers(&tickets),
            Value::Integers(&sizes),
        ];
        let share = &self.statements.share;
        let has_short_entry = arrivals().any(|arrival| arrival.ticket.is_some() && arrival.ttl < LONGEST_ENTRY);
        let first = if has_short_entry { &share.acquire_short } else { &share.acquire };
        let answer = self.connections.run_or(first, &share.acquire_busy, &values).await;
        answer.map_err(|failure| explain(failure, NAME, "acquire"))
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if let Some(queue) = &self.queue {
            self.arrivals.queues().remove(queue);
        }
    }
}

/// Gives each caller its row. A caller that has stopped waiting already treats its outcome as unknown.
fn deliver(batch: Vec<Pending>, answer: Result<Answer>) {
    let callers = batch.into_iter().map(|pending| pending.caller);
    match answer {
        Ok(Answer { sent_at, rows, is_repeated }) => {
            for (caller, row) in callers.zip(rows) {
                drop(caller.send(Ok(Answer { sent_at, rows: vec![row], is_repeated })));
            }
        }
        Err(error) => callers.for_each(|caller| drop(caller.send(Err(error.clone())))),
    }
}
