//! Steps 1 and 3 for readers and permits. Their keys are in the same queue as those of the writers, so a writer needs
//! no change: it waits until no older key is left. Renewal and release are the same for all modes.
//!
//! A claim holds the lock as soon as the older keys [admit](Predecessors::admit) it. No older key can appear later, so
//! it stays admitted. The keys of readers and permits have [their own range](Ranges), so a reader reads only the
//! writers, however large its group is.
//!
//! A claim behind writers watches the nearest writer, whose release therefore admits all readers at once. A permit that
//! waits at a full semaphore watches all holds, and checks its position only when enough older keys are deleted. So a
//! release sends an event to each client with waiting permits, but few of those permits send a request.

use etcd_client::{Compare, CompareOp, GetOptions, GetResponse, TxnOp, TxnResponse};
use lock_core::Mode;
use lock_core::backend::Predecessors;

use super::answer::{Awaited, Position, Predecessor, Refusal, last_reads, revision};
use super::{ABSENT, QueueEntry, newest};
use crate::error::Failure;
use crate::keys::{Range, Ranges};

/// How many keys a waiting permit reads beyond its semaphore's size. If more keys precede it, the permit checks its
/// position again after about this many deletions.
const LOOKAHEAD: i64 = 64;

/// The entry of a reader or a permit.
pub(super) struct SharedEntry<'a> {
    entry: &'a QueueEntry<'a>,
    ranges: Ranges,
    hold: Hold,
}

#[derive(Clone, Copy)]
enum Hold {
    Reader,
    /// A permit of a semaphore with this size.
    Permit {
        size: u16,
    },
}

/// The keys before a claim, as far as its mode depends on them.
struct OlderKeys {
    nearest_writer: Option<Vec<u8>>,
    /// The number of readers and permits. A reader does not count them, and a permit may stop counting above its size.
    others: usize,
    seen_at: i64,
}

impl<'a> SharedEntry<'a> {
    /// Returns none for a writer.
    pub(super) fn of(entry: &'a QueueEntry<'a>) -> Option<Self> {
        let hold = match entry.claim.mode.stored_size()? {
            0 => Hold::Reader,
            size => Hold::Permit { size },
        };
        Some(Self { entry, ranges: Ranges::of(entry.queue), hold })
    }

    /// Step 1: enters the queue at its end, and reads what is before our key.
    pub(super) async fn enter(&self) -> Result<Position, Failure> {
        let answer = self.entry.enter_if(&[self.entry.is_absent()], &self.read_all(), &[]).await?;
        if !answer.succeeded() {
            return self.entry.after_refusal(&answer).await;
        }
        let mut older_keys = self.older_keys(&answer, count)?;
        // The count includes our key.
        older_keys.others = older_keys.others.saturating_sub(1);
        Ok(self.position(older_keys, revision(&answer)?))
    }

    /// Step 1 of a try. It puts no key if the lock is busy, because that key would use up a permit until it is deleted,
    /// and clients that poll could keep each other out for ever.
    pub(super) async fn try_enter(&self) -> Result<Position, Failure> {
        let is_empty = |Range { start, end }: &Range| {
            Compare::create_revision(&**start, CompareOp::Equal, ABSENT).with_range(&**end)
        };
        let [below, above] = self.ranges.writers.each_ref().map(is_empty);
        // A transaction cannot compare a count. So a permit is granted here only if there is no other hold.
        let has_room = if self.is_permit() { is_empty(&self.ranges.holds) } else { self.entry.is_absent() };
        let answer = self.entry.enter_if(&[below, above, has_room], &[], &self.read_all()).await?;
        if answer.succeeded() {
            return Ok(Position::Admitted { revision: revision(&answer)? });
        }
        let older_keys = self.older_keys(&answer, count)?;
        match Refusal::read(&answer, self.entry.claim.id)? {
            Refusal::KeyInUse | Refusal::NoKey if !older_keys.admits(self.entry.claim.mode) => Ok(Position::NotQueued),
            // There is room, so enter the queue. If another claim gets in first and we must wait, the caller deletes
            // our key.
            Refusal::NoKey => self.enter().await,
            _ => self.entry.after_refusal(&answer).await,
        }
    }

    /// Step 3: checks whether our key still has this create revision, and reads what is before it.
    pub(super) async fn check(&self, revision: i64) -> Result<Position, Failure> {
        let older = |options: GetOptions| options.with_max_create_revision(revision - 1);
        // The server's count ignores the filter by revision, so this must read the keys.
        let holds = match self.hold {
            Hold::Reader => None,
            Hold::Permit { size } => {
                Some(older(GetOptions::new().with_keys_only().with_limit(i64::from(size) + LOOKAHEAD)))
            }
        };
        let reads = self.reads(&older(newest(1)), holds);
        let Some(answer) = self.entry.read_if_queued(revision, &reads).await? else { return Ok(Position::Gone) };
        Ok(self.position(self.older_keys(&answer, |holds| holds.kvs().len())?, revision))
    }

    const fn is_permit(&self) -> bool {
        matches!(self.hold, Hold::Permit { .. })
    }

    /// Reads the newest writers. For a permit, also counts all holds.
    fn read_all(&self) -> Vec<TxnOp> {
        self.reads(&newest(1), self.is_permit().then(|| GetOptions::new().with_count_only()))
    }

    /// Reads both ranges of the writers with the options `writers`, and the holds if there are options for them.
    fn reads(&self, writers: &GetOptions, holds: Option<GetOptions>) -> Vec<TxnOp> {
        let read =
            |range: &Range, options: GetOptions| TxnOp::get(&*range.start, Some(options.with_range(&*range.end)));
        let writers = self.ranges.writers.iter().map(|range| read(range, writers.clone()));
        writers.chain(holds.map(|options| read(&self.ranges.holds, options))).collect()
    }

    /// Evaluates the answers to [`reads`](Self::reads), with which the transaction ends.
    fn older_keys(&self, answer: &TxnResponse, count: fn(&GetResponse) -> usize) -> Result<OlderKeys, Failure> {
        let reads = last_reads(answer, self.ranges.writers.len() + usize::from(self.is_permit()))?;
        let (writers, holds) = reads.split_at(self.ranges.writers.len());
        let nearest = writers.iter().flat_map(GetResponse::kvs).max_by_key(|writer| writer.create_revision());
        Ok(OlderKeys {
            nearest_writer: nearest.map(|writer| writer.key().to_owned()),
            others: holds.first().map_or(0, count),
            seen_at: revision(answer)?,
        })
    }

    /// The position of our key, which has this create revision.
    fn position(&self, older_keys: OlderKeys, revision: i64) -> Position {
        if older_keys.admits(self.entry.claim.mode) {
            return Position::Admitted { revision };
        }
        let awaited = if let Some(writer) = older_keys.nearest_writer {
            Awaited::Key(writer)
        } else {
            // Holds end in any order, so no single key tells a permit that there is room.
            let size = self.entry.claim.mode.stored_size().map_or(0, usize::from);
            let deletions = older_keys.others.saturating_sub(size) + 1;
            Awaited::FreePermit { holds: self.ranges.holds.clone(), before: revision, deletions }
        };
        Position::Behind { revision, predecessor: Predecessor { awaited, seen_at: older_keys.seen_at } }
    }
}

fn count(read: &GetResponse) -> usize {
    usize::try_from(read.count()).unwrap_or(usize::MAX)
}

impl OlderKeys {
    fn admits(&self, mode: Mode) -> bool {
        Predecessors { writers: usize::from(self.nearest_writer.is_some()), others: self.others }.admit(mode)
    }
}
