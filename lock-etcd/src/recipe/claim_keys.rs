//! Chooses the key that each claim of this client uses in a queue.
//!
//! etcd keeps a deleted key in its index until the next compaction, and every read of a queue has to skip it. With a
//! new key for each claim, each past holder would slow down an acquire. So a client has one common key per queue and
//! uses it for one claim after another. Only a claim that finds the common key in use gets a separate key.
//!
//! A client often has several readers or permits at a time. So they have numbered keys, which are used again too.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lock_core::Mode;
use lock_core::backend::ClaimId;

use crate::keys;

/// The keys in use: by claims that hold or wait, and by claims that may still have a request in flight.
#[derive(Debug, Default)]
pub(crate) struct ClaimKeys {
    in_use: Mutex<KeysInUse>,
}

#[derive(Debug, Default)]
struct KeysInUse {
    /// The writer that uses the client's common key, by queue.
    common: HashMap<String, ClaimId>,
    /// The keys of readers and permits, by [stem](keys::stem).
    numbered: HashMap<String, Numbers>,
    /// The claims that have a separate key.
    separate: HashSet<ClaimId>,
    /// The claims with a request that may have been applied, or may still be.
    uncertain: HashSet<ClaimId>,
}

/// Together, `taken` and `free` have all numbers from 0 to the greatest that was used.
#[derive(Debug, Default)]
struct Numbers {
    taken: HashMap<ClaimId, u16>,
    free: BTreeSet<u16>,
}

/// A claim's key. Dropping it frees the key for other claims, unless the key was [kept](ClaimKey::keep).
#[derive(Debug)]
pub(crate) struct ClaimKey {
    keys: Arc<ClaimKeys>,
    stem: String,
    claim: ClaimId,
    kind: KeyKind,
    has_switched: AtomicBool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyKind {
    /// The key that the client uses for one claim after another.
    Common,
    /// A further key for readers or permits, which is used again too. The numbers begin at 1.
    Numbered(u16),
    /// A key that only this claim uses.
    Separate,
}

impl ClaimKeys {
    /// Returns the key of this claim in `queue`: always the same one, until it is freed.
    pub(crate) fn choose(self: &Arc<Self>, queue: &str, mode: Mode, claim: ClaimId) -> ClaimKey {
        let stem = keys::stem(queue, mode).into_owned();
        let mut in_use = self.in_use();
        let kind = if in_use.separate.contains(&claim) {
            KeyKind::Separate
        } else if mode.is_exclusive() {
            let user = *in_use.common.entry(stem.clone()).or_insert(claim);
            if user == claim { KeyKind::Common } else { KeyKind::Separate }
        } else {
            in_use.numbered.entry(stem.clone()).or_default().take(claim).map_or(KeyKind::Separate, KeyKind::of_number)
        };
        if kind == KeyKind::Separate {
            in_use.separate.insert(claim);
        }
        drop(in_use);
        ClaimKey { keys: Arc::clone(self), stem, claim, kind, has_switched: AtomicBool::new(false) }
    }

    /// Frees the key of a claim that has ended and has no request in flight.
    pub(crate) fn free(&self, stem: &str, claim: ClaimId) {
        let mut in_use = self.in_use();
        if in_use.common.get(stem) == Some(&claim) {
            in_use.common.remove(stem);
        } else if let Some(numbers) = in_use.numbered.get_mut(stem) {
            numbers.free.extend(numbers.taken.remove(&claim));
            if numbers.taken.is_empty() {
                in_use.numbered.remove(stem);
            }
        }
        in_use.separate.remove(&claim);
        in_use.uncertain.remove(&claim);
    }

    fn in_use(&self) -> MutexGuard<'_, KeysInUse> {
        self.in_use.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Numbers {
    /// Returns the claim's number, or gives it the smallest free one, if there is any.
    fn take(&mut self, claim: ClaimId) -> Option<u16> {
        if let Some(number) = self.taken.get(&claim) {
            return Some(*number);
        }
        let number = self.free.pop_first().or_else(|| u16::try_from(self.taken.len()).ok())?;
        self.taken.insert(claim, number);
        Some(number)
    }
}

impl KeyKind {
    /// The key of the reader or permit with this number. The first one has the common key of its stem.
    const fn of_number(number: u16) -> Self {
        if number == 0 { Self::Common } else { Self::Numbered(number) }
    }
}

impl ClaimKey {
    /// The key in the store, for the client `instance`.
    pub(crate) fn name(&self, instance: &str) -> String {
        match self.kind {
            KeyKind::Common => keys::common_key(&self.stem, instance),
            KeyKind::Numbered(number) => keys::numbered_key(&self.stem, instance, number),
            KeyKind::Separate => keys::separate_key(&self.stem, instance, self.claim),
        }
    }

