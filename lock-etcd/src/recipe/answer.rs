//! What the answers to the recipe's transactions say about a claim.

use etcd_client::{GetResponse, KeyValue, ResponseHeader, TxnOpResponse, TxnResponse};
use lock_core::backend::ClaimId;

use crate::error::Failure;
use crate::keys::{self, Range};

/// A claim's position in the queue.
#[derive(Debug)]
pub(crate) enum Position {
    /// It holds the lock, by a key with this create revision.
    Admitted { revision: i64 },
    /// It must wait for claims before it.
    Behind { revision: i64, predecessor: Predecessor },
    /// It has no key, because the lock is busy.
    NotQueued,
    /// Its key is gone: the lease has ended, or another client has deleted the key.
    Gone,
    /// It was abandoned, so it cannot enter the queue any more.
    Abandoned,
    /// An old claim of this client still has the key.
    KeyInUse,
}

impl Position {
    /// The position of our key, which has this create `revision`. `before` is the preceding key at revision `seen_at`.
    pub(super) fn after(before: Option<&KeyValue>, revision: i64, seen_at: i64) -> Self {
        match before {
            Some(before) => Self::Behind {
                revision,
                predecessor: Predecessor { awaited: Awaited::Key(before.key().to_owned()), seen_at },
            },
            None => Self::Admitted { revision },
        }
    }
}

/// What a waiter waits for, as read at the revision `seen_at`.
#[derive(Debug)]
pub(crate) struct Predecessor {
    pub(super) awaited: Awaited,
    pub(super) seen_at: i64,
}

/// The deletions without which a waiter cannot get the lock.
#[derive(Clone, Debug)]
pub(super) enum Awaited {
    /// The deletion of this key.
    Key(Vec<u8>),
    /// This number of `deletions` among the keys in `holds` whose create revision is below `before`.
    FreePermit { holds: Range, before: i64, deletions: usize },
}

/// How a wait ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WaitOutcome {
    /// The claim holds the lock, by a key with this create revision.
    Admitted(i64),
    /// `Locks` has stopped the wait, and our key is deleted.
    Stopped,
    /// Our key is gone, so the claim has left the queue.
    Gone,
}

/// Why a claim could not enter the queue.
pub(super) enum Refusal {
    /// The claim was abandoned.
    Abandoned,
    /// The claim already has its key in the queue.
    AlreadyQueued(KeyValue),
    /// Another claim has our key.
    KeyInUse,
    /// Our key does not exist, so the condition was false for another reason.
    NoKey,
}

impl Refusal {
    pub(super) fn read(answer: &TxnResponse, claim: ClaimId) -> Result<Self, Failure> {
        let reads: Vec<_> = answer.op_responses().into_iter().filter_map(read_answer).collect();
        let [tombstone, own, ..] = &reads[..] else {
            return Err(Failure::UnexpectedAnswer("a transaction without its two reads"));
        };
        if !tombstone.kvs().is_empty() {
            return Ok(Self::Abandoned);
        }
        Ok(match own.kvs().first() {
            Some(found) if keys::belongs_to(claim, found.value()) => Self::AlreadyQueued(found.clone()),
            Some(_) => Self::KeyInUse,
            None => Self::NoKey,
        })
    }
}

/// The keys of the queue, from the last read of a successful transaction.
pub(super) fn queue(answer: &TxnResponse) -> Result<GetResponse, Failure> {
    answer
        .op_responses()
        .into_iter()
        .rev()
        .find_map(read_answer)
        .ok_or(Failure::UnexpectedAnswer("no list of the queue"))
}

/// The answers to the last `count` reads of a transaction.
pub(super) fn last_reads(answer: &TxnResponse, count: usize) -> Result<Vec<GetResponse>, Failure> {
    let mut reads: Vec<_> = answer.op_responses().into_iter().filter_map(read_answer).collect();
    let first = reads.len().checked_sub(count).ok_or(Failure::UnexpectedAnswer("no list of the queue"))?;
    Ok(reads.split_off(first))
}

/// The answer to a read within a transaction.
pub(super) fn read_answer(response: TxnOpResponse) -> Option<GetResponse> {
    match response {
        TxnOpResponse::Get(answer) => Some(answer),
        TxnOpResponse::Put(_) | TxnOpResponse::Delete(_) | TxnOpResponse::Txn(_) => None,
    }
}

/// The store's revision at the time of the answer. For a transaction that wrote, this is the revision of its writes.
pub(super) fn revision(answer: &TxnResponse) -> Result<i64, Failure> {
    answer.header().map(ResponseHeader::revision).ok_or(Failure::UnexpectedAnswer("no header"))
}
