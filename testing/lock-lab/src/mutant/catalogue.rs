//! Every mutant of the scenarios.

use super::{
    Mutant, cancel, clock, connection, deadline, fence, majority, owner, queue, release, renewal, retry, session, ttl,
    waiter,
};

/// Every mutant, in the order of the catalogue's families, and then those of `lock-stores`.
pub fn all() -> impl Iterator<Item = Mutant> {
    let families = [
        ttl::ALL,
        retry::ALL,
        owner::ALL,
        deadline::ALL,
        clock::ALL,
        release::ALL,
        renewal::ALL,
        fence::ALL,
        majority::ALL,
        cancel::ALL,
        waiter::ALL,
        queue::ALL,
        session::ALL,
        connection::ALL,
    ];
    families
        .into_iter()
        .flatten()
        .copied()
        .chain(lock_stores::mutants().filter(|mutant| !mutant.detected_by.is_empty()))
}
