//! The limits for the speed of our strategies.

use std::fmt;
use std::thread::available_parallelism;

use comfy_table::{Cell, Table};
use lock_lab::named;
use lock_workloads::peer::Peer;
use lock_workloads::round;
use lock_workloads::workload::Workload::{
    self, Contended, Handover, Herd, Leases, Sharing, SlowNetwork, Throughput, Uncontended,
};

use self::Bound::{AtLeast, AtMost, PerCore};
use self::Value::{Figure, Growth, RatioTo, RelativeTo};
use crate::comparison::data::Measurement;
use crate::table::{good, table, wrong};
use crate::workload_table::title;

/// A limit for a value of a strategy.
struct Limit {
    workload: Workload,
    at: Option<u32>,
    of: &'static str,
    value: Value,
    /// The usual result, with room for noise and for a slow CPU.
    bound: Bound,
    /// The number that the bound should have. It decides nothing.
    goal: Option<f64>,
}

/// The value that a limit is for.
#[derive(Clone, Copy)]
enum Value {
    /// The main figure of the workload, divided by that of this floor in the same round.
    RatioTo(&'static str),
    /// The main figure of the workload, divided by that of another subject, or of another value of the parameter.
    RelativeTo(&'static str, Option<u32>),
    /// Another figure.
    Figure(&'static str),
    /// This figure, divided by the same with a tenth of the parameter.
    Growth(&'static str),
}

#[derive(Clone, Copy)]
enum Bound {
    AtMost(f64),
    AtLeast(f64),
    /// At least this times the number of cores of this machine.
    PerCore(f64),
}

/// The limits, in the order of the workloads.
const LIMITS: &[Limit] = &[
    limit(Uncontended, None, "memory", Figure("p50_us"), AtMost(8.0)),
    limit(Uncontended, None, "local", RatioTo("raw-set-nx"), AtMost(2.0)),
    limit(Uncontended, None, "redis-token", RatioTo("raw-set-nx"), AtMost(1.7)),
    limit(Uncontended, None, "redis-token", RatioTo("raw-token-scripts"), AtMost(1.3)).with_goal(1.1),
    limit(Uncontended, None, "redis-token-blocking", RelativeTo("redis-token", None), AtMost(2.0)),
    limit(Uncontended, None, "redlock", RatioTo("raw-quorum"), AtMost(1.5)).with_goal(1.0),
    limit(Uncontended, None, "etcd", RatioTo("raw-etcd-txns"), AtMost(1.3)).with_goal(1.05),
    // A pair is three requests, because the claim also lists the queue. The raw pair is two.
    limit(Uncontended, None, "zookeeper", RatioTo("raw-zookeeper-nodes"), AtMost(1.5)).with_goal(1.3),
    limit(Uncontended, None, "postgres-lease", RatioTo("raw-postgres-rows"), AtMost(1.25)).with_goal(1.15),
    limit(Uncontended, None, "mysql", RatioTo("raw-mysql-rows"), AtMost(1.15)),
    limit(Uncontended, None, "kubernetes", RatioTo("raw-kubernetes-leases"), AtMost(1.2)),
    limit(Throughput, Some(1), "redis-token", Figure("peer_ratio"), AtLeast(0.7)).with_goal(0.8),
    limit(Throughput, Some(16), "redis-token", Figure("peer_ratio"), AtLeast(0.65)).with_goal(0.9),
    // A few tasks often leave their connection without a request. It then goes back to the pool, so that the program
    // need not wait for it, and the next request needs a new test.
    limit(Throughput, Some(16), "redis-token-pool", RatioTo("raw-token-scripts"), AtLeast(0.42)).with_goal(0.8),
    limit(Throughput, Some(256), "redis-token", RatioTo("raw-token-scripts"), AtLeast(1.05)),
    // Redis's one core is the bound: a pair is seven commands from Lua, and the raw pair is three. With fewer, a user
    // would need permission for MGET, or the script would overwrite the fence before it has read it.
    limit(Throughput, Some(256), "redis-token", Figure("peer_ratio"), AtLeast(0.85)).with_goal(1.1),
    limit(Throughput, Some(256), "redis-token", Figure("server_cpu_ratio"), AtMost(2.3)).with_goal(1.6),
    limit(Throughput, Some(256), "redis-token", Figure("script_us"), AtMost(1_000.0)),
    limit(Throughput, Some(256), "redis-token", Figure("longest_script_us"), AtMost(5_000.0)).with_goal(1_000.0),
    limit(Throughput, Some(256), "redis-token", RatioTo("raw-set-nx"), AtLeast(0.52)),
    limit(Throughput, Some(256), "redis-token-pool", RatioTo("raw-token-scripts"), AtLeast(0.7)).with_goal(0.9),
    limit(Throughput, Some(256), "redis-token-unfenced", RatioTo("raw-set-nx"), AtLeast(0.65)),
    limit(Throughput, Some(256), "redis-reentrant", RatioTo("raw-set-nx"), AtLeast(0.42)).with_goal(0.45),
    limit(Throughput, Some(256), "redlock", RatioTo("raw-quorum"), AtLeast(0.75)),
    limit(Throughput, Some(256), "etcd", RatioTo("raw-etcd-txns"), AtLeast(1.05)),
    limit(Throughput, Some(256), "etcd", Figure("peer_ratio"), AtLeast(1.0)).with_goal(1.1),
    limit(Throughput, Some(256), "zookeeper", RatioTo("raw-zookeeper-nodes"), AtLeast(0.7)).with_goal(0.85),
    limit(Throughput, Some(256), "zookeeper", Figure("peer_ratio"), AtLeast(1.0)),
    limit(Throughput, Some(256), "postgres-lease", RelativeTo("postgres-lease", Some(1)), AtLeast(8.0)),
    limit(Throughput, Some(256), "postgres-lease", RatioTo("raw-postgres-rows"), AtLeast(4.0)),
    limit(Throughput, Some(256), "memory", RelativeTo("memory", Some(1)), PerCore(0.4)).with_goal(0.7),
    // The cost of a pair or of a lease does not grow with their number.
    limit(Throughput, Some(4_096), "redis-token", RelativeTo("redis-token", Some(256)), AtLeast(0.75)).with_goal(0.9),
    // Two seconds, and a turn of each other client.
    limit(Contended, Some(8), "local", Figure("distant_wait_ms"), AtMost(2_500.0)),
    limit(Contended, Some(8), "redis-token", Figure("distant_wait_ms"), AtMost(2_500.0)),
    limit(Contended, Some(8), "redis-token-cluster", Figure("distant_wait_ms"), AtMost(2_500.0)),
    limit(Contended, Some(8), "redis-reentrant", Figure("distant_wait_ms"), AtMost(2_500.0)),
    limit(Contended, Some(8), "redlock", Figure("distant_wait_ms"), AtMost(2_500.0)),
    limit(Contended, Some(8), "postgres-lease", Figure("distant_wait_ms"), AtMost(2_500.0)),
    // This figure is noisy, so the limit only catches a lock that stays with a few of these clients.
    limit(Contended, Some(8), "redis-token", Figure("fairness"), AtLeast(0.3)),
    // A release of the token lock wakes every waiter, and each tries once. The fair lock wakes only the next one.
    limit(Contended, Some(64), "redis-token", Figure("reads_per_op"), AtMost(68.0)).with_goal(8.0),
    limit(Contended, Some(64), "redis-token", RelativeTo("redis-fair", Some(64)), AtLeast(0.1)).with_goal(0.6),
    limit(Contended, Some(64), "redis-fair", Figure("reads_per_op"), AtMost(5.0)),
    // Not relative to a PING, because it depends on the machine how long each wake-up of a hand-over takes.
    limit(Handover, None, "redis-token", RatioTo("raw-pubsub"), AtMost(1.3)).with_goal(1.2),
    limit(Handover, None, "redis-reentrant", RatioTo("raw-pubsub"), AtMost(1.3)),
    limit(Handover, None, "redis-fair", RatioTo("raw-pubsub"), AtMost(1.7)),
    limit(Handover, None, "redlock", RatioTo("raw-quorum-ping"), AtMost(3.5)),
    limit(Handover, None, "etcd", RatioTo("raw-etcd-txn"), AtMost(3.0)),
    limit(Handover, None, "zookeeper", RelativeTo("zookeeper-client", None), AtMost(1.35)).with_goal(1.1),
    // The release and the next grant each wait for the disk, but the floor's NOTIFY does not.
    limit(Handover, None, "postgres-lease", RatioTo("raw-postgres-notify"), AtMost(6.0)).with_goal(2.0),
    // A tenth of the time between two polls of client-go.
    limit(Handover, None, "kubernetes", Figure("p50_us"), AtMost(200_000.0)),
    limit(Herd, None, "redis-token", Figure("reads_per_op"), AtMost(14.0)),
    limit(Herd, None, "redis-fair", Figure("reads_per_op"), AtMost(4.0)),
    limit(Herd, None, "postgres-lease", Figure("reads_per_op"), AtMost(4.5)).with_goal(4.0),
    // Ten times the leases cost at most twelve times the time and the memory. `bytes` is for each lease.
    limit(Leases, Some(100_000), "lock-core", Growth("cpu_percent"), AtMost(12.0)),
    limit(Leases, Some(100_000), "lock-core", Growth("bytes"), AtMost(1.2)),
    limit(Leases, Some(100_000), "redis-token", Growth("cpu_percent"), AtMost(12.0)),
    limit(Leases, Some(100_000), "redis-token", Growth("bytes"), AtMost(1.2)),
    limit(Leases, Some(100_000), "etcd", Growth("cpu_percent"), AtMost(12.0)),
    limit(Leases, Some(100_000), "etcd", Growth("bytes"), AtMost(1.2)),
    limit(Leases, Some(10_000), "zookeeper", Growth("cpu_percent"), AtMost(12.0)),
    limit(Leases, Some(10_000), "zookeeper", Growth("bytes"), AtMost(1.2)),
    limit(Leases, Some(100_000), "postgres-lease", Growth("cpu_percent"), AtMost(12.0)),
    limit(Leases, Some(100_000), "postgres-lease", Growth("bytes"), AtMost(1.2)),
    limit(Leases, Some(100_000), "lock-core", Figure("cpu_percent"), AtMost(5.0)).with_goal(3.0),
    limit(Leases, Some(100_000), "lock-core", Figure("late_ms"), AtMost(20.0)).with_goal(10.0),
    limit(Leases, Some(100_000), "lock-core", Figure("bytes"), AtMost(650.0)),
    limit(Leases, Some(100_000), "lock-core", Figure("allocations"), AtMost(6.0)),
    limit(Leases, Some(100_000), "redis-token", Figure("cpu_percent"), AtMost(27.0)),
    limit(Leases, Some(100_000), "redis-token", Figure("reads_per_op"), AtMost(0.02)),
    limit(Leases, Some(10_000), "redis-token", Figure("shutdown_ms"), AtMost(2_000.0)),
    limit(Leases, Some(10_000), "mysql", Figure("lost"), AtMost(0.0)),
    limit(Leases, Some(10_000), "mysql", Figure("bytes"), AtMost(2_000.0)),
    limit(Leases, Some(1_000), "kubernetes", Figure("lost"), AtMost(0.0)),
    // One for the acquire, and one for the release. With less delay, a slow disk would count as a round trip.
    limit(SlowNetwork, Some(100), "mysql", Figure("round_trips"), AtMost(2.0)),
    limit(Sharing, None, "memory", Figure("permit_ratio"), AtMost(1.3)),
    limit(Sharing, None, "memory", Figure("shared_ratio"), AtMost(1.3)),
    limit(Sharing, None, "memory", Figure("admit_ratio"), AtMost(15.0)),
    limit(Sharing, None, "redis-token", Figure("permit_ratio"), AtMost(1.5)).with_goal(1.3),
    limit(Sharing, None, "redis-fair", Figure("permit_ratio"), AtMost(1.5)).with_goal(1.3),
    limit(Sharing, None, "redis-fair", Figure("shared_ratio"), AtMost(1.5)).with_goal(1.3),
    limit(Sharing, None, "redis-fair", Figure("admit_ratio"), AtMost(15.0)),
    limit(Sharing, None, "etcd", Figure("permit_ratio"), AtMost(1.3)),
    limit(Sharing, None, "etcd", Figure("shared_ratio"), AtMost(1.3)),
    limit(Sharing, None, "etcd", Figure("admit_ratio"), AtMost(15.0)),
    limit(Sharing, None, "zookeeper", Figure("permit_ratio"), AtMost(1.3)),
    limit(Sharing, None, "zookeeper", Figure("shared_ratio"), AtMost(1.3)),
    limit(Sharing, None, "zookeeper", Figure("admit_ratio"), AtMost(15.0)),
    limit(Sharing, None, "postgres-lease", Figure("permit_ratio"), AtMost(2.0)),
    limit(Sharing, None, "postgres-lease", Figure("shared_ratio"), AtMost(2.0)),
    limit(Sharing, None, "postgres-lease", Figure("admit_ratio"), AtMost(15.0)),
];

const fn limit(workload: Workload, at: Option<u32>, of: &'static str, value: Value, bound: Bound) -> Limit {
    Limit { workload, at, of, value, bound, goal: None }
}

/// The limits whose values were measured.
pub(crate) struct Checked(Vec<CheckedLimit>);

struct CheckedLimit {
    limit: &'static Limit,
    measured: f64,
    /// The values of the repeats, if the first one was out of bounds.
    repeated: Vec<f64>,
}

/// A part of the benchmark that has to be repeated, because a limit was missed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) workload: Workload,
    pub(crate) at: Option<u32>,
    /// The names of the strategies and peers.
    pub(crate) subjects: Vec<&'static str>,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.workload.name_with(self.at), self.subjects.join(", "))
    }
}

impl Checked {
    /// Compares the measurements with the limits.
    pub(crate) fn new(measurements: &[Measurement]) -> Self {
        let check = |limit: &'static Limit| {
            Some(CheckedLimit { limit, measured: limit.value(measurements)?, repeated: Vec::new() })
        };
        Self(LIMITS.iter().filter_map(check).collect())
    }

    /// Whether all of them are met.
    pub(crate) fn all_met(&self) -> bool {
        self.0.iter().all(CheckedLimit::is_met)
    }

    /// What to measure again. A limit is missed only if two of three repeats are out of bounds as well.
    pub(crate) fn to_repeat(&self) -> Vec<Part> {
        let mut parts: Vec<Part> = Vec::new();
        for limit in self.0.iter().filter(|checked| checked.is_undecided()).map(|checked| checked.limit) {
            for (at, subject) in limit.subjects() {
                let same = |part: &&mut Part| (part.workload, part.at) == (limit.workload, at);
                match parts.iter_mut().find(same) {
                    None => parts.push(Part { workload: limit.workload, at, subjects: vec![subject] }),
                    Some(part) if !part.subjects.contains(&subject) => part.subjects.push(subject),
                    Some(_) => {}
                }
            }
        }
        parts
    }

    /// Adds the measurements of a repeat.
    pub(crate) fn repeat(&mut self, measurements: &[Measurement]) {
        for checked in self.0.iter_mut().filter(|checked| checked.is_undecided()) {
            checked.repeated.extend(checked.limit.value(measurements));
        }
    }

    /// A row for each limit; none if nothing was measured that has a limit.
    pub(crate) fn table(&self) -> Option<Table> {
        let mut table = table(["workload", "lock", "value", "limit", "goal", "measured", "verdict"]);
        for checked in &self.0 {
            let CheckedLimit { limit, measured, repeated } = checked;
            let figures = limit.workload.info().figures;
            let title_of = |name| figures.iter().find(|figure| figure.name == name).map_or_default(title);
            let value = match limit.value {
                RatioTo(floor) => format!("relative to {floor}"),
                RelativeTo(other, None) => format!("relative to {other}"),
                RelativeTo(other, Some(at)) => format!("relative to {other}, {at}"),
                Figure(name) => title_of(name),
                Growth(name) => format!("{}, relative to a tenth", title_of(name)),
            };
            let repeats: String = repeated.iter().map(|value| format!(", {}", round(*value))).collect();
            let measured = format!("{}{repeats}", round(*measured));
            let verdict = if checked.is_met() { good("met") } else { wrong("MISSED") };
            let name = limit.workload.name_with(limit.at);
            table.add_row(
                [name, limit.of.to_owned(), value, limit.bound.to_string(), checked.goal(), measured]
                    .map(Cell::new)
                    .into_iter()
                    .chain([verdict]),
            );
        }
        (!self.0.is_empty()).then_some(table)
    }
}

impl CheckedLimit {
    /// How many repeats decide.
    const MAJORITY: usize = 2;

