//! [`Fair`], its constructors and its inspection. The algorithm is in [`queue`](super::queue), and that of shared locks
//! and permits in [`holds`].

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use lock_core::backend::{
    Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, WakeUp, async_trait,
};
use lock_core::{LockKey, Mode, Owner, Release, Result};

use crate::connection::{Call, Connection, Script, guarantees};
use crate::strategy::entry::{Found, is_group};
use crate::strategy::fence::ANY_GRANT;
use crate::strategy::ledger::Ledger;
use crate::strategy::queue::input::ScriptInput;
use crate::strategy::queue::options::FairOptions;
use crate::strategy::queue::tickets::NO_TICKET;
use crate::strategy::queue::{Queue, holds};
use crate::strategy::{keys, probe};

const NAME: &str = "redis-fair";

/// A lock whose waiters are served in the order of their arrival. A release hands the lock over to the next waiter.
///
/// The lock itself is the same as that of [`Token`]. Its waiters stand in a queue in Redis. The script that releases
/// the lock reserves it for the first live waiter in the same step, and sends it a message. So a hand-over wakes one
/// process, and no other client can take the lock in between.
///
/// # The queue
///
/// A waiter sends a heartbeat ([`heartbeat`](field@FairOptions::heartbeat)), which also finds out whether a message was
/// lost. The server's clock, never a client's, decides whether a waiter is dead.
///
/// | a waiter | delays the others by |
/// | --- | --- |
/// | gives up, is cancelled, or its process ends while it is subscribed | nothing: it leaves the queue, or its connection is closed |
/// | disappears with its machine, is stopped, or is killed while it polls | up to one heartbeat, once |
///
/// Each [`Locks`](lock_core::Locks) puts one task at a time into the queue for an exclusive lock.
///
/// A hand-over reserves the lock for at most half a heartbeat. The message only wakes the waiter, which confirms the
/// hand-over with a request. Its lease counts from that request, and has its whole ttl.
///
/// Waiters poll if they lack permissions for the channels, or if they use a pool or a manager without pub/sub. They are
/// still served in order.
///
/// # Shared locks and semaphores
///
/// Readers and permits wait in the same queue as writers, so nobody starves. They need no further permissions. While
/// they hold the lock, its value is `~shared`, and `hasp-queue:holds:{<prefix><name>}` has the expiry time of each
/// hold. `inspect` then shows the holder `~shared` and counts the holds, including those that are not confirmed yet.
///
/// # Keys
///
/// `<prefix><name>` and `hasp-fence:{<prefix><name>}` are the same as for [`Token`], so both strategies exclude each
/// other. A waiter of `Fair` notices a release by `Token` at its next heartbeat. While anybody waits,
/// `hasp-queue:{<prefix><name>}` has the order, and `hasp-alive:{<prefix><name>}` has each waiter's expiry time. Each
/// client subscribes to `hasp-granted:<client>`. In a cluster, it subscribes to
/// `hasp-granted:{<prefix><name>}:<client>` for each lock that it waits for.
///
/// An ACL user needs `~<prefix>* ~hasp-fence:* ~hasp-queue:* ~hasp-alive:* resetchannels &hasp-granted:*`, the commands
/// of `Token`, and EXISTS, ZADD, ZREM, ZSCORE, ZRANGE, ZREVRANGE, ZRANGEBYSCORE, ZRANK and ZCOUNT.
///
/// # Failures of the server
///
/// The [guarantees of the crate](crate#guarantees) apply. If the server loses its data, the waiters join again in their
/// old order.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_core::Locks;
/// use lock_redis::Fair;
///
/// let locks = Locks::new(Fair::connect("redis://127.0.0.1").await?);
/// let guard = locks.lock("orders/42")?.acquire().await?;
/// println!("fencing token: {:?}", guard.fencing_token());
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// [`Token`]: crate::Token
#[derive(Debug)]
pub struct Fair {
    pub(crate) queue: Queue,
    inspect: Script,
    ledger: Ledger,
}

impl Fair {
    /// The guarantees with default options, for a user who has permission to publish and subscribe. An instance may
    /// differ in `wake_up` and `request_limit`.
    pub const GUARANTEES: Guarantees = Guarantees { fair: true, wake_up: WakeUp::Queue, ..guarantees::ONE_SERVER };

