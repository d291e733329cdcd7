use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::{Backend, Inspection};
use crate::cli::RECORD_SEPARATOR;
use crate::driver::{Driver, KeeperRef, Shutdown};
use crate::{ErrorKind, Lock, LockKey, LockSet, Mode, Options, Release, Result};

/// The locks in one store, and the entry point of this crate. Cheap to clone; all clones share one keeper, the
/// background task that renews leases and sends releases.
///
/// # Several runtimes
///
/// The keeper is one task. It runs on the runtime of the first use, or on [`Options::keeper_on`]. It renews leases only
/// while that runtime is driven: a `current_thread` runtime runs only inside `block_on`. If you use one `Locks` from
/// several runtimes, choose [`Options::with_keeper_thread`].
///
/// If the keeper's runtime ends, or does not run the keeper for a second, the next caller that uses these locks or
/// waits for the loss of a guard starts another keeper on its own runtime. Until then no lease is renewed and no lock
/// is released, but every guard still reports its loss on time. A backend call that waits for a timer of a stalled
/// runtime continues only when that runtime is driven again.
///
/// A backend's connections belong to the runtime that created them, and end with it: see the backend's documentation.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> lock_core::Result<()> {
/// use lock_core::Locks;
/// use lock_memory::Memory;
///
/// let locks = Locks::new(Memory::new());
/// locks.lock("orders/42")?.run(async |_| println!("paid")).await?;
/// locks.shutdown().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Locks {
    pub(crate) handle: Arc<KeeperRef>,
}

impl Locks {
    /// Creates locks that are kept by `backend`, with the default [`Options`]. Needs no runtime: the keeper starts on
    /// first use.
    #[must_use]
    pub fn new(backend: impl Backend) -> Self {
        Self::with_options(backend, Options::default())
    }

    /// Creates locks that are kept by `backend`, with `options`. An `Arc<dyn Backend>` is a backend too.
    #[must_use]
    pub fn with_options(backend: impl Backend, options: Options) -> Self {
        // Another `Arc` around a shared backend would cost an allocation for each call.
        let shared = (&backend as &dyn Any).downcast_ref::<Arc<dyn Backend>>().cloned();
        let backend = shared.unwrap_or_else(|| Arc::new(backend));
        Self { handle: Arc::new(KeeperRef { driver: Arc::new(Driver::new(backend, options)) }) }
    }

    /// Names a lock, and **acquires nothing**: call [`run`](Lock::run) on the result to hold it.
    ///
    /// No I/O. An unused lock needs no memory: nothing is stored for a key that no task holds or waits for.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if `name` is not a valid [`LockKey`], or contains `#hasp-once:`, which is reserved
    /// for [the records of runs](crate::Once).
    pub fn lock(&self, name: impl AsRef<str>) -> Result<Lock> {
        let key = LockKey::new(name)?;
        if key.as_str().contains(RECORD_SEPARATOR) {
            let message = format!("`{RECORD_SEPARATOR}` is reserved for the records of runs; use another key");
            return Err(self.handle.driver.error(ErrorKind::InvalidInput, "lock", message).with_key(&key));
        }
        Ok(Lock::new(&self.handle, key))
    }

    /// Returns a lock that at most `permits` guards hold together, in all processes. No I/O.
    ///
    /// Each permit has its own lease, so a crashed holder's permit is free after its ttl. The store does not keep the
    /// number of permits. Each client applies its own number, and the largest number in use is the upper bound.
    ///
    /// Fencing tokens do not enforce that bound: a holder that keeps working after a loss is one holder too many. An
    /// exclusive [`lock`](Locks::lock) with the same name waits until all permits are released.
    ///
    /// Acquiring fails with [`ErrorKind::Unsupported`](crate::ErrorKind::Unsupported) unless the backend
    /// [supports](Backend::supports) the mode.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if `name` is not a valid [`LockKey`], or `permits`
    /// is not between 1 and [`Mode::MAX_PERMITS`].
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
    /// let mail = locks.semaphore("mail", 2)?;
    /// let _permits = [mail.acquire().await?, mail.acquire().await?];
    /// assert!(mail.try_acquire().await?.is_none());
    /// # Ok(())
    /// # }
    /// ```
    pub fn semaphore(&self, name: impl AsRef<str>, permits: usize) -> Result<Lock> {
        let lock = self.lock(name)?;
        let mode = Mode::permit(permits).map_err(|error| error.with_key(lock.key()))?;
        Ok(lock.with_mode(mode))
    }

