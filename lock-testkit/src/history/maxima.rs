use lock_core::Mode;

/// Keeps two entries: the one with the greatest value, and the one with the greatest value of another owner. One owner
/// may hold a lock more than once, so a check compares a hold only with those of other owners.
#[derive(Debug)]
pub(super) struct Maxima<O, T> {
    first: Option<Entry<O, T>>,
    of_others: Option<Entry<O, T>>,
}

#[derive(Clone, Copy, Debug)]
struct Entry<O, T> {
    value: u64,
    owner: Option<O>,
    item: T,
}

impl<O: Copy + PartialEq, T: Copy> Maxima<O, T> {
    pub(super) const fn new() -> Self {
        Self { first: None, of_others: None }
    }

    /// Adds an entry. An entry without an owner belongs to no other entry's owner.
    pub(super) fn add(&mut self, value: u64, owner: Option<O>, item: T) {
        let entry = Entry { value, owner, item };
        match self.first {
            Some(first) if first.value >= value => {
                let is_greater = self.of_others.is_none_or(|other| value > other.value);
                if is_greater && !is_same(first.owner, owner) {
                    self.of_others = Some(entry);
                }
            }
            before => {
                if before.is_some_and(|before| !is_same(before.owner, owner)) {
                    self.of_others = before;
                }
                self.first = Some(entry);
            }
        }
    }

    /// The greatest value among the entries of other owners, with its item.
    pub(super) fn excluding(&self, owner: Option<O>) -> Option<(u64, T)> {
        let found = [self.first, self.of_others].into_iter().flatten().find(|entry| !is_same(entry.owner, owner));
        found.map(|entry| (entry.value, entry.item))
    }
}

/// The [`Maxima`] of holders with modes. A writer is compared with all others, a reader or permit only with writers.
#[derive(Debug)]
pub(super) struct Rivals<O, T> {
    all: Maxima<O, T>,
    writers: Maxima<O, T>,
}

impl<O: Copy + PartialEq, T: Copy> Rivals<O, T> {
    pub(super) const fn new() -> Self {
        Self { all: Maxima::new(), writers: Maxima::new() }
    }

    pub(super) fn add(&mut self, value: u64, mode: Mode, owner: Option<O>, item: T) {
        self.all.add(value, owner, item);
        if mode.is_exclusive() {
            self.writers.add(value, owner, item);
        }
    }

    /// The greatest value among the rivals of such a holder, with its item.
    pub(super) fn of(&self, mode: Mode, owner: Option<O>) -> Option<(u64, T)> {
        if mode.is_exclusive() { &self.all } else { &self.writers }.excluding(owner)
    }
}

fn is_same<O: Copy + PartialEq>(owner: Option<O>, other: Option<O>) -> bool {
    owner.is_some() && owner == other
}
