//! Several locks at once. All clients acquire them in the order of their keys, so sets cannot deadlock.

mod reserve;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::Lock;
use crate::clock::sleep_until;
use crate::driver::{Backoff, Driver, KeeperRef};
use crate::guard::job;
use crate::{Advice, Error, ErrorKind, LockGuard, LossReason, Moment, Release, Remedy, Result, Watch};

/// Several locks that are acquired together, from [`Locks::all`](crate::Locks::all). Only its guards hold anything.
///
/// The locks are acquired one after another, in the order of their keys' bytes. So sets never deadlock with each other,
/// in whatever order their callers name the keys. A caller that already holds another lock can still deadlock, and
/// should use [`acquire_within`](LockSet::acquire_within).
///
/// While a set waits for one lock, it holds the earlier locks. The wait uses up neither a fixed lease nor
/// [`max_hold`](crate::Options::max_hold): the set extends both while it waits, and restarts them when it has all
/// locks. If that last extension fails or times out, the call succeeds only if more than half of each fixed lease is
/// left.
#[derive(Clone, Debug)]
#[must_use = "this does not acquire the locks; call `run`, `run_within`, `try_run` or `acquire`"]
pub struct LockSet {
    /// Sorted, and never empty.
    locks: Vec<Lock>,
}

impl LockSet {
    /// The maximum number of keys in a set.
    pub const MAX_KEYS: usize = 1_000;

    pub(crate) fn new(handle: &Arc<KeeperRef>, locks: impl IntoIterator<Item = Lock>) -> Result<Self> {
        let refused = |message: &str| handle.driver.error(ErrorKind::InvalidInput, "all", message);
        let mut sorted = BTreeMap::new();
        for lock in locks {
            if !Arc::ptr_eq(&lock.handle, handle) {
                let message = "this lock belongs to another `Locks`; take all locks of a set from the same one";
                return Err(refused(message).with_key(&lock.key));
            }
            let first: &Lock = sorted.entry(lock.key.clone()).or_insert_with(|| lock.clone());
            if (first.lease, first.owner, first.mode) != (lock.lease, lock.owner, lock.mode) {
                let message = "the set has this key twice, with different leases, owners or modes; pass it once";
                return Err(refused(message).with_key(&lock.key));
            }
            if sorted.len() > Self::MAX_KEYS {
                let max = Self::MAX_KEYS;
                return Err(refused(&format!("a set has at most {max} keys; split the work, or use a coarser key")));
            }
        }
        if sorted.is_empty() {
            return Err(refused("the set is empty, so it would guard nothing; pass at least one lock"));
        }
        Ok(Self { locks: sorted.into_values().collect() })
    }

    /// Returns the locks in the order in which they are acquired, each key once.
    pub fn locks(&self) -> &[Lock] {
        &self.locks
    }

    /// Waits until it has acquired all locks. If a lock is lost during the wait, the set releases the others and starts
    /// again.
    ///
    /// # Errors
    ///
    /// As for [`Lock::acquire`]; `Lost` if a lease is too short to acquire all locks even when they are free. After an
    /// error the set holds nothing.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: if the future is dropped, the locks that it has acquired are released.
    pub async fn acquire(&self) -> Result<LockSetGuard> {
        self.wait(None).await
    }

    /// Like [`acquire`](LockSet::acquire), but waits for at most `limit`, for all locks together. A `limit` of zero
    /// means one attempt for each lock.
    ///
    /// # Errors
    ///
    /// As for [`Lock::acquire_within`] and [`acquire`](LockSet::acquire). The error names the key that timed out.
    /// Unless the store is unavailable, the call releases the earlier locks before it returns.
    ///
    /// # Cancel safety
    ///
    /// As for [`acquire`](LockSet::acquire).
    pub async fn acquire_within(&self, limit: Duration) -> Result<LockSetGuard> {
        if limit.is_zero() {
            let held = self.acquire_each(|lock| async move { lock.acquire_within(limit).await.map(Some) }).await?;
            return Ok(held.expect("a busy lock is an error here"));
        }
        self.wait(Moment::now().checked_add(limit).map(|end| SetTimeout { length: limit, end })).await
    }