    fn is_met(&self) -> bool {
        self.limit.bound.contains(self.measured) || self.repeats_within() >= Self::MAJORITY
    }

    /// The goal, and whether the first measurement has reached it.
    fn goal(&self) -> String {
        match self.limit.goal.map(|goal| self.limit.bound.with(goal)) {
            None => "-".to_owned(),
            Some(goal) if goal.contains(self.measured) => goal.to_string(),
            Some(goal) => format!("{goal} (not reached)"),
        }
    }

    fn is_undecided(&self) -> bool {
        !self.is_met() && self.repeated.len() - self.repeats_within() < Self::MAJORITY
    }

    fn repeats_within(&self) -> usize {
        self.repeated.iter().filter(|value| self.limit.bound.contains(**value)).count()
    }
}

impl Limit {
    const fn with_goal(self, goal: f64) -> Self {
        Self { goal: Some(goal), ..self }
    }

    fn value(&self, measurements: &[Measurement]) -> Option<f64> {
        let (workload, main) = (self.workload.name(), self.workload.info().main);
        let find = |subject: &str, at: Option<u32>| {
            let same = |one: &&Measurement| one.workload == workload && one.at == at && one.subject == subject;
            measurements.iter().find(same)
        };
        let of = find(self.of, self.at)?;
        Some(match self.value {
            RatioTo(floor) => of.ratios.iter().find(|ratio| ratio.to == floor)?.spread.median,
            RelativeTo(other, at) => of.figures.get(&main)?.median / find(other, at)?.figures.get(&main)?.median,
            Figure(name) => of.figures.get(name)?.median,
            Growth(name) => {
                of.figures.get(name)?.median / find(self.of, Some(self.at? / 10))?.figures.get(name)?.median
            }
        })
    }

