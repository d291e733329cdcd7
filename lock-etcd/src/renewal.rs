//! Renews grants. Each lease gets one keep-alive. Then a transaction checks that each key is still there, which also
//! proves the keep-alive.

use std::collections::HashMap;
use std::sync::Arc;

use etcd_client::{Compare, CompareOp, GetOptions, KeyValue, PutOptions, Txn, TxnOp};
use futures_util::future::{join, join_all};
use lock_core::backend::{Renew, Renewal};
use lock_core::{Effect, Error, ErrorKind, LockKey, Moment, Result};

use crate::error::{Failure, NAME, explain};
use crate::lease::{GrantState, Lease};
use crate::leases::{Leases, await_proof, fixed_lease_id, whole_seconds};
use crate::queue_entry::{read_answer, revision};

/// The server refuses a transaction with more operations (`--max-txn-ops`).
const COMPARES: usize = 128;

/// One grant of a batch, and its index there.
struct BatchItem<'a> {
    index: usize,
    key: &'a LockKey,
    state: &'a GrantState,
}

type IndexedRenewal = (usize, Result<Renewal>);

impl Leases {
    pub(crate) async fn renew(self: &Arc<Self>, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let mut kept: HashMap<i64, (Arc<Lease>, Vec<BatchItem<'_>>)> = HashMap::new();
        let mut moved = Vec::new();
        let mut answers: Vec<IndexedRenewal> = Vec::with_capacity(batch.len());
        for (index, renew) in batch.iter().enumerate() {
            let key = &renew.grant.claim.key;
            let prepared =
                whole_seconds(renew.ttl, "renew").and_then(|seconds| Ok((seconds, grant_state(renew.grant, "renew")?)));
            let (seconds, state) = match prepared {
                Ok(prepared) => prepared,
                Err(error) => {
                    answers.push((index, Err(error.with_key(key))));
                    continue;
                }
            };
            let (item, lease) = (BatchItem { index, key, state }, state.lease());
            // The last renewal needs a lease that no other lock uses and that has exactly this ttl.
            let keeps_lease =
                if renew.last { lease.id == fixed_lease_id(state.claim, seconds) } else { renew.ttl <= lease.granted };
            if keeps_lease {
                kept.entry(lease.id).or_insert_with(|| (lease, Vec::new())).1.push(item);
            } else {
                moved.push(self.move_one(item, seconds, renew.last));
            }
        }
        let kept = join_all(kept.into_values().map(|(lease, items)| self.renew_together(lease, items)));
        let (kept, moved) = join(kept, join_all(moved)).await;
        answers.extend(kept.into_iter().flatten().chain(moved));
        answers.sort_by_key(|(index, _)| *index);
        answers.into_iter().map(|(_, answer)| answer).collect()
    }

    /// Restarts the ttl of one lease, and then checks that the keys under it are still there. A keep-alive alone does
    /// not notice that a key was deleted, and some servers answer it for a lease that was revoked (etcd before 3.4.38).
    async fn renew_together(&self, lease: Arc<Lease>, items: Vec<BatchItem<'_>>) -> Vec<IndexedRenewal> {
        if let Err(failure) = self.keep_alive(&lease).await {
            let gone = matches!(failure, Failure::LeaseGone | Failure::LeaseUnproven);
            let error = explain(failure, "renew");
            let answer = |item: BatchItem<'_>| {
                (item.index, Err(if gone { lost_error(&item) } else { error.clone().with_key(item.key) }))
            };
            return items.into_iter().map(answer).collect();
        }
        join_all(items.chunks(COMPARES).map(|items| self.verify(&lease, items))).await.into_iter().flatten().collect()
    }

