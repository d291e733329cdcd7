//! Records when this client has switched to a new master, which may lack the effect of any earlier request.

use std::io;
use std::ops::RangeInclusive;

use lock_core::Moment;
use redis::RedisError;
use tokio::sync::watch;

use crate::error::Failure;

/// What a failover affects if there is only one master.
pub(crate) const ALL_SLOTS: RangeInclusive<u16> = 0..=u16::MAX;

/// The last failover of a range of slots.
pub(crate) struct Failover {
    slots: RangeInclusive<u16>,
    at: Moment,
}

/// The oldest failover is first.
type Log = Vec<Failover>;

/// The failovers that one connection has followed. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Failovers(watch::Sender<Log>);

impl Failovers {
    /// Notes a failover of these slots. No new request may go to their old master any more.
    pub(crate) fn note(&self, slots: RangeInclusive<u16>) {
        self.0.send_modify(|log| {
            log.retain(|earlier| !slots.contains(earlier.slots.start()) || !slots.contains(earlier.slots.end()));
            log.push(Failover { slots, at: Moment::now() });
        });
    }

    /// The last failover of `slot`, if it came after `sent_at`.
    pub(crate) fn since(&self, sent_at: Moment, slot: u16) -> Option<Moment> {
        self.last(slot).filter(|at| sent_at < *at)
    }

    pub(crate) fn last(&self, slot: u16) -> Option<Moment> {
        self.0.borrow().iter().rfind(|failover| failover.slots.contains(&slot)).map(|failover| failover.at)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Log> {
        self.0.subscribe()
    }
}

/// The failure for a request that a former master has answered. Its effect is unknown, because the write may have
/// reached the new master.
pub(crate) fn replaced() -> Failure {
    RedisError::from(io::Error::other("another server has become the master")).into()
}

/// The failure for a request whose master may have been replaced, because the search for the masters has failed. Its
/// effect is unknown, too.
pub(crate) fn unconfirmed(search: &Failure) -> Failure {
    RedisError::from(io::Error::other(format!("the master is not confirmed: {}", search.problem()))).into()
}
