//! The lock recipe of etcd's Go client, `client/v3/concurrency/mutex.go`:
//!
//! 1. **Enter.** One transaction puts a key under `NAME/`, attached to a lease, unless that key exists. The key with
//!    the smallest create revision holds the lock.
//! 2. **Watch.** Each other client waits for the deletion of the newest key that is older than its own.
//! 3. **Check.** When no older key is left, the client holds the lock only if its own key is still there, because its
//!    lease may have ended during the wait.
//! 4. **Renew.** Keep-alives restart the ttl of the lease. When the lease ends, the server deletes the key.
//! 5. **Leave.** The client deletes its key. Holders that leave at the same moment [share a transaction](releases).
//!
//! We add three things. Steps 3 to 5 compare the key's create revision, because a client uses the same key again. A
//! keep-alive counts only together with a later transaction in the same raft term ([`Lease::prove`]). And step 1 checks
//! for a *tombstone*, a key that marks a claim as abandoned. Otherwise a late request of that claim could put its key
//! after the undo, and that key would block the lock for as long as the session lives.
//!
//! Readers and permits differ in steps 1 to 3; see [`modes`].

mod answer;
mod claim_keys;
mod grant;
mod modes;
mod predecessor;
mod releases;
pub(crate) mod renewal;

use std::sync::Arc;

use etcd_client::{
    Compare, CompareOp, GetOptions, GetResponse, KeyValue, PutOptions, SortOrder, SortTarget, Txn, TxnOp, TxnResponse,
};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use lock_core::backend::{Claim, Renewal, Stop};
use lock_core::{Effect, Error};

pub(crate) use self::answer::{Position, WaitOutcome};
use self::answer::{Refusal, last_reads, revision};
use self::claim_keys::ClaimKey;
pub(crate) use self::claim_keys::ClaimKeys;
pub(crate) use self::grant::{GrantState, grant};
use self::modes::SharedEntry;
use self::predecessor::{NextStep, PredecessorWatch};
pub(crate) use self::releases::Releases;
use self::renewal::{BatchItem, IndexedRenewal};
use crate::endpoints::Endpoints;
use crate::error::{Failure, explain};
use crate::keys;
use crate::lease::{Lease, LeaseUse, Proof};
use crate::leases::{Leases, await_proof};

/// The create revision that a comparison finds for a key that does not exist.
const ABSENT: i64 = 0;

/// About how many bytes a transaction needs for a read, a comparison or a deletion, besides the key.
const BYTES_PER_OPERATION: usize = 8;

/// A claim's entry in the queue: its key and its lease. The key may not be in the store yet.
#[derive(Debug)]
pub(crate) struct QueueEntry<'a> {
    leases: &'a Leases,
    claim: &'a Claim,
    pub(crate) lease: LeaseUse,
    queue: &'a str,
    key: String,
    pub(crate) claim_key: ClaimKey,
    tombstone: String,
}

impl<'a> QueueEntry<'a> {
    pub(crate) fn new(
        leases: &'a Leases,
        claim: &'a Claim,
        queue: &'a str,
        lease: LeaseUse,
        claim_key: ClaimKey,
    ) -> Self {
        let key = claim_key.name(&leases.instance);
        let tombstone = leases.layout.tombstone(lease.id, claim.id);
        Self { leases, claim, lease, queue, key, claim_key, tombstone }
    }

    /// Step 1: enters the queue at its end, and reads which key is before ours.
    pub(crate) async fn enter(&self) -> Result<Position, Failure> {
        if let Some(shared) = SharedEntry::of(self) {
            // Boxed, here and below, so that a writer's future stays small.
            return shared.enter().boxed().await;
        }
        let list = TxnOp::get(self.queue, Some(newest(2).with_prefix()));
        let answer = self.enter_if(&[self.is_absent()], &[list], &[]).await?;
        if !answer.succeeded() {
            return self.after_refusal(&answer).await;
        }
        let revision = revision(&answer)?;
        let newest_two = answer::queue(&answer)?;
        // The newest key is ours.
        let before_ours = newest_two.kvs().get(1);
        Ok(Position::after(before_ours, revision, revision))
    }

