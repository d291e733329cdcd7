pub(crate) mod job;
mod watch;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use self::watch::Watch;
use crate::backend::Grant;
use crate::driver::lease_state::PlannedEnd;
use crate::driver::{self, GuardState, HeldLease, KeeperRef, STALL_TIMEOUT, Worker};
use crate::{
    Advice, Effect, Error, ErrorKind, FencingToken, Lease, LockKey, LossReason, Moment, Release, Remedy, Result, lease,
};

/// Proof that you hold a lock. Dropping the guard releases the lock.
///
/// [`run`](LockGuard::run) runs work under the lock and cancels it if the lock is lost. Without `run`, call
/// [`check`](LockGuard::check) before each effect that the lock guards, and watch [`lost`](LockGuard::lost) during the
/// work.
///
/// [`release`](LockGuard::release) reports whether the release succeeded. A drop never blocks, spawns or fails: it
/// hands the release to the keeper, which sends it as soon as it runs and repeats it until the lease has ended. If the
/// program ends earlier, the lock stays in the store until its lease expires. To avoid that, call
/// [`Locks::shutdown`](crate::Locks::shutdown), which waits for all releases.
///
/// # Examples
///
/// Work in steps, without `run`:
///
/// ```
/// # async fn send_invoice(_id: u32, _token: Option<lock_core::FencingToken>) {}
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> lock_core::Result<()> {
/// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
/// let guard = locks.lock("invoices")?.acquire().await?;
/// for id in 1..=3 {
///     guard.check()?; // stops here if the lock is lost
///     send_invoice(id, guard.fencing_token()).await;
/// }
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "a guard that is dropped releases its lock at once; bind it to a named variable, such as `_guard`"]
pub struct LockGuard {
    handle: Arc<KeeperRef>,
    watch: Option<Watch>,
    /// Set if this guard is lent to a closure of `spawn_blocking`. Dropping it then ends that job.
    job: Option<u64>,
    /// Whether `spawn_blocking` was ever called. If not, the guard need not lock the lease's state to look for jobs.
    has_spawned: AtomicBool,
}

impl LockGuard {
    pub(crate) fn new(handle: &Arc<KeeperRef>, held: Arc<HeldLease>) -> Self {
        let watch = Watch::new(&handle.driver, held);
        Self { handle: Arc::clone(handle), watch: Some(watch), job: None, has_spawned: AtomicBool::new(false) }
    }

