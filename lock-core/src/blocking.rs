//! Locks for programs without async. They need the feature `blocking`.
//!
//! ```
//! # use lock_memory::Memory;
//! # struct Token;
//! # impl Token { async fn connect(_url: &str) -> lock_core::Result<Memory> { Ok(Memory::new()) } }
//! # fn write_page(_page: u32) {}
//! use lock_core::blocking::Locks;
//!
//! fn main() -> lock_core::Result<()> {
//!     let locks = Locks::connect(Token::connect("redis://127.0.0.1"))?;
//!     locks.lock("report")?.run(|guard| {
//!         for page in 1..=3 {
//!             guard.check()?; // stops here if the lock is lost
//!             write_page(page);
//!         }
//!         Ok(())
//!     })?
//! }
//! ```
//!
//! One background thread runs the connections and renews the leases, however long your thread is busy. The methods are
//! those of the async types, which describe their errors. Four things differ:
//!
//! - **Nothing can cancel your work.** Call [`LockGuard::check`] before each effect that the lock guards.
//! - **Dropping the last handle blocks for up to a second**, and releases what is left. Locks and guards are handles
//!   too. So a return from `main` needs no [`Locks::shutdown`], but `process::exit` and a `static` do.
//! - Sets, elections and `once` are only async.
//! - **A child of `fork` must connect again**, because it lacks the thread. There, the calls of inherited handles fail
//!   with `Unsupported`, inherited guards and watches hold nothing, and dropping them leaves the parent's locks alone.
//!
//! Inside an async runtime, a call blocks its thread but does not panic.

mod background;

use std::sync::Arc;
use std::time::Duration;

use self::background::Background;
use crate::backend::{Backend, Grant, Inspection};
use crate::{FencingToken, Lease, LockKey, LossReason, Mode, Moment, Options, Owner, Release, Result, Watch};

/// The locks in one store, like [`crate::Locks`]. Cheap to clone; all clones share one background thread.
#[derive(Clone, Debug)]
pub struct Locks {
    background: Arc<Background>,
}

impl Locks {
    /// Starts the background thread, and runs a backend's constructor there, such as `Token::connect(&url)`. For a
    /// constructor that is not async, write `async { Ok(Memory::new()) }`.
    ///
    /// # Errors
    ///
    /// The constructor's error; `Unavailable` if the operating system refuses a thread or a file.
    pub fn connect<B: Backend>(backend: impl Future<Output = Result<B>> + Send) -> Result<Self> {
        Self::connect_with(backend, Options::default())
    }

    /// Like [`connect`](Locks::connect), with `options`. The keeper always runs on the background thread.
    ///
    /// # Errors
    ///
    /// As for [`connect`](Locks::connect).
    pub fn connect_with<B: Backend>(backend: impl Future<Output = Result<B>> + Send, options: Options) -> Result<Self> {
        Ok(Self { background: Arc::new(Background::connect(backend, options)?) })
    }

    /// Names a lock, and **acquires nothing**: call [`run`](Lock::run) on the result to hold it.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if `name` is not a valid [`LockKey`].
    pub fn lock(&self, name: impl AsRef<str>) -> Result<Lock> {
        Ok(Lock { lock: self.background.locks().lock(name)?, background: Arc::clone(&self.background) })
    }

    /// Like [`crate::Locks::semaphore`].
    ///
    /// # Errors
    ///
    /// `InvalidInput` if `name` is not a valid [`LockKey`], or `permits` is not between 1 and [`Mode::MAX_PERMITS`].
    pub fn semaphore(&self, name: impl AsRef<str>, permits: usize) -> Result<Lock> {
        Ok(Lock { lock: self.background.locks().semaphore(name, permits)?, background: Arc::clone(&self.background) })
    }

    /// Reads the state of a lock.
    ///
    /// # Errors
    ///
    /// As for [`crate::Locks::inspect`].
    pub fn inspect(&self, name: impl AsRef<str>) -> Result<Inspection> {
        let locks = self.background.locks().clone();
        let key = LockKey::new(name)?;
        self.background.wait(async move { locks.inspect(key).await })
    }