    /// The strategies and peers that its value needs, each with its parameter. Their floors are always measured, too.
    fn subjects(&self) -> impl Iterator<Item = (Option<u32>, &'static str)> {
        let other = match self.value {
            RelativeTo(other, at) => Some((at, other)),
            Figure("peer_ratio") => {
                let store = named::all(&[self.of.to_owned()]).ok().and_then(|all| Some(all.first()?.kind().store()));
                Peer::ALL.into_iter().find(|peer| Some(peer.store()) == store).map(|peer| (self.at, peer.name()))
            }
            Growth(_) => Some((self.at.map(|at| at / 10), self.of)),
            RatioTo(_) | Figure(_) => None,
        };
        [(self.at, self.of)].into_iter().chain(other)
    }
}

impl Bound {
    const fn with(self, number: f64) -> Self {
        match self {
            AtMost(_) => AtMost(number),
            AtLeast(_) => AtLeast(number),
            PerCore(_) => PerCore(number),
        }
    }

    fn contains(self, value: f64) -> bool {
        match self {
            AtMost(most) => value <= most,
            AtLeast(least) => value >= least,
            PerCore(least) => value >= least * cores(),
        }
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AtMost(most) => write!(f, "at most {most}"),
            AtLeast(least) => write!(f, "at least {least}"),
            PerCore(least) => write!(f, "at least {}", round(least * cores())),
        }
    }
}

