use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;

use crate::{Effect, Error, ErrorKind, Lease, Result, runtime_thread};

/// Settings of a [`Locks`](crate::Locks). They apply to every store, and the defaults suit a service. Pass them to
/// [`Locks::with_options`](crate::Locks::with_options). A store's addresses and timeouts are options of its backend.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use lock_core::{Lease, Locks, Options};
/// use lock_memory::Memory;
///
/// let options = Options::new()
///     .with_lease(Lease::renewed(Duration::from_secs(10))) // a crashed holder blocks others for 10 s, not for 30 s
///     .with_label(format!("worker, pid {}", std::process::id()));
/// let locks = Locks::with_options(Memory::new(), options);
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The lease of locks that do not set their own. Default: renewed, 30 s. Its ttl must be between the backend's
    /// [minimum](crate::backend::Guarantees::min_ttl) and 365 days.
    pub lease: Lease,
    /// How long a call retries while the store cannot be reached, before it fails. Default: 5 s.
    /// [`with_unavailable_after`](Self::with_unavailable_after) says to which calls it applies.
    pub unavailable_after: Duration,
    /// The maximum time that a lock is held, counted from its grant. Default: no limit. Minimum:
    /// [`MIN_MAX_HOLD`](Self::MIN_MAX_HOLD). After this time the lock is lost with
    /// [`LossReason::MaxHold`](crate::LossReason::MaxHold) and released, so that a hung holder does not keep it for
    /// ever. It does not limit the delay of [`LockGuard::release_after`](crate::LockGuard::release_after).
    /// For a [set](crate::LockSet) it counts from the end of the wait.
    pub max_hold: Option<Duration>,
    /// How long the body of a [`run`](crate::LockGuard::run) or [blocking work](crate::LockGuard::spawn_blocking) may
    /// take to stop after a shutdown or `max_hold`. Default: 10 s. For this time a renewed lease is still renewed, and
    /// a shutdown waits. Afterwards the lease runs out.
    ///
    /// [`at_least_once`](crate::Once::at_least_once) waits as long for blocking work that its body has not awaited.
    pub grace: Duration,
    /// The runtime of the keeper. Default: the runtime of the first use. If this runtime ends, has no timers or is not
    /// driven, the keeper moves to the runtime of a caller.
    pub keeper_on: Option<Handle>,
    /// Whether the keeper runs on [a background thread](Self::with_keeper_thread). Default: false. If it is true,
    /// `keeper_on` is not used.
    pub keeper_thread: bool,
    /// A description of the holder for people who inspect a lock, such as host and pid. Default: none. Maximum:
    /// [`MAX_LABEL_LEN`](Self::MAX_LABEL_LEN) bytes.
    pub label: Option<Arc<str>>,
    /// Whether log events show a hash of each key instead of the key, for keys that contain personal data. Default:
    /// false.
    ///
    /// The hash is the first 16 hexadecimal digits of the key's SHA-256, in all processes and versions. To find the
    /// events of a key, compute it with `printf orders/42 | sha256sum | cut -c 1-16`. This hides a key only from a
    /// reader who cannot guess it: a short key, or one from a known list, can be found by brute force.
    ///
    /// The errors that calls return still contain the key.
    pub hashed_keys: bool,
    pub(crate) is_unavailable_after_set: bool,
}

impl Options {
    /// The maximum length of a label, in bytes. It is limited because the store keeps a copy with each lock.
    pub const MAX_LABEL_LEN: usize = 256;

    /// The minimum of `max_hold`: 10 ms. Only this process measures `max_hold`, so it may be below the backend's
    /// minimum ttl.
    pub const MIN_MAX_HOLD: Duration = Duration::from_millis(10);

    const UNAVAILABLE_AFTER: Duration = Duration::from_secs(5);

    /// Returns the default options.
    #[must_use]
    pub fn new() -> Self {
        Self {
            lease: Lease::default(),
            unavailable_after: Self::UNAVAILABLE_AFTER,
            max_hold: None,
            grace: Duration::from_secs(10),
            keeper_on: None,
            keeper_thread: false,
            label: None,
            hashed_keys: false,
            is_unavailable_after_set: false,
        }
    }

    /// Sets the lease of locks that do not [set their own](crate::Lock::with_lease). Default: renewed, 30 s.
    ///
    /// The ttl is how long a crashed holder blocks the others, and a held lock never survives an outage of a whole ttl.
    /// If the ttl is below the backend's [minimum](crate::backend::Guarantees::min_ttl) or above 365 days, acquiring
    /// fails with `InvalidInput`.
    #[must_use]
    pub fn with_lease(mut self, lease: Lease) -> Self {
        self.lease = lease;
        self
    }

