//! A schedule: what the contenders do, and which faults are injected. The same seed always gives the same schedule. A
//! schedule is plain data, so it can be repeated with fewer faults.
//!
//! A fault starts at a step of a contender, such as "when b holds the lock in turn 2", and not at a certain time. So a
//! slow machine plays the same schedule. The duration of a fault is a percentage of the ttl.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use fastrand::Rng;

use super::expectation;
use super::kind::{FaultKind, Step};
use crate::strategy::kind::{Kind, NODES, Store};

/// Enough for contention on each of the one or two keys.
pub(super) const CONTENDERS: usize = 4;
pub(super) const KEYS: usize = 2;
const TURNS: usize = 5;
const FAULTS: RangeInclusive<usize> = 8..=14;
/// How many contenders may be killed. The others are needed to see the effects of the faults.
const KILLS: usize = 2;

/// What each contender does in one round, and the faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Schedule {
    /// The turns of each contender.
    pub(super) turns: Vec<Vec<Turn>>,
    pub(super) faults: Vec<PlannedFault>,
}

/// A contender acquires a lock, writes, and releases it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Turn {
    pub(super) key: usize,
    /// Whether the lease is renewed; else it is fixed.
    pub(super) renewed: bool,
    pub(super) idle: PercentOfTtl,
    /// After how long the acquire is cancelled, if it is.
    pub(super) cancelled: Option<PercentOfTtl>,
    pub(super) holding: PercentOfTtl,
    /// Whether the lease is extended half way.
    pub(super) extended: bool,
    /// Whether the guard is dropped instead of released.
    pub(super) dropped: bool,
}

/// A percentage of the ttl.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PercentOfTtl(u32);

impl PercentOfTtl {
    pub(super) fn of(self, ttl: Duration) -> Duration {
        ttl * self.0 / 100
    }
}

/// A fault with its trigger and its duration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PlannedFault {
    pub(super) at: StepOfTurn,
    pub(super) fault: Fault,
    pub(super) duration: PercentOfTtl,
}

/// A step in a certain turn of a contender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StepOfTurn {
    pub(super) contender: usize,
    pub(super) turn: usize,
    pub(super) step: Step,
}

