//! The interface for authors of a backend: a way of keeping locks in a store.
//!
//! A backend is a type that implements [`Backend`]. Its [`Guarantees`] state what it promises, and the conformance
//! suite of `lock-testkit` tests each promise on a real server. The module [`wait`] has ready-made loops for backends
//! that poll and for backends that are notified. `docs/backend.md` explains a complete backend of fewer than 200 lines,
//! and `CONTRIBUTING.md` lists what a crate of this workspace needs.
//!
//! ```
//! use lock_core::backend::{Backend, Claim, Grant, async_trait};
//! # use lock_core::backend::{Guarantees, Inspection, Renew, Renewal, Stop, Undone};
//! use lock_core::Result;
//! # use lock_core::{LockKey, Release};
//! use lock_memory::Memory;
//!
//! /// Keeps its locks in the table of another backend.
//! #[derive(Debug)]
//! struct Mine(Memory);
//!
//! #[async_trait]
//! impl Backend for Mine {
//!     fn name(&self) -> &str {
//!         "mine"
//!     }
//!
//!     async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
//!         self.0.try_acquire(claim).await
//!     }
//! // and so on: only a few methods have defaults
//! #   fn guarantees(&self) -> Guarantees { self.0.guarantees() }
//! #   async fn acquire(&self, c: &Claim, stop: &Stop) -> Result<Option<Grant>> { self.0.acquire(c, stop).await }
//! #   async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> { self.0.renew(batch).await }
//! #   async fn release(&self, grant: &Grant) -> Result<Release> { self.0.release(grant).await }
//! #   async fn abandon(&self, claim: &Claim) -> Result<Undone> { self.0.abandon(claim).await }
//! #   async fn inspect(&self, key: &LockKey) -> Result<Inspection> { self.0.inspect(key).await }
//! #   async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> { self.0.list(prefix).await }
//! #   async fn force_release(&self, key: &LockKey) -> Result<Release> { self.0.force_release(key).await }
//! #   async fn close(&self) -> Result<()> { self.0.close().await }
//! }
//! ```
//!
//! # Versions
//!
//! A default that is wrong for a store would go unnoticed. So a method has a default only if it is safe for every
//! store. For example, [`Backend::supports`] and [`Backend::force_release_seen`] refuse by default.
//!
//! A backend keeps working with later releases: every new method has a default, and [`Guarantees`] gets no new field.
//! A new variant of a `#[non_exhaustive]` enum needs no change in a backend.

pub mod batch;
mod claim;
mod doubt;
mod grant;
mod guarantees;
mod replacement;
mod request_limit;
mod shared;
mod stop;
mod task;
mod timeout;
pub mod wait;
mod yielding;

use std::fmt::Debug;
use std::time::Duration;

/// The attribute that `impl Backend` needs, re-exported from the crate `async-trait`.
pub use async_trait::async_trait;

pub use self::claim::{Claim, ClaimId};
pub use self::doubt::DoubtSignal;
pub(crate) use self::grant::Waiters;
pub use self::grant::{Grant, LossSignal, Renew, Renewal};
pub use self::guarantees::{Exclusion, Expiry, Fencing, Guarantees, NodeFailure, OwnerCheck, WakeUp};
pub use self::replacement::Replacement;
pub use self::request_limit::RequestLimit;
pub(crate) use self::stop::Blocker;
pub use self::stop::Stop;
pub use self::task::MovableTask;
pub use self::timeout::{Elapsed, timeout};
pub use self::yielding::yielding;
pub use crate::lease::drift;
pub use crate::mode::Predecessors;
use crate::{Effect, Error, ErrorKind, FencingToken, LockKey, Mode, Release, Result};