    /// Returns the key of the lock.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        &self.watched().held.grant.claim.key
    }

    /// Returns the fencing token of this grant: a number that grows with every grant of the key. Send it with every
    /// write. A resource that rejects smaller tokens ([`Fence`](crate::Fence)) is safe from earlier holders that have
    /// not yet noticed their loss. `None` if the strategy has no tokens: those of `lock-naive`,
    /// `lock_postgres::Advisory`, `lock_redis::Token` with the option `without_fencing`, and `Redlock` unless it is
    /// `fenced`.
    #[must_use]
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.watched().held.grant.fencing_token
    }

    /// Returns what the backend has granted. A backend's crate uses the grant for features of its own, such as
    /// `lock_postgres::FenceTransaction`. The lease may have been renewed since.
    #[must_use]
    pub fn grant(&self) -> &Grant {
        &self.watched().held.grant
    }

    /// Returns the instant until which the holder may act. Renewals and extensions move it.
    #[must_use]
    pub fn deadline(&self) -> Moment {
        self.watched().deadline()
    }

    /// Returns how long the holder may still act if no further renewal succeeds; zero once the lock is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.watched().remaining()
    }

    /// Returns whether the lock is held now. It compares the clock with the deadline, so it depends on no reply and no
    /// other task. If the store loses the lock earlier, the guard may not notice that until the next renewal.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.watched().is_held()
    }

    /// Fails if the lock is lost. Call it with `?` before each effect that the lock guards. It needs no I/O, like
    /// [`is_held`](LockGuard::is_held).
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`], with the reason in its message; [`ErrorKind::ShutDown`] after
    /// [`Locks::shutdown`](crate::Locks::shutdown).
    pub fn check(&self) -> Result<()> {
        self.watched().check()
    }

    /// Waits until the lock is lost, and returns the reason. Resolves at the deadline at the latest (plus one timer
    /// tick), even if the network hangs. A lost lock stays lost.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is lost if the future is dropped.
    pub async fn lost(&self) -> LossReason {
        self.watched().lost().await
    }

    /// Returns a handle that reports the loss to other tasks. It does not keep the lock.
    #[must_use]
    pub fn watch(&self) -> Watch {
        self.watched().clone()
    }

    /// Replaces the lease by one that ends `ttl` from now, unless it is renewed or extended again. It does not add to
    /// the old lease, and it never re-creates a lost lock. A renewed lease uses the new ttl from now on.
    ///
    /// If the new lease ends before the current deadline, no request is needed: the deadline moves at once, and a lease
    /// that is not renewed is released at its new deadline. Otherwise the call waits for any renewal in flight, and
    /// then sends one request. It returns by the deadline at the latest.
    ///
    /// # Errors
    ///
    /// `Lost` (or `ShutDown`) if the lock is lost before or during the call; `InvalidInput` if `ttl` is outside the
    /// backend's range. After any other error the lease is unchanged; if the error's effect is
    /// [`Effect::Unknown`], the store may keep the lock for longer than the guard.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the result is lost: the extension may or may not take place.
    pub async fn extend(&self, ttl: Duration) -> Result<()> {
        let driver = &self.handle.driver;
        let watch = self.watched();
        lease::check_ttl(ttl, driver.guarantees().min_ttl, driver.backend.name(), "extend")
            .map_err(|error| error.with_key(self.key()))?;
        watch.extend(driver, ttl).await
    }

    /// Runs `body` under the lock, then releases the lock. If the lock is lost, `body` is dropped at its next `await`.
    /// Tasks that `body` has spawned continue: give them a [`watch`](LockGuard::watch) and let them
    /// [`check`](Watch::check) it. For blocking work, call [`spawn_blocking`](LockGuard::spawn_blocking) on the guard.
    /// If such work outlives `body`, `run` returns, and the lock is released when that work has returned too.
    ///
    /// After a shutdown or `max_hold`, the lock is kept until `body` has stopped, but it is renewed for at most
    /// [`Options::grace`](crate::Options::grace).
    ///
    /// If the lock was lost, the value of a finished `body` is dropped too. To keep the value, use
    /// [`lost`](LockGuard::lost) and [`release`](LockGuard::release) instead.
    ///
    /// `body` is an async closure: `async |guard| { ... }`, or `async |_| work().await`. A closure that returns an
    /// async block, `|guard| async { ... }`, does not compile, because its future cannot borrow the guard.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] if the lock was lost before `body` finished, or if the release finds before the deadline
    /// that the lock is no longer held; [`ErrorKind::ShutDown`] if [`Locks::shutdown`](crate::Locks::shutdown) ended
    /// the lock.
    ///
    /// If the release fails for another reason, or is not answered within the backend's request timeout (at least one
    /// second), `run` returns the value, and the keeper continues with the release.
    ///
    /// # Panics
    ///
    /// If `body` panics, the lock is released and the panic is propagated.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, `body` is dropped at its current `await` and the lock is released. **A request that
    /// `body` has already sent goes on**, so a database may still execute it while the next holder works. Take a
    /// lock of the database on the same connection too. Or store the [fencing token](FencingToken) before you
    /// read, and check it in each write.
    pub async fn run<F, T>(self, body: F) -> Result<T>
    where
        F: AsyncFnOnce(&Self) -> T, // write `async |guard| { ... }`; the compiler points here for other closures
    {
        self.begin_work();
        let value = tokio::select! {
            biased;
            reason = self.lost() => return Err(self.watched().lost_error("run", reason)),
            value = body(&self) => value,
        };
        let watch = self.watch();
        let deadline = self.deadline();
        watch.check_in("run")?;
        if self.has_jobs() {
            // The body has stopped waiting for its blocking work, which releases the lock when it returns.
            return Ok(value);
        }
        let limit = self.handle.driver.request_limit().max(STALL_TIMEOUT);
        match tokio::time::timeout(limit, self.release()).await {
            // After the deadline, `NotHeld` does not show whether the lock was held before it.
            Ok(Ok(Release::NotHeld)) if !deadline.remaining().is_zero() => {
                // A shutdown may have released it first.
                let reason = watch.held.loss().filter(|reason| *reason != LossReason::Released);
                Err(watch.lost_error("run", reason.unwrap_or(LossReason::NotHeld)))
            }
            Ok(Ok(Release::Released | Release::NotHeld)) => Ok(value),
            Ok(Err(error)) if error.kind() == ErrorKind::Lost => Err(error),
            unanswered => {
                let error = unanswered.ok().and_then(Result::err);
                if let Some(report) = watch.held.report.upgrade() {
                    report.release_unconfirmed(&watch.held.grant.claim.key, error.as_ref());
                }
                Ok(value)
            }
        }
    }

    /// Runs blocking `work` on another thread, and keeps the lock until it has returned. Use it in place of
    /// [`tokio::task::spawn_blocking`], whose work goes on without the lock when its caller is cancelled.
    ///
    /// `work` starts at once, unless the lock is lost. **Nothing can cancel it**, so it must call
    /// [`check`](LockGuard::check) before each effect. The check fails when the work should stop:
    ///
    /// - After a loss.
    /// - After a shutdown or `max_hold`. The lease is still renewed for [`Options::grace`](crate::Options::grace), and
    ///   then runs out.
    /// - After this guard is dropped or released, as when `run` is cancelled. The lease is still renewed, and the lock
    ///   is released when `work` has returned.
    ///
    /// Renewals end with the runtime, so call [`Locks::shutdown`](crate::Locks::shutdown) before `main` returns.
    ///
    /// # Errors
    ///
    /// As for [`check`](LockGuard::check), if the lock is lost before `work` has returned; its value is then dropped.
    /// `Unavailable` if the runtime ends before `work` starts.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime. A panic of `work` is propagated.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, only the result is lost: `work` continues, and keeps the lock.
    ///
    /// # Examples
    ///
    /// ```
    /// # use lock_core::{LockGuard, Result};
    /// # fn write_page(_page: u32) {}
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
    /// fn export(guard: &LockGuard) -> Result<()> {
    ///     for page in 1..=3 {
    ///         guard.check()?;
    ///         write_page(page);
    ///     }
    ///     Ok(())
    /// }
    ///
    /// locks.lock("export")?.run(async |guard| guard.spawn_blocking(export).await?).await??;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use = "await the work; otherwise its checks fail as soon as this guard is gone"]
    pub fn spawn_blocking<F, T>(&self, work: F) -> impl Future<Output = Result<T>> + Send
    where
        F: FnOnce(&Self) -> T + Send + 'static,
        T: Send + 'static,
    {
        job::spawn(self.for_job(), std::slice::from_ref, work)
    }

    /// Releases the lock and returns the store's answer. The request is sent even after the deadline, because only the
    /// store knows whether the lock was still held. It first waits for the work of
    /// [`spawn_blocking`](LockGuard::spawn_blocking).
    ///
    /// Commit a transaction before this call. Otherwise the next holder may read the old data.
    ///
    /// If the store does not answer, the release is repeated for
    /// [`Options::unavailable_after`](crate::Options::unavailable_after), but not beyond the end of the lease, and at
    /// least once. The retries end in bounded time even if every node is down.
    ///
    /// # Errors
    ///
    /// The error of the last attempt. Renewal has stopped, and the keeper continues to send the release. The lock ends
    /// with its lease at the latest.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, only the result is lost: the keeper continues with the release.
    pub async fn release(mut self) -> Result<Release> {
        self.stop_jobs(Duration::ZERO).await;
        let driver = &self.handle.driver;
        match self.watch.take() {
            Some(Watch { held, .. }) => {
                driver::release_lease(driver, held, PlannedEnd::NONE, driver.options.unavailable_after).await
            }
            None => Ok(Release::NotHeld),
        }
    }

    /// Releases the lock, but only after `delay`: until then it stays held, even if this process ends. Use it to keep a
    /// minimum interval between two runs of a job. For one run of a schedule, use [`Lock::once`](crate::Lock::once).
    ///
    /// The call returns as soon as the store has confirmed the delay. The store later frees the lock by itself. The
    /// next holder gets the lock when it next tries, which is at the latest after the backend's idle interval. A
    /// [watch](LockGuard::watch) reports [`LossReason::Released`] at once, even before the store has answered.
    ///
    /// If the store [cannot keep a lock without its client](crate::backend::Guarantees::outlives_client), or `delay` is
    /// below its minimum ttl, this call renews the lock during `delay`, releases it, and only then returns. A `delay`
    /// of zero is a [`release`](LockGuard::release). [`Options::max_hold`](crate::Options::max_hold) does not limit
    /// `delay`. The delay begins when the work of [`spawn_blocking`](LockGuard::spawn_blocking) has returned.
    ///
    /// The result is `NotHeld` if the lock was lost, or may have ended before the delay: it is never acquired again. If
    /// the store does not answer, the request is repeated as for [`release`](LockGuard::release).
    ///
    /// # Errors
    ///
    /// - `InvalidInput` if `delay` is above [`Lease::MAX_TTL`]. The lock is released at once.
    /// - `ShutDown` if [`Locks::shutdown`](crate::Locks::shutdown) released the lock while this call kept it.
    /// - Otherwise the error of the last attempt. The keeper continues to send the request. If the program ends before
    ///   that succeeds, the lock ends with its lease, or after `delay` if the request was applied.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped after its first poll, only the result is lost: the keeper does the rest. The process
    /// must keep running until the store has answered or, if the store cannot keep the lock, for all of `delay`. A
    /// future that is dropped before its first poll releases the lock without the delay.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn write_report() {}
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
    /// // Started by cron on every machine, every ten minutes.
    /// let lock = locks.lock("report")?;
    /// if let Some(guard) = lock.try_acquire().await? {
    ///     write_report().await;
    ///     guard.release_after(Duration::from_secs(60)).await?;
    /// }
    /// assert!(lock.try_acquire().await?.is_none(), "a machine whose clock is late does not run it again");
    /// # Ok(())
    /// # }
    /// ```
    pub async fn release_after(self, delay: Duration) -> Result<Release> {
        let retry_for = self.handle.driver.options.unavailable_after;
        self.release_after_with_retries(delay, retry_for).await
    }

    /// Like [`release_after`](Self::release_after), but retries a failed request for up to `retry_for`.
    pub(crate) async fn release_after_with_retries(mut self, delay: Duration, retry_for: Duration) -> Result<Release> {
        let driver = &self.handle.driver;
        if delay > Lease::MAX_TTL {
            let problem = format!("a delay of {delay:?} is above the maximum of 365 days");
            let error =
                Error::new(ErrorKind::InvalidInput, Effect::None, driver.backend.name(), "release_after", problem);
            return Err(error.with_advice(Advice::about(Remedy::Ttl, "use a shorter delay")).with_key(self.key()));
        }
        self.stop_jobs(delay).await;
        let guarantees = driver.guarantees();
        match self.watch.take() {
            Some(Watch { held, .. }) => driver::release_lease_after(driver, held, delay, guarantees, retry_for).await,
            None => Ok(Release::NotHeld),
        }
    }

    /// Marks the start of a body. From now on, a shutdown or `max_hold` does not free the lock until this guard is
    /// dropped or the lease has expired. The caller must check the lock after this call, before it starts the body.
    pub(crate) fn begin_work(&self) {
        self.watched().held.begin_work();
    }

    /// Returns a second guard of this lock for a job. The lock is not released before that guard is dropped.
    pub(crate) fn for_job(&self) -> Self {
        self.has_spawned.store(true, Ordering::Relaxed);
        let held = &self.watched().held;
        let mut guard = Self::new(&self.handle, Arc::clone(held));
        guard.job = Some(self.handle.driver.add_job(held));
        guard
    }

    /// Records that the job of this guard runs on the current thread.
    fn begin_job(&self) {
        if let Some(id) = self.job {
            self.watched().held.work(|work| work.begin_job(id, Worker::current()));
        }
    }

    fn has_jobs(&self) -> bool {
        self.has_spawned.load(Ordering::Relaxed) && self.watched().held.work(|work| work.has_jobs())
    }

    /// Asks the jobs to stop, and waits until the lock is no longer kept for them.
    async fn stop_jobs(&self, release_delay: Duration) {
        let held = &self.watched().held;
        if self.has_jobs() && held.stop_jobs(GuardState::Releasing) {
            held.work(|work| work.set_release_delay(release_delay));
            held.work_ended(|_| true).await;
        }
    }

    fn watched(&self) -> &Watch {
        self.watch.as_ref().expect("only `release` and `release_after` take the watch, and they consume the guard")
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        let Some(Watch { held, .. }) = &self.watch else { return };
        match self.job {
            Some(id) => self.handle.driver.end_job(held, id),
            None if !self.has_spawned.load(Ordering::Relaxed) => self.handle.driver.drop_guard(held),
            None if held.stop_jobs(GuardState::Dropped) => {}
            None => self.handle.driver.drop_guard_after_jobs(held),
        }
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockGuard")
            .field("key", &self.watch.as_ref().map(|watch| &watch.held.grant.claim.key))
            .field("remaining", &self.watch.as_ref().map(Watch::remaining))
            .finish_non_exhaustive()
    }
}
