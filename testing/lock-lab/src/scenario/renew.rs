//! Renewing the lock.

mod expired;
mod long_work;
mod majority;
mod outlive;
mod refused;
mod reply;
mod starved;

use super::Scenario;

pub(super) const ALL: &[Scenario] = &[
    starved::STARVED,
    outlive::OUTLIVE,
    expired::ANOTHERS,
    reply::LATE_REPLY,
    expired::EXPIRED,
    majority::EXTEND,
    long_work::LONG_WORK,
    refused::REFUSED,
];