/// A way of keeping locks in a store. [`Locks`](crate::Locks) calls it. Users rarely do, because `Locks` has its own
/// [`inspect`](crate::Locks::inspect), [`list`](crate::Locks::list) and [`force_release`](crate::Locks::force_release).
///
/// **One call is one logical attempt.** The retry policy belongs to `Locks`, so a backend does not repeat a request
/// that may have been applied. (It may send a request to another endpoint if the first endpoint certainly never
/// received it, or if the request is safe to repeat.)
///
/// **Every call ends in bounded time.** The backend gives each request a timeout, with [`timeout()`]. Only
/// [`acquire`](Backend::acquire) may take longer, and only while it waits for its turn, not while it waits for a reply.
///
/// **`Locks` runs every call to its end.** It drops the future of a call only together with its runtime. The exceptions
/// are `inspect`, `list` and the forced releases, which a user can cancel.
///
/// **Errors follow the rule of [`Effect`]:** `None` only if the request cannot have been applied.
///
/// Each line under `# Contract` is a trial of the conformance suite in `lock-testkit`. Lines that need a store that is
/// down have a test in the backend's crate instead.
#[async_trait]
pub trait Backend: Debug + Send + Sync + 'static {
    /// Returns the strategy's name for errors and tables, such as `redis-token`.
    fn name(&self) -> &str;

    /// Returns what this backend promises, as it is configured. This must not change after the first grant.
    fn guarantees(&self) -> Guarantees;

    /// Returns whether this backend, as it is configured, grants claims with this mode. No I/O. By default it has only
    /// exclusive locks. A backend that wraps another one must forward this call.
    ///
    /// `Locks` sends no claim with an unsupported mode. A backend that still gets such a claim refuses it with
    /// [`Mode::check`], or grants it exclusively.
    ///
    /// # Contract
    ///
    /// For each mode that it supports:
    ///
    /// - A claim is granted only if its [predecessors admit it](Predecessors::admit). If they do and none of them
    ///   waits, it is granted at once.
    /// - One release admits all waiters that then fit. With shared locks, neither readers nor writers starve.
    /// - Each hold has its own lease. Its end, renewal, release or `abandon` leaves the others as they are.
    /// - The token of a hold is greater than those of earlier writers, and less than those of later ones.
    /// - [`inspect`](Backend::inspect) counts the holds, [`list`](Backend::list) names their key once, and
    ///   [`force_release`](Backend::force_release) ends them all.
    fn supports(&self, mode: Mode) -> bool {
        mode.is_exclusive()
    }

    /// Returns the request timeout while it has [grown](RequestLimit) because the store is slow. `Locks` then waits
    /// longer, too. No I/O. By default it is `None`. A backend that wraps another one should forward this call.
    fn grown_request_limit(&self) -> Option<Duration> {
        None
    }

    /// Tries once to acquire the lock.
    ///
    /// # Contract
    ///
    /// - A free lock is granted. A held lock returns `None`, which is not an error.
    /// - The grant carries the ttl that the store gave. Its `sent_at` is just before the request that started this ttl.
    /// - A repeat of the same claim finds its own grant, restarts its ttl and counts once, if the guarantees say so.
    /// - Another claim of the same owner is granted if the strategy is re-entrant, and refused otherwise.
    /// - A failed attempt changes nothing that [`abandon`](Backend::abandon) does not undo.
    /// - A ttl below the minimum of the guarantees or above [`Lease::MAX_TTL`](crate::Lease::MAX_TTL) returns
    ///   `InvalidInput` before any request is sent. The error names the key.
    /// - Any other ttl is rounded up to the unit of the store, and never down.
    ///
    /// # Errors
    ///
    /// Any kind except `TimedOut` and `Lost`.
    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>>;

    /// Waits until the lock is granted or `stop` is fired.
    ///
    /// # Contract
    ///
    /// - It returns `None` only after `stop`, and has left any queue by then.
    /// - A grant that is on its way when `stop` is fired is returned, not dropped.
    /// - The wait does not shorten the lease: the grant has as much time left as that of a free lock. If a session
    ///   keeps the entry, it may have only about two thirds of that ttl, like a lease that is about to be renewed.
    /// - A waiter notices the end of the holder's lease without any message.
    /// - Once the store has answered "busy", [`Stop::report_waiting`] has been called.
    /// - An idle waiter sends almost no requests.
    ///
    /// # Errors
    ///
    /// As for [`try_acquire`](Backend::try_acquire). A wait that fails has left any queue, or its error has
    /// `Effect::Unknown`.
    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>>;

    /// Restarts the ttl of each grant. Returns one answer per grant, in the order of the batch. The keeper sends at
    /// most 256 grants in one call, and a backend must accept 1,000. All answers of a call count only when it returns,
    /// so a backend that needs a request for each grant should have them [renewed alone](Grant::renewed_alone).
    ///
    /// Two renewals of one grant can overlap, and reach the store in either order. That needs no network: a call on a
    /// stalled runtime goes on after another runtime has taken over the lease.
    ///
    /// # Contract
    ///
    /// - A grant that is no longer held returns `Lost` and is never re-created, even if no other client has held the
    ///   lock since.
    /// - The new ttl counts from now; it is never added to the remaining time.
    /// - Only a last renewal shortens the life of the entry. Any other could undo an extension that has overtaken it.
    /// - The entry lives at least until `sent_at` plus the ttl of the answer. The last answer counts: if it gives less
    ///   than an earlier one, `Locks` moves the holder's deadline to an earlier instant.
    /// - A failed renewal does not fail the others.
    /// - A ttl that the store cannot keep returns `InvalidInput`, and does not change the lease.
    /// - A [last renewal](Renew::last) sets the remaining time exactly, even if it was longer before. The lock then
    ///   needs neither the grant nor this client: it stays held after [`close`](Backend::close) and after the end of
    ///   the process, and is free when the ttl is over. This applies if the guarantees say so. If the same owner holds
    ///   the lock more than once, its other holds do not end earlier. `Locks` may repeat a last renewal, and may
    ///   release the grant instead.
    ///
    /// # Errors
    ///
    /// Each answer has its own error. `Lost` only if the store reports that the claim no longer holds the lock.
    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>>;

    /// Releases one grant. If waiters race for the lock, [report them](Grant::report_waiters), so that none starves.
    ///
    /// # Contract
    ///
    /// - It frees its own lock and wakes a waiter.
    /// - If another client has acquired the lock meanwhile, that client keeps the lock, and the answer is `NotHeld`, if
    ///   the guarantees say so.
    /// - A lock whose lease has ended returns `NotHeld`, even if no other client has acquired it.
    /// - A second release of the same grant returns `NotHeld` and changes nothing.
    /// - One release ends one hold of a re-entrant lock.
    ///
    /// # Errors
    ///
    /// Any kind except `TimedOut` and `Lost`. With `Effect::Unknown` the lock may be free.
    async fn release(&self, grant: &Grant) -> Result<Release>;

    /// Undoes the effect of every request of `claim`, including requests whose replies never arrived.
    ///
    /// # Contract
    ///
    /// - The claim holds nothing afterwards. Locks of other claims stay held.
    /// - The claim leaves any queue, even if its waiting call makes no progress.
    /// - It succeeds if the claim has left nothing behind.
    /// - It may be repeated.
    ///
    /// # Errors
    ///
    /// Any kind except `TimedOut` and `Lost`. `Locks` repeats the call until the claim's ttl has passed. If a
    /// session keeps the entry, it goes on until the store answers or a shutdown begins.
    async fn abandon(&self, claim: &Claim) -> Result<Undone>;

    /// Reads the state of a lock without changing it.
    ///
    /// # Contract
    ///
    /// - It reports whether the lock is held, and the other fields as far as the store knows them.
    /// - A lock whose lease has ended is free, even if the store still has its entry, unless
    ///   [something blocks it](Inspection::blocked_by).
    ///
    /// # Errors
    ///
    /// As for [`try_acquire`](Backend::try_acquire).
    async fn inspect(&self, key: &LockKey) -> Result<Inspection>;

    /// Returns the keys that are held now and begin with `prefix`, in no particular order.
    ///
    /// # Contract
    ///
    /// - It lists every held key in this backend's namespace that begins with the prefix, byte for byte, exactly once.
    ///
    /// # Errors
    ///
    /// `Unsupported` if the store cannot distinguish the keys of locks from other keys; otherwise as for
    /// [`inspect`](Backend::inspect).
    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>>;

    /// Releases the lock, no matter which client holds it. The holder notices at its next renewal.
    ///
    /// It ends only the grants that it has read. Its request must name these grants, because the request may arrive
    /// late, when the lock has a new holder. A late acquire may re-create the entry of an ended claim, but with a new
    /// fencing token. So renewals and releases compare the token too.
    ///
    /// # Contract
    ///
    /// - The lock is free afterwards, waiters are woken, and the next renewal of the former holder returns `Lost`.
    /// - A free lock returns `NotHeld`, and so does a lock whose lease has ended, unless
    ///   [something blocks it](Inspection::blocked_by).
    ///
    /// # Errors
    ///
    /// As for [`release`](Backend::release).
    async fn force_release(&self, key: &LockKey) -> Result<Release>;

    /// Like [`force_release`](Backend::force_release), but only if the lock still has
    /// [the grant](Inspection::has_grant_of) that [`inspect`](Backend::inspect) has shown as `seen`. So a caller may
    /// take its time to decide, and may repeat the call. A backend that wraps another one must forward this call.
    ///
    /// # Contract
    ///
    /// - It ends the grant that was seen, also after a renewal.
    /// - If the lock has changed hands, or was seen free, it returns `NotHeld` and changes nothing.
    ///
    /// # Errors
    ///
    /// By default `Unsupported`. Otherwise as for [`release`](Backend::release).
    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        let _ = seen;
        let message = "this backend cannot end one particular grant; use `force_release`";
        Err(Error::new(ErrorKind::Unsupported, Effect::None, self.name(), "force_release", message).with_key(key))
    }

    /// Ends the sessions that are not in use. [`Locks::shutdown`](crate::Locks::shutdown) calls it last.
    ///
    /// Several `Locks` may share one backend, and each of them calls `close`. A session is in use while it carries a
    /// grant that is neither released nor dropped, or a waiting claim. It ends after its last use. A backend that must
    /// end a session earlier fires the [`LossSignal`] of its grants at once. A later claim gets a new session; call
    /// `close` again to end that one.
    ///
    /// # Contract
    ///
    /// - It ends in bounded time, even if the store is down.
    /// - Other users of the backend are not affected: a held lock stays held, and a waiter keeps its position.
    /// - A lock that is left in an unused session passes to the next waiter.
    ///
    /// # Errors
    ///
    /// If a session could not be ended cleanly. Its locks then end with their leases.
    async fn close(&self) -> Result<()>;
}