    /// Returns the keys that are held now and begin with `prefix`.
    ///
    /// # Errors
    ///
    /// As for [`crate::Locks::list`].
    pub fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let locks = self.background.locks().clone();
        let prefix = prefix.to_owned();
        self.background.wait(async move { locks.list(&prefix).await })
    }

    /// Releases a lock, no matter which client holds it. **This can give two holders**: see
    /// [`crate::Locks::force_release`].
    ///
    /// # Errors
    ///
    /// As for [`crate::Locks::force_release`].
    pub fn force_release(&self, name: impl AsRef<str>) -> Result<Release> {
        let locks = self.background.locks().clone();
        let key = LockKey::new(name)?;
        self.background.wait(async move { locks.force_release(key).await })
    }

    /// Ends every lease and every wait, also those of other threads. The lock of a [`run`](Lock::run) is released when
    /// its body has returned. The shutdown waits for that, except for a body that calls `shutdown` itself.
    ///
    /// # Errors
    ///
    /// As for [`crate::Locks::shutdown`].
    pub fn shutdown(&self) -> Result<()> {
        let locks = self.background.locks().clone();
        self.background.wait(async move { locks.shutdown().await })
    }

    /// Like [`shutdown`](Locks::shutdown), but waits for at most `limit`.
    ///
    /// # Errors
    ///
    /// As for [`crate::Locks::shutdown_within`].
    pub fn shutdown_within(&self, limit: Duration) -> Result<()> {
        let locks = self.background.locks().clone();
        self.background.wait(async move { locks.shutdown_within(limit).await })
    }
}

/// One lock, like [`crate::Lock`]. Cheap to clone.
#[derive(Clone, Debug)]
#[must_use = "this does not acquire the lock; call `run`, `run_within`, `try_run` or `acquire`"]
pub struct Lock {
    lock: crate::Lock,
    background: Arc<Background>,
}

impl Lock {
    /// Returns the same lock with another lease.
    pub fn with_lease(self, lease: Lease) -> Self {
        Self { lock: self.lock.with_lease(lease), ..self }
    }

    /// Like [`crate::Lock::with_owner`].
    pub fn with_owner(self, owner: &Owner) -> Self {
        Self { lock: self.lock.with_owner(owner), ..self }
    }

    /// Like [`crate::Lock::shared`].
    pub fn shared(self) -> Self {
        self.with_mode(Mode::Shared)
    }

    /// Like [`crate::Lock::with_mode`].
    pub fn with_mode(self, mode: Mode) -> Self {
        Self { lock: self.lock.with_mode(mode), ..self }
    }

    /// Returns the mode in which the lock is acquired.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.lock.mode()
    }

    /// Returns the key of the lock.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        self.lock.key()
    }

    /// Waits until the lock is free, and acquires it.
    ///
    /// # Errors
    ///
    /// As for [`crate::Lock::acquire`].
    pub fn acquire(&self) -> Result<LockGuard> {
        let lock = self.lock.clone();
        Ok(self.guard(self.background.wait(async move { lock.acquire().await })?))
    }

    /// Like [`acquire`](Lock::acquire), but waits for at most `limit`.
    ///
    /// # Errors
    ///
    /// As for [`crate::Lock::acquire_within`].
    pub fn acquire_within(&self, limit: Duration) -> Result<LockGuard> {
        let lock = self.lock.clone();
        Ok(self.guard(self.background.wait(async move { lock.acquire_within(limit).await })?))
    }

    /// Tries once to acquire the lock; returns `None` if another client holds it. Bind the guard to a name.
    ///
    /// # Errors
    ///
    /// As for [`crate::Lock::try_acquire`].
    pub fn try_acquire(&self) -> Result<Option<LockGuard>> {
        let lock = self.lock.clone();
        Ok(self.background.wait(async move { lock.try_acquire().await })?.map(|guard| self.guard(guard)))
    }

    /// [`acquire`](Lock::acquire) followed by [`LockGuard::run`].
    ///
    /// # Errors
    ///
    /// As for [`acquire`](Lock::acquire) and [`LockGuard::run`].
    pub fn run<T>(&self, body: impl FnOnce(&LockGuard) -> T) -> Result<T> {
        self.acquire()?.run(body)
    }

    /// Like [`run`](Lock::run), but waits for the lock for at most `limit`. The timeout does not apply to `body`.
    ///
    /// # Errors
    ///
    /// As for [`acquire_within`](Lock::acquire_within) and [`LockGuard::run`].
    pub fn run_within<T>(&self, limit: Duration, body: impl FnOnce(&LockGuard) -> T) -> Result<T> {
        self.acquire_within(limit)?.run(body)
    }

    /// Like [`run`](Lock::run), but returns `None` without running `body` if the lock is held.
    ///
    /// # Errors
    ///
    /// As for [`try_acquire`](Lock::try_acquire) and [`LockGuard::run`].
    pub fn try_run<T>(&self, body: impl FnOnce(&LockGuard) -> T) -> Result<Option<T>> {
        self.try_acquire()?.map(|guard| guard.run(body)).transpose()
    }

    fn guard(&self, guard: crate::LockGuard) -> LockGuard {
        LockGuard { guard: Arc::new(guard), background: Arc::clone(&self.background) }
    }
}

