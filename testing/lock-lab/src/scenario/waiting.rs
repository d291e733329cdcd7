//! Waiting and waking up.

mod cancel;
mod expiry;
mod herd;
mod message;
mod queue;

use super::Scenario;

pub(super) const ALL: &[Scenario] = &[
    message::BEFORE_SUBSCRIBE,
    message::LATE,
    message::CONNECTION_DIES,
    expiry::NO_MESSAGE,
    herd::HERD,
    queue::ORDER,
    cancel::CANCELLED,
    queue::KILLED,
    message::WATCH_LOST,
    message::COMPACTED,
];