/// A fault. `contender` and `server` are indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The contender's process is paused (SIGSTOP).
    Stop { contender: usize },
    /// The contender's process is killed.
    Kill { contender: usize },
    /// The contender is killed while its next request with this command is in the network. The request arrives later,
    /// or never.
    KillWhile { contender: usize, command: &'static str, arrives: bool },
    /// All requests of the contender, or all replies to it, are delayed.
    Delay { contender: usize, replies: bool },
    /// Nothing passes between the contender and the server; the connection stays open.
    BlackHole { contender: usize, server: usize },
    /// A network partition: the contender reaches only a minority of the servers, and the other contenders reach only
    /// the majority. The majority begins with `server`.
    Partition { contender: usize, server: usize },
    /// The contender's connections to the server are cut, and new ones are refused for a while.
    Cut { contender: usize, server: usize },
    /// The contender's next request with this command is delayed, at every server.
    HoldRequest { contender: usize, command: &'static str },
    /// The reply to that request is delayed.
    HoldReply { contender: usize, command: &'static str },
    /// The reply to that request is lost together with the connection.
    LoseReply { contender: usize, command: &'static str },
    /// The connection is cut before that request is sent.
    CutAt { contender: usize, command: &'static str },
    /// The server's process is paused (SIGSTOP).
    StopServer { server: usize },
    /// The server is killed and restarted.
    RestartServer { server: usize },
    /// A Redis server or PostgreSQL closes every connection.
    KillClients { server: usize },
    /// A Redis server forgets its scripts.
    FlushScripts { server: usize },
    /// All clocks advance while all contenders are stopped.
    PassTime,
    /// The contender's wall clock jumps.
    JumpWall { contender: usize, seconds: i32 },
}

impl Schedule {
    /// The schedule of a seed. It has only faults that the strategy must survive.
    pub(super) fn draw(seed: u64, kind: Kind) -> Self {
        let mut rng = Rng::with_seed(seed);
        let keys = rng.usize(1..=KEYS);
        let turns = (0..CONTENDERS).map(|_| (0..TURNS).map(|_| Turn::draw(&mut rng, keys)).collect()).collect();
        let count = rng.usize(FAULTS);
        let (mut faults, mut kills) = (Vec::with_capacity(count), 0);
        while faults.len() < count {
            let planned = PlannedFault::draw(&mut rng, kind);
            if planned.fault.is_deadly() {
                if kills == KILLS {
                    continue;
                }
                kills += 1;
            }
            faults.push(planned);
        }
        Self { turns, faults }
    }

    /// The same schedule with only these faults.
    pub(super) fn with(&self, faults: &[PlannedFault]) -> Self {
        Self { turns: self.turns.clone(), faults: faults.to_vec() }
    }
}

impl Turn {
    fn draw(rng: &mut Rng, keys: usize) -> Self {
        let renewed = rng.u8(..5) < 2;
        Self {
            key: rng.usize(..keys),
            renewed,
            idle: PercentOfTtl(rng.u32(..20)),
            cancelled: (rng.u8(..8) == 0).then(|| PercentOfTtl(rng.u32(..60))),
            holding: PercentOfTtl(if renewed { rng.u32(20..150) } else { rng.u32(15..95) }),
            extended: rng.u8(..4) == 0,
            dropped: rng.u8(..4) == 0,
        }
    }
}

impl PlannedFault {
    fn draw(rng: &mut Rng, kind: Kind) -> Self {
        let mut at = StepOfTurn { contender: rng.usize(..CONTENDERS), turn: rng.usize(..TURNS), step: Step::draw(rng) };
        // Usually the contender at whose step the fault starts, because another one may be idle.
        let mut contender = if rng.u8(..3) > 0 { at.contender } else { rng.usize(..CONTENDERS) };
        let servers = if kind.store() == Store::Nodes { NODES } else { 1 };
        let server = rng.usize(..servers);
        let faults = expectation::faults(kind);
        let fault_kind = faults[rng.usize(..faults.len())];
        let commands = expectation::commands(kind);
        let (command, step) = commands[rng.usize(..commands.len())];
        if fault_kind.is_of_a_request() {
            // The step after which the contender sends this command.
            (contender, at.step) = (at.contender, step);
        } else if matches!(fault_kind, FaultKind::JumpWall | FaultKind::Delay) {
            // A strategy that reads the wall clock does so when it acquires. And a late reply matters most if it is a
            // grant.
            (contender, at.step) = (at.contender, Step::Acquires);
        }
        let (fault, percentages) = match fault_kind {
            FaultKind::Stop => (Fault::Stop { contender }, 40..220),
            FaultKind::Kill => (Fault::Kill { contender }, 0..1),
            FaultKind::KillWhile => (Fault::KillWhile { contender, command, arrives: rng.bool() }, 50..150),
            FaultKind::Delay => (Fault::Delay { contender, replies: rng.u8(..3) > 0 }, 30..98),
            FaultKind::BlackHole => (Fault::BlackHole { contender, server }, 20..200),
            // Long enough for another contender to acquire the lock at the majority.
            FaultKind::Partition => (Fault::Partition { contender, server }, 100..250),
            FaultKind::Cut => (Fault::Cut { contender, server }, 0..50),
            FaultKind::HoldRequest => (Fault::HoldRequest { contender, command }, 60..160),
            FaultKind::HoldReply => (Fault::HoldReply { contender, command }, 40..130),
            FaultKind::LoseReply => (Fault::LoseReply { contender, command }, 0..1),
            FaultKind::CutAt => (Fault::CutAt { contender, command }, 0..1),
            FaultKind::StopServer => (Fault::StopServer { server }, 20..150),
            // Redlock's nodes persist nothing, so they stay down until every lease that they have forgotten has ended.
            FaultKind::RestartServer if kind.store() == Store::Nodes => (Fault::RestartServer { server }, 120..160),
            FaultKind::RestartServer => (Fault::RestartServer { server }, 0..50),
            FaultKind::KillClients => (Fault::KillClients { server }, 0..1),
            FaultKind::FlushScripts => (Fault::FlushScripts { server }, 0..1),
            FaultKind::PassTime => (Fault::PassTime, 30..300),
            FaultKind::JumpWall => (Fault::JumpWall { contender, seconds: if rng.bool() { 60 } else { -60 } }, 50..200),
        };
        Self { at, fault, duration: PercentOfTtl(rng.u32(percentages)) }
    }
}

impl Fault {
    const fn is_deadly(self) -> bool {
        matches!(self, Self::Kill { .. } | Self::KillWhile { .. })
    }

    /// What happens, as a sentence.
    pub(super) fn describe(self, duration: Duration) -> String {
        let ms = duration.as_millis();
        match self {
            Self::Stop { contender } => format!("{}'s process is paused for {ms} ms", name(contender)),
            Self::Kill { contender } => format!("{}'s process is killed", name(contender)),
            Self::KillWhile { contender, command, arrives: true } => {
                format!("{}'s process is killed at its next {command}, which arrives {ms} ms later", name(contender))
            }
            Self::KillWhile { contender, command, arrives: false } => {
                format!("{}'s process is killed at its next {command}, which never arrives", name(contender))
            }
            Self::Delay { contender, replies } => {
                let what = if replies { "to" } else { "from" };
                format!("everything {what} {} is delayed by {ms} ms, for four times as long", name(contender))
            }
            Self::BlackHole { contender, server } => {
                format!("nothing passes between {} and server {server} for {ms} ms", name(contender))
            }
            Self::Partition { contender, server } => {
                let servers = majority_from(server).map(|server| server.to_string()).collect::<Vec<_>>().join(", ");
                format!(
                    "for {ms} ms {} cannot reach the servers {servers}, and the other contenders reach only these",
                    name(contender)
                )
            }
            Self::Cut { contender, server } => {
                format!("{}'s connections to server {server} are cut, and refused for {ms} ms", name(contender))
            }
            Self::HoldRequest { contender, command } => {
                format!("{}'s next {command} is delayed by {ms} ms", name(contender))
            }
            Self::HoldReply { contender, command } => {
                format!("the reply to {}'s next {command} is delayed by {ms} ms", name(contender))
            }
            Self::LoseReply { contender, command } => {
                format!("the reply to {}'s next {command} is lost", name(contender))
            }
            Self::CutAt { contender, command } => {
                format!("{}'s connection is cut before its next {command} is sent", name(contender))
            }
            Self::StopServer { server } => format!("server {server} is paused for {ms} ms"),
            Self::RestartServer { server } => format!("server {server} is killed, and restarted after {ms} ms"),
            Self::KillClients { server } => format!("server {server} closes every connection"),
            Self::FlushScripts { server } => format!("server {server} forgets its scripts"),
            Self::PassTime => format!("all contenders are stopped, and all clocks advance by {ms} ms"),
            Self::JumpWall { contender, seconds } => {
                format!("{}'s wall clock jumps by {seconds} s, and back after {ms} ms", name(contender))
            }
        }
    }
}

impl fmt::Display for StepOfTurn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let step = match self.step {
            Step::Acquires => "acquires the lock",
            Step::Holds => "holds the lock",
            Step::Releases => "releases the lock",
        };
        write!(f, "when {} {step} in turn {}", name(self.contender), self.turn + 1)
    }
}

/// A majority of Redlock's nodes, starting at this one.
pub(super) fn majority_from(server: usize) -> impl Iterator<Item = usize> {
    (server..=server + NODES / 2).map(|server| server % NODES)
}

/// A contender's name in the history.
pub(super) fn name(contender: usize) -> String {
    char::from(b'a' + u8::try_from(contender).expect("there are fewer than 26 contenders")).to_string()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::strategy::{Strategy, ours};

    #[test]
    fn the_same_seed_gives_the_same_schedule_and_another_seed_another_one() {
        for kind in ours::all().iter().map(Strategy::kind).filter(|kind| !expectation::faults(*kind).is_empty()) {
            assert_eq!(Schedule::draw(7, kind), Schedule::draw(7, kind), "{kind:?}");
            assert_ne!(Schedule::draw(7, kind), Schedule::draw(8, kind), "{kind:?}");
        }
    }

    #[test]
    fn a_schedule_has_only_faults_that_the_strategy_must_survive() {
        for seed in 0..2_000 {
            for kind in [Kind::Redlock, Kind::RedlockFenced] {
                for planned in Schedule::draw(seed, kind).faults {
                    if let Fault::RestartServer { .. } = planned.fault {
                        let ttl = Duration::from_secs(1);
                        assert!(planned.duration.of(ttl) > ttl * 11 / 10, "a node that forgets is back too early");
                    }
                }
            }
            for kind in [Kind::Etcd, Kind::ZooKeeper] {
                let faults = Schedule::draw(seed, kind).faults;
                assert!(faults.iter().all(|planned| planned.fault != Fault::PassTime), "their clocks cannot be set");
            }
        }
    }

    #[test]
    fn every_kind_of_fault_is_drawn_for_some_seed() {
        for kind in [Kind::Token, Kind::Redlock, Kind::Etcd] {
            let drawn = (0..500).flat_map(|seed| Schedule::draw(seed, kind).faults);
            let seen: HashSet<_> = drawn.map(|planned| std::mem::discriminant(&planned.fault)).collect();
            assert_eq!(seen.len(), expectation::faults(kind).iter().collect::<HashSet<_>>().len(), "{kind:?}");
        }
    }

    #[test]
    fn a_majority_can_begin_at_every_server() {
        for server in 0..NODES {
            let majority: HashSet<_> = majority_from(server).collect();
            assert!(majority.contains(&server) && majority.len() > NODES / 2 && majority.len() < NODES, "{majority:?}");
        }
    }

    #[test]
    fn at_most_two_contenders_are_killed() {
        for seed in 0..2_000 {
            let schedule = Schedule::draw(seed, Kind::Token);
            let kills = schedule.faults.iter().filter(|planned| planned.fault.is_deadly()).count();
            assert!(kills <= KILLS, "{kills}");
        }
    }
}