    /// Connects to the server at `url` with the default options. [`Connection::connect_with`] describes the forms of a
    /// URL.
    ///
    /// # Errors
    ///
    /// As for [`from_connection`](Fair::from_connection).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::connect_with(url, FairOptions::new()).await
    }

    /// Connects to the server at `url` with `options`.
    ///
    /// # Errors
    ///
    /// As for [`from_connection`](Fair::from_connection).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect_with(url: &str, options: FairOptions) -> Result<Self> {
        Self::from_connection(Connection::connect(url).await?, options).await
    }

    /// Keeps locks over `connection`. The constructor acquires, renews and releases test locks, `hasp-probe-…`, and
    /// waits for one of them, to find missing permissions, unless the connection has a
    /// [`quick_start`](crate::ConnectionOptions::quick_start). Without permissions for the channels, waiters poll.
    ///
    /// # Errors
    ///
    /// - `Rejected` or `Unsupported` if a permission or a command is missing; the error names it.
    /// - `InvalidInput` for an option that is out of its range.
    /// - The errors of [`Connection::connect_with`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_connection(connection: Connection, options: FairOptions) -> Result<Self> {
        let queue = Queue::new(connection.clone(), options, NAME).await?;
        let mut fair = Self::new(queue);
        if !fair.queue.connection.options().quick_start {
            let entries = fair.queue.entries.clone();
            let is_prefixed = !entries.prefix.is_empty();
            fair.queue.entries = entries.of_test_lock();
            probe::run(&fair, probe::claim(&connection, &entries.prefix), is_prefixed).await?;
            fair.probe_waiting().await.or_else(|error| probe::tolerate(error, is_prefixed))?;
            connection.enable_batches(&entries.prefix, &mut fair.queue.batched_scripts()).await;
            fair.queue.entries = entries;
        }
        let ledger =
            Ledger::new(&connection, &fair.queue.entries.prefix, || Arc::new(Self::new(fair.queue.duplicate()))).await;
        Ok(Self { ledger, ..fair })
    }

    fn new(queue: Queue) -> Self {
        Self { queue, inspect: Script::new(include_str!("queue/inspect.lua")), ledger: Ledger::default() }
    }

    /// Lets a claim wait for a test lock and acquire it. So a missing permission or command is reported now, and not
    /// when a real lock is busy.
    async fn probe_waiting(&self) -> Result<()> {
        let holder = probe::claim(&self.queue.connection, &self.queue.entries.prefix);
        let next = Claim::new(holder.key.clone(), Owner::random(), holder.lease);
        let input = ScriptInput::new(&self.queue, &next, "acquire")?;
        let ticket = AtomicU64::new(NO_TICKET);
        self.queue.try_acquire(&holder).await?;
        self.queue.send_acquire(&next, &input, Some(&ticket)).await?;
        self.queue.release(&holder, ANY_GRANT, "release").await?;
        self.queue.send_acquire(&next, &input, Some(&ticket)).await?;
        self.queue.release(&next, ANY_GRANT, "release").await.map(drop)
    }
}

#[async_trait]
impl Backend for Fair {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        let wake_up = if self.queue.channel.pushes() { WakeUp::Queue } else { WakeUp::Poll };
        let request_limit = self.queue.connection.options().request_limit;
        Guarantees { wake_up, request_limit, ..Self::GUARANTEES }
    }

    fn supports(&self, mode: Mode) -> bool {
        mode.is_exclusive()
            || (matches!(mode, Mode::Shared | Mode::Permit { .. }) && self.queue.connection.transport().has_groups())
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.queue.connection.grown_request_limit()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        claim.mode.check(self, "acquire").map_err(|error| error.with_key(&claim.key))?;
        let granted = self.queue.try_acquire(claim).await?;
        self.ledger.granted(self, granted, None).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        claim.mode.check(self, "acquire").map_err(|error| error.with_key(&claim.key))?;
        let granted = self.queue.acquire(claim, stop).await?;
        self.ledger.granted(self, granted, Some(stop)).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        self.ledger.renew(batch, || self.queue.renew(batch)).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.ledger.release(grant, || self.queue.release(&grant.claim, grant.fencing_token, "release")).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        // A delayed acquire request may still reach the server after this release.
        self.queue.release(claim, ANY_GRANT, "abandon").await.map(|_| Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let lock = self.queue.entries.key(key, "inspect")?;
        let keys = [&*lock, &keys::sibling(keys::FENCE, &lock), &keys::sibling(keys::ALIVE, &lock)];
        let found = self.inspect.run(&self.queue.connection, &Call { keys: &keys, args: &[] }).await;
        let (value, pttl, token, waiters) =
            found.map_err(|failure| self.queue.entries.explain(&failure, "inspect", key))?;
        let inspection = Found { value, pttl: Some(pttl), token }.inspection(Some(waiters));
        if is_group(&inspection) {
            return holds::inspect(&self.queue.connection, &self.queue.entries, key).await;
        }
        Ok(inspection)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.queue.entries.list(&self.queue.connection, prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.queue.force(key, None).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        self.queue.force(key, Some(seen)).await
    }

    async fn close(&self) -> Result<()> {
        // There are no sessions to end: a lock is only its entry, and subscriptions end with their waiters.
        Ok(())
    }
}
