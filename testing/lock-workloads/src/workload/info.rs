//! The texts of the workloads in reports.

use super::Workload;
use crate::data::{FigureInfo, WorkloadInfo};

/// A name, what it is, and its unit.
type Figure = (&'static str, &'static str, &'static str);

const OPS: Figure = ("ops", "the number of operations in each round", "");
const P50: Figure = ("p50_us", "the median: half of the operations took at most this long", "us");
const P95: Figure = ("p95_us", "95 % took at most this long", "us");
const P99: Figure = ("p99_us", "99 % took at most this long", "us");
const OPS_PER_S: Figure = ("ops_per_s", "the number of operations per second", "1/s");
const READS: Figure = (
    "reads_per_op",
    "what the store received for each operation: reads from its sockets (Redis), messages or packets",
    "",
);
const PAIRS: &[Figure] = &[P50, P95, P99, OPS_PER_S, READS, OPS];
const PER_GRANT: Figure = ("per_grant_us", "the time from one grant to the next", "us");
const FAIRNESS: Figure =
    ("fairness", "Jain's index of the grants of each task: 1 if all got the same number, near 0 if one got all", "");
const SERVED: Figure = ("served", "how many tasks got the lock at least once", "");
const MOST: Figure = ("most", "the most grants of one task", "");
const LONGEST_WAIT: Figure = ("longest_wait_ms", "the longest time that a task waited", "ms");
const LOST_UPDATES: Figure =
    ("lost_updates", "the increments that are missing from the counter that the lock guards", "");
const ANOMALIES: Figure = ("anomalies", "the anomalies in the history of the lock, such as two holders at once", "");

pub(super) struct Texts {
    title: &'static str,
    method: &'static str,
    pub(super) parameter: Option<&'static str>,
    /// The first one is the main figure.
    figures: &'static [Figure],
}

impl Texts {
    pub(super) fn into_info(self, name: String) -> WorkloadInfo {
        let Self { title, method, parameter, figures } = self;
        let info = |(name, what, unit): &Figure| FigureInfo {
            name: (*name).to_owned(),
            what: (*what).to_owned(),
            unit: (*unit).to_owned(),
        };
        WorkloadInfo {
            name,
            title: title.to_owned(),
            method: method.to_owned(),
            parameter: parameter.map(ToOwned::to_owned),
            main: figures[0].0.to_owned(),
            more_is_better: figures[0].0 == OPS_PER_S.0,
            figures: figures.iter().map(info).collect(),
        }
    }

    pub(super) const fn of(workload: Workload) -> Self {
        match workload {
            Workload::Uncontended => Self {
                title: "One task, one lock",
                method: "One task acquires and releases a lock that no other client wants. The floor is the same pair \
                         of raw commands: SET NX PX, and a script that compares and deletes; on five Redis servers \
                         until a majority has answered; two transactions on etcd; a node that is created and deleted \
                         on ZooKeeper; the two statements of postgres-lease on PostgreSQL; a Lease that is read, \
                         created and deleted on Kubernetes.",
                parameter: None,
                figures: PAIRS,
            },
            Workload::Throughput => Self {
                title: "Many tasks, a lock each",
                method: "The tasks of one client acquire and release in a loop, each with its own lock. The floor is \
                         the same number of tasks with raw commands on one connection, or on PostgreSQL on four.",
                parameter: Some("tasks"),
                figures: &[
                    OPS_PER_S,
                    ("peer_ratio", "the pairs per second, divided by those of the other library on this store", ""),
                    P50,
                    P99,
                    READS,
                    P95,
                    OPS,
                    ("server_cpu_us", "the processor time of a private Redis for each pair", "us"),
                    ("server_cpu_ratio", "that time, divided by the one for the raw commands", ""),
                    ("script_us", "the median time of a script in that Redis", "us"),
                    ("longest_script_us", "the longest script, with the time that Redis waited for a core", "us"),
                ],
            },
            Workload::Contended => Self {
                title: "Many clients, one lock",
                method: "Each client acquires the lock, increments a counter that the lock guards, and releases it, in \
                         a loop. The latencies are those of the waits. The floor is a single client with raw \
                         commands, which never waits. Afterwards up to 8 clients hold the lock for 30 ms at a time, \
                         and one more joins them whose round trips to a server take 50 ms longer. That lasts 4 s.",
                parameter: Some("clients"),
                figures: &[
                    OPS_PER_S,
                    FAIRNESS,
                    LONGEST_WAIT,
                    ("distant_wait_ms", "the longest wait of the distant client; 4 s if it never had a turn", "ms"),
                    READS,
                    P50,
                    P95,
                    P99,
                    PER_GRANT,
                    SERVED,
                    MOST,
                    LOST_UPDATES,
                    ANOMALIES,
                    OPS,
                ],
            },
            Workload::Handover => Self {
                title: "Hand-over",
                method: "A holds the lock, and B waits for it. A releases it after a random pause of 20 to 120 ms. \
                         Measured from the start of the release until B has the lock. The floor is one raw request \
                         after the same pause: a PING, a transaction on etcd, or a read on ZooKeeper or Kubernetes. \
                         `raw-pubsub` is a whole hand-over by raw commands: the scripts of `Token`, and a \
                         subscription.",
                parameter: None,
                figures: &[P50, P95, P99, OPS],
            },
            Workload::Herd => Self {
                title: "A herd of waiters",
                method: "100 tasks of 10 clients wait for one lock. Each grant holds it for 1 ms. The latencies are \
                         those of the waits. The floor is a single task that does the same with raw commands, and \
                         never waits.",
                parameter: None,
                figures: &[
                    PER_GRANT,
                    SERVED,
                    MOST,
                    READS,
                    LONGEST_WAIT,
                    FAIRNESS,
                    P50,
                    P95,
                    P99,
                    OPS_PER_S,
                    LOST_UPDATES,
                    ANOMALIES,
                    OPS,
                ],
            },
            Workload::Renewal => Self {
                title: "Holding many leases",
                method: "One client holds leases that are renewed again and again. The figure is the client's \
                         processor time in whole periods, divided by the renewals that the store confirmed in them. \
                         The floor renews as many keys with raw commands: a script \
                         for each key, all in one pipeline. One keep-alive renews all leases of an etcd client, and \
                         one request all those of a ZooKeeper session. Kubernetes needs a write for each.",
                parameter: Some("leases"),
                figures: &[
                    ("cpu_us", "the client's processor time to renew a lease once", "us"),
                    ("requests", "how many requests the client sent to renew a lease once", ""),
                    ("renewals", "how many renewals the store confirmed in each round", ""),
                    ("lost", "how many leases were lost, because the machine was too slow to renew all in time", ""),
                ],
            },
            Workload::Leases => Self {
                title: "Many leases in one process",
                method: "One thread holds leases with a ttl of 9 s, which are renewed every 3 s, and then releases all \
                         of them at once. Another task of this thread sleeps for 5 ms again and again. `lock-core` is \
                         measured with a store that answers at once, so its figures are those of lock-core alone. \
                         There is no floor.",
                parameter: Some("leases"),
                figures: &[
                    ("cpu_percent", "the thread's processor time, in percent of one core", "%"),
                    ("late_ms", "the longest time by which the other task woke up too late", "ms"),
                    ("late_p99_ms", "how late 99 % of its wake-ups were at most", "ms"),
                    ("bytes", "the memory for each lease, with its guard and its key", ""),
                    ("allocations", "how many allocations it took to acquire each lease", ""),
                    READS,
                    ("shutdown_ms", "the time in which a shutdown released all locks", "ms"),
                    ("acquire_ms", "the time in which 100 callers acquired all locks", "ms"),
                    ("lost", "how many leases were lost, because the machine was too slow to renew all in time", ""),
                ],
            },
            Workload::Loss => Self {
                title: "Noticing a loss",
                method: "The network of a holder becomes silent at a random moment. Its lease has a ttl of 3 s and was \
                         renewed before. The guard reports the loss at its deadline, without an answer from the \
                         store. There is no floor.",
                parameter: None,
                figures: &[
                    ("lost_ms", "the time until the guard reported the loss", "ms"),
                    (
                        "margin_ms",
                        "how long before the end of the entry in the store that was; negative if it was too late",
                        "ms",
                    ),
                ],
            },
            Workload::Takeover => Self {
                title: "Take-over after a crash",
                method: "A process that holds the lock is killed: just after a renewal, between two, or just before \
                         the next one. The entry lives for 3 s after the last renewal, and a client of another process \
                         waits. Waiters look again when the entry should have ended, so they are late by a round trip; \
                         those that poll, by up to their retry interval. A missed message can cost the idle interval \
                         of 0.8 to 8 s (rule 11 of DESIGN.md). There is no floor.",
                parameter: None,
                figures: &[
                    (
                        "late_ms",
                        "the time from the end of the entry in the store until the next client had the lock",
                        "ms",
                    ),
                    ("total_ms", "the time from the crash until the next client had the lock", "ms"),
                ],
            },
            Workload::SlowNetwork => Self {
                title: "Slow network",
                method: "One task acquires and releases. A proxy delays each message to the server, and not the \
                         replies. Its timer adds about another millisecond, so the real round trip is half of the \
                         pair of raw-set-nx. The floor is the raw pair through the same kind of proxy.",
                parameter: Some("ms added to each round trip"),
                figures: &[P50, P95, P99, ("round_trips", "the consecutive round trips of a pair", ""), OPS],
            },
            Workload::FarNode => Self {
                title: "Redlock over two regions",
                method: "One task acquires and releases. The round trip to some of the five servers takes 50 ms \
                         longer. Up to two of them cost little, because the three others are a majority. The floor is \
                         the raw pair on the same servers.",
                parameter: Some("far servers"),
                figures: PAIRS,
            },
            Workload::Sharing => Self {
                title: "Shared locks and permits",
                method: "One task acquires and releases a free permit, a free shared lock and an exclusive lock, in \
                         turns. There is no floor: the ratios are to the exclusive pair of the same strategy, and on \
                         Redis to that of redis-fair. Then 100 readers wait for a writer, and later 1,000. Measured \
                         from the start of its release until all hold the lock. The readers are tasks of 10 clients, \
                         and all wait at the store.",
                parameter: None,
                figures: &[
                    ("permit_ratio", "the median pair of a permit of 8, divided by the exclusive one", ""),
                    ("shared_ratio", "the median pair of a shared lock, divided by the exclusive one", ""),
                    ("exclusive_us", "the median of the exclusive pairs", "us"),
                    ("admit_100_ms", "the time to admit 100 waiting readers", "ms"),
                    ("admit_1000_ms", "the time to admit 1,000 waiting readers", "ms"),
                    ("admit_ratio", "the time for 1,000 readers, divided by that for 100", ""),
                ],
            },
        }
    }
}
