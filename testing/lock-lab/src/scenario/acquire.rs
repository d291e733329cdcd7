//! Acquiring the lock.

mod crash;
mod errors;
mod foreign;
mod late;
mod reply;
mod ttl;

use super::Scenario;

pub(super) const ALL: &[Scenario] = &[
    crash::CRASH,
    crash::LOST_EXPIRE,
    ttl::HALF_A_SECOND,
    reply::LOST_REPLY,
    late::LATE_ACQUIRE,
    reply::SLOW_REPLY,
    foreign::SAME_OWNER,
    foreign::FOREIGN_VALUE,
    errors::STORE_ERRORS,
];