fn cores() -> f64 {
    available_parallelism().map_or(1, usize::from) as f64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::comparison::data::{Ratio, Spread};

    fn measured(workload: Workload, at: Option<u32>, figure: (&str, f64), ratio: (&str, f64)) -> Measurement {
        let spread = |median| Spread { lowest: 0.0, median, highest: 1e6 };
        Measurement {
            workload: workload.name(),
            subject: "redis-token".to_owned(),
            at,
            figures: BTreeMap::from([(figure.0.to_owned(), spread(figure.1))]),
            ratios: vec![Ratio { to: ratio.0.to_owned(), spread: spread(ratio.1) }],
        }
    }

    fn handover(ratio: f64) -> Measurement {
        measured(Handover, None, ("p50_us", 1e6), ("raw-pubsub", ratio))
    }

    #[test]
    fn the_medians_of_ratios_and_figures_are_compared_with_their_limits() {
        let herd = |reads| measured(Herd, None, ("reads_per_op", reads), ("raw-set-nx", 1e6));
        let tasks = |at, pairs| measured(Throughput, Some(at), ("ops_per_s", pairs), ("raw-quorum", 1e6));
        for (ratio, reads, pairs, all_met) in
            [(1.2, 14.0, 800.0, true), (1.4, 14.0, 800.0, false), (1.2, 14.1, 800.0, false), (1.2, 14.0, 749.0, false)]
        {
            let checked = Checked::new(&[handover(ratio), herd(reads), tasks(256, 1e3), tasks(4_096, pairs)]);
            let table = checked.table().unwrap();
            assert_eq!((table.row_count(), checked.all_met()), (3, all_met), "{table}");
        }
        assert!(Checked::new(&[]).table().is_none(), "a value that was not measured has no row");
    }

    #[test]
    fn a_limit_is_missed_only_if_two_of_three_repeats_are_out_of_bounds() {
        for (repeats, all_met) in
            [(&[1.1, 1.1][..], true), (&[1.4, 1.1, 1.1], true), (&[1.4, 1.4], false), (&[1.1, 1.4, 1.4], false)]
        {
            let mut checked = Checked::new(&[handover(1.4)]);
            for ratio in repeats {
                let part = Part { workload: Handover, at: None, subjects: vec!["redis-token"] };
                assert_eq!(checked.to_repeat(), [part], "{repeats:?}");
                checked.repeat(&[handover(*ratio)]);
            }
            assert_eq!((checked.to_repeat(), checked.all_met()), (vec![], all_met), "{repeats:?}");
        }
        assert_eq!(Checked::new(&[handover(1.2)]).to_repeat(), []);
    }

    #[test]
    fn a_goal_is_printed_and_fails_no_check() {
        for (ratio, is_reached) in [(1.2, true), (1.25, false)] {
            let checked = Checked::new(&[handover(ratio)]);
            let table = checked.table().unwrap().to_string();
            assert!(checked.all_met() && table.contains("at most 1.2 "), "{table}");
            assert_eq!(table.contains("not reached"), !is_reached, "{table}");
        }
    }

    #[test]
    fn a_missed_growth_or_peer_ratio_repeats_the_smaller_size_or_the_peer_of_its_store() {
        let etcd = |workload, at, figure| Measurement {
            subject: "etcd".to_owned(),
            ..measured(workload, Some(at), figure, ("none", 1.0))
        };
        let leases =
            |percent| [etcd(Leases, 10_000, ("cpu_percent", 2.0)), etcd(Leases, 100_000, ("cpu_percent", percent))];
        let part = |at| Part { workload: Leases, at: Some(at), subjects: vec!["etcd"] };
        assert_eq!(Checked::new(&leases(24.0)).to_repeat(), []);
        assert_eq!(Checked::new(&leases(25.0)).to_repeat(), [part(100_000), part(10_000)]);
        let behind = Checked::new(&[etcd(Throughput, 256, ("peer_ratio", 0.5))]);
        assert_eq!(
            behind.to_repeat(),
            [Part { workload: Throughput, at: Some(256), subjects: vec!["etcd", "etcd-client"] }]
        );
    }

    #[test]
    fn a_repeat_has_only_what_the_missed_limits_need() {
        let tasks = |at, pairs, ratio| measured(Throughput, Some(at), ("ops_per_s", pairs), ("raw-set-nx", ratio));
        let slow = Checked::new(&[tasks(256, 1e3, 0.5), tasks(4_096, 100.0, 1.0)]);
        let part = |at| Part { workload: Throughput, at: Some(at), subjects: vec!["redis-token"] };
        assert_eq!(slow.to_repeat(), [part(256), part(4_096)]);
        let memory = Checked::new(&[Measurement {
            subject: "memory".to_owned(),
            ..measured(Uncontended, None, ("p50_us", 9.0), ("raw-set-nx", 0.1))
        }]);
        assert_eq!(memory.to_repeat(), [Part { workload: Uncontended, at: None, subjects: vec!["memory"] }]);
    }
}
