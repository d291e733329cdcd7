//! The workloads. All have the same form: in each round, every subject does a part of the work, and each round gives
//! one value for each figure. Only ratios between the subjects of one round are comparable, because other load of the
//! machine slows all of them.

pub mod counted;
mod crowd;
mod entry;
mod handover;
mod info;
mod leases;
mod loss;
mod pairs;
mod renewal;
mod repetitions;
mod results;
mod run;
pub mod series;
mod server;
mod sharing;
pub mod size;
mod subject;
mod takeover;

use std::time::Duration;

use clap::ValueEnum;
use lock_lab::failure::Failure;
use lock_lab::strategy::Strategy;
use lock_lab::strategy::kind::{Kind, Store};

use self::crowd::Crowd;
use self::info::Texts;
use self::run::{Round, Run};
use self::size::Size;
use self::subject::Subject;
use crate::data::{Profile, WorkloadInfo};
use crate::floor::FloorKind;
use crate::peer::Peer;

/// A workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// The latency of an acquire and a release, by one task with one key.
    Uncontended,
    /// Acquires and releases per second, by up to 4,096 tasks with a key each.
    Throughput,
    /// Grants per second and their fairness when several clients compete for one key. Also checks that the lock works.
    Contended,
    /// The time from one client's release to another client's grant.
    Handover,
    /// The time per grant when 100 tasks of 10 clients wait for one key, and how many of the tasks get the lock.
    Herd,
    /// The processor time to hold many leases.
    Renewal,
    /// What up to 100,000 leases cost the process that holds them: processor time, memory, and delays of other tasks.
    Leases,
    /// How soon a holder without a network learns that its lock is lost.
    Loss,
    /// How soon the next client gets the lock of a process that was killed.
    Takeover,
    /// The latency of an acquire and a release on a slow network.
    SlowNetwork,
    /// The latency of an acquire and a release of Redlock if some of its servers are far away.
    FarNode,
    /// The latency of a free shared lock or permit, and the time to admit 100 and 1,000 waiting readers.
    Sharing,
}

impl Workload {
    /// All workloads, in the order in which they are measured.
    pub const ALL: [Self; 12] = [
        Self::Uncontended,
        Self::Throughput,
        Self::Contended,
        Self::Handover,
        Self::Herd,
        Self::Renewal,
        Self::Leases,
        Self::Loss,
        Self::Takeover,
        Self::SlowNetwork,
        Self::FarNode,
        Self::Sharing,
    ];

    /// The workloads of a comparison.
    pub fn of_profile(profile: Profile) -> Vec<Self> {
        match profile {
            Profile::Quick => vec![Self::Uncontended, Self::Handover],
            // `Leases` measures `lock-core`, and not what the strategies differ in.
            Profile::Default | Profile::Full => Self::ALL.into_iter().filter(|one| *one != Self::Leases).collect(),
        }
    }

