use lock_core::Result;
use lock_core::backend::Claim;

use super::Queue;
use crate::connection::{Connection, Ttl};
use crate::strategy::keys;

/// The beginning of the channels on which locks are handed over.
pub(crate) const GRANTED: &str = "hasp-granted";

/// The version of the format of an entry in the queue.
const ENTRY_VERSION: &str = "1";

/// The keys and arguments in the requests of one claim. They stay the same for all its requests, and have the names
/// that `queue.lua` gives them.
pub(crate) struct ScriptInput {
    pub(super) lock: String,
    fence: String,
    /// The set of the waiters with their tickets.
    queue: String,
    /// The set of the waiters with their expiry times.
    alive: String,
    /// The set of the holds, unless the claim is exclusive.
    pub(super) holds: Option<Box<str>>,
    /// The claim's value in the lock.
    value: String,
    /// The claim's entry in the queue.
    entry: String,
    /// PUBLISH or SPUBLISH; empty if the user may not publish.
    publish: &'static str,
    /// The beginning of the waiters' channels.
    channels: String,
    /// The ttl of a lock that is handed over, in milliseconds.
    pickup_ttl: String,
    pub(super) ttl: Ttl,
}

impl ScriptInput {
    pub(crate) fn new(queue: &Queue, claim: &Claim, operation: &'static str) -> Result<Self> {
        let ttl = queue.entries.ttl(claim.lease.ttl(), operation, &claim.key)?;
        let lock = queue.entries.key(&claim.key, operation)?;
        let value = keys::of_hold(claim);
        Ok(Self {
            fence: keys::sibling(keys::FENCE, &lock),
            queue: keys::sibling(keys::QUEUE, &lock),
            alive: keys::sibling(keys::ALIVE, &lock),
            holds: (!claim.mode.is_exclusive()).then(|| keys::sibling(keys::HOLDS, &lock).into()),
            entry: entry(queue.channel.pushes(), &value, &queue.client, &ttl),
            publish: queue.channel.to_publish(queue.channel.publish()),
            channels: channels(&queue.connection, &lock),
            pickup_ttl: queue.pickup_ttl.clone(),
            lock,
            value,
            ttl,
        })
    }

    /// The first KEYS of each script that acquires or releases.
    pub(super) fn common_keys(&self) -> [&str; 4] {
        [&self.lock, &self.fence, &self.queue, &self.alive]
    }

    /// The first ARGV of each script that acquires or releases.
    pub(super) fn common_args(&self) -> [&str; 6] {
        [&self.value, &self.entry, &self.ttl.fence_millis, self.publish, &self.channels, &self.pickup_ttl]
    }

    /// The channel on which `client` learns that the lock is handed over to it.
    pub(super) fn channel_of(&self, client: &str) -> String {
        keys::joined(&[&self.channels, client])
    }
}

/// The entry in the queue for the claim with this value. It tells the release script how to reserve the lock for the
/// waiter, and how to wake it.
pub(crate) fn entry(pushes: bool, value: &str, client: &str, ttl: &Ttl) -> String {
    let (id, label) = value.split_at(keys::ID_DIGITS);
    let wake_up = if pushes { "push" } else { "poll" };
    keys::joined(&[ENTRY_VERSION, ":", wake_up, ":", id, ":", client, ":", &ttl.millis, label])
}

/// The beginning of the names of the waiters' channels. In a cluster, a channel must be in its lock's slot.
pub(super) fn channels(connection: &Connection, key: &str) -> String {
    if connection.cluster().is_some() { keys::sibling(GRANTED, key) + ":" } else { format!("{GRANTED}:") }
}