    /// Sets how long a call retries while the store cannot be reached, before it fails. Default: 5 s. Zero means one
    /// attempt.
    ///
    /// | call | retries during an outage |
    /// | --- | --- |
    /// | [`acquire`](crate::Lock::acquire), `run` | for this time |
    /// | the calls of [`Once`](crate::Once) | for this time in each step |
    /// | [`release`](crate::LockGuard::release) | for this time, but not beyond the lease, and at least once |
    /// | [`acquire_within`](crate::Lock::acquire_within), `run_within` | until its own timeout |
    /// | [`elect`](crate::Lock::elect) | without end |
    /// | [`try_acquire`](crate::Lock::try_acquire), `try_run` | not at all |
    /// | the renewal of a held lock | until the deadline of its lease |
    ///
    /// The time counts from the start of the outage or of the call, whichever is later. It includes the time that the
    /// call waits behind other tasks of its `Locks`. It does not limit the wait for a busy lock.
    ///
    /// If the store is [slow rather than down](crate::backend::RequestLimit), `acquire` adds three of the grown request
    /// timeouts to the default. A time that you set here is kept as it is.
    #[must_use]
    pub fn with_unavailable_after(mut self, limit: Duration) -> Self {
        self.unavailable_after = limit;
        self.is_unavailable_after_set = true;
        self
    }

    /// Ends a lock this long after its grant, so that a hung task cannot keep it. Default: no limit. It does not limit
    /// the delay of [`release_after`](crate::LockGuard::release_after). [`max_hold`](Self::max_hold) has the details.
    ///
    /// If `limit` is below 10 ms ([`MIN_MAX_HOLD`](Self::MIN_MAX_HOLD)), acquiring fails with `InvalidInput`.
    #[must_use]
    pub fn with_max_hold(mut self, limit: Duration) -> Self {
        self.max_hold = Some(limit);
        self
    }

    /// Sets how long work may take to stop after a shutdown or `max_hold`. Default: 10 s.
    ///
    /// The guard reports the loss at once. But while the work has not stopped, a renewed lease is still renewed for
    /// this time. Then the lease runs out, even if the work goes on. [`grace`](Self::grace) says which work counts.
    #[must_use]
    pub fn with_grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Renews leases on a background thread, so that locks stay held while the program blocks all workers of its
    /// runtime. All `Locks` of a process share that thread, and it does not follow tokio's paused time. By default,
    /// leases are renewed only while the keeper's runtime has a free worker.
    ///
    /// A program that hangs then keeps its locks too, unless it sets [`max_hold`](Self::max_hold). A client that you
    /// pass to a backend, as to `from_manager` or `from_client`, still needs its own runtime; use `connect` instead.
    /// While the workers are blocked, the first renewal may time out and reconnect, so keep the ttl above three request
    /// timeouts.
    #[must_use]
    pub fn with_keeper_thread(mut self) -> Self {
        self.keeper_thread = true;
        self
    }

    /// Sets the runtime of the *keeper*, the task that renews leases. Default: the runtime of the first use. The
    /// runtime must have timers enabled. Connect the backend there too, and end it only after
    /// [`Locks::shutdown`](crate::Locks::shutdown).
    ///
    /// For a program that may block all its workers, [`with_keeper_thread`](Self::with_keeper_thread) is simpler.
    #[must_use]
    pub fn with_keeper_on(mut self, runtime: Handle) -> Self {
        self.keeper_on = Some(runtime);
        self
    }

    /// Describes the holder to people who [inspect](crate::Locks::inspect) a lock, such as by host and pid. Default: no
    /// label. It is stored with each lock, if the store has room for one.
    ///
    /// If it is longer than 256 bytes ([`MAX_LABEL_LEN`](Self::MAX_LABEL_LEN)), acquiring fails with `InvalidInput`.
    #[must_use]
    pub fn with_label(mut self, label: impl Into<Arc<str>>) -> Self {
        self.label = Some(label.into());
        self
    }

    /// Sets whether log events show a [hash of each key](Self::hashed_keys) instead of the key. Default: false. Errors
    /// still contain the key.
    #[must_use]
    pub fn with_hashed_keys(mut self, hashed: bool) -> Self {
        self.hashed_keys = hashed;
        self
    }

    pub(crate) fn has_default_unavailable_after(&self) -> bool {
        !self.is_unavailable_after_set && self.unavailable_after == Self::UNAVAILABLE_AFTER
    }
}

impl Default for Options {
    fn default() -> Self {
        Self::new()
    }
}

/// Refuses options that are invalid, or that need a thread which cannot start.
pub(crate) fn check(options: &Options, backend: &str, operation: &'static str) -> Result<()> {
    let refused = |message| Err(Error::new(ErrorKind::InvalidInput, Effect::None, backend, operation, message));
    if let Some(limit) = options.max_hold.filter(|limit| *limit < Options::MIN_MAX_HOLD) {
        let min = Options::MIN_MAX_HOLD;
        return refused(format!("`max_hold` of {limit:?} leaves no time to work; set {min:?} or more"));
    }
    if let Some(label) = options.label.as_ref().filter(|label| label.len() > Options::MAX_LABEL_LEN) {
        let len = label.len();
        let max = Options::MAX_LABEL_LEN;
        return refused(format!("the label has {len} bytes, but the maximum is {max}; set a shorter one"));
    }
    if options.keeper_thread {
        runtime_thread::shared().map_err(|error| runtime_thread::refused(operation, error))?;
    }
    Ok(())
}
