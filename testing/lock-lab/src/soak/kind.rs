//! The kinds of faults, and the steps of a contender's turn that trigger them.

use fastrand::Rng;

/// A step of a contender's turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Just before it acquires the lock.
    Acquires,
    /// It holds the lock and is about to write.
    Holds,
    /// Just before it releases the lock.
    Releases,
}

impl Step {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        match rng.u8(..5) {
            0 => Self::Acquires,
            1..3 => Self::Holds,
            _ => Self::Releases,
        }
    }
}

/// A kind of fault. `schedule::Fault` describes each kind, and adds the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum FaultKind {
    Stop,
    Kill,
    KillWhile,
    Delay,
    BlackHole,
    Partition,
    Cut,
    HoldRequest,
    HoldReply,
    LoseReply,
    CutAt,
    StopServer,
    RestartServer,
    KillClients,
    FlushScripts,
    PassTime,
    JumpWall,
}

impl FaultKind {
    /// Whether the fault affects a certain request of a contender.
    pub(super) const fn is_of_a_request(self) -> bool {
        matches!(self, Self::KillWhile | Self::HoldRequest | Self::HoldReply | Self::LoseReply | Self::CutAt)
    }
}
