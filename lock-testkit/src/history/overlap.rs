use std::collections::BTreeMap;

use lock_core::Mode;
use lock_core::backend::Predecessors;

use super::claims::{Hold, by_key, holds};
use super::event::{Event, Evidence};
use super::maxima::Maxima;

/// Holds that overlap, from the grant until the holder stopped acting.
pub(super) fn raw<'a>(events: &[&'a Event]) -> Vec<Evidence<'a>> {
    overlaps(&holds(events), |hold| hold.claim.stopped_ns())
}

/// Holds that overlap, from the grant until the holder stopped acting or its deadline passed. An affirmation extends
/// the deadline.
pub(super) fn in_lease<'a>(events: &[&'a Event]) -> Vec<Evidence<'a>> {
    overlaps(&holds(events), |hold| {
        let stopped = hold.claim.stopped_ns();
        stopped.min(hold.believed_at(stopped))
    })
}

/// Goes through the holds of each key in the order of their grants. Each hold is compared with the current readers and
/// permits, and with the earlier writer of another owner that ends last.
fn overlaps<'a>(holds: &[Hold<'a>], end_of: impl Fn(&Hold<'a>) -> u64) -> Vec<Evidence<'a>> {
    let mut found = Vec::new();
    for key in by_key(holds, |hold| &hold.granted.key) {
        let mut writers = Maxima::new();
        let mut group = Group::default();
        for (number, hold) in key.into_iter().enumerate() {
            let start = hold.granted.t_ns;
            let end = end_of(hold);
            if end <= start {
                continue;
            }
            let mode = hold.claim.mode();
            let owner = hold.claim.owner();
            group.forget_until(start);
            let writer = writers.excluding(owner).filter(|(end, _)| *end > start).map(|(_, writer)| writer);
            let before = Predecessors { writers: usize::from(writer.is_some()), others: 0 };
            let rivals = if before.admit(mode) { group.rivals_of(mode) } else { Vec::from_iter(writer) };
            if !rivals.is_empty() {
                let all = || rivals.iter().chain([&hold]);
                let grants = all().map(|hold| hold.granted);
                let mut evidence: Vec<_> = grants.chain(all().filter_map(|hold| hold.claim.stopped)).collect();
                evidence.sort_by_key(|event| event.t_ns);
                found.push(evidence);
            }
            if mode.is_exclusive() {
                writers.add(end, owner, hold);
            } else {
                group.by_rank.entry(rank(mode)).or_insert((mode, BTreeMap::new())).1.insert((end, number), hold);
            }
        }
    }
    found
}

/// The readers and permits that hold a lock.
///
/// Their grants may be answered in any order. So they are legal if there is any order in which each is admitted by
/// those before it. If there is one, the order of their [ranks](rank) is one too.
#[derive(Default)]
struct Group<'h, 'a> {
    by_rank: BTreeMap<u32, (Mode, ByEnd<'h, 'a>)>,
}

/// Holds by their ends and their numbers.
type ByEnd<'h, 'a> = BTreeMap<(u64, usize), &'h Hold<'a>>;

impl<'h, 'a> Group<'h, 'a> {
    fn forget_until(&mut self, t_ns: u64) {
        self.by_rank.retain(|_, (_, holds)| {
            while holds.first_key_value().is_some_and(|((end, _), _)| *end <= t_ns) {
                holds.pop_first();
            }
            !holds.is_empty()
        });
    }

    /// The fewest holds that together exclude a new hold with this mode; none if they admit it.
    fn rivals_of(&self, mode: Mode) -> Vec<&'h Hold<'a>> {
        let admits = |others, mode| Predecessors { writers: 0, others }.admit(mode);
        let place = if mode.is_exclusive() { u32::MAX } else { rank(mode) };
        let mut others = self.by_rank.range(..=place).map(|(_, (_, holds))| holds.len()).sum();
        let mut refused = (!admits(others, mode)).then_some(mode);
        // The new hold also precedes those with a later rank. The last hold of each rank has the most predecessors.
        for (_, (later, holds)) in self.by_rank.range(place..).filter(|(rank, _)| **rank > place) {
            others += holds.len();
            refused = refused.or_else(|| (!admits(others, *later)).then_some(*later));
        }
        let Some(refused) = refused else { return Vec::new() };
        let holds = self.by_rank.values().flat_map(|(_, holds)| holds.values().copied());
        holds.enumerate().take_while(|(others, _)| admits(*others, refused)).map(|(_, hold)| hold).collect()
    }
}

/// The smallest size is first, and readers are last.
fn rank(mode: Mode) -> u32 {
    mode.stored_size().filter(|size| *size > 0).map_or(u32::MAX, u32::from)
}