    /// Keeps the key for this claim until the claim is released or abandoned, because a request may have been applied.
    pub(crate) fn keep(&self) {
        self.keys.in_use().uncertain.insert(self.claim);
    }

    /// Frees the key for other claims.
    pub(crate) fn free(&self) {
        self.keys.free(&self.stem, self.claim);
    }

    /// Gives the claim a separate key, because the store still has the common key of an old claim.
    pub(crate) fn switch_to_separate_key(&self) {
        self.free();
        self.keys.in_use().separate.insert(self.claim);
        self.has_switched.store(true, Ordering::Relaxed);
    }
}

impl Drop for ClaimKey {
    fn drop(&mut self) {
        let is_uncertain = self.keys.in_use().uncertain.contains(&self.claim);
        if !is_uncertain && !self.has_switched.load(Ordering::Relaxed) {
            self.free();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl ClaimKey {
        fn is_common(&self) -> bool {
            self.kind == KeyKind::Common
        }
    }

    #[test]
    fn concurrent_holds_use_the_smallest_free_numbers() {
        let keys = Arc::new(ClaimKeys::default());
        let choose = |claim| keys.choose("a/", Mode::Shared, claim);
        let [first, second, third] = [(); 3].map(|()| choose(ClaimId::random()));
        assert_eq!([&first, &second, &third].map(|key| key.name("c")), ["a/~0.c", "a/~0.c-1", "a/~0.c-2"]);
        let uncertain = third.claim;
        third.keep();
        drop((second, third));
        let later = [ClaimId::random(), ClaimId::random(), uncertain].map(choose);
        assert_eq!(later.each_ref().map(|key| key.kind), [1, 3, 2].map(KeyKind::Numbered));
        keys.free("a/~0.", uncertain);
        drop((first, later));
        assert!(keys.in_use().numbered.is_empty());
    }

    #[test]
    fn sequential_claims_use_one_key() {
        let keys = Arc::new(ClaimKeys::default());
        for _ in 0..3 {
            assert!(keys.choose("a/", Mode::Exclusive, ClaimId::random()).is_common());
        }
        let in_use = keys.in_use();
        assert!(in_use.common.is_empty() && in_use.separate.is_empty());
    }

    #[test]
    fn concurrent_claims_have_separate_keys_and_keep_them() {
        let keys = Arc::new(ClaimKeys::default());
        let (first, second) = (ClaimId::random(), ClaimId::random());
        let held = keys.choose("a/", Mode::Exclusive, first);
        let other = keys.choose("a/", Mode::Exclusive, second);
        assert!(
            held.is_common() && !other.is_common() && keys.choose("b/", Mode::Exclusive, ClaimId::random()).is_common()
        );
        other.keep();
        drop((held, other));
        // A later request of the claim must find the key that the first one put, although the common key is free now.
        for _ in 0..2 {
            assert!(!keys.choose("a/", Mode::Exclusive, second).is_common());
        }
        assert!(keys.choose("a/", Mode::Exclusive, first).is_common());
    }

    #[test]
    fn an_abandon_frees_a_kept_key() {
        let keys = Arc::new(ClaimKeys::default());
        let (first, second) = (ClaimId::random(), ClaimId::random());
        keys.choose("a/", Mode::Exclusive, first).keep();
        keys.choose("a/", Mode::Exclusive, second).keep();
        keys.free("a/", first);
        keys.free("a/", second);
        let in_use = keys.in_use();
        assert!(in_use.common.is_empty() && in_use.separate.is_empty());
    }

    #[test]
    fn a_claim_that_finds_the_common_key_in_the_store_gets_a_separate_key() {
        let keys = Arc::new(ClaimKeys::default());
        let claim = ClaimId::random();
        let claim_key = keys.choose("a/", Mode::Exclusive, claim);
        claim_key.switch_to_separate_key();
        drop(claim_key);
        assert!(!keys.choose("a/", Mode::Exclusive, claim).is_common());
    }
}
