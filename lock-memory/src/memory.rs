//! The backend: a mutex around the table, and the timers of the waiters. The algorithm is in `table.rs`.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait,
};
use lock_core::{Effect, Error, ErrorKind, LockKey, Mode, Moment, Release, Result};

use crate::table::{Joined, Queued, Table};

const NAME: &str = "memory";

/// The longest sleep of the first waiter. It is limited because tokio's timers stop while the machine is suspended.
const SUSPEND_CHECK: Duration = Duration::from_secs(1);

/// How often the other waiters check the table, in case the first waiter is no longer polled: its task may be busy
/// elsewhere, or its runtime may have stopped.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Locks in a table of this process.
///
/// Clones share the table, so two [`Locks`](lock_core::Locks) that use clones contend for the same locks. A key without
/// a holder and waiters uses no memory. Expired entries are removed as the table grows.
///
/// Waiters form a queue, and a release hands the lock to the first waiter. A free lock therefore has no waiters, and
/// [`try_acquire`](Backend::try_acquire) cannot overtake a waiter: while one waits, the lock is held.
///
/// Readers and permits wait in the same queue. Consecutive ones get the lock together, as far as their modes allow.
///
/// A writer can re-enter a lock that it already holds, even if other clients are waiting. Each of its claims has its
/// own ttl, and the lock is free when the last claim has ended. Fencing tokens come from one counter for the whole
/// table, so they grow across all keys.
///
/// # Examples
///
/// Two services of one test contend for the same locks:
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> lock_core::Result<()> {
/// use lock_core::Locks;
/// use lock_memory::Memory;
///
/// let memory = Memory::new();
/// let one = Locks::new(memory.clone());
/// let other = Locks::new(memory);
/// let guard = one.lock("orders/42")?.acquire().await?;
/// assert!(other.lock("orders/42")?.try_acquire().await?.is_none());
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Memory {
    table: Arc<Mutex<Table>>,
}

impl Memory {
    /// What this strategy promises. [`Backend::guarantees`] returns the same for every instance.
    pub const GUARANTEES: Guarantees = Guarantees {
        exclusion: Exclusion::WhileLeaseHolds,
        fencing: Fencing::ProcessLife,
        fair: true,
        reentrant: true,
        idempotent_acquire: true,
        release_check: OwnerCheck::Atomic,
        renew_check: OwnerCheck::Atomic,
        frees_after_crash: true,
        trusts_client_clock: false,
        wake_up: WakeUp::Queue,
        node_failure: NodeFailure::EndsHolders,
        expiry: Expiry::Entry,
        outlives_client: true,
        min_ttl: Self::MIN_TTL,
        ttl_step: Duration::from_nanos(1),
        request_limit: Duration::ZERO,
    };

    /// The shortest ttl: 10 ms. After the drift allowance (1 % and 2 ms), the holder can use more than 7 ms of it. Of a
    /// ttl of 3 ms, less than 1 ms would remain.
    pub const MIN_TTL: Duration = Duration::from_millis(10);

    /// Creates an empty table.
    #[must_use]
    pub fn new() -> Self {
        Self { table: Arc::new(Mutex::new(Table::new())) }
    }

    /// Begins or ends an outage of this table and its clones, for a test of your failure paths.
    ///
    /// During an outage every request fails with [`Unavailable`](ErrorKind::Unavailable), and changes nothing. Waiters
    /// lose their places, and try again as on a real store. Locks stay in the table until their leases end.
    pub fn set_outage(&self, is_down: bool) {
        let mut table = self.table();
        table.is_down = is_down;
        table.entries.values().for_each(|entry| entry.queue.wake_all());
    }

    /// Locks the table for a request, unless there is an outage.
    fn table_for_request(&self, operation: &'static str, key: Option<&LockKey>) -> Result<MutexGuard<'_, Table>> {
        let table = self.table();
        if table.is_down { Err(outage(operation, key)) } else { Ok(table) }
    }

    fn check(&self, claim: &Claim) -> Result<()> {
        check_ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        claim.mode.check(self, "acquire").map_err(|error| error.with_key(&claim.key))
    }

    /// Locks the table. A poisoned mutex is no problem, because the table is consistent wherever a panic can happen.
    pub(crate) fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Memory").field("keys", &self.table().len()).finish()
    }
}

#[async_trait]
impl Backend for Memory {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        Self::GUARANTEES
    }

    fn supports(&self, mode: Mode) -> bool {
        matches!(mode, Mode::Exclusive | Mode::Shared | Mode::Permit { .. })
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        self.check(claim)?;
        Ok(self.table_for_request("acquire", Some(&claim.key))?.try_join(claim, Moment::now()))
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        self.check(claim)?;
        let joined = self.table_for_request("acquire", Some(&claim.key))?.join(claim, Moment::now());
        let queued = match joined {
            Joined::Granted(grant) => return Ok(Some(grant)),
            Joined::Queued(queued) => queued,
        };
        let mut entry = QueueEntry { memory: self, claim, queued };
        stop.report_waiting();
        loop {
            // Only the first waiter gets a time.
            let ends = self.table_for_request("acquire", Some(&claim.key))?.watch(
                &claim.key,
                entry.queued.ticket,
                Moment::now(),
            );
            let pause = ends.map_or(IDLE_INTERVAL, |ends| ends.remaining().min(SUSPEND_CHECK));
            let Queued { grant, recheck, .. } = &mut entry.queued;
            tokio::select! {
                biased;
                grant = grant => return grant.map(Some).map_err(|closed| abandoned(claim).with_source(closed)),
                () = stop.fired() => return Ok(entry.close()),
                () = recheck.notified() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let mut table = self.table();
        let now = Moment::now();
        let answer = |renew: &Renew<'_>| {
            let Renew { grant, ttl, .. } = renew;
            check_ttl(*ttl, "renew", &grant.claim.key)?;
            if table.is_down {
                return Err(outage("renew", Some(&grant.claim.key)));
            }
            if table.renew(renew, now) {
                return Ok(Renewal::new(now, *ttl));
            }
            let message = "this claim no longer holds the lock: the lock expired or was released by force; stop the \
                           work that it guards";
            Err(Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", message).with_key(&grant.claim.key))
        };
        batch.iter().map(answer).collect()
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        Ok(outcome(self.table_for_request("release", Some(&grant.claim.key))?.release(&grant.claim, Moment::now())))
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.table_for_request("abandon", Some(&claim.key))?.abandon(claim, Moment::now());
        Ok(Undone::Settled)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        Ok(self.table_for_request("inspect", Some(key))?.inspect(key, Moment::now()))
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        Ok(self.table_for_request("list", None)?.held(prefix, Moment::now()))
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        Ok(outcome(self.table_for_request("force_release", Some(key))?.force_release(key, Moment::now())))
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        let mut table = self.table_for_request("force_release", Some(key))?;
        let now = Moment::now();
        Ok(outcome(table.inspect(key, now).has_grant_of(seen) && table.force_release(key, now)))
    }

    /// Does nothing: the table is dropped with its last clone.
    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

/// An entry in the queue, which is removed when this is dropped.
struct QueueEntry<'a> {
    memory: &'a Memory,
    claim: &'a Claim,
    queued: Queued,
}

impl QueueEntry<'_> {
    /// Refuses further grants, and returns the grant if one has already arrived.
    fn close(&mut self) -> Option<Grant> {
        // No grant can be delivered after this. So if there is none now, there will never be one.
        self.queued.grant.close();
        self.queued.grant.try_recv().ok()
    }
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        let has_unused_grant = self.close().is_some();
        let mut table = self.memory.table();
        if has_unused_grant {
            table.release(self.claim, Moment::now());
        } else {
            table.leave(&self.claim.key, self.queued.ticket, Moment::now());
        }
    }
}

fn outcome(released: bool) -> Release {
    if released { Release::Released } else { Release::NotHeld }
}

/// The table counts in nanoseconds, so there is nothing to round.
fn check_ttl(ttl: Duration, operation: &'static str, key: &LockKey) -> Result<()> {
    Memory::GUARANTEES.round_ttl(ttl, NAME, operation).map(drop).map_err(|error| error.with_key(key))
}

fn outage(operation: &'static str, key: Option<&LockKey>) -> Error {
    let message = "the store is down for a test; end the outage with `set_outage(false)`";
    let error = Error::new(ErrorKind::Unavailable, Effect::None, NAME, operation, message);
    match key {
        Some(key) => error.with_key(key),
        None => error,
    }
}

fn abandoned(claim: &Claim) -> Error {
    let message = "the claim was abandoned while it waited; make a new claim";
    Error::new(ErrorKind::Rejected, Effect::None, NAME, "acquire", message).with_key(&claim.key)
}