/// Proof that you hold a lock, like [`crate::LockGuard`]. Dropping it releases the lock in the background.
#[derive(Debug)]
#[must_use = "a guard that is dropped releases its lock at once; bind it to a named variable, such as `_guard`"]
pub struct LockGuard {
    /// Shared only during a call. It is dropped before `background`, so that the final shutdown sends its release.
    guard: Arc<crate::LockGuard>,
    background: Arc<Background>,
}

impl LockGuard {
    /// Returns the key of the lock.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        self.guard.key()
    }

    /// Like [`crate::LockGuard::fencing_token`].
    #[must_use]
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.guard.fencing_token()
    }

    /// Like [`crate::LockGuard::grant`].
    #[must_use]
    pub fn grant(&self) -> &Grant {
        self.guard.grant()
    }

    /// Returns the instant until which the holder may act. Renewals and extensions move it.
    #[must_use]
    pub fn deadline(&self) -> Moment {
        self.watch().deadline()
    }

    /// Returns how long the holder may still act if no further renewal succeeds; zero once the lock is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.watch().remaining()
    }

    /// Returns whether the lock is held now, without I/O.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.watch().is_held()
    }

    /// Fails if the lock is lost, without I/O. Call it with `?` before each effect that the lock guards.
    ///
    /// # Errors
    ///
    /// As for [`crate::LockGuard::check`].
    pub fn check(&self) -> Result<()> {
        self.watch().check()
    }

    /// Returns a handle with which other threads can [check](Watch::check) the lock. It does not keep the lock.
    #[must_use]
    pub fn watch(&self) -> Watch {
        let mut watch = self.guard.watch();
        watch.process = Some(self.background.process);
        watch
    }

    /// Waits until the lock is lost, and returns the reason.
    #[must_use]
    pub fn lost(&self) -> LossReason {
        let watch = self.watch();
        self.background.wait(async move { Ok(watch.lost().await) }).unwrap_or(LossReason::NotHeld)
    }

    /// Waits for at most `limit` until the lock is lost; returns `None` if it is still held. Use it instead of `sleep`
    /// between two steps of the work.
    #[must_use]
    pub fn lost_within(&self, limit: Duration) -> Option<LossReason> {
        let watch = self.watch();
        let lost = self.background.wait(async move { Ok(tokio::time::timeout(limit, watch.lost()).await.ok()) });
        lost.unwrap_or(Some(LossReason::NotHeld))
    }

    /// Replaces the lease by one that ends `ttl` from now.
    ///
    /// # Errors
    ///
    /// As for [`crate::LockGuard::extend`].
    pub fn extend(&self, ttl: Duration) -> Result<()> {
        let guard = Arc::clone(&self.guard);
        self.background.wait(async move { guard.extend(ttl).await })
    }

    /// Runs `body` on this thread, then releases the lock. **A loss does not stop `body`**, so it must call
    /// [`check`](LockGuard::check) before each effect. If `body` panics, the lock is released.
    ///
    /// # Errors
    ///
    /// As for [`crate::LockGuard::run`], but only when `body` has ended.
    pub fn run<T>(self, body: impl FnOnce(&Self) -> T) -> Result<T> {
        self.background.process.check()?;
        self.guard.begin_work();
        self.check()?;
        let value = body(&self);
        self.end(|guard| guard.run(async |_| ())).map(|()| value)
    }

    /// Releases the lock and returns the store's answer.
    ///
    /// # Errors
    ///
    /// As for [`crate::LockGuard::release`].
    pub fn release(self) -> Result<Release> {
        self.end(crate::LockGuard::release)
    }

    /// Releases the lock, but only after `delay`.
    ///
    /// # Errors
    ///
    /// As for [`crate::LockGuard::release_after`].
    pub fn release_after(self, delay: Duration) -> Result<Release> {
        self.end(|guard| guard.release_after(delay))
    }

    fn end<F, T: Send + 'static>(self, call: impl FnOnce(crate::LockGuard) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        self.background.process.check()?;
        let guard = Arc::clone(&self.guard);
        let background = Arc::clone(&self.background);
        drop(self);
        background.wait(call(Arc::into_inner(guard).expect("a call drops its clone before it returns")))
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        // In a child of `fork`, the guard must not release the lock, which belongs to the parent.
        if self.background.process.is_inherited() {
            std::mem::forget(Arc::clone(&self.guard));
        }
    }
}