    /// Step 1 of a try: takes the lock if the queue is empty; otherwise changes nothing.
    pub(crate) async fn try_enter(&self) -> Result<Position, Failure> {
        if let Some(shared) = SharedEntry::of(self) {
            return shared.try_enter().boxed().await;
        }
        // This compares every key of the queue, so it is true if the queue is empty.
        let empty = Compare::create_revision(self.queue, CompareOp::Equal, ABSENT).with_prefix();
        let list = TxnOp::get(self.queue, Some(GetOptions::new().with_limit(1)));
        let answer = self.enter_if(&[empty], &[list], &[]).await?;
        let revision = revision(&answer)?;
        if answer.succeeded() {
            return Ok(Position::Admitted { revision });
        }
        match Refusal::read(&answer, self.claim.id)? {
            Refusal::Abandoned => Ok(Position::Abandoned),
            Refusal::AlreadyQueued(found) => self.resume(&found).await,
            Refusal::KeyInUse | Refusal::NoKey => Ok(Position::NotQueued),
        }
    }

    fn is_absent(&self) -> Compare {
        Compare::create_revision(&*self.key, CompareOp::Equal, ABSENT)
    }

    /// Puts our key and runs the reads in `then`, if the `conditions` are true and the claim was not abandoned. If not,
    /// reads the tombstone and our key, which show the reason, and runs the reads in `otherwise`.
    async fn enter_if(
        &self,
        conditions: &[Compare],
        then: &[TxnOp],
        otherwise: &[TxnOp],
    ) -> Result<TxnResponse, Failure> {
        let puts_marker = !self.lease.is_marked();
        let enter = self.leases.endpoints.txn(|| {
            let not_abandoned = Compare::create_revision(&*self.tombstone, CompareOp::Equal, ABSENT);
            let value = keys::value(self.claim.id, self.claim.label.as_deref());
            let under = || Some(PutOptions::new().with_lease(self.lease.id));
            let mut puts = vec![TxnOp::put(&*self.key, value, under())];
            if puts_marker {
                puts.push(TxnOp::put(self.leases.marker(&self.lease), "", under()));
            }
            puts.extend_from_slice(then);
            let reads =
                [TxnOp::get(&*self.tombstone, Some(GetOptions::new().with_keys_only())), TxnOp::get(&*self.key, None)];
            let conditions: Vec<_> = conditions.iter().cloned().chain([not_abandoned]).collect();
            let reads: Vec<_> = reads.into_iter().chain(otherwise.iter().cloned()).collect();
            Txn::new().when(conditions).and_then(puts).or_else(reads)
        });
        let (answer, _) = await_proof(&self.lease, enter).await?;
        if puts_marker && answer.succeeded() {
            self.lease.set_marked();
        }
        Ok(answer)
    }

    /// Finds our position after a transaction has failed its conditions, and so has not put our key.
    async fn after_refusal(&self, answer: &TxnResponse) -> Result<Position, Failure> {
        match Refusal::read(answer, self.claim.id)? {
            Refusal::Abandoned => Ok(Position::Abandoned),
            Refusal::AlreadyQueued(found) => self.resume(&found).await,
            Refusal::KeyInUse => Ok(Position::KeyInUse),
            Refusal::NoKey => Err(Failure::UnexpectedAnswer("a key that both exists and does not exist")),
        }
    }

    /// Reads our key, and continues with it if a request of this claim has put it.
    pub(crate) async fn find(&self) -> Result<Option<Position>, Failure> {
        let read = self.leases.endpoints.get(self.key.as_bytes(), GetOptions::new()).await?;
        match read.kvs().first().filter(|found| keys::belongs_to(self.claim.id, found.value())) {
            Some(found) => self.resume(found).await.map(Some),
            None => Ok(None),
        }
    }

    /// Continues with the key that an earlier request of this claim has put.
    async fn resume(&self, found: &KeyValue) -> Result<Position, Failure> {
        if found.lease() != self.lease.id {
            // The key has an earlier lease, which this claim does not keep alive. So the claim must enter again.
            delete(&self.leases.endpoints, self.key.as_bytes(), found.create_revision()).await?;
            return Ok(Position::Gone);
        }
        self.check_position(found.create_revision()).await
    }

