//! The clock of a server, for stores whose leases end by the time of day.

use std::time::{SystemTime, UNIX_EPOCH};

use super::finding::Finding;

/// A clock that differs by more is not synchronised, and will be corrected one day.
pub(super) const SYNCHRONISED_MS: i64 = 1_000;

/// `ahead` is how far the server's clock is ahead of ours, in milliseconds.
pub(super) fn check(ahead: i64) -> Finding {
    if ahead.abs() < SYNCHRONISED_MS {
        let found = "same as here, within a second";
        return Finding::ok("clock", found, "a lease ends early if the server's clock jumps forward");
    }
    let direction = if ahead > 0 { "ahead of" } else { "behind" };
    let found = format!("{}s {direction} ours", ahead.abs() / 1_000);
    let meaning = "a constant offset is harmless, but leases end early if the server's clock is set forward";
    let finding = Finding::note("clock", found, meaning);
    finding.fix("synchronise both machines, with a service that slews the clock and does not step it")
}

/// The time of this machine.
pub(super) fn unix_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Level;

    #[test]
    fn a_clock_that_differs_by_a_second_is_reported() {
        for (ahead, level, found) in [
            (999, Level::Ok, "same as here, within a second"),
            (1_000, Level::Note, "1s ahead of ours"),
            (-7_200_500, Level::Note, "7200s behind ours"),
        ] {
            let finding = check(ahead);
            assert_eq!((finding.level, &*finding.found), (level, found));
        }
    }
}
