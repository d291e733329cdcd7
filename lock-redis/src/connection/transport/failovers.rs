//! Records when this client has switched to a new master, which may lack the effect of any earlier request.

use std::io;
use std::ops::RangeInclusive;

use lock_core::Moment;
use redis::RedisError;
use tokio::sync::watch;

use crate::error::Failure;

/// Ranges of slots, each with the moment of its last failover, oldest first.
type Log = Vec<(RangeInclusive<u16>, Moment)>;

/// The failovers that one connection has followed. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Failovers(watch::Sender<Log>);

impl Failovers {
    /// Notes a failover of these slots. No new request may go to their old master any more.
    pub(crate) fn note(&self, slots: RangeInclusive<u16>) {
        self.0.send_modify(|log| {
            log.retain(|(earlier, _)| !slots.contains(earlier.start()) || !slots.contains(earlier.end()));
            log.push((slots, Moment::now()));
        });
    }

    /// The last failover of `slot`, if it came after `sent_at`.
    pub(crate) fn since(&self, sent_at: Moment, slot: u16) -> Option<Moment> {
        let log = self.0.borrow();
        log.iter().rev().take_while(|(_, at)| sent_at < *at).find(|(slots, _)| slots.contains(&slot)).map(|(_, at)| *at)
    }

    #[cfg(feature = "deadpool")]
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
