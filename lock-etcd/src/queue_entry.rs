//! A claim's entry in the queue of a lock: enters the queue, checks the position, and leaves the queue.

use etcd_client::{
    Compare, CompareOp, GetOptions, GetResponse, KeyValue, PutOptions, ResponseHeader, SortOrder, SortTarget, Txn,
    TxnOp, TxnOpResponse, TxnResponse,
};
use lock_core::backend::Claim;
use lock_core::{Effect, Error, ErrorKind};

use crate::claim_keys::ClaimKey;
use crate::endpoints::Endpoints;
use crate::error::{Failure, NAME, explain};
use crate::keys::{self, Layout};
use crate::lease::LeaseUse;
use crate::leases::{Leases, await_proof};

/// A claim's entry in the queue: its key and its lease. The key may not be in the store yet.
#[derive(Debug)]
pub(crate) struct QueueEntry<'a> {
    pub(crate) leases: &'a Leases,
    pub(crate) endpoints: &'a Endpoints,
    pub(crate) claim: &'a Claim,
    pub(crate) lease: LeaseUse,
    pub(crate) queue: &'a str,
    pub(crate) key: String,
    pub(crate) claim_key: ClaimKey,
    tombstone: String,
}

/// A claim's position in the queue.
#[derive(Debug)]
pub(crate) enum Position {
    /// It holds the lock, by a key with this create revision.
    First { revision: i64 },
    /// Another claim is before it.
    Behind { revision: i64, predecessor: Predecessor },
    /// It has no key, because the queue is not empty.
    NotQueued,
    /// Its key is gone: the lease has ended, or another client has deleted the key.
    Gone,
    /// It was abandoned, so it cannot enter the queue any more.
    Abandoned,
    /// An old claim of this client still has the key.
    KeyInUse,
}

/// The key just before ours, as read at this revision.
#[derive(Debug)]
pub(crate) struct Predecessor {
    pub(crate) key: Vec<u8>,
    pub(crate) seen_at: i64,
}

impl<'a> QueueEntry<'a> {
    pub(crate) fn new(
        leases: &'a Leases,
        endpoints: &'a Endpoints,
        layout: &Layout,
        claim: &'a Claim,
        queue: &'a str,
        lease: LeaseUse,
        claim_key: ClaimKey,
    ) -> Self {
        let key = if claim_key.is_common {
            keys::common_key(queue, &leases.instance)
        } else {
            keys::separate_key(queue, &leases.instance, claim.id)
        };
        let tombstone = layout.tombstone(lease.id, claim.id);
        Self { leases, endpoints, claim, lease, queue, key, claim_key, tombstone }
    }

    /// Takes the lock if the queue is empty; otherwise changes nothing.
    pub(crate) async fn try_enter(&self) -> Result<Position, Failure> {
        // This compares every key of the queue, so it is true if the queue is empty.
        let empty = Compare::create_revision(self.queue, CompareOp::Equal, 0).with_prefix();
        let answer = self.enter_if(empty, GetOptions::new().with_limit(1)).await?;
        let revision = revision(&answer)?;
        if answer.succeeded() {
            return Ok(Position::First { revision });
        }
        match self.refusal(&answer)? {
            Refusal::Abandoned => Ok(Position::Abandoned),
            Refusal::AlreadyQueued(found) => self.resume(&found).await,
            Refusal::KeyInUse | Refusal::NoKey => Ok(Position::NotQueued),
        }
    }

    /// Enters the queue at its end, and reads which key is before ours.
    pub(crate) async fn enter(&self) -> Result<Position, Failure> {
        let absent = Compare::create_revision(&*self.key, CompareOp::Equal, 0);
        let answer = self.enter_if(absent, newest(2)).await?;
        let revision = revision(&answer)?;
        if !answer.succeeded() {
            return match self.refusal(&answer)? {
                Refusal::Abandoned => Ok(Position::Abandoned),
                Refusal::AlreadyQueued(found) => self.resume(&found).await,
                Refusal::KeyInUse => Ok(Position::KeyInUse),
                Refusal::NoKey => Err(Failure::UnexpectedAnswer("a key that both exists and does not exist")),
            };
        }
        let queued = answer
            .op_responses()
            .into_iter()
            .rev()
            .find_map(read_answer)
            .ok_or(Failure::UnexpectedAnswer("no list of the queue"))?;
        // The newest key is ours.
        Ok(match queued.kvs().get(1) {
            Some(predecessor) => {
                Position::Behind { revision, predecessor: Predecessor::new(predecessor.key(), revision) }
            }
            None => Position::First { revision },
        })
    }

    /// Checks whether our key still has this create revision, and reads which key is before it. First restarts the ttl
    /// of a fixed grant's lease, because the claim may now hold the lock.
    pub(crate) async fn check_position(&self, revision: i64) -> Result<Position, Failure> {
        if !self.lease.is_session {
            self.leases.keep_alive(&self.lease).await?;
        }
        let check = self.endpoints.read_txn(|| {
            let ours = Compare::create_revision(&*self.key, CompareOp::Equal, revision);
            let before = TxnOp::get(self.queue, Some(newest(1).with_max_create_revision(revision - 1)));
            // The member would answer an empty branch from its own state, which may be old.
            let absent = TxnOp::get(&*self.key, Some(GetOptions::new().with_count_only()));
            Txn::new().when([ours]).and_then([before]).or_else([absent])
        });
        let (answer, _) = await_proof(&self.lease, check).await?;
        if !answer.succeeded() {
            return Ok(Position::Gone);
        }
        let seen_at = self::revision(&answer)?;
        let before = answer
            .op_responses()
            .into_iter()
            .find_map(read_answer)
            .ok_or(Failure::UnexpectedAnswer("no list of the queue"))?;
        Ok(match before.kvs().first() {
            Some(predecessor) => {
                Position::Behind { revision, predecessor: Predecessor::new(predecessor.key(), seen_at) }
            }
            None => Position::First { revision },
        })
    }