/// The result of [`abandon`](Backend::abandon).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "either a request can still be applied or none can")]
pub enum Undone {
    /// The claim has left nothing behind, and none of its requests can be applied any more. (`Locks` abandons a
    /// claim only when none of its calls is running, or when their runtime is not driven.)
    Settled,
    /// The claim holds nothing now, but a request that is still on its way may be applied. Its effect then lasts for
    /// the ttl. If a backend does not know, this is the right answer.
    MayStillLand,
}

/// The state of a lock, as [`inspect`](Backend::inspect) found it. A field that the store does not know is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inspection {
    /// Whether the lock is held.
    pub held: bool,
    /// The holder, in the format of the store.
    pub holder: Option<String>,
    /// The number of readers and permits that hold the lock. `None` if it is free or held exclusively.
    pub holders: Option<u64>,
    /// The holder's label.
    pub label: Option<String>,
    /// The holder's fencing token.
    pub fencing_token: Option<FencingToken>,
    /// How long the entry lives if it is not renewed. Kubernetes may report up to two seconds too much.
    pub remaining: Option<Duration>,
    /// The number of waiters.
    pub waiters: Option<u64>,
    /// What keeps the lock held although its lease has ended, such as an open transaction; a text for people.
    pub blocked_by: Option<String>,
}

impl Inspection {
    /// Returns whether the lock is held in both states, with the same holder and the same fencing token.
    #[must_use]
    pub fn has_grant_of(&self, earlier: &Self) -> bool {
        self.held && earlier.held && self.holder == earlier.holder && self.fencing_token == earlier.fencing_token
    }
}
