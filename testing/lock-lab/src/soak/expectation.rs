//! What the soak expects of each strategy: the faults that it must survive, and the anomalies that are documented.

use std::fmt;

use lock_testkit::history::Anomaly;

use super::kind::{FaultKind, Step};
use crate::strategy::Strategy;
use crate::strategy::kind::{Kind, Store};

/// What a soak must find in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expectation {
    /// No anomaly, as long as the assumptions A1 to A3 of `docs/safety.md` hold.
    Sound,
    /// At least one of these anomalies and no other, for this reason.
    BreaksBy(&'static [Anomaly], &'static str),
    /// Any anomaly: the strategy is wrong on purpose.
    Mutant,
    /// The strategy cannot be soaked, for this reason.
    NotSoakable(&'static str),
}

/// The anomalies that count for the verdict. Even a sound strategy may show the others. For example, a stopped holder
/// overlaps with the next one. And if the resource checks no tokens, a write may arrive late although the holder
/// checked its guard (A4).
pub(super) const JUDGED: [Anomaly; 6] = [
    Anomaly::InLeaseOverlap,
    Anomaly::TokenRegression,
    Anomaly::StaleWriteAccepted,
    Anomaly::Stuck,
    Anomaly::Stolen,
    Anomaly::DishonestOutcome,
];

/// A strategy that cannot be soaked.
#[derive(Debug)]
pub struct NotSoakable(pub(super) String);

impl fmt::Display for NotSoakable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NotSoakable {}

pub(super) fn expectation(strategy: &Strategy) -> Expectation {
    use Anomaly::{DishonestOutcome, InLeaseOverlap, Stolen, Stuck};

    if strategy.name().starts_with("mutant-") {
        return Expectation::Mutant;
    }
    match strategy.kind() {
        Kind::SetnxExpire => Expectation::BreaksBy(
            &[Stuck, Stolen, InLeaseOverlap, DishonestOutcome],
            "a client that dies between SETNX and EXPIRE holds the lock for ever, and the DEL of a release may delete \
             another client's lock",
        ),
        Kind::GetSet => Expectation::BreaksBy(
            &[Stolen, InLeaseOverlap, DishonestOutcome],
            "each client compares the expiry time with its own wall clock, and the DEL of a release may delete another \
             client's lock",
        ),
        Kind::BlindDelete => Expectation::BreaksBy(
            &[Stolen, InLeaseOverlap, DishonestOutcome],
            "a late release deletes another client's lock",
        ),
        Kind::PostgresAdvisory => Expectation::BreaksBy(
            &[Stolen, InLeaseOverlap, DishonestOutcome],
            "the server frees the lock when its connection ends, and only the next renewal tells the holder",
        ),
        kind if kind.store() == Store::Process => {
            Expectation::NotSoakable("its holders and its store are one process: no network, server or clock can fail")
        }
        Kind::Local => Expectation::NotSoakable(
            "it has no network and no server; `cargo test -p lock-local --test processes` stops and kills its holders",
        ),
        _ => Expectation::Sound,
    }
}

impl Expectation {
    /// Whether these anomalies are as documented.
    pub(super) fn is_met_by(self, found: &[Anomaly]) -> bool {
        match self {
            Self::Sound => found.is_empty(),
            Self::BreaksBy(known, _) => !found.is_empty() && found.iter().all(|found| known.contains(found)),
            Self::Mutant => !found.is_empty(),
            Self::NotSoakable(_) => false,
        }
    }

    /// The anomalies of the same kind as the found ones: all documented ones, or all others.
    pub(super) fn same_kind(self, found: &[Anomaly]) -> Vec<Anomaly> {
        let Self::BreaksBy(known, _) = self else { return JUDGED.to_vec() };
        let is_documented = self.is_met_by(found);
        JUDGED.into_iter().filter(|judged| known.contains(judged) == is_documented).collect()
    }
}

/// The faults that a sound strategy on this store must survive. Weak strategies get the same faults. A fault that is
/// listed twice is drawn twice as often.
///
/// Not included: loss of data, a jump of a server's wall clock, an administrator who deletes keys, and the loss of
/// unexpired locks on more than half of Redlock's nodes.
pub(super) fn faults(kind: Kind) -> Vec<FaultKind> {
    use FaultKind::{
        BlackHole, Cut, CutAt, Delay, FlushScripts, HoldReply, HoldRequest, JumpWall, Kill, KillClients, KillWhile,
        LoseReply, Partition, PassTime, RestartServer, Stop, StopServer,
    };

    const COMMON: &[FaultKind] = &[
        Stop,
        Stop,
        Kill,
        KillWhile,
        KillWhile,
        Delay,
        Delay,
        BlackHole,
        Cut,
        HoldRequest,
        HoldRequest,
        HoldRequest,
        HoldReply,
        HoldReply,
        LoseReply,
        CutAt,
        StopServer,
        RestartServer,
    ];
    let (common, of_this_store): (_, &[_]) = match kind.store() {
        Store::Process | Store::Folder | Store::MySql => (&[][..], &[]),
        Store::Redis => (COMMON, &[KillClients, FlushScripts, PassTime, JumpWall, JumpWall]),
        Store::Nodes => (COMMON, &[KillClients, FlushScripts, PassTime, JumpWall, Partition, Partition, Partition]),
        // The lab cannot set the clocks of these servers.
        Store::Etcd | Store::ZooKeeper | Store::Kubernetes => (COMMON, &[JumpWall]),
        Store::Postgres => (COMMON, &[KillClients, PassTime, JumpWall]),
    };
    [common, of_this_store].concat()
}