    /// Leaves the queue, if our key still has this create revision.
    pub(crate) async fn leave(&self, revision: i64) -> Result<(), Failure> {
        delete(self.endpoints, self.key.as_bytes(), revision).await?;
        self.leases.revoke_fixed(&self.lease).await;
        Ok(())
    }

    /// The error of a request after which our key may be in the queue. The claim keeps the key.
    pub(crate) fn uncertain_error(&self, failure: Failure) -> Error {
        self.claim_key.keep();
        explain(failure, "acquire").with_effect(Effect::Unknown).with_key(&self.claim.key)
    }

    /// The error for a claim that is used again after it was abandoned.
    pub(crate) fn abandoned_error(&self) -> Error {
        let message = "this claim was abandoned; create a new one";
        Error::new(ErrorKind::Backend, Effect::None, NAME, "acquire", message).with_key(&self.claim.key)
    }

    /// Puts our key if `condition` is true and the claim was not abandoned, and then lists the queue. Otherwise reads
    /// the keys that show the reason.
    async fn enter_if(&self, condition: Compare, list: GetOptions) -> Result<TxnResponse, Failure> {
        let puts_marker = !self.lease.is_marked();
        let enter = self.endpoints.txn(|| {
            let alive = Compare::create_revision(&*self.tombstone, CompareOp::Equal, 0);
            let value = keys::value(self.claim.id, self.claim.label.as_deref());
            let under = || Some(PutOptions::new().with_lease(self.lease.id));
            let mut puts = vec![TxnOp::put(&*self.key, value, under())];
            if puts_marker {
                puts.push(TxnOp::put(self.leases.marker(&self.lease), "", under()));
            }
            puts.push(TxnOp::get(self.queue, Some(list.clone())));
            let reads =
                [TxnOp::get(&*self.tombstone, Some(GetOptions::new().with_keys_only())), TxnOp::get(&*self.key, None)];
            Txn::new().when([condition.clone(), alive]).and_then(puts).or_else(reads)
        });
        let (answer, _) = await_proof(&self.lease, enter).await?;
        if puts_marker && answer.succeeded() {
            self.lease.set_marked();
        }
        Ok(answer)
    }

    /// Continues with the key that an earlier request of this claim has put.
    async fn resume(&self, found: &KeyValue) -> Result<Position, Failure> {
        if found.lease() != self.lease.id {
            // New claims do not use this lease any more, so nothing keeps it alive for this claim.
            delete(self.endpoints, self.key.as_bytes(), found.create_revision()).await?;
            return Ok(Position::Gone);
        }
        self.check_position(found.create_revision()).await
    }

    /// Reads from the answer why the claim could not enter the queue.
    fn refusal(&self, answer: &TxnResponse) -> Result<Refusal, Failure> {
        let reads: Vec<_> = answer.op_responses().into_iter().filter_map(read_answer).collect();
        let [tombstone, own] = &reads[..] else {
            return Err(Failure::UnexpectedAnswer("a transaction without its two reads"));
        };
        if !tombstone.kvs().is_empty() {
            return Ok(Refusal::Abandoned);
        }
        Ok(match own.kvs().first() {
            Some(found) if keys::is_of(self.claim.id, found.value()) => Refusal::AlreadyQueued(found.clone()),
            Some(_) => Refusal::KeyInUse,
            None => Refusal::NoKey,
        })
    }
}

/// Why a claim could not enter the queue.
enum Refusal {
    /// The claim was abandoned.
    Abandoned,
    /// The claim already has its key in the queue.
    AlreadyQueued(KeyValue),
    /// Another claim has our key.
    KeyInUse,
    /// Our key does not exist, so `condition` was false for another reason.
    NoKey,
}

impl Predecessor {
    fn new(key: &[u8], seen_at: i64) -> Self {
        Self { key: key.to_owned(), seen_at }
    }
}

/// Deletes a key if it still has this create revision. Returns whether it did.
pub(crate) async fn delete(endpoints: &Endpoints, key: &[u8], revision: i64) -> Result<bool, Failure> {
    let delete = endpoints.txn(|| {
        let ours = Compare::create_revision(key, CompareOp::Equal, revision);
        Txn::new().when([ours]).and_then([TxnOp::delete(key, None)])
    });
    Ok(delete.await?.succeeded())
}

/// The answer to a read within a transaction.
pub(crate) fn read_answer(response: TxnOpResponse) -> Option<GetResponse> {
    match response {
        TxnOpResponse::Get(answer) => Some(answer),
        TxnOpResponse::Put(_) | TxnOpResponse::Delete(_) | TxnOpResponse::Txn(_) => None,
    }
}

/// The store's revision at the time of the answer. For a transaction that wrote, this is the revision of its writes.
pub(crate) fn revision(answer: &TxnResponse) -> Result<i64, Failure> {
    answer.header().map(ResponseHeader::revision).ok_or(Failure::UnexpectedAnswer("no header"))
}

/// Options to read the newest `count` keys of a queue, without their values.
fn newest(count: i64) -> GetOptions {
    let options = GetOptions::new().with_prefix().with_keys_only().with_limit(count);
    options.with_sort(SortTarget::Create, SortOrder::Descend)
}