    /// Tries once to acquire each lock. If another client holds one, it releases the others and returns `None`.
    ///
    /// # Errors
    ///
    /// As for [`Lock::try_acquire`]; `Lost` if a lock is lost before the last one is granted.
    ///
    /// # Cancel safety
    ///
    /// As for [`acquire`](LockSet::acquire).
    pub async fn try_acquire(&self) -> Result<Option<LockSetGuard>> {
        self.acquire_each(Lock::try_acquire).await
    }

    /// [`acquire`](LockSet::acquire) followed by [`LockSetGuard::run`], which cancels `body` if any lock is lost.
    ///
    /// # Errors
    ///
    /// As for [`acquire`](LockSet::acquire) before `body` starts, then as for [`LockSetGuard::run`].
    ///
    /// # Panics
    ///
    /// If `body` panics, the locks are released and the panic is propagated.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, `body` is dropped at its current `await`, and then the locks are released.
    /// A request that `body` has already sent [goes on](LockGuard::run).
    pub async fn run<F, T>(&self, body: F) -> Result<T>
    where
        F: AsyncFnOnce(&LockSetGuard) -> T, // write `async |held| { ... }`; the compiler points here for other closures
    {
        self.acquire().await?.run(body).await
    }

    /// Like [`run`](LockSet::run), but waits for all locks for at most `limit`. The timeout does not apply to `body`.
    ///
    /// # Errors
    ///
    /// As for [`acquire_within`](LockSet::acquire_within) before `body` starts, then as for [`LockSetGuard::run`].
    ///
    /// # Cancel safety
    ///
    /// As for [`run`](LockSet::run).
    pub async fn run_within<F, T>(&self, limit: Duration, body: F) -> Result<T>
    where
        F: AsyncFnOnce(&LockSetGuard) -> T, // write `async |held| { ... }`; the compiler points here for other closures
    {
        self.acquire_within(limit).await?.run(body).await
    }

    /// Like [`run`](LockSet::run), but returns `None` without running `body` if any lock is held.
    ///
    /// # Errors
    ///
    /// As for [`try_acquire`](LockSet::try_acquire) before `body` starts, then as for [`LockSetGuard::run`].
    ///
    /// # Cancel safety
    ///
    /// As for [`run`](LockSet::run).
    pub async fn try_run<F, T>(&self, body: F) -> Result<Option<T>>
    where
        F: AsyncFnOnce(&LockSetGuard) -> T, // write `async |held| { ... }`; the compiler points here for other closures
    {
        let Some(held) = self.try_acquire().await? else { return Ok(None) };
        held.run(body).await.map(Some)
    }

    async fn wait(&self, limit: Option<SetTimeout>) -> Result<LockSetGuard> {
        let mut backoff = Backoff::of_outage();
        loop {
            match self.wait_once(limit).await {
                Err(error) if error.kind() == ErrorKind::Lost => {}
                held => return held,
            }
            // The next attempt does not wait for busy locks. If it loses a lock too, contention is not the cause. Its
            // error is then returned, because the set would otherwise retry for ever.
            let attempt = async {
                sleep_until(Moment::now().saturating_add(backoff.pause())).await;
                self.try_acquire().await
            };
            let attempt = match limit {
                Some(limit) => tokio::time::timeout(limit.end.remaining(), attempt).await.unwrap_or(Ok(None)),
                None => attempt.await,
            };
            match attempt {
                Ok(Some(held)) => return Ok(held),
                Err(error) if error.kind() != ErrorKind::Unavailable => return Err(error),
                Ok(None) | Err(_) => {}
            }
        }
    }

    async fn wait_once(&self, limit: Option<SetTimeout>) -> Result<LockSetGuard> {
        let next = |lock| async move {
            match limit {
                Some(limit) => self.acquire_one(lock, limit).await.map(Some),
                None => lock.acquire().await.map(Some),
            }
        };
        let held = self.acquire_each(next).await?.expect("a wait ends with a guard or an error");
        let left = limit.map(|limit| limit.end.remaining());
        reserve::restart(self.driver(), &held.guards, left).await.map(|()| held)
    }