    /// Returns a set of locks that are acquired together, without a deadlock. No I/O. Their order does not matter, and
    /// a key that appears twice counts once.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) for an empty set, more than [`LockSet::MAX_KEYS`]
    /// keys, a lock of another `Locks`, or one key with different leases, owners or modes.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn transfer(_token: Option<lock_core::FencingToken>) {}
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
    /// let accounts = locks.all([locks.lock("account/9")?, locks.lock("account/7")?])?;
    /// accounts.run(async |held| transfer(held.guard("account/9").and_then(|from| from.fencing_token())).await).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn all(&self, locks: impl IntoIterator<Item = Lock>) -> Result<LockSet> {
        LockSet::new(&self.handle, locks)
    }

    /// Reads the state of a lock, whichever client holds it. The state may change at once, so it is only a hint.
    ///
    /// This call, [`list`](Locks::list) and [`force_release`](Locks::force_release) make one attempt. They do not retry
    /// during an outage. A [`shutdown`](Locks::shutdown) neither waits for them nor refuses them.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if `name` is not a valid [`LockKey`], and `Unavailable` if the store cannot be reached. For other
    /// errors see [`Backend::inspect`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it only reads.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
    /// let _guard = locks.lock("orders/42")?.acquire().await?;
    /// let found = locks.inspect("orders/42").await?;
    /// assert!(found.held);
    /// println!("held by {:?} for {:?} more", found.label, found.remaining);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn inspect(&self, name: impl AsRef<str>) -> Result<Inspection> {
        let key = LockKey::new(name)?;
        self.backend().inspect(&key).await
    }

    /// Returns the keys that any client holds now and that begin with `prefix`, in no particular order. The prefix is
    /// plain text, and an empty one matches every key.
    ///
    /// # Errors
    ///
    /// `Unsupported` if the store cannot distinguish the keys of locks from other keys, and `Unavailable` if it cannot
    /// be reached. For other errors see [`Backend::list`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it only reads.
    pub async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.backend().list(prefix).await
    }

    /// Releases a lock, no matter which client holds it. All its readers and permits end too. Returns
    /// [`Release::NotHeld`] if the lock was free.
    ///
    /// **This can give two holders.** The next client gets the lock at once, but the former holder may work on until
    /// its next renewal, or until its deadline if its lease is fixed. That applies to a guard of this `Locks` too. So
    /// make sure that the holder has stopped, or that the resource checks [fencing tokens](crate::Fence). The lock of a
    /// crashed holder needs no forced release, because it ends with its lease.
    ///
    /// The lock may have changed hands since you have [inspected](Locks::inspect) it. To end only the grant that you
    /// saw, use [`Backend::force_release_seen`].
    ///
    /// # Errors
    ///
    /// `InvalidInput` if `name` is not a valid [`LockKey`], and `Unavailable` if the store cannot be reached. For other
    /// errors see [`Backend::force_release`]. After an error with [`Effect::Unknown`](crate::Effect::Unknown) the lock
    /// may have been released, so a second call could end the grant of the next holder.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock may or may not be released, as after an error with `Effect::Unknown`. The
    /// keeper does not continue the call.
    pub async fn force_release(&self, name: impl AsRef<str>) -> Result<Release> {
        let key = LockKey::new(name)?;
        self.backend().force_release(&key).await
    }

    /// Returns the backend, for example to read its [`guarantees`](Backend::guarantees).
    #[must_use]
    pub fn backend(&self) -> &Arc<dyn Backend> {
        &self.handle.driver.backend
    }

    /// Shuts these locks down: refuses new acquisitions, ends every held lease with
    /// [`LossReason::ShutDown`](crate::LossReason::ShutDown), waits until every call has ended and every lock is
    /// released, and closes the backend.
    ///
    /// Call it before `main` returns. Otherwise the locks of the last guards may stay in the store until their leases
    /// expire.
    ///
    /// The body of [`run`](Lock::run), [`elect`](Lock::elect), [`at_least_once`](crate::Once::at_least_once) or [a
    /// set](LockSet::run) is cancelled at its next `await`, and its lock is released only when the body has stopped.
    /// The shutdown waits up to [`Options::grace`] for such bodies, and for the work of
    /// [`spawn_blocking`](crate::LockGuard::spawn_blocking). It does not wait for a body that the caller of `shutdown`
    /// blocks or no longer polls. Any other lock is released at once, because Hasp cannot see whether it guards work.
    ///
    /// The shutdown waits as long as the store keeps answering. It gives up if no answer arrives for twice the [request
    /// timeout](crate::backend::Guarantees::request_limit), but not before one second (three seconds if a stalled
    /// keeper has to be replaced). Then it closes the backend and reports how many releases and calls are left. A
    /// future that its caller keeps but does not poll counts as a call that does not end.
    ///
    /// # Errors
    ///
    /// `Unavailable` if it gave up on the store or on a body. The backend's error if it could not end a session
    /// cleanly. In both cases, locks that are left in the store expire with their leases.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the keeper continues what has started, and `shutdown` may be called again. The backend is closed
    /// once.
    pub async fn shutdown(&self) -> Result<()> {
        Shutdown::run(&self.handle.driver).await
    }

    /// Like [`shutdown`](Locks::shutdown), but waits for at most `limit`: for a program that has limited time after a
    /// SIGTERM. A `limit` of zero starts the shutdown and does not wait, so it returns `Unavailable` unless everything
    /// ends at once.
    ///
    /// # Errors
    ///
    /// `Unavailable` if the shutdown is not complete within `limit`. The keeper still releases the remaining locks if
    /// the program lives long enough; otherwise they expire with their leases. For other errors see
    /// [`shutdown`](Locks::shutdown).
    ///
    /// # Cancel safety
    ///
    /// As for [`shutdown`](Locks::shutdown).
    pub async fn shutdown_within(&self, limit: Duration) -> Result<()> {
        Shutdown::run_within(&self.handle.driver, limit).await
    }
}

impl fmt::Debug for Locks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.handle.driver, f)
    }
}
