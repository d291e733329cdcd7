use std::time::Duration;

use super::clock::{Nanos, show};

/// The result of one seed.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The errors that were found, in words.
    pub faults: Vec<String>,
    /// How often the lock was held.
    pub holds: usize,
    /// How often two clients held the lock at once. Each case is also a fault.
    pub overlaps: usize,
    /// The events in order, if a trace was requested.
    pub trace: Vec<String>,
}

/// The time in which a client acts under the lock. It starts with the grant. It ends with the release, the report of a
/// loss, or the deadline, whichever comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hold {
    /// The start, by the world's time.
    pub from: Nanos,
    /// The end, by the world's time. If it is before `from`, the grant arrived after its deadline.
    pub until: Nanos,
    /// The number of the holder.
    pub holder: usize,
}

impl Report {
    /// Counts the holds of one lock, and adds a fault for each pair that overlaps and for each hold that starts after
    /// its deadline. `who` is the word for a holder, such as `client`.
    pub fn judge(&mut self, who: &str, mut holds: Vec<Hold>) {
        holds.sort_unstable();
        self.holds += holds.len();
        for (at, first) in holds.iter().enumerate() {
            let Hold { from, until, holder } = *first;
            if until < from {
                self.faults.push(format!("{who} {holder} is granted the lock at {}, after its deadline", show(from)));
            }
            for second in holds[at + 1..].iter().take_while(|second| second.from < until) {
                let during = Duration::from_nanos((until.min(second.until) - second.from).unsigned_abs());
                self.overlaps += 1;
                self.faults.push(format!(
                    "{who} {holder} has held since {} and {who} {} since {}: both for {during:?}",
                    show(from),
                    second.holder,
                    show(second.from),
                ));
            }
        }
    }
}

#[test]
fn overlapping_and_late_holds_are_faults_but_touching_ones_are_not() {
    let hold = |holder, from, until| Hold { from, until, holder };
    let mut report = Report::default();
    report.judge("actor", vec![hold(1, 10, 20), hold(0, 0, 10), hold(2, 20, 30)]);
    assert_eq!((report.holds, report.overlaps, report.faults.len()), (3, 0, 0));

    report
        .judge("actor", vec![hold(1, 40_000_000, 60_000_000), hold(0, 0, 40_000_001), hold(2, 60_000_001, 60_000_000)]);
    assert_eq!((report.holds, report.overlaps), (6, 1));
    assert_eq!(
        report.faults,
        [
            "actor 0 has held since     0.000000 ms and actor 1 since    40.000000 ms: both for 1ns",
            "actor 2 is granted the lock at    60.000001 ms, after its deadline",
        ]
    );
}