    /// Acquires one lock within the rest of the set's timeout.
    async fn acquire_one(&self, lock: &Lock, limit: SetTimeout) -> Result<LockGuard> {
        // Rounded up to milliseconds, because error messages show this time.
        let left =
            Duration::from_millis(limit.end.remaining().as_micros().div_ceil(1_000).try_into().unwrap_or(u64::MAX));
        let driver = &lock.handle.driver;
        // If the other locks have left too little time for an answer, the store is not at fault.
        let is_too_short = left < driver.guarantees().request_limit.min(limit.length / 2);
        let timed_out = || {
            let count = self.locks.len();
            let length = limit.length;
            let message = format!("the {count} locks were not free within {length:?}; try again later or wait longer");
            driver.error(ErrorKind::TimedOut, "acquire", message).with_key(&lock.key)
        };
        if left.is_zero() {
            return Err(timed_out());
        }
        lock.acquire_within(left).await.map_err(|error| match error.kind() {
            _ if error.advice().and_then(Advice::remedy) == Some(Remedy::LockDelay) => error,
            ErrorKind::Unavailable if is_too_short => timed_out().with_effect(error.effect()).with_source(error),
            _ => error,
        })
    }

    /// Acquires the locks in their order, until one is busy, fails or is lost.
    async fn acquire_each<'a, F>(&'a self, acquire: impl Fn(&'a Lock) -> F + Send) -> Result<Option<LockSetGuard>>
    where
        F: Future<Output = Result<Option<LockGuard>>> + Send,
    {
        let mut held = LockSetGuard { guards: Vec::with_capacity(self.locks.len()) };
        let mut losses = FuturesUnordered::new();
        let mut result = Ok(());
        for lock in &self.locks {
            let next = acquire(lock);
            tokio::select! {
                biased;
                Some(()) = losses.next() => break,
                guard = next => match guard {
                    Ok(Some(guard)) => {
                        losses.push(reserve::keep(&lock.handle.driver, guard.watch()));
                        held.guards.push(guard);
                    }
                    other => {
                        result = other.map(drop);
                        break;
                    }
                },
            }
        }
        let result = result.and_then(|()| held.check().map_err(|error| self.lost_early(error)));
        // Without an error, a lock is missing only if it was busy.
        let has_all = held.guards.len() == self.locks.len();
        match result {
            Ok(()) if has_all => Ok(Some(held)),
            // The keeper releases the dropped guards, so the caller need not wait for a store that is down.
            Err(error) if error.kind() == ErrorKind::Unavailable => Err(error),
            result => {
                // These locks have guarded no work, so their loss does not matter.
                let _lost = held.finish().await;
                result.map(|()| None)
            }
        }
    }

    fn lost_early(&self, error: Error) -> Error {
        let (ErrorKind::Lost, Some(key)) = (error.kind(), error.key().cloned()) else { return error };
        let count = self.locks.len();
        let message = format!("the lock was lost before all {count} were acquired");
        let lost = self.driver().error(ErrorKind::Lost, "acquire", message).with_key(&key);
        lost.with_advice(Advice::about(Remedy::Ttl, "try again, or use a longer {lease}")).with_source(error)
    }

    /// All locks of a set belong to one `Locks`.
    fn driver(&self) -> &Arc<Driver> {
        &self.locks[0].handle.driver
    }
}

/// The caller's timeout for a whole set.
#[derive(Clone, Copy)]
struct SetTimeout {
    length: Duration,
    end: Moment,
}

/// Proof that you hold all locks of a [`LockSet`]. Dropping it releases them.
///
/// The loss of one lock does not release the others, because the work must stop first.
#[derive(Debug)]
#[must_use = "a guard that is dropped releases its locks at once; bind it to a named variable, such as `_held`"]
pub struct LockSetGuard {
    guards: Vec<LockGuard>,
}

impl LockSetGuard {
    /// Returns the guards in the order of their keys, which need not be the order in which the caller named them.
    pub fn guards(&self) -> &[LockGuard] {
        &self.guards
    }

