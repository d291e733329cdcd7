//! The network is partitioned, delays messages and breaks connections.

mod cut;
mod forgotten;
mod quorum;
mod slow;

use super::Scenario;

pub(super) const ALL: &[Scenario] = &[
    quorum::SPLIT_VOTE,
    quorum::MINORITY,
    quorum::SHARED_NODE,
    cut::IN_FLIGHT,
    forgotten::FORGOTTEN,
    quorum::CANCELLED,
    slow::SLOW,
];
