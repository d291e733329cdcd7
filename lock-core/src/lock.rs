mod election;
mod jobs;
pub(crate) mod once;
mod set;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use self::once::{Once, Run};
pub use self::set::{LockSet, LockSetGuard};
use crate::driver::{Acquisition, KeeperRef, LockRequest};
use crate::{Follower, Lease, LockGuard, LockKey, Mode, Owner, Result};

/// One lock: a key, and how to acquire it. Cheap to clone. A `Lock` does not hold anything itself; its guards do.
///
/// | if another client holds the lock | runs your work under it | returns a guard |
/// | --- | --- | --- |
/// | waits | [`run`](Lock::run) | [`acquire`](Lock::acquire) |
/// | waits until a timeout | [`run_within`](Lock::run_within) | [`acquire_within`](Lock::acquire_within) |
/// | returns `None` at once | [`try_run`](Lock::try_run) | [`try_acquire`](Lock::try_acquire) |
///
/// Prefer the middle column: the work starts only with the lock, and is cancelled if the lock is lost.
/// [`elect`](Lock::elect) is like `run`, but starts again after a loss or an outage.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> lock_core::Result<()> {
/// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
/// use std::time::Duration;
///
/// use lock_core::ErrorKind;
///
/// let lock = locks.lock("orders/42")?;
/// let guard = lock.acquire().await?;
///
/// // The guard above holds the lock, so a second attempt times out.
/// let error = lock.acquire_within(Duration::from_millis(20)).await.unwrap_err();
/// assert_eq!(error.kind(), ErrorKind::TimedOut);
///
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "this does not acquire the lock; call `run`, `run_within`, `try_run` or `acquire`"]
pub struct Lock {
    handle: Arc<KeeperRef>,
    key: LockKey,
    lease: Lease,
    owner: Option<Owner>,
    mode: Mode,
    /// See [`Claim::is_after_work`](crate::backend::Claim::is_after_work).
    is_after_work: bool,
}

impl Lock {
    pub(crate) fn new(handle: &Arc<KeeperRef>, key: LockKey) -> Self {
        Self {
            lease: handle.driver.options.lease,
            handle: Arc::clone(handle),
            key,
            owner: None,
            mode: Mode::Exclusive,
            is_after_work: false,
        }
    }

    /// Returns the same lock with another lease.
    pub fn with_lease(mut self, lease: Lease) -> Self {
        self.lease = lease;
        self
    }

    /// Returns the same lock for an explicit owner. The owner may acquire a lock that it already holds (re-entrance).
    /// The lock is free when every guard is released.
    ///
    /// On a backend that is not re-entrant, and for a shared lock or a permit, acquiring fails with
    /// [`ErrorKind::Unsupported`](crate::ErrorKind::Unsupported). Tasks of one owner do not queue in this process,
    /// because they do not exclude each other.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
    /// use lock_core::Owner;
    ///
    /// let tree = locks.lock("tree")?.with_owner(&Owner::random());
    /// let outer = tree.acquire().await?;
    /// let inner = tree.acquire().await?; // does not wait for `outer`
    /// assert_eq!(inner.fencing_token(), outer.fencing_token());
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_owner(mut self, owner: &Owner) -> Self {
        self.owner = Some(*owner);
        self
    }

    /// Returns the same lock for a reader. Any number of readers can hold it together, but not while a writer holds it.
    /// A writer is a client that acquires the key exclusively, which is the default. A reader also waits behind a
    /// writer that has arrived earlier.
    ///
    /// Each guard has its own lease. Pass its token to [`Fence::check`](crate::Fence::check), not to `admit`. A task
    /// that holds the lock must not acquire it again, in any mode: it could wait for a writer that waits for the task.
    ///
    /// Acquiring fails with [`ErrorKind::Unsupported`](crate::ErrorKind::Unsupported) unless the backend
    /// [supports](crate::backend::Backend::supports) the mode.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
    /// let write = locks.lock("config")?;
    /// let read = write.clone().shared();
    /// let _reader = read.acquire().await?;
    /// assert!(read.try_acquire().await?.is_some());
    /// assert!(write.try_acquire().await?.is_none());
    /// # Ok(())
    /// # }
    /// ```
    pub fn shared(self) -> Self {
        self.with_mode(Mode::Shared)
    }