    /// Returns the guard of `key`, for example for its fencing token; `None` if the set does not have this key.
    #[must_use]
    pub fn guard(&self, key: impl AsRef<str>) -> Option<&LockGuard> {
        let found = self.guards.binary_search_by(|guard| guard.key().as_str().cmp(key.as_ref()));
        found.ok().map(|at| &self.guards[at])
    }

    /// Returns the guards, to release them one by one or [after a delay](LockGuard::release_after).
    #[must_use = "guards that are dropped release their locks at once"]
    pub fn into_guards(self) -> Vec<LockGuard> {
        self.guards
    }

    /// Fails if any lock is lost. Call it with `?` before each effect that the locks guard.
    ///
    /// # Errors
    ///
    /// As for [`LockGuard::check`]. The error names the key.
    pub fn check(&self) -> Result<()> {
        self.guards.iter().try_for_each(LockGuard::check)
    }

    /// Waits until any lock is lost, and returns the reason. [`check`](LockSetGuard::check) then names the key.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is lost if the future is dropped.
    pub async fn lost(&self) -> LossReason {
        let mut losses: FuturesUnordered<_> = self.guards.iter().map(|guard| loss(guard.watch())).collect();
        losses.next().await.expect("a set is never empty")
    }

    /// Runs `body` under the locks, then releases them. If any lock is lost, `body` is dropped at its next `await`.
    /// [`LockGuard::run`] has the details.
    ///
    /// # Errors
    ///
    /// As for [`LockGuard::run`], for any of the locks.
    ///
    /// # Panics
    ///
    /// If `body` panics, the locks are released and the panic is propagated.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, `body` is dropped at its current `await`, and then the locks are released.
    /// A request that `body` has already sent [goes on](LockGuard::run).
    pub async fn run<F, T>(self, body: F) -> Result<T>
    where
        F: AsyncFnOnce(&Self) -> T, // write `async |held| { ... }`; the compiler points here for other closures
    {
        self.guards.iter().for_each(LockGuard::begin_work);
        self.check()?;
        let value = tokio::select! {
            biased;
            _ = self.lost() => return Err(self.check().expect_err("a lost lock stays lost")),
            value = body(&self) => value,
        };
        self.finish().await.map(|()| value)
    }

    /// Runs blocking `work` on another thread, and keeps all locks until it has returned.
    /// [`LockGuard::spawn_blocking`] has the details.
    ///
    /// # Errors
    ///
    /// As for [`check`](LockSetGuard::check), if any lock is lost before `work` has returned.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime. A panic of `work` is propagated.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, only the result is lost: `work` continues, and keeps the locks.
    #[must_use = "await the work; otherwise its checks fail as soon as this guard is gone"]
    pub fn spawn_blocking<F, T>(&self, work: F) -> impl Future<Output = Result<T>> + Send
    where
        F: FnOnce(&Self) -> T + Send + 'static,
        T: Send + 'static,
    {
        job::spawn(Self { guards: self.guards.iter().map(LockGuard::for_job).collect() }, Self::guards, work)
    }

    /// Releases all locks concurrently. Returns `NotHeld` if any of them was no longer held.
    ///
    /// # Errors
    ///
    /// The first error of [`LockGuard::release`]. The other locks are still released.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, only the result is lost: the keeper continues with the releases.
    pub async fn release(self) -> Result<Release> {
        let answers = join_all(self.guards.into_iter().map(LockGuard::release)).await;
        answers.into_iter().try_fold(Release::Released, |all, answer| match answer? {
            Release::Released => Ok(all),
            Release::NotHeld => Ok(Release::NotHeld),
        })
    }

    /// Ends each lock as [`LockGuard::run`] does after its body.
    async fn finish(self) -> Result<()> {
        join_all(self.guards.into_iter().map(finish)).await.into_iter().collect()
    }
}

async fn loss(watch: Watch) -> LossReason {
    watch.lost().await
}

async fn finish(guard: LockGuard) -> Result<()> {
    guard.run(async |_| ()).await
}