    async fn verify(&self, lease: &Lease, items: &[BatchItem<'_>]) -> Vec<IndexedRenewal> {
        let check = self.endpoints.read_txn(|| {
            let ours = |item: &BatchItem<'_>| {
                Compare::create_revision(&*item.state.key, CompareOp::Equal, item.state.revision)
            };
            let read = |item: &BatchItem<'_>| TxnOp::get(&*item.state.key, Some(GetOptions::new().with_keys_only()));
            Txn::new()
                .when(items.iter().map(ours).collect::<Vec<_>>())
                .or_else(items.iter().map(read).collect::<Vec<_>>())
        });
        match await_proof(lease, check).await {
            Ok((answer, is_proven)) => {
                let renewed = proven_renewal(lease, is_proven).map_err(|failure| explain(failure, "renew"));
                let mut reads = answer.op_responses().into_iter().map(read_answer);
                let answer = |item: &BatchItem<'_>| {
                    let found =
                        reads.next().flatten().and_then(|read| read.kvs().first().map(KeyValue::create_revision));
                    let is_there = answer.succeeded() || found == Some(item.state.revision);
                    let renewed = || renewed.clone().map_err(|error| error.with_key(item.key));
                    (item.index, if is_there { renewed() } else { Err(lost_error(item)) })
                };
                items.iter().map(answer).collect()
            }
            Err(failure) => {
                let error = explain(failure, "renew");
                items.iter().map(|item| (item.index, Err(error.clone().with_key(item.key)))).collect()
            }
        }
    }

    /// Moves the key to a lease with another ttl, because a keep-alive cannot change the ttl of a lease. The key keeps
    /// its create revision. After the last renewal, the key does not need this client any more: the server ends its
    /// lease.
    async fn move_one(self: &Arc<Self>, item: BatchItem<'_>, seconds: i64, last: bool) -> IndexedRenewal {
        let moved = self.move_to(item.state, seconds, last).await;
        if last && matches!(moved, Ok(Some(_))) {
            item.state.stop_using_leases();
            self.end_retired().await;
        }
        let answer = match moved {
            Ok(Some(renewal)) => Ok(renewal),
            Ok(None) => Err(lost_error(&item)),
            Err(failure) => Err(explain(failure, "renew").with_key(item.key)),
        };
        (item.index, answer)
    }

    async fn move_to(
        self: &Arc<Self>,
        state: &GrantState,
        seconds: i64,
        last: bool,
    ) -> Result<Option<Renewal>, Failure> {
        let (started, old) = (Moment::now(), state.lease());
        let new = if old.is_session && !last {
            self.session(seconds).await?
        } else {
            self.fixed_lease(fixed_lease_id(state.claim, seconds), seconds).await?
        };
        if new.alive_since() < started {
            // This must be proven: if the reply to the move is lost, the holder still counts by the old lease.
            self.restart(&new).await?;
        }
        let is_first = state.note_possible_move(&new);
        let mut modified = state.modified();
        // If an earlier move of unknown outcome was applied, the first try reads its revision, and the second try uses
        // it.
        for _ in 0..2 {
            // Nobody watches the lease after the last renewal.
            let puts_marker = !last && !new.is_marked();
            let putting = self.endpoints.txn(|| {
                // The last change is compared too, so that a late copy of an older move has no effect.
                let ours = Compare::create_revision(&*state.key, CompareOp::Equal, state.revision);
                let unchanged = Compare::mod_revision(&*state.key, CompareOp::Equal, modified);
                let under = PutOptions::new().with_lease(new.id);
                let mut puts = vec![TxnOp::put(&*state.key, "", Some(under.clone().with_ignore_value()))];
                if puts_marker {
                    puts.push(TxnOp::put(self.marker(&new), "", Some(under)));
                }
                let read = TxnOp::get(&*state.key, Some(GetOptions::new().with_keys_only()));
                Txn::new().when([ours, unchanged]).and_then(puts).or_else([read])
            });
            let answer = putting.await.inspect_err(|failure| {
                if is_first && failure.had_no_effect() {
                    state.revert_possible_move(&new);
                }
            })?;
            if answer.succeeded() {
                if puts_marker {
                    new.set_marked();
                }
                let renewal = Renewal::new(new.alive_since(), new.granted);
                state.note_move(new, revision(&answer)?);
                self.revoke_fixed(&old).await;
                return Ok(Some(renewal));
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
}

/// The renewal, if the check after the keep-alive has proven the keep-alive.
fn proven_renewal(lease: &Lease, is_proven: bool) -> Result<Renewal, Failure> {
    if is_proven { Ok(Renewal::new(lease.alive_since(), lease.granted)) } else { Err(Failure::LeaderChanged) }
}

/// Returns the private state of a grant that this backend made.
pub(crate) fn grant_state<'a>(grant: &'a lock_core::backend::Grant, operation: &'static str) -> Result<&'a GrantState> {
    grant.state.as_deref().and_then(|state| state.downcast_ref()).ok_or_else(|| {
        let message = "the grant was made by another backend; pass it to that backend";
        Error::new(ErrorKind::InvalidInput, Effect::None, NAME, operation, message).with_key(&grant.claim.key)
    })
}

fn lost_error(item: &BatchItem<'_>) -> Error {
    item.state.stop_using_leases();
    let message = "the lock is not held by this claim any more: its lease ended, or its key was deleted; stop the \
                work that it guards";
    Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", message).with_key(item.key)
}
