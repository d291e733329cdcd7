//! The state that a grant carries.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lock_core::backend::Grant;

use crate::ask::SharedRound;
use crate::votes::Votes;

/// The round that won a grant, and what has become of its votes.
pub(super) struct WonRound {
    pub(super) number: u64,
    pub(super) round: SharedRound,
    votes: Mutex<Votes>,
}

impl WonRound {
    pub(super) fn new(number: u64, round: SharedRound) -> Arc<Self> {
        Arc::new(Self { number, round, votes: Mutex::default() })
    }

    pub(super) fn of(grant: &Grant) -> Option<Arc<Self>> {
        grant.state.clone()?.downcast().ok()
    }

    pub(super) fn votes(&self) -> MutexGuard<'_, Votes> {
        self.votes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
