//! The value of a [`GetSet`](crate::GetSet) lock: the stamp, a colon and the claim's id. The stamp is the time at which
//! the lock ends, in milliseconds since 1970 by its writer's wall clock.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lock_core::backend::Claim;

use crate::connection::id;

/// The wall clock of this client.
#[derive(Clone)]
pub(crate) struct WallClock(pub(crate) Arc<dyn Fn() -> SystemTime + Send + Sync>);

impl WallClock {
    /// The value of an entry that ends `ttl` from now.
    pub(crate) fn stamp(&self, claim: &Claim, ttl: Duration) -> String {
        let ttl = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        format!("{}:{}", self.now().saturating_add(ttl), id(claim))
    }

    /// The time until `stamp`; `None` if it has passed.
    pub(crate) fn until(&self, stamp: u64) -> Option<Duration> {
        stamp.checked_sub(self.now()).filter(|left| *left > 0).map(Duration::from_millis)
    }

    fn now(&self) -> u64 {
        let since = (self.0)().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
}

/// The stamp in a value; `None` if `GetSet` did not write the value.
pub(crate) fn parse(value: &[u8]) -> Option<u64> {
    let (stamp, _id) = str::from_utf8(value).ok()?.split_once(':')?;
    stamp.parse().ok()
}
