use std::time::Duration;

use crate::{Result, lease};

/// What a strategy promises, as plain data. The comparison, the documentation and the conformance suite use it.
///
/// It has no defaults on purpose: the author of a backend decides every field. Create it with a struct literal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "backends use a struct literal, so no field is added")]
pub struct Guarantees {
    /// How reliably the lock excludes other holders.
    pub exclusion: Exclusion,
    /// The source of fencing tokens, which determines what they survive.
    pub fencing: Fencing,
    /// Whether waiters are served in the order of their arrival.
    pub fair: bool,
    /// Whether an owner may acquire a lock that it already holds.
    pub reentrant: bool,
    /// Whether a repeated acquire of one claim finds its own grant, instead of waiting for itself.
    pub idempotent_acquire: bool,
    /// How a release makes sure that it frees only its own lock.
    pub release_check: OwnerCheck,
    /// How a renewal makes sure that it extends only its own lock.
    pub renew_check: OwnerCheck,
    /// Whether a lock ends by itself if its holder crashes, at any point.
    pub frees_after_crash: bool,
    /// Whether exclusion depends on the clients' wall clocks.
    pub trusts_client_clock: bool,
    /// How a waiter learns that the lock is free.
    pub wake_up: WakeUp,
    /// What happens to held locks if a node of the store fails and loses its memory.
    pub node_failure: NodeFailure,
    /// What ends an entry in the store that is not renewed.
    pub expiry: Expiry,
    /// Whether a lock can stay held without its client, for exactly the ttl of its [last renewal](super::Renew::last).
    /// If not, a client that wants to keep a lock for some time must keep running until then.
    pub outlives_client: bool,
    /// The minimum ttl; shorter ones are refused. It must leave the holder some time after the round trip of a request
    /// and the drift allowance (1 % plus 2 ms).
    pub min_ttl: Duration,
    /// The unit in which the store counts a ttl. Other values are rounded up to it.
    pub ttl_step: Duration,
    /// The configured request timeout: how long the backend waits for the answer to one request. It is zero only if the
    /// locks are in the memory of this process. A call consists of one request or a few.
    pub request_limit: Duration,
}

impl Guarantees {
    /// Returns `ttl` rounded up to whole [steps](Self::ttl_step), so that the entry never ends earlier than requested.
    /// (Truncating would turn half a second into `EXPIRE key 0`, which deletes the key at once.)
    ///
    /// # Errors
    ///
    /// [`InvalidInput`](crate::ErrorKind::InvalidInput), in the name of `backend` and `operation`, if `ttl` is below
    /// [`min_ttl`](Self::min_ttl) or above [`Lease::MAX_TTL`](crate::Lease::MAX_TTL).
    pub fn round_ttl(&self, ttl: Duration, backend: &str, operation: &'static str) -> Result<Duration> {
        lease::check_ttl(ttl, self.min_ttl, backend, operation)?;
        // The ttl has fewer than 2^64 nanoseconds. A step of zero rounds nothing.
        let excess = ttl.as_nanos().checked_rem(self.ttl_step.as_nanos()).unwrap_or(0) as u64;
        Ok(if excess == 0 { ttl } else { (ttl - Duration::from_nanos(excess)).saturating_add(self.ttl_step) })
    }
}

/// How reliably a lock excludes other holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Exclusion {
    /// A race or a wrong clock is enough to break it, without any failure.
    BestEffort,
    /// There are never two holders before their deadlines, as long as the store keeps its data, its clock does not
    /// jump, and the clocks of holder and store run at the same rate, within 1 %.
    WhileLeaseHolds,
}

/// The source of fencing tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Fencing {
    /// The strategy has no fencing tokens.
    None,
    /// A counter that restarts with the process.
    ProcessLife,
    /// A counter that the store keeps beside the lock. It goes back if the store loses its data or is restored from a
    /// backup. It outlives the lock and every client.
    StoredCounter,
    /// The greater of the last token plus one and the server's clock in microseconds since 1970. It goes back only if
    /// the last token is lost or has expired, and the server's clock is behind that token.
    ServerClock,
    /// A number that is ordered by the store's consensus. It goes back if a snapshot is restored, or all data is lost.
    Consensus,
}

/// How a release or a renewal makes sure that it changes only its own lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum OwnerCheck {
    /// There is no check: the request affects every holder.
    None,
    /// The client compares, then acts, in two steps. The lock can change hands in between.
    Racy,
    /// The store compares and acts in one step.
    Atomic,
}

/// How a waiter learns that the lock is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum WakeUp {
    /// It polls.
    Poll,
    /// The release wakes all waiters, and they race.
    Push,
    /// The release wakes only the next waiter.
    Queue,
}

/// What happens to held locks if a node of the store fails and loses its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NodeFailure {
    /// The holders end with the store, because they live in the same process or on the same machine.
    EndsHolders,
    /// The locks are gone, and other clients can acquire them at once.
    LosesLocks,
    /// The locks are on disk, and the node has them again after a restart. If a replica takes over that had not
    /// received the last grants, these locks are free.
    KeepsLocks,
    /// The locks stay held as long as a majority of the nodes keeps its data. If the store does not restore a node that
    /// lost its data (Redlock), this means a majority of the nodes that granted the lock.
    SurvivesMinority,
}

/// What ends an entry in the store that is not renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Expiry {
    /// The ttl of the entry.
    Entry,
    /// The end of a session. Other grants may keep the session alive, so an entry that ends earlier must be deleted.
    Session,
}