    /// Returns the same lock with another mode, for a program that chooses it at run time. Otherwise use
    /// [`shared`](Lock::shared) or [`Locks::semaphore`](crate::Locks::semaphore).
    pub fn with_mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }

    /// Returns the mode in which the lock is acquired.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// Returns the key of the lock.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        &self.key
    }

    /// Waits until the lock is free, and acquires it.
    ///
    /// Tasks of one [`Locks`](crate::Locks) that want the same key wait in a local queue, first come, first served.
    /// Only one writer at a time sends requests to the store. [Readers](Lock::shared) and permits can send theirs
    /// together.
    ///
    /// # When a waiter gives up
    ///
    /// The call waits for a busy lock without a timeout. During an outage it retries for
    /// [`unavailable_after`](crate::Options::with_unavailable_after), which is 5 s by default.
    ///
    /// Once the call has waited for a busy lock, its requests are known to work. From then on a refusal counts as an
    /// outage too, such as one by a new admission policy or of a login. So does an answer that the backend does not
    /// understand. The call then logs a warning.
    ///
    /// The exception is a store that was replaced, because only a restart of the program helps:
    ///
    /// - Most endpoints lead to another etcd cluster.
    /// - Kubernetes fails, and the kubeconfig now has another server, CA or login.
    /// - The tables in PostgreSQL or MySQL are gone. `lock-any` creates them again instead.
    ///
    /// That counts as an outage for one ttl, and on PostgreSQL for at least 10 s, so that the leases of the old store
    /// end. Afterwards calls fail with `Rejected`. End the program then, and let a service manager restart it. Only a
    /// running client waits for the old leases. A new one cannot know that the store has lost them.
    ///
    /// # Errors
    ///
    /// `Unavailable` if the store cannot be reached for
    /// [`Options::unavailable_after`](crate::Options::unavailable_after); the source is the cause of the last failure.
    /// `InvalidInput`, `Unsupported` and `ShutDown` are returned at once. So are `Rejected` and `Backend`, unless the
    /// call has already waited for a busy lock. If the store then goes on refusing it, the error is `Rejected`.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: if the future is dropped, it leaves the queue, and a grant that is still on its way is released.
    /// The position in the queue is lost. To wait for a limited time, use [`acquire_within`](Lock::acquire_within).
    pub async fn acquire(&self) -> Result<LockGuard> {
        let held = Acquisition::acquire(&self.handle.driver, &self.request(), None).await?;
        Ok(LockGuard::new(&self.handle, held))
    }

    /// Like [`acquire`](Lock::acquire), but waits for at most `limit`. A `limit` beyond the clock's range means no
    /// timeout. Zero means one attempt, which takes as long as the backend waits for an answer.
    ///
    /// During an outage the call retries until its timeout, regardless of `unavailable_after`.
    ///
    /// # Errors
    ///
    /// [`TimedOut`](crate::ErrorKind::TimedOut) if the lock was busy until the timeout;
    /// [`Unavailable`](crate::ErrorKind::Unavailable) if the store could not be reached or did not answer until then.
    /// For other errors see [`acquire`](Lock::acquire).
    ///
    /// # Cancel safety
    ///
    /// As for [`acquire`](Lock::acquire).
    pub async fn acquire_within(&self, limit: Duration) -> Result<LockGuard> {
        let held = Acquisition::acquire(&self.handle.driver, &self.request(), Some(limit)).await?;
        Ok(LockGuard::new(&self.handle, held))
    }

    /// Tries once to acquire the lock; returns `None` if another client holds it.
    ///
    /// If a task of the same [`Locks`](crate::Locks) holds or is releasing the lock, and either that task or this call
    /// is exclusive, the result is `None` without a request. The call never waits in the local queue.
    ///
    /// **Prefer [`try_run`](Lock::try_run).** Each line below compiles without a warning, and goes on without the lock:
    ///
    /// ```no_run
    /// # async fn example(lock: lock_core::Lock) -> lock_core::Result<()> {
    /// let _guard = lock.try_acquire().await?; // may be `None`
    /// if lock.try_acquire().await?.is_some() { /* the guard is already dropped */ }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// If you need the guard, write `if let Some(guard) = lock.try_acquire().await?`.
    ///
    /// # Errors
    ///
    /// As for [`acquire`](Lock::acquire), but `Unavailable` is returned after the first failure.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a grant that is still on its way is released.
    pub async fn try_acquire(&self) -> Result<Option<LockGuard>> {
        self.try_acquire_with_retries(Duration::ZERO).await
    }

    /// Like [`try_acquire`](Lock::try_acquire), but retries a failed request for up to `retry_for`.
    async fn try_acquire_with_retries(&self, retry_for: Duration) -> Result<Option<LockGuard>> {
        let held = Acquisition::try_acquire(&self.handle.driver, &self.request(), retry_for).await?;
        Ok(held.map(|held| LockGuard::new(&self.handle, held)))
    }

    /// Acquires the lock, runs `body` under it, and releases it: [`acquire`](Lock::acquire) followed by
    /// [`LockGuard::run`], which cancels `body` if the lock is lost. To wait for a limited time, or not at all, call
    /// [`run_within`](Lock::run_within) or [`try_run`](Lock::try_run).
    ///
    /// # Errors
    ///
    /// As for [`acquire`](Lock::acquire) before `body` starts, then as for [`LockGuard::run`].
    ///
    /// # Panics
    ///
    /// If `body` panics, the lock is released and the panic is propagated.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, `body` is dropped at its current `await` and the lock is released. **A request that
    /// `body` has already sent goes on**, so a database may still execute it while the next holder works. Take a
    /// lock of the database on the same connection too. Or store the [fencing token](crate::FencingToken) before you
    /// read, and check it in each write.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
    /// let report = locks.lock("report")?;
    /// let sum = report.run(async |guard| {
    ///     assert!(guard.is_held());
    ///     1 + 1
    /// });
    /// assert_eq!(sum.await?, 2);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn run<F, T>(&self, body: F) -> Result<T>
    where
        F: AsyncFnOnce(&LockGuard) -> T, // write `async |guard| { ... }`; the compiler points here for other closures
    {
        self.acquire().await?.run(body).await
    }

    /// Like [`run`](Lock::run), but waits for the lock for at most `limit`. The timeout does not apply to `body`.
    ///
    /// # Errors
    ///
    /// As for [`acquire_within`](Lock::acquire_within) before `body` starts, then as for [`LockGuard::run`].
    ///
    /// # Cancel safety
    ///
    /// As for [`run`](Lock::run).
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn pay(order: u32) -> u32 { order }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
    /// let receipt = locks.lock("orders/42")?.run_within(Duration::from_secs(2), async |_| pay(42).await).await?;
    /// # assert_eq!(receipt, 42);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn run_within<F, T>(&self, limit: Duration, body: F) -> Result<T>
    where
        F: AsyncFnOnce(&LockGuard) -> T, // write `async |guard| { ... }`; the compiler points here for other closures
    {
        self.acquire_within(limit).await?.run(body).await
    }

    /// Like [`run`](Lock::run), but returns `None` without running `body` if the lock is held.
    ///
    /// # Errors
    ///
    /// As for [`try_acquire`](Lock::try_acquire) before `body` starts, then as for [`LockGuard::run`].
    ///
    /// # Cancel safety
    ///
    /// As for [`run`](Lock::run).
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn write_report() {}
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
    /// if locks.lock("report")?.try_run(async |_| write_report().await).await?.is_none() {
    ///     println!("another process is writing the report");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn try_run<F, T>(&self, body: F) -> Result<Option<T>>
    where
        F: AsyncFnOnce(&LockGuard) -> T, // write `async |guard| { ... }`; the compiler points here for other closures
    {
        let Some(guard) = self.try_acquire().await? else { return Ok(None) };
        guard.run(body).await.map(Some)
    }

    /// Runs `body` whenever this process is the leader, and returns its value when it ends by itself.
    ///
    /// Every candidate calls it with the same key. If the leader loses the lock, `body` is dropped at its next `await`.
    /// After a pause of about a second, the process competes again, with a new clone of `body`. It retries for as long
    /// as the store is down or full, and logs that once. The leader resigns when `body` returns or the future is
    /// dropped. If `body` has returned but the release finds the lock already lost, the process competes again instead.
    ///
    /// The candidate does not compete while [blocking work](LockGuard::spawn_blocking) of an earlier term of its
    /// [`Locks`](crate::Locks) still runs. If that takes more than 10 s, a warning is logged. It does not wait for
    /// work that still has its own permit or shared lock.
    ///
    /// To stop a candidate, drop this future or call [`Locks::shutdown`](crate::Locks::shutdown). The lock is released
    /// when `body` has stopped.
    ///
    /// Keep state that must survive a loss in a borrowed mutex or atomic. Give other tasks a
    /// [`watch`](LockGuard::watch). [`follow`](Lock::follow) shows who the leader is, if the candidates have
    /// [labels](crate::Options::with_label).
    ///
    /// # Errors
    ///
    /// `ShutDown` after [`Locks::shutdown`](crate::Locks::shutdown). `InvalidInput` and `Unsupported` end the election
    /// too, and are also logged. So do `Rejected` and `Backend`, until the candidate has led or waited. From then on it
    /// returns them only if a restart could help:
    ///
    /// - The store [was replaced](Lock#when-a-waiter-gives-up), and the outage of about one ttl is over.
    /// - A login or a certificate has been refused for 3 minutes, and the client cannot read a new one.
    ///
    /// End the program then, and let a service manager restart it. The call never returns `Lost`, `TimedOut` or an
    /// error that [is temporary](crate::Error::is_temporary).
    ///
    /// # Panics
    ///
    /// If `body` panics, the lock is released and the panic is propagated.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, `body` is dropped at its current `await`, and then the lock is released.
    /// A request that `body` has already sent [goes on](LockGuard::run).
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn send_invoices(_token: Option<lock_core::FencingToken>) {}
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
    /// let leadership = locks.lock("billing-leader")?;
    /// leadership.elect(async |guard| send_invoices(guard.fencing_token()).await).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn elect<F, T>(&self, body: F) -> Result<T>
    where
        // With `AsyncFnMut`, a closure that borrows would not compile inside `tokio::spawn`.
        F: AsyncFnOnce(&LockGuard) -> T + Clone,
    {
        election::lead(self, body).await
    }

    /// Returns one run of the job that this lock guards. No I/O.
    ///
    /// `id` names the run, and must be the same on all machines: use the time for which the run is scheduled, not the
    /// time at which it starts. The store remembers the run for `keep`. Choose `keep` well above the time between the
    /// first and the last machine's attempt, including wrong clocks, retries and pauses. It may be longer than the
    /// interval of the job, because the next run has another id.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if `id` is blank or contains a control character or `#hasp-once:`, if the key and `id` together
    /// have more than 501 bytes, or if `keep` is below the backend's minimum ttl or above [`Lease::MAX_TTL`].
    /// `Unsupported` for a shared lock or a semaphore, whose holders could all run the job.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn send_mail() -> usize { 3 }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
    /// use std::time::Duration;
    ///
    /// use lock_core::Run;
    ///
    /// let once = locks.lock("newsletter")?.once("2026-12-01", Duration::from_secs(24 * 60 * 60))?;
    /// match once.at_most_once(async || send_mail().await).await? {
    ///     Run::Done(count) => println!("sent {count} mails"),
    ///     Run::Skipped => println!("another machine sends them"),
    /// }
    /// assert_eq!(once.at_most_once(async || send_mail().await).await?, Run::Skipped);
    /// # Ok(())
    /// # }
    /// ```
    pub fn once(&self, id: impl AsRef<str>, keep: Duration) -> Result<Once> {
        Once::new(self, id.as_ref(), keep)
    }

    /// Returns a [`Follower`] that reports who holds this lock, as a hint. It never acquires the lock. No I/O.
    pub fn follow(&self) -> Follower {
        Follower::new(Arc::clone(&self.handle.driver.backend), [self.key.clone()])
    }

    fn request(&self) -> LockRequest<'_> {
        LockRequest {
            key: &self.key,
            owner: self.owner,
            lease: self.lease,
            mode: self.mode,
            is_after_work: self.is_after_work,
        }
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock")
            .field("key", &self.key)
            .field("lease", &self.lease)
            .field("owner", &self.owner)
            .field("mode", &self.mode)
            .field("locks", &self.handle.driver)
            .finish()
    }
}
