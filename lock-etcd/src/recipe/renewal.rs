//! Divides a batch of renewals by lease, and moves a key to another lease if it needs another ttl.

use std::collections::HashMap;
use std::sync::Arc;

use etcd_client::{Compare, CompareOp, GetOptions, KeyValue, PutOptions, Txn, TxnOp};
use futures_util::future::{OptionFuture, join, join_all};
use lock_core::backend::{Renew, Renewal};
use lock_core::{Effect, Error, ErrorKind, LockKey, Moment, Result};

use super::answer::{read_answer, revision};
use super::grant::MoveNumber;
use super::{GrantState, Holders};
use crate::error::{Failure, NAME, explain};
use crate::guarantees::whole_seconds;
use crate::lease::{Lease, LeaseUse};
use crate::leases::Leases;

/// The answer for one grant, and the grant's index in the batch.
pub(super) struct IndexedRenewal {
    index: usize,
    answer: Result<Renewal>,
}

/// Renews a batch. The answers are in the order of the batch.
pub(crate) async fn renew(leases: &Arc<Leases>, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
    let mut kept: HashMap<i64, Holders<'_>> = HashMap::new();
    let mut moved = Vec::new();
    let mut answers: Vec<IndexedRenewal> = Vec::with_capacity(batch.len());
    for (index, renew) in batch.iter().enumerate() {
        let key = &renew.grant.claim.key;
        let prepared =
            whole_seconds(renew.ttl, "renew").and_then(|seconds| Ok((seconds, GrantState::of(renew.grant, "renew")?)));
        let (seconds, state) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                answers.push(IndexedRenewal { index, answer: Err(error.with_key(key)) });
                continue;
            }
        };
        // The last renewal overtakes all earlier moves, so that they begin no further request.
        let last_move = renew.last.then(|| state.begin_move());
        let item = BatchItem { index, key, state, deadline: renew.deadline };
        let lease = state.lease();
        // The last renewal needs a lease that no other lock uses and that has exactly this ttl. After a move of unknown
        // outcome it attaches the key to that lease again, which also stops a late copy of the move.
        let keeps_lease = if renew.last {
            lease.id == leases.fixed_id(state.claim, seconds) && !state.may_have_moved()
        } else {
            renew.ttl <= lease.granted
        };
        if keeps_lease {
            kept.entry(lease.id).or_insert_with(|| Holders { leases, lease, items: Vec::new() }).items.push(item);
        } else {
            let number = last_move.unwrap_or_else(|| state.begin_move());
            // Another move may have attached the key to a longer lease, which it must not leave. The state is read only
            // now, because from here on it changes only if this move is overtaken.
            let seconds = if renew.last { seconds } else { seconds.max(state.longest_seconds()) };
            moved.push(Move { leases, item, number, old: state.lease(), seconds, last: renew.last }.run());
        }
    }
    let kept = join_all(kept.into_values().map(Holders::renew));
    let (kept, moved) = join(kept, join_all(moved)).await;
    answers.extend(kept.into_iter().flatten().chain(moved));
    answers.sort_by_key(|indexed| indexed.index);
    answers.into_iter().map(|indexed| indexed.answer).collect()
}

/// One grant of a batch, and its index there.
pub(super) struct BatchItem<'a> {
    index: usize,
    key: &'a LockKey,
    pub(super) state: &'a GrantState,
    pub(super) deadline: Option<Moment>,
}

