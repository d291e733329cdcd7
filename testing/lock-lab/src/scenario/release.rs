//! A lock is released late, twice, or by a client that has lost it.

mod late;
mod majority;
mod refused;
mod reply;
mod watch;

use super::Scenario;

pub(super) const ALL: &[Scenario] = &[
    late::LATE_RELEASE,
    late::GET_THEN_DEL,
    watch::PINNED,
    watch::SHARED,
    reply::LOST_REPLY,
    late::HONEST,
    majority::LEFT_BEHIND,
    refused::FULL,
    refused::CANNOT_SAVE,
    refused::NO_MASTER,
    refused::NO_PUBLISH,
];
