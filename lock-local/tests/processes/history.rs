//! The leases that the processes have reported.

use std::collections::BTreeMap;
use std::fmt;

use nix::sys::time::TimeValLike;
use nix::time::ClockId;

/// What a holder knows of its grant. The times are those of [`uptime`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lease {
    pub(crate) key: u64,
    pub(crate) token: u64,
    pub(crate) asked: u64,
    pub(crate) granted: u64,
    pub(crate) deadline: u64,
    /// When the holder began to release the lock, or the greatest number.
    pub(crate) released: u64,
}

impl Lease {
    pub(crate) fn parse(line: &str) -> Self {
        let numbers: Vec<_> = line.split(' ').filter_map(|number| number.parse().ok()).collect();
        let [key, token, asked, granted, deadline, released] = numbers[..] else { panic!("`{line}` is no lease") };
        Self { key, token, asked, granted, deadline, released }
    }
}

impl fmt::Display for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, token, asked, granted, deadline, released } = self;
        write!(f, "{key} {token} {asked} {granted} {deadline} {released}")
    }
}

/// The last report of each grant, in the order of key, token and request.
#[derive(Default)]
pub(crate) struct History(BTreeMap<(u64, u64, u64), Lease>);

impl History {
    pub(crate) fn add(&mut self, lease: Lease) {
        self.0.insert((lease.key, lease.token, lease.asked), lease);
    }

    pub(crate) fn grants(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn was_granted_since(&self, key: u64, time: u64) -> bool {
        self.0.range((key, 0, 0)..(key + 1, 0, 0)).next_back().is_some_and(|(_, lease)| lease.asked > time)
    }

    /// Checks that each lease of a key begins after all those with smaller tokens have ended.
    pub(crate) fn check(&self) {
        let leases: Vec<_> = self.0.values().collect();
        for of_key in leases.chunk_by(|one, next| one.key == next.key) {
            let (mut token, mut asked, mut ended) = (0, 0, 0);
            for lease in of_key {
                assert!(lease.token > token, "{lease:?} has the token of another grant");
                assert!(lease.granted > asked, "{lease:?} came before the request of a smaller token, at {asked}");
                assert!(lease.granted >= ended, "{lease:?} overlaps a lease that ended at {ended}");
                (token, asked) = (lease.token, asked.max(lease.asked));
                ended = ended.max(lease.deadline.min(lease.released));
            }
        }
    }

    /// How many leases have passed their deadlines without a release.
    pub(crate) fn expired(&self) -> usize {
        let now = uptime();
        self.0.values().filter(|lease| lease.released.min(now) > lease.deadline).count()
    }
}

/// Nanoseconds since the boot.
pub(crate) fn uptime() -> u64 {
    ClockId::CLOCK_BOOTTIME.now().expect("Linux has this clock").num_nanoseconds().unsigned_abs()
}
