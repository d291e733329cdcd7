//! The strategies, and what they share: the names of keys, the renewal, the queue with its holds, the wait for
//! replicas, the ledger for failovers, the lock delay and the test lock.
//!
//! The client prepends to each script the files with the functions that it calls: `mint.lua`, `fence.lua`,
//! `replica.lua` and `force.lua`. To name a refused key in an error, it reads the script's line `… = unpack(KEYS)`.
//!
//! The *fence* of a lock is the key that has its last fencing token. A *full server* has reached `maxmemory`. It
//! refuses a script whose first write needs memory, but accepts all writes of a script once the first has succeeded.

mod answer;
pub(crate) mod entry;
pub(crate) mod fair;
mod fence;
mod force;
pub(crate) mod keys;
mod ledger;
pub(crate) mod lock_delay;
mod probe;
pub(crate) mod queue;
pub(crate) mod reentrant;
mod renewal;
pub(crate) mod replication;
pub(crate) mod token;
#[cfg(feature = "deadpool")]
mod watch;

use std::fmt;

/// The Lua functions `replica_error` and `read_error`, which are meant only for the scripts of `lock-redlock`. They
/// must stay, because a released `lock-redlock` may be built with a later version of this crate.
#[doc(hidden)]
pub const REPLICA_LUA: &str = include_str!("strategy/replica.lua");

/// How many requests in a row a waiter needs to take a free lock. lock-core uses it to let waiters have a turn.
const REQUESTS_TO_ACQUIRE: u8 = 1;

/// The scripts of a strategy, or their texts.
#[doc(hidden)]
#[derive(Clone, Copy)]
#[cfg_attr(not(feature = "lab"), allow(unreachable_pub, reason = "only the hooks export it"))]
pub struct Scripts<T> {
    pub acquire: T,
    pub renew: T,
    pub release: T,
    pub force_release: T,
}

impl<T> Scripts<T> {
    #[cfg_attr(not(feature = "lab"), allow(unreachable_pub, reason = "only the hooks export it"))]
    pub fn map<U>(self, make: impl Fn(T) -> U) -> Scripts<U> {
        Scripts {
            acquire: make(self.acquire),
            renew: make(self.renew),
            release: make(self.release),
            force_release: make(self.force_release),
        }
    }
}

/// Omits the texts, which are long.
impl<T> fmt::Debug for Scripts<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Scripts")
    }
}
