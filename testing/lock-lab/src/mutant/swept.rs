//! Flaws that no scenario plays, and that the sweep must find by itself.

use futures_util::FutureExt;
use lock_testkit::sweep::Sweep;

use crate::mutant::Mutant;
use crate::mutant::queue::trusting;
use crate::strategy::kind::Kind;

/// Each mutant, with a part of the sweep that is enough to detect it.
pub fn all() -> impl Iterator<Item = (Mutant, Sweep)> {
    let part = |plot: &str, disturbances: &'static [&str]| {
        let mut sweep = Sweep::new();
        sweep.plot = Some(plot.to_owned());
        sweep.disturbances = disturbances;
        sweep.depth = disturbances.len();
        sweep.max_failures = 1;
        sweep.is_quiet = true;
        sweep
    };
    let aimed = |mut sweep: Sweep| {
        sweep.is_aimed = true;
        sweep
    };
    let of_a_store = |name: &str| lock_stores::mutants().find(|mutant| mutant.name == name);
    let all = [
        (Some(COUNTS_RECEIVERS), aimed(part("queue", &["event"]))),
        // The one aimed case does not show this flaw in every run.
        (Some(MESSAGE_FIRST), part("queue", &["refused"])),
        (of_a_store("mutant-lease-late-acquire"), aimed(part("extend", &["late"]))),
        (of_a_store("mutant-lease-late-release"), part("free", &["error:locked", "late"])),
    ];
    all.into_iter().filter_map(|(mutant, sweep)| Some((mutant?, sweep)))
}

const COUNTS_RECEIVERS: Mutant = Mutant {
    name: "mutant-fair-counts-receivers",
    summary: "like redis-fair, but the message is the grant, and is taken back if PUBLISH counts no receiver",
    kind: Kind::Fair,
    connect: |endpoint| {
        let is_heard = "send(channel, '0 0 0') > 0";
        let scripts = trusting().with_queue("if channel and is_closed(channel) then", "if false then");
        let next = format!("if not channel or {is_heard} then return first end\nredis.call('DEL', lock)\n");
        scripts.with_queue("return first\n", &next).backend(endpoint).boxed()
    },
    flaw: "waiters at a former master receive the message without being counted, and all of them hold the lock",
    detected_by: &[],
};

const MESSAGE_FIRST: Mutant = Mutant {
    name: "mutant-fair-message-first",
    summary: "like redis-fair, but the message is the grant, and is sent before the lock is written",
    kind: Kind::Fair,
    connect: |endpoint| {
        let write = "redis.call('SET', lock, claim .. label, 'PX', math.min(its_ttl, pickup_ttl))\n";
        let scripts = trusting().with_queue(write, "\n");
        scripts.with_queue("return first\n", &format!("{write}return first\n")).backend(endpoint).boxed()
    },
    flaw: "a script that fails after the message leaves a holder without an entry",
    detected_by: &[],
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutant_of_a_store_has_a_scenario_or_a_part_of_the_sweep() {
        for mutant in lock_stores::mutants().filter(|mutant| mutant.detected_by.is_empty()) {
            assert!(all().any(|(swept, _)| swept.name == mutant.name), "{mutant:?}");
        }
    }
}
