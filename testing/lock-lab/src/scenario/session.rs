//! Locks that depend on a session or a lease of the store.

mod ended;
mod leader;
mod node;
mod outage;
mod pooler;
mod shared;
mod silent;
mod store;

use super::Scenario;

pub(super) const ALL: &[Scenario] = &[
    ended::HOLDER,
    ended::HOLDER_FENCED,
    ended::WAITER,
    shared::ONE_LEASE,
    silent::SILENT,
    outage::OUTAGE,
    pooler::POOLER,
    leader::RENEWS,
    leader::REVOKES,
    node::LOST_CREATE,
    node::PARENT_DELETED,
];
