use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::backend::wait::Turn;
use crate::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait, timeout,
};
use crate::driver::panic_message;
use crate::{Effect, Error, ErrorKind, LockKey, Mode, Moment, Release, Result};

/// A backend that connects on first use, for a program that must start while its store is down.
///
/// While the store cannot be reached, each call fails with the error of the attempt to connect, such as `Unavailable`.
/// Calls that arrive during an attempt wait for its result, and try themselves if it takes more than 12 s. Once
/// connected, the backend reconnects by itself.
///
/// A wrong address, a wrong password or a missing permission is reported by the first call, not at program start. If
/// that matters, connect without `Lazy`.
///
/// # Examples
///
/// ```
/// # use lock_memory::Memory;
/// # struct Token;
/// # impl Token { async fn connect(_url: &str) -> lock_core::Result<Memory> { Ok(Memory::new()) } }
/// use lock_core::{Lazy, Locks};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> lock_core::Result<()> {
/// let url = String::from("redis://127.0.0.1"); // from the configuration
/// let locks = Locks::new(Lazy::new(move || {
///     let url = url.clone();
///     async move { Token::connect(&url).await }
/// }));
/// # locks.lock("a")?.acquire().await?.release().await?;
/// # Ok(())
/// # }
/// ```
pub struct Lazy {
    connect: Box<dyn Fn() -> Connecting + Send + Sync>,
    backend: OnceLock<Arc<dyn Backend>>,
    /// Taken by the call that connects.
    connecting: Turn,
    /// When the last attempt failed, and its error.
    failed: Mutex<Option<(Moment, Error)>>,
}

type Connecting = BoxFuture<'static, Result<Arc<dyn Backend>>>;

/// After this time a second call may connect as well, because the runtime of the first may have stopped. It is a little
/// longer than our backends take to connect with their default options, so that their error comes first.
const TAKEOVER_AFTER: Duration = Duration::from_secs(12);

/// The timeout of one attempt to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The guarantees before there is a connection. They do not refuse anything that the backend may allow.
const UNCONNECTED: Guarantees = Guarantees {
    exclusion: Exclusion::BestEffort,
    fencing: Fencing::None,
    fair: false,
    reentrant: true,
    idempotent_acquire: false,
    release_check: OwnerCheck::None,
    renew_check: OwnerCheck::None,
    frees_after_crash: false,
    trusts_client_clock: false,
    wake_up: WakeUp::Poll,
    node_failure: NodeFailure::LosesLocks,
    expiry: Expiry::Session,
    outlives_client: false,
    min_ttl: Duration::ZERO,
    ttl_step: Duration::from_nanos(1),
    request_limit: TAKEOVER_AFTER,
};

impl Lazy {
    /// Creates a backend that calls `connect` on first use, and again after each failure. No I/O.
    #[must_use]
    pub fn new<B, F>(connect: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        B: Backend,
        F: Future<Output = Result<B>> + Send + 'static,
    {
        let connect = move || -> Connecting {
            let connecting = connect();
            Box::pin(async move { Ok(Arc::new(connecting.await?) as Arc<dyn Backend>) })
        };
        Self {
            connect: Box::new(connect),
            backend: OnceLock::new(),
            connecting: Turn::default(),
            failed: Mutex::default(),
        }
    }

    async fn backend(&self) -> Result<&Arc<dyn Backend>> {
        if let Some(backend) = self.backend.get() {
            return Ok(backend);
        }
        let since = Moment::now();
        let _turn = self.connecting.take(TAKEOVER_AFTER).await;
        if let Some(backend) = self.backend.get() {
            return Ok(backend);
        }
        if let Some((at, error)) = &*self.failed()
            && *at >= since
        {
            return Err(error.clone());
        }
        let connecting = AssertUnwindSafe(async { (self.connect)().await }).catch_unwind();
        let failed = |kind, message| Err(Error::new(kind, Effect::None, self.name(), "connect", message));
        let connected = match timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(connected)) => connected,
            Ok(Err(panic)) => {
                let message = format!("`connect` panicked: {}; correct the closure of `Lazy`", panic_message(&*panic));
                failed(ErrorKind::Backend, message)
            }
            Err(_elapsed) => {
                let message = format!(
                    "`connect` did not return within {CONNECT_TIMEOUT:?}; check the store and the timeouts of `connect`"
                );
                failed(ErrorKind::Unavailable, message)
            }
        };
        match connected {
            Ok(backend) => Ok(self.backend.get_or_init(|| backend)),
            Err(error) => {
                // No request of a claim has been sent.
                let error = error.with_effect(Effect::None);
                *self.failed() = Some((Moment::now(), error.clone()));
                Err(error)
            }
        }
    }

    async fn backend_for(&self, key: &LockKey) -> Result<&Arc<dyn Backend>> {
        self.backend().await.map_err(|error| error.with_key(key))
    }

    async fn backend_to_grant(&self, claim: &Claim) -> Result<&Arc<dyn Backend>> {
        let backend = self.backend_for(&claim.key).await?;
        claim.mode.check(&**backend, "acquire").map_err(|error| error.with_key(&claim.key))?;
        Ok(backend)
    }

    fn failed(&self) -> MutexGuard<'_, Option<(Moment, Error)>> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl Backend for Lazy {
    fn name(&self) -> &str {
        self.backend.get().map_or("store", |backend| backend.name())
    }

    fn guarantees(&self) -> Guarantees {
        self.backend.get().map_or(UNCONNECTED, Backend::guarantees)
    }

    /// Accepts every mode until there is a connection. Each claim's mode is checked again after connecting.
    fn supports(&self, mode: Mode) -> bool {
        self.backend.get().is_none_or(|backend| backend.supports(mode))
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.backend.get()?.grown_request_limit()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        self.backend_to_grant(claim).await?.try_acquire(claim).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        self.backend_to_grant(claim).await?.acquire(claim, stop).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        match self.backend().await {
            Ok(backend) => backend.renew(batch).await,
            Err(error) => batch.iter().map(|renew| Err(error.clone().with_key(&renew.grant.claim.key))).collect(),
        }
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.backend_for(&grant.claim.key).await?.release(grant).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.backend_for(&claim.key).await?.abandon(claim).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        self.backend_for(key).await?.inspect(key).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.backend().await?.list(prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.backend_for(key).await?.force_release(key).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        self.backend_for(key).await?.force_release_seen(key, seen).await
    }

    async fn close(&self) -> Result<()> {
        match self.backend.get() {
            Some(backend) => backend.close().await,
            None => Ok(()),
        }
    }
}

impl fmt::Debug for Lazy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lazy").field("backend", &self.backend.get()).finish_non_exhaustive()
    }
}