impl BatchItem<'_> {
    pub(super) fn answer(&self, renewal: Result<Renewal>) -> IndexedRenewal {
        IndexedRenewal { index: self.index, answer: renewal.map_err(|error| error.with_key(self.key)) }
    }

    /// Answers that `lease` has ended. The lock is lost, unless a newer renewal has moved its key to another lease.
    pub(super) fn lease_ended(&self, lease: &Arc<Lease>) -> IndexedRenewal {
        if Arc::ptr_eq(&self.state.lease(), lease) {
            self.lost()
        } else {
            self.answer(Err(explain(Failure::Overtaken, "renew")))
        }
    }

    /// Ends the grant's use of its leases, and answers that the lock is lost.
    pub(super) fn lost(&self) -> IndexedRenewal {
        self.state.stop_using_leases();
        let message = "the lock is not held by this claim any more: its lease ended, or its key was deleted; stop the \
                       work that it guards";
        self.answer(Err(Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", message)))
    }
}

/// Answers each of `items` with the failure of their common request.
pub(super) fn fail_all(items: &[BatchItem<'_>], failure: Failure) -> Vec<IndexedRenewal> {
    let error = explain(failure, "renew");
    items.iter().map(|item| item.answer(Err(error.clone()))).collect()
}

/// Moves a key to a lease with another ttl, because a keep-alive cannot change the ttl of a lease. The key keeps its
/// create revision.
struct Move<'a> {
    leases: &'a Arc<Leases>,
    item: BatchItem<'a>,
    number: MoveNumber,
    /// The lease that the key had when the renewal began.
    old: Arc<Lease>,
    seconds: i64,
    /// After the last renewal, the key does not need this client any more: the server ends its lease.
    last: bool,
}

impl Move<'_> {
    async fn run(self) -> IndexedRenewal {
        match self.attach().await {
            Ok(Some(renewal)) => {
                if self.last {
                    self.item.state.stop_using_leases();
                    self.leases.end_retired().await;
                }
                self.item.answer(Ok(renewal))
            }
            Ok(None) => self.item.lost(),
            Err(failure) => self.item.answer(Err(explain(failure, "renew"))),
        }
    }

    /// Attaches the key to its new lease; none if the key is gone.
    async fn attach(&self) -> Result<Option<Renewal>, Failure> {
        let Self { leases, item: BatchItem { state, .. }, number, seconds, last, .. } = *self;
        let started = Moment::now();
        let new = if self.old.is_session() && !last {
            leases.session(seconds).await?
        } else {
            leases.fixed_lease(state.claim, seconds).await?
        };
        if new.alive_since() < started {
            // If the reply to the move is lost, the holder keeps its old deadline while the key has the new lease. So
            // the new lease must be proven to have its full ttl before the move.
            leases.restart(&new).await?;
        }
        let is_first_move_there = state.note_possible_move(number, &new)?;
        let mut modified = state.modified();
        // If an earlier move of unknown outcome was applied, the first try reads its revision, and the second try uses
        // it.
        for _try in 0..2 {
            // If a newer move begins after this check, the comparison with `modified` keeps this one from following it.
            state.check_move(number)?;
            // Nobody watches the lease after the last renewal.
            let puts_marker = !last && !new.is_marked();
            let putting = leases.endpoints.txn(|| {
                // The mod revision is compared too, so that a late copy of an older move has no effect.
                let ours = Compare::create_revision(&*state.key, CompareOp::Equal, state.revision);
                let unchanged = Compare::mod_revision(&*state.key, CompareOp::Equal, modified);
                let under = PutOptions::new().with_lease(new.id);
                let mut puts = vec![TxnOp::put(&*state.key, "", Some(under.clone().with_ignore_value()))];
                if puts_marker {
                    puts.push(TxnOp::put(leases.marker(&new), "", Some(under)));
                }
                let read = TxnOp::get(&*state.key, Some(GetOptions::new().with_keys_only()));
                Txn::new().when([ours, unchanged]).and_then(puts).or_else([read])
            });
            let answer = match putting.await {
                Err(full) if full.is_full() => {
                    if let Some(modified) = self.attached_at(&new).await.map_err(Failure::after_write)? {
                        return self.finish(new, modified).await.map(Some);
                    }
                    Err(full)
                }
                answer => answer,
            };
            let answer = answer.inspect_err(|failure| {
                if is_first_move_there && failure.had_no_effect() {
                    state.revert_possible_move(number, &new);
                }
            })?;
            if answer.succeeded() {
                if puts_marker {
                    new.set_marked();
                }
                return self.finish(new, revision(&answer)?).await.map(Some);
            }
            let found = answer.op_responses().into_iter().find_map(read_answer);
            let found = found.as_ref().and_then(|read| read.kvs().first());
            match found.filter(|kv| kv.create_revision() == state.revision) {
                Some(kv) => modified = kv.mod_revision(),
                None => return Ok(None),
            }
        }
        Err(Failure::UnexpectedAnswer("another client keeps writing the lock's key"))
    }

    /// The revision at which the key was attached to the `new` lease, if it was.
    async fn attached_at(&self, new: &LeaseUse) -> Result<Option<i64>, Failure> {
        let state = self.item.state;
        let read = self.leases.endpoints.get(state.key.as_bytes(), GetOptions::new()).await?;
        let found = read.kvs().first().filter(|kv| kv.create_revision() == state.revision && kv.lease() == new.id);
        Ok(found.map(KeyValue::mod_revision))
    }

    async fn finish(&self, new: LeaseUse, modified: i64) -> Result<Renewal, Failure> {
        let renewal = Renewal::new(new.alive_since(), new.granted);
        // The old lease's id is avoided before the move is noted, so that a newer move cannot choose it.
        let revoking = (new.id != self.old.id).then(|| self.leases.revoke_fixed(&self.old));
        self.item.state.note_move(self.number, new, modified)?;
        OptionFuture::from(revoking).await;
        Ok(renewal)
    }
}
