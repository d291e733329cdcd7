//! The state that a grant carries.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lock_core::backend::Grant;
use lock_core::{FencingToken, Moment};
use lock_redis::Ttl;

use crate::ask::SharedRound;
use crate::entry::Entry;
use crate::votes::Votes;

/// The round that won a grant, and what has become of its votes.
pub(crate) struct WonRound {
    pub(crate) number: u64,
    pub(crate) round: SharedRound,
    /// The end of the lock delay, if the majority includes a node that has just lost its data.
    pub(crate) delay_end: Option<Moment>,
    votes: Mutex<Votes>,
}

impl WonRound {
    pub(crate) fn new(number: u64, round: SharedRound, delay_end: Option<Moment>) -> Arc<Self> {
        Arc::new(Self { number, round, delay_end, votes: Mutex::new(Votes::new(number)) })
    }

    pub(crate) fn of(grant: &Grant) -> Option<Arc<Self>> {
        grant.state.clone()?.downcast().ok()
    }

    pub(crate) fn votes(&self) -> MutexGuard<'_, Votes> {
        self.votes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A lease that a majority has granted or renewed.
pub(crate) struct WonLease {
    pub(crate) won: Arc<WonRound>,
    pub(crate) entry: Arc<Entry>,
    pub(crate) token: Option<FencingToken>,
    pub(crate) ttl: Ttl,
    pub(crate) sent_at: Moment,
    /// Whether the lease comes from the grant's last renewal.
    pub(crate) is_last: bool,
}