    /// Steps 2 and 3, until the claim is admitted. Also keeps the lease alive, because the keeper renews only grants.
    pub(crate) async fn wait(&self, mut position: Position, stop: &Stop) -> Result<WaitOutcome, Failure> {
        let mut watch = PredecessorWatch::new(self.leases, &self.lease);
        while let Position::Behind { revision, predecessor } = position {
            if watch.wait(&predecessor, stop).await? == NextStep::Leave {
                self.leave(revision).await?;
                return Ok(WaitOutcome::Stopped);
            }
            position = self.check_position(revision).await?;
            let is_admitted = matches!(position, Position::Admitted { .. });
            if is_admitted && self.lease.is_overdue() && self.leases.endpoints.is_slow() {
                // Renew now. On a slow cluster, the rest of the lease may be too short for the first renewal.
                self.leases.keep_alive(&self.lease).await?;
                position = self.check_position(revision).await?;
            }
        }
        Ok(if let Position::Admitted { revision } = position {
            WaitOutcome::Admitted(revision)
        } else {
            WaitOutcome::Gone
        })
    }

    /// Step 3: checks whether our key still has this create revision, and reads which key is before it.
    async fn check_position(&self, revision: i64) -> Result<Position, Failure> {
        if let Some(shared) = SharedEntry::of(self) {
            return shared.check(revision).boxed().await;
        }
        let before = TxnOp::get(self.queue, Some(newest(1).with_prefix().with_max_create_revision(revision - 1)));
        let Some(answer) = self.read_if_queued(revision, &[before]).await? else { return Ok(Position::Gone) };
        let seen_at = self::revision(&answer)?;
        Ok(Position::after(answer::queue(&answer)?.kvs().first(), revision, seen_at))
    }

    /// Sends the `reads`, and returns none unless our key still has this create revision. First restarts the ttl of a
    /// fixed grant's lease, because the claim may now hold the lock.
    async fn read_if_queued(&self, revision: i64, reads: &[TxnOp]) -> Result<Option<TxnResponse>, Failure> {
        if !self.lease.is_session() {
            self.leases.keep_alive(&self.lease).await?;
        }
        let check = self.leases.endpoints.read_txn(|| {
            let ours = Compare::create_revision(&*self.key, CompareOp::Equal, revision);
            // A member would answer an empty branch from its local state, which may be stale.
            let absent = TxnOp::get(&*self.key, Some(GetOptions::new().with_count_only()));
            Txn::new().when([ours]).and_then(reads).or_else([absent])
        });
        let (answer, _) = await_proof(&self.lease, check).await?;
        Ok(answer.succeeded().then_some(answer))
    }

    /// Step 5 of a claim that does not hold the lock: leaves the queue, if our key still has this create revision.
    pub(crate) async fn leave(&self, revision: i64) -> Result<(), Failure> {
        delete(&self.leases.endpoints, self.key.as_bytes(), revision).await?;
        self.leases.revoke_fixed(&self.lease).await;
        Ok(())
    }

    /// The error of a request after which our key may be in the queue. The claim keeps the key.
    pub(crate) fn uncertain_error(&self, failure: Failure) -> Error {
        self.claim_key.keep();
        explain(failure, "acquire").with_effect(Effect::Unknown).with_key(&self.claim.key)
    }
}

/// The grants of a batch whose keys are attached to one lease.
struct Holders<'a> {
    leases: &'a Leases,
    lease: Arc<Lease>,
    items: Vec<BatchItem<'a>>,
}

