use lock_core::Result;
use lock_core::backend::Claim;

use super::Queue;
use crate::connection::{Connection, Ttl};
use crate::strategy::keys;

/// The beginning of the channels on which locks are handed over.
pub(crate) const GRANTED: &str = "hasp-granted";

/// The keys and arguments in the requests of one claim. They stay the same for all its requests.
pub(crate) struct ScriptInput {
    /// The lock, its fence, the queue, and the set of the waiters' expiry times.
    pub(super) keys: [String; 4],
    /// The value of the claim; its entry in the queue; the ttl of the fence; PUBLISH or SPUBLISH; the beginning of the
    /// waiters' channels; the ttl of a lock that is handed over.
    pub(super) args: [String; 6],
    pub(super) ttl: Ttl,
    /// The set of the holds, unless the claim is exclusive.
    pub(super) holds: Option<Box<str>>,
}

impl ScriptInput {
    pub(crate) fn new(queue: &Queue, claim: &Claim, operation: &'static str) -> Result<Self> {
        let ttl = queue.entries.ttl(claim.lease.ttl(), operation, &claim.key)?;
        let key = queue.entries.key(&claim.key, operation)?;
        let value = keys::of_hold(claim);
        let entry = entry(queue.channel.pushes(), &value, &queue.client, &ttl);
        let [fence, order, alive] = [keys::FENCE, keys::QUEUE, keys::ALIVE].map(|name| keys::sibling(name, &key));
        let publish = queue.channel.to_publish(queue.channel.publish().to_owned());
        let args = [
            value,
            entry,
            (*ttl.fence_millis).to_owned(),
            publish,
            channels(&queue.connection, &key),
            queue.pickup_ttl.clone(),
        ];
        let holds = (!claim.mode.is_exclusive()).then(|| keys::sibling(keys::HOLDS, &key).into());
        Ok(Self { keys: [key, fence, order, alive], args, ttl, holds })
    }

    /// The channel on which `client` learns that the lock is handed over to it.
    pub(super) fn channel_of(&self, client: &str) -> String {
        keys::joined(&[&self.args[4], client])
    }
}

/// The entry in the queue for the claim with this value. It tells the release script how to reserve the lock for the
/// waiter, and how to wake it.
pub(crate) fn entry(pushes: bool, value: &str, client: &str, ttl: &Ttl) -> String {
    let (id, label) = value.split_at(32);
    keys::joined(&["1:", if pushes { "push" } else { "poll" }, ":", id, ":", client, ":", &ttl.millis, label])
}

/// The beginning of the names of the waiters' channels. In a cluster, a channel must be in its lock's slot.
pub(super) fn channels(connection: &Connection, key: &str) -> String {
    if connection.cluster().is_some() { keys::sibling(GRANTED, key) + ":" } else { format!("{GRANTED}:") }
}
