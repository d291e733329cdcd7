//! Shared locks and permits. Their *holds* form a *group*, which looks to a writer like one holder: the lock has the
//! value `~shared`, and expires with the latest hold. A sorted set has the expiry time of each hold. A reader always
//! *fits* into the group, and a permit fits if there are fewer holds than its semaphore's size. All scripts contain
//! `queue.lua` and `holds/group.lua`, and [`Queue`](super::Queue) sends them.
//!
//! 1. **Acquire** (`holds/acquire.lua`): start a group if the lock is free or handed over to the claim. Enter the group
//!    if the claim fits and nobody waits. Otherwise wait in [the queue](super), as a writer does.
//! 2. **Admit**: each acquire or release request moves the first waiters into the group while they fit, and wakes them.
//!    Such a hold has a short ttl until its waiter confirms it. That request admits the next waiters.
//! 3. **Renew** (`holds/renew.lua`): extend a live hold, and the lock with it.
//! 4. **Release** (`holds/release.lua`): remove the hold. The last one deletes the lock and hands it over. If nobody
//!    waits, it publishes on the channel of `Token`, provided that the user has the permission.
//!
//! One request admits up to 32 waiters. Each of them costs one message and one request. Admission stops at a writer,
//! and at a permit that does not fit, even if a later claim has a larger size and would fit. If a waiting writer is
//! killed, the readers behind it ask again after a second, plus half a second for each waiter ahead of them, or at
//! their heartbeat if that is earlier.
//!
//! A forced release reads the holds, and then removes exactly those. A claim that joins in between keeps its hold, and
//! the group keeps its token. Each removed hold then leaves the member `~forced:<value>` in the set until the group
//! ends, so that the hold stays lost even if a late request adds it again. A user of `Token` without permission for the
//! set ends the whole group whose token it has read.

use lock_core::backend::{Inspection, Renew};
use lock_core::{LockKey, Result};

use crate::connection::{Call, Connection, Script};
use crate::strategy::entry::{Entries, Found, is_group};
use crate::strategy::keys;

/// The scripts for holds, or their texts. A forced release uses the same script as for an exclusive lock.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "lab"), allow(unreachable_pub, reason = "only the hooks export it"))]
pub struct HoldScripts<T> {
    pub acquire: T,
    pub renew: T,
    pub release: T,
}

impl<T> HoldScripts<T> {
    #[cfg_attr(not(feature = "lab"), allow(unreachable_pub, reason = "only the hooks export it"))]
    pub fn map<U>(self, make: impl Fn(T) -> U) -> HoldScripts<U> {
        HoldScripts { acquire: make(self.acquire), renew: make(self.renew), release: make(self.release) }
    }
}

pub(crate) const SCRIPTS: HoldScripts<&str> = HoldScripts {
    acquire: concat!(
        include_str!("../mint.lua"),
        include_str!("queue.lua"),
        include_str!("join.lua"),
        include_str!("holds/group.lua"),
        include_str!("holds/acquire.lua")
    ),
    renew: concat!(
        include_str!("../mint.lua"),
        include_str!("../fence.lua"),
        include_str!("../replica.lua"),
        include_str!("queue.lua"),
        include_str!("holds/group.lua"),
        include_str!("holds/renew.lua")
    ),
    release: concat!(
        include_str!("../mint.lua"),
        include_str!("../fence.lua"),
        include_str!("../replica.lua"),
        include_str!("queue.lua"),
        include_str!("holds/group.lua"),
        include_str!("holds/release.lua")
    ),
};

/// Inspects a lock that a first request has shown to be held by a group, and counts the holds. This is a separate
/// request, so that inspecting an exclusive lock needs no permission for the set of the holds.
pub(crate) async fn inspect(connection: &Connection, entries: &Entries, key: &LockKey) -> Result<Inspection> {
    let lock = entries.key(key, "inspect")?;
    let [fence, alive, holds] = [keys::FENCE, keys::ALIVE, keys::HOLDS].map(|name| keys::sibling(name, &lock));
    let call = Call { keys: &[&lock, &fence, &alive, &holds], args: &[] };
    let found = Script::new(include_str!("inspect.lua")).run(connection, &call).await;
    let (value, pttl, token, waiters, holders): (_, _, Option<u64>, _, u64) =
        found.map_err(|failure| entries.explain(&failure, "inspect", key))?;
    let token = token.filter(|_| entries.has_fence());
    let mut inspection = Found { value, pttl: Some(pttl), token }.inspection(Some(waiters));
    if is_group(&inspection) {
        inspection.holders = Some(holders);
    }
    Ok(inspection)
}

/// Divides a batch into its exclusive locks and its holds.
pub(crate) fn by_mode<'a>(batch: &[Renew<'a>]) -> (Vec<Renew<'a>>, Vec<Renew<'a>>) {
    batch.iter().copied().partition(|renew| renew.grant.claim.mode.is_exclusive())
}

/// Puts the answers for the two parts of [`by_mode`] into the order of the batch.
pub(crate) fn in_order<T>(batch: &[Renew<'_>], (locks, holds): (Vec<T>, Vec<T>)) -> Vec<T> {
    let mut locks = locks.into_iter();
    let mut holds = holds.into_iter();
    let next = |renew: &Renew<'_>| if renew.grant.claim.mode.is_exclusive() { locks.next() } else { holds.next() };
    batch.iter().map(next).map(|answer| answer.expect("each renewal has an answer")).collect()
}
