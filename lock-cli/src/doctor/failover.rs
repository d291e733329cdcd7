//! Which `--ttl` lets a command under `hasp run` outlast a failover. `docs/safety.md` explains the arithmetic.
//!
//! A lease that ends too soon stops its holder, so these findings are never dangers.

use std::fmt::Display;
use std::time::Duration;

use lock_core::Lease;

use super::finding::Finding;

pub(super) const CHECK: &str = "failover";

/// The default of `--grace`.
const GRACE: Duration = Duration::from_secs(10);
/// The longest pause between two attempts to renew.
const PAUSE: Duration = Duration::from_millis(1_250);
/// A ttl is rounded up to a multiple of so many seconds.
const STEP: u64 = 5;

/// The time in which a store renews no lock, because one of its servers has fallen silent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failover {
    outage: Duration,
    /// How long a request may still hang when the store is back.
    request_limit: Duration,
    default_ttl: Duration,
}

impl Failover {
    pub(super) fn new(outage: Duration, request_limit: Duration) -> Self {
        Self { outage: outage.min(Lease::MAX_TTL), request_limit, default_ttl: Lease::default().ttl() }
    }

    /// For a store that shortens the default lease.
    pub(super) fn with_default_ttl(self, default_ttl: Duration) -> Self {
        Self { default_ttl, ..self }
    }

    /// The ttl that is enough even if the outage begins just before a renewal.
    pub(super) fn ttl(self) -> Duration {
        let needed = self.outage + self.request_limit + PAUSE;
        // When the outage begins, up to a third of the ttl has passed, and 1 % is reserved for drift. That leaves
        // 197/300 for the outage and the grace. The grace is at most another third, which leaves at least 97/300.
        let ttl = ((needed + GRACE) * 300 / 197).min(needed * 300 / 97);
        Duration::from_secs(seconds(ttl).next_multiple_of(STEP))
    }

    /// The finding if the store reports its settings, which `found` describes.
    pub(super) fn finding(self, found: String) -> Finding {
        let outage = seconds(self.outage);
        let ttl = seconds(self.ttl());
        let takes = format!("replacing a silent server takes about {outage}s");
        if self.ttl() <= self.default_ttl {
            let meaning = format!("{takes}, which `hasp run` survives by default, and with --ttl {ttl}s or more");
            return Finding::ok(CHECK, found, meaning);
        }
        let meaning = format!("{takes}, so `hasp run` may lose a lock with the default ttl");
        Finding::note(CHECK, found, meaning).fix(format!("use --ttl {ttl}s"))
    }

    /// The finding if the store does not report its settings, so that they are `assumed`. This check never finds a
    /// danger, so it does not count as unchecked.
    pub(super) fn unreported(self, why: impl Display, assumed: &str) -> Finding {
        let meaning =
            format!("a lock may be lost while a silent server is replaced, which takes an unknown time ({why})");
        Finding::note(CHECK, "not told", meaning)
            .fix(format!("with {assumed}, use --ttl {}s", seconds(self.ttl().max(self.default_ttl))))
    }
}

/// Rounded up.
fn seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_nanos() > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Level;

    fn failover(outage: u64, request_limit: u64) -> Failover {
        Failover::new(Duration::from_secs(outage), Duration::from_secs(request_limit))
    }

    #[test]
    fn the_default_ttl_survives_the_outage_that_the_manual_names() {
        let levels = [failover(7, 1), failover(8, 1), failover(7, 2), failover(u64::MAX, 1)]
            .map(|failover| failover.finding(String::new()).level);
        assert_eq!(levels, [Level::Ok, Level::Note, Level::Note, Level::Note]);
    }

    #[test]
    fn the_ttl_is_the_first_step_that_leaves_enough_time() {
        let left = |ttl: Duration| (ttl * 2 / 3).saturating_sub(ttl / 100 + GRACE.min(ttl / 3));
        for outage in 0..400 {
            let (ttl, needed) = (failover(outage, 1).ttl(), Duration::from_secs(outage + 1) + PAUSE);
            assert!(left(ttl) >= needed && left(ttl.saturating_sub(Duration::from_secs(STEP))) < needed, "{outage}");
        }
    }
}
