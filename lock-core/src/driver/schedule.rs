//! The held leases, in the order in which the keeper has to handle them.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use super::HeldLease;
use super::held_lease::Tracked;
use crate::Moment;

/// The maximum number of leases that are renewed together, and that the keeper handles in one step. So a step is
/// short, and the other tasks of the runtime go on.
pub(super) const BATCH: usize = 256;

/// With at least this many leases, a new lease is first renewed at a random time, which spreads the load.
const SPREAD_THRESHOLD: usize = 1_000;

/// For how many leases an empty bucket may keep its memory.
const SPARE_CAPACITY: usize = 4;

/// Contains a lease from its grant until it is released or its loss is handled. A lease stays while a renewal is in
/// flight.
///
/// Leases that are due at the same time share a bucket. After their renewal they are usually due together again, so
/// only the time of the bucket changes. With 100,000 leases, most of the work of a renewal would otherwise be to
/// reinsert the lease.
#[derive(Default)]
pub(super) struct Schedule {
    /// A lease knows the number of its bucket: the index plus one. Buckets without leases are used again.
    buckets: Vec<Bucket>,
    unused: Vec<NonZeroU32>,
    order: BTreeMap<Place, NonZeroU32>,
    /// The `count` of the latest `Place`.
    places: u64,
    len: usize,
}

struct Bucket {
    place: Place,
    leases: Vec<Arc<HeldLease>>,
}

/// Where a bucket is in the order. If several buckets are due at the same time, only the last of them gets new leases.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    due: Moment,
    /// Distinguishes buckets with the same due time: a later bucket has a higher count.
    count: u64,
}

impl Schedule {
    /// Adds a lease. Returns when the keeper has to handle it.
    pub(super) fn insert(&mut self, held: &Arc<HeldLease>, now: Moment) -> Option<Moment> {
        let due = held.begin_tracking(now, self.len >= SPREAD_THRESHOLD)?;
        self.put(Arc::clone(held), due);
        Some(due)
    }

    /// Reinserts leases after their state has changed, and removes those that have ended. Returns the earliest due time
    /// that has changed.
    pub(super) fn update(&mut self, leases: &[Arc<HeldLease>], now: Moment) -> Option<Moment> {
        if let Some((number, due)) = self.common_place(leases, now) {
            let place = self.bucket(number).place;
            if place.due == due {
                return None;
            }
            self.order.remove(&place);
            self.place(number, due);
            return Some(due);
        }
        // In reverse, because `update_one` searches a bucket from its end.
        leases.iter().rev().filter_map(|held| self.update_one(held, now)).min()
    }

    /// When the first lease is due.
    pub(super) fn next_due(&self) -> Option<Moment> {
        self.order.first_key_value().map(|(place, _)| place.due).filter(|due| *due != Moment::NEVER)
    }

    /// The first buckets that are due by `now`, with at most [`BATCH`] leases. They stay due until they are updated, so
    /// a keeper that panics forgets none.
    pub(super) fn due(&self, now: Moment) -> impl Iterator<Item = &Arc<HeldLease>> {
        let due = self.order.range(..=Place { due: now, count: u64::MAX });
        let mut count = 0;
        due.map(|(_, number)| &self.buckets[index(*number)].leases)
            .take_while(move |leases| {
                count += leases.len();
                count <= BATCH
            })
            .flatten()
    }

    pub(super) fn all(&self) -> Vec<Arc<HeldLease>> {
        self.buckets.iter().flat_map(|bucket| &bucket.leases).map(Arc::clone).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// If these leases are a whole bucket, and are due together again, returns the bucket and the time.
    fn common_place(&self, leases: &[Arc<HeldLease>], now: Moment) -> Option<(NonZeroU32, Moment)> {
        let first = leases.first()?.tracked(now)?;
        let number = first.bucket;
        let due = first.due?;
        let is_whole = self.buckets[index(number)].leases.len() == leases.len();
        (is_whole && leases.iter().all(|held| held.tracked(now) == Some(first))).then_some((number, due))
    }

    fn update_one(&mut self, held: &HeldLease, now: Moment) -> Option<Moment> {
        let Tracked { bucket: number, due } = held.tracked(now)?;
        let bucket = &mut self.buckets[index(number)];
        if due == Some(bucket.place.due) {
            return None;
        }
        let position = bucket.leases.iter().rposition(|lease| std::ptr::eq(&**lease, held))?;
        let taken = bucket.leases.swap_remove(position);
        self.len -= 1;
        if bucket.leases.is_empty() {
            // Some buckets keep room for a few leases, so that a loop that uses one lock needs no allocation. Not all
            // do, because after an outage each lease has a bucket of its own.
            bucket.leases.shrink_to(if self.unused.len() < BATCH { SPARE_CAPACITY } else { 0 });
            self.order.remove(&bucket.place);
            self.unused.push(number);
        }
        match due {
            Some(due) => self.put(taken, due),
            None => taken.track_in(None),
        }
        due
    }

    fn put(&mut self, held: Arc<HeldLease>, due: Moment) {
        let last = self.order.range(..=Place { due, count: u64::MAX }).next_back();
        let last = last.filter(|(place, _)| place.due == due).map(|(_, number)| *number);
        let with_room = last.filter(|number| self.buckets[index(*number)].leases.len() < BATCH);
        let number = with_room.unwrap_or_else(|| self.open(due));
        held.track_in(Some(number));
        self.bucket(number).leases.push(held);
        self.len += 1;
    }

    /// Returns a bucket without leases that is due at `due`.
    fn open(&mut self, due: Moment) -> NonZeroU32 {
        let number = self.unused.pop().unwrap_or_else(|| {
            self.buckets.push(Bucket { place: Place { due, count: 0 }, leases: Vec::new() });
            let number = u32::try_from(self.buckets.len()).ok().and_then(NonZeroU32::new);
            number.expect("each bucket has a lease, and 2^32 leases do not fit into the memory")
        });
        self.place(number, due);
        number
    }

    fn place(&mut self, number: NonZeroU32, due: Moment) {
        self.places += 1;
        let place = Place { due, count: self.places };
        self.bucket(number).place = place;
        self.order.insert(place, number);
    }

    fn bucket(&mut self, number: NonZeroU32) -> &mut Bucket {
        &mut self.buckets[index(number)]
    }
}

/// The index of the bucket with this number.
fn index(number: NonZeroU32) -> usize {
    number.get() as usize - 1
}