/// The commands with which a strategy of this kind acquires, renews and releases a lock, each with the step after which
/// the contender sends it. A fault picks one of them. The commands at which a strategy is weakest are listed more
/// often.
pub(super) const fn commands(kind: Kind) -> &'static [(&'static str, Step)] {
    use Step::{Acquires, Holds, Releases};

    match (kind, kind.store()) {
        (Kind::SetnxExpire, _) => &[
            ("SETNX", Acquires),
            ("EXPIRE", Acquires),
            ("EXPIRE", Acquires),
            ("GET", Releases),
            ("DEL", Releases),
            ("DEL", Releases),
        ],
        (Kind::GetSet, _) => &[
            ("SETNX", Acquires),
            ("GET", Acquires),
            ("GETSET", Acquires),
            ("GET", Releases),
            ("DEL", Releases),
            ("DEL", Releases),
        ],
        (Kind::BlindDelete, _) => &[("SET", Acquires), ("DEL", Releases), ("DEL", Releases)],
        (Kind::TokenWatch, _) => {
            &[("EVALSHA", Acquires), ("EVALSHA", Holds), ("WATCH", Releases), ("EXEC", Releases), ("EXEC", Releases)]
        }
        (Kind::Redlock, _) => &[("SET", Acquires), ("EVALSHA", Acquires), ("EVALSHA", Holds), ("EVALSHA", Releases)],
        (_, Store::Process | Store::Folder | Store::MySql) => &[],
        (_, Store::Redis | Store::Nodes) => {
            &[("EVALSHA", Acquires), ("EVALSHA", Acquires), ("EVALSHA", Holds), ("EVALSHA", Releases)]
        }
        (_, Store::Etcd) => &[
            ("LeaseGrant", Acquires),
            ("Txn", Acquires),
            ("Range", Acquires),
            ("LeaseKeepAlive", Holds),
            ("LeaseRevoke", Releases),
            ("Txn", Releases),
        ],
        (Kind::PostgresAdvisory, _) => &[("hasp acquire", Acquires), ("hasp renew", Holds), ("hasp release", Releases)],
        (_, Store::Postgres) => {
            &[("hasp acquire", Acquires), ("hasp acquire", Acquires), ("hasp renew", Holds), ("hasp release", Releases)]
        }
        (_, Store::Kubernetes) => {
            &[("get", Acquires), ("create", Acquires), ("create", Acquires), ("update", Holds), ("delete", Releases)]
        }
        (_, Store::ZooKeeper) => &[
            ("create2", Acquires),
            ("create2", Acquires),
            ("getChildren", Acquires),
            ("exists", Acquires),
            ("ping", Holds),
            ("delete", Releases),
            ("delete", Releases),
        ],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::strategy::ours;

    #[test]
    fn every_strategy_that_is_soaked_has_faults_and_commands() {
        for strategy in ours::known() {
            let is_soaked = !matches!(expectation(&strategy), Expectation::NotSoakable(_));
            assert_eq!(is_soaked, !faults(strategy.kind()).is_empty(), "{strategy:?}");
            assert_eq!(is_soaked, !commands(strategy.kind()).is_empty(), "{strategy:?}");
        }
    }

    #[test]
    fn a_sound_strategy_must_show_nothing_and_a_weak_one_its_documented_anomalies() {
        use Anomaly::{Stolen, Stuck};

        let weak = Expectation::BreaksBy(&[Stolen], "");
        for (expectation, found, met) in [
            (Expectation::Sound, &[][..], true),
            (Expectation::Sound, &[Stolen], false),
            (weak, &[], false),
            (weak, &[Stolen], true),
            (weak, &[Stolen, Stuck], false),
            (Expectation::Mutant, &[], false),
            (Expectation::Mutant, &[Stuck], true),
        ] {
            assert_eq!(expectation.is_met_by(found), met, "{expectation:?} {found:?}");
        }
        assert!(
            weak.same_kind(&[Stolen, Stuck]).contains(&Stuck) && !weak.same_kind(&[Stolen, Stuck]).contains(&Stolen)
        );
        assert_eq!(weak.same_kind(&[Stolen]), [Stolen]);
        assert_eq!(Expectation::Sound.same_kind(&[Stolen]), JUDGED);
    }
}