    /// Its name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().map_or_default(|value| value.get_name().to_owned())
    }

    /// Its name and the value of its parameter, as in "throughput, 256 tasks".
    pub fn name_with(self, at: Option<u32>) -> String {
        let at = at.zip(Texts::of(self).parameter).map(|(at, parameter)| format!(", {at} {parameter}"));
        self.name() + &at.unwrap_or_default()
    }

    /// What reports say about it.
    pub fn info(self) -> WorkloadInfo {
        Texts::of(self).into_info(self.name())
    }

    /// Whether other lock libraries take part.
    pub const fn has_peers(self) -> bool {
        matches!(self, Self::Uncontended | Self::Throughput | Self::Handover | Self::SlowNetwork)
    }

    /// How many locks it may use on a store.
    pub fn locks_on(self, store: Store, size: Size, strategies: &[Strategy]) -> u64 {
        let most = match self {
            Self::Sharing => sharing::MANY,
            _ => size.at.iter().copied().max().unwrap_or(1),
        };
        let subjects = self.subjects(None, strategies, &[]);
        subjects.iter().filter(|subject| subject.store() == store).map(|_| u64::from(most)).sum()
    }

    /// Plays one round, or [several](Self::rounds_at_once).
    async fn play(self, run: &Run<'_>, at: u32) -> Result<Vec<Round>, Failure> {
        let herd = Crowd { tasks: run.size.tasks(100), clients: 10, hold: Duration::from_millis(1) };
        Ok(match self {
            Self::Uncontended | Self::Throughput => vec![pairs::round(run, at).await?],
            Self::Contended => {
                let mut round = crowd::round(run, Crowd { tasks: at, clients: at, hold: Duration::ZERO }).await?;
                crowd::add_distant_waits(run, at, &mut round).await?;
                vec![round]
            }
            Self::Handover => vec![handover::round(run).await?],
            Self::Herd => vec![crowd::round(run, herd).await?],
            Self::Renewal => renewal::rounds(run, at).await?,
            Self::Leases => vec![leases::round(run, at).await?],
            Self::Loss => loss::rounds(run).await?,
            Self::Takeover => takeover::rounds(run).await?,
            Self::SlowNetwork => vec![pairs::round_on_a_slow_network(run, at).await?],
            Self::FarNode => vec![pairs::round_with_far_nodes(run, at).await?],
            Self::Sharing => vec![sharing::round(run).await?],
        })
    }

    /// How many rounds it plays at once: all if they only wait.
    const fn rounds_at_once(self, size: Size) -> usize {
        match self {
            Self::Loss | Self::Takeover => size.rounds,
            Self::Renewal => renewal::ROUNDS,
            _ => 1,
        }
    }

    /// The strategies to which the workload applies with this parameter, the peers that take part, and their floors.
    fn subjects(self, at: Option<u32>, strategies: &[Strategy], peers: &[Peer]) -> Vec<Subject> {
        let applies = |strategy: &&Strategy| match self {
            // The other workloads would measure the pipe to a driver.
            Self::Uncontended => strategy.driver().is_none_or(|driver| driver.found.has_timing),
            _ if strategy.driver().is_some() => false,
            // A session lock has no ttl in the store, and needs a connection for each lock.
            Self::Loss | Self::Renewal if matches!(strategy.kind(), Kind::PostgresAdvisory) => false,
            // The server does not end a Lease, so there is no end to measure from.
            Self::Loss | Self::Takeover if Kind::KUBERNETES(strategy.kind()) => false,
            // With thousands of tasks, the other stores do not answer within the request timeout.
            Self::Throughput if at > Some(256) => matches!(strategy.kind().store(), Store::Process | Store::Redis),
            // All strategies use the same keeper, so one of each server is enough.
            Self::Leases => match strategy.name() {
                "lock-core" | "redis-token" | "etcd" | "postgres-lease" => true,
                // A private server needs minutes to create 100,000 paths and nodes.
                "zookeeper" => at <= Some(10_000),
                // Each acquire is a commit of its own.
                "mysql" => at <= Some(10_000),
                // Each renewal is a write.
                "kubernetes" => at <= Some(1_000),
                _ => false,
            },
            // Each renewal is a write, and a private API server cannot take thousands in each period.
            Self::Renewal if Kind::KUBERNETES(strategy.kind()) => at <= Some(100),
            // `local` renews on threads for blocking calls, whose processor time the workload does not see.
            Self::Renewal => !Kind::LOCAL(strategy.kind()),
            Self::Loss | Self::SlowNetwork => !Kind::NO_SERVER(strategy.kind()),
            Self::Takeover => !Kind::IN_PROCESS(strategy.kind()),
            Self::FarNode => strategy.kind().store() == Store::Nodes,
            _ => true,
        };
        let mut subjects: Vec<_> = strategies.iter().filter(applies).copied().map(Subject::Strategy).collect();
        if self.has_peers() {
            let applies = |peer: &&Peer| at <= Some(256) || peer.store() == Store::Redis;
            subjects.extend(peers.iter().filter(applies).copied().map(Subject::Peer));
        }
        let mut floors = Vec::new();
        for floor in subjects.iter().flat_map(Subject::floors) {
            if self.has_floor(*floor) && !floors.contains(floor) {
                floors.push(*floor);
            }
        }
        floors.into_iter().map(Subject::Floor).chain(subjects).collect()
    }

    const fn has_floor(self, floor: FloorKind) -> bool {
        match self {
            Self::Leases | Self::Loss | Self::Takeover | Self::Sharing => false,
            Self::FarNode => matches!(floor, FloorKind::Quorum),
            Self::Uncontended | Self::Throughput | Self::Handover => true,
            _ => !matches!(floor, FloorKind::TokenScripts),
        }
    }

    /// The name of a subject in the measurements.
    const fn name_of(self, subject: &Subject) -> &'static str {
        match (self, subject) {
            (_, Subject::Strategy(strategy)) => strategy.name(),
            (_, Subject::Peer(peer)) => peer.name(),
            (Self::Handover, Subject::Floor(kind)) => kind.request_name(),
            (Self::Renewal, Subject::Floor(kind)) => kind.renewal_name(),
            (_, Subject::Floor(kind)) => kind.name(),
        }
    }
}