impl Holders<'_> {
    /// Step 4: restarts the ttl of the lease, and then checks that the keys are still there. A keep-alive alone does
    /// not notice that a key was deleted, and some servers answer it for a lease that was revoked (etcd before 3.4.38,
    /// 3.5.23 and 3.6.5).
    async fn renew(self) -> Vec<IndexedRenewal> {
        match self.leases.keep_alive_soon(&self.lease).await {
            Ok(()) => self.verify_all(&self.items).await,
            Err(Failure::LeaseGone | Failure::LeaseUnproven) => {
                self.items.iter().map(|item| item.lease_ended(&self.lease)).collect()
            }
            Err(failure) => renewal::fail_all(&self.items, failure),
        }
    }

    fn verify_all<'a>(&'a self, items: &'a [BatchItem<'_>]) -> BoxFuture<'a, Vec<IndexedRenewal>> {
        let checks = items.chunks(self.lease.keys_per_check()).map(|items| self.verify(items));
        join_all(checks).map(|answers| answers.into_iter().flatten().collect()).boxed()
    }

    /// Checks in one transaction that each key still has its create revision. The answer also proves the keep-alive.
    async fn verify(&self, items: &[BatchItem<'_>]) -> Vec<IndexedRenewal> {
        let (reads, proof) = match self.read_keys(items).await {
            Ok(answered) => answered,
            Err(failure) if failure.is_too_large() && items.len() > 1 => {
                self.lease.limit_keys_per_check(items.len() / 2);
                return self.verify_all(items).await;
            }
            Err(failure) => return renewal::fail_all(items, failure),
        };
        let renewal = match proof.check() {
            Ok(()) => Ok(Renewal::new(self.lease.alive_since(), self.lease.granted)),
            Err(failure) => Err(explain(failure, "renew")),
        };
        let answer = |(item, read): (&BatchItem<'_>, GetResponse)| {
            let is_there = read.kvs().first().is_some_and(|kv| kv.create_revision() == item.state.revision);
            if is_there { item.answer(renewal.clone()) } else { item.lost() }
        };
        items.iter().zip(reads).map(answer).collect()
    }

    /// Returns one read for each item, and what the answer proves about the keep-alive.
    async fn read_keys(&self, items: &[BatchItem<'_>]) -> Result<(Vec<GetResponse>, Proof), Failure> {
        let endpoints = &self.leases.endpoints;
        let bytes = items.iter().map(|item| item.state.key.len() + BYTES_PER_OPERATION).sum();
        let latest_deadline = items.iter().filter_map(|item| item.deadline).max();
        // Comparisons alone would not do, because a member answers a transaction without reads from its own state.
        let read = |item: &BatchItem<'_>| TxnOp::get(&*item.state.key, Some(GetOptions::new().with_keys_only()));
        let txn = || Txn::new().and_then(Vec::from_iter(items.iter().map(read)));
        let send = || await_proof(&self.lease, endpoints.read_txn(txn));
        let (answer, proof) = endpoints.window().check(bytes, latest_deadline, send).await?;
        Ok((last_reads(&answer, items.len())?, proof))
    }
}

/// Step 5: deletes a key if it still has this create revision. Returns whether it did.
pub(crate) async fn delete(endpoints: &Endpoints, key: &[u8], revision: i64) -> Result<bool, Failure> {
    delete_all(endpoints, &[(key, revision)]).await
}

/// Deletes the keys if each still has its create revision, and otherwise none. Returns whether it did.
async fn delete_all(endpoints: &Endpoints, keys: &[(&[u8], i64)]) -> Result<bool, Failure> {
    // Each key is sent twice: in its comparison and in its deletion.
    let bytes = keys.iter().map(|(key, _)| 2 * (key.len() + BYTES_PER_OPERATION)).sum();
    let _room = endpoints.window().room_for_release(bytes).await;
    let delete = endpoints.txn(|| {
        let ours = keys.iter().map(|&(key, revision)| Compare::create_revision(key, CompareOp::Equal, revision));
        let deletes = keys.iter().map(|&(key, _)| TxnOp::delete(key, None));
        Txn::new().when(Vec::from_iter(ours)).and_then(Vec::from_iter(deletes))
    });
    Ok(delete.await?.succeeded())
}

/// Options to read the newest `count` keys of a range, without their values.
fn newest(count: i64) -> GetOptions {
    let options = GetOptions::new().with_keys_only().with_limit(count);
    options.with_sort(SortTarget::Create, SortOrder::Descend)
}
