//! The store loses data, or returns to an older state.

mod demoted;
mod failover;
mod forget;
mod gray;
mod members;
mod pair;
mod planned;
mod power;
mod restart;
mod servers;
mod tokens;

use super::Scenario;

pub(super) const ALL: &[Scenario] = &[
    failover::FAILOVER,
    failover::WAIT_UNREPLICATED,
    failover::WAIT_FOR_ONE_OF_TWO,
    failover::SPLIT_BRAIN,
    failover::SPLIT_BRAIN_FENCED,
    demoted::DEMOTED,
    planned::PLANNED,
    restart::RESTART,
    restart::RESTART_IN_REACH,
    power::KILL,
    power::CUT_EVERYSEC,
    power::CUT_ALWAYS,
    restart::DELAYED_RESTART,
    forget::EVICT_VOLATILE,
    forget::EVICT_ANY,
    forget::DELETION,
    forget::FLUSH,
    gray::NO_SCRIPTS,
    gray::SILENT,
    gray::BUSY,
    tokens::DATA_LOST,
    tokens::CLOCK_BACK,
    tokens::BOTH_RESET,
];
