use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Effect, Error, ErrorKind, Lazy, Locks, Options, Result, Secrets};

use crate::advice;
use crate::store::url::Url;
use crate::store::{Kind, Limits};

/// The URL of a store, and the settings that a URL does not have. `Debug` hides the URL.
///
/// # Examples
///
/// ```
/// use lock_any::{Connector, Login, Options, Secrets};
///
/// # let url = "memory:";
/// # let password = "secret";
/// let locks = Connector::new(url)
///     .with_options(Options::default().with_label("web-1"))
///     .with_secrets(Secrets::new(Login::new().with_password(password)))
///     .connect_lazy()?;
/// # Ok::<_, lock_any::Error>(())
/// ```
#[derive(Clone)]
pub struct Connector {
    url: String,
    options: Options,
    secrets: Option<Secrets>,
    limits: Limits,
}

impl Connector {
    /// Creates a connector with the default settings. The URL is parsed when you connect.
    #[must_use]
    pub fn new(url: impl Into<String>) -> Self {
        let connect = Duration::from_secs(10);
        let limits =
            Limits { connect, is_connect_set: false, request: None, starts_quickly: false, guards_locks: true };
        Self { url: url.into(), options: Options::default(), secrets: None, limits }
    }

    /// Sets the options of the locks. If they change the lease, ZooKeeper is asked for a session of at least twice its
    /// ttl.
    #[must_use]
    pub fn with_options(self, options: Options) -> Self {
        Self { options, ..self }
    }

    /// Sets a login that the program can replace while it runs. The parts that it sets override those in the URL.
    ///
    /// `memory:` and `local` have no login, and Kubernetes uses its kubeconfig, so these ignore the secrets.
    #[must_use]
    pub fn with_secrets(self, secrets: Secrets) -> Self {
        Self { secrets: Some(secrets), ..self }
    }

    /// Sets the timeout for connecting and logging in. The default is 10 s.
    #[must_use]
    pub fn with_connect_limit(self, limit: Duration) -> Self {
        Self { limits: Limits { connect: limit, is_connect_set: true, ..self.limits }, ..self }
    }

    /// Sets the timeout for one request. The default is the strategy's own timeout, which
    /// [grows](lock_core::backend::RequestLimit) while the store is slow.
    #[must_use]
    pub fn with_request_limit(self, limit: Duration) -> Self {
        Self { limits: Limits { request: Some(limit), ..self.limits }, ..self }
    }

    /// Connects now.
    ///
    /// # Errors
    ///
    /// As for [`connect`](crate::connect).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a connection that has been opened is closed.
    pub async fn connect(self) -> Result<Locks> {
        Ok(Locks::with_options(self.read()?.open().await?, self.options))
    }

    /// Returns locks that [connect on first use](Lazy), for a program that must start while its store is down.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if the URL is invalid, or needs a feature that is not enabled. Only the backend checks some
    /// values, such as the length of a prefix, so the first use of a lock reports those errors.
    pub fn connect_lazy(self) -> Result<Locks> {
        let store = self.read()?;
        Ok(Locks::with_options(Lazy::new(move || store.clone().open()), self.options))
    }

    /// Connects now, for a program [without async](lock_core::blocking). It needs the feature `blocking`.
    ///
    /// # Errors
    ///
    /// As for [`connect`](crate::connect). `Unavailable` also if the operating system refuses a thread or a file.
    ///
    /// # Examples
    ///
    /// ```
    /// let locks = lock_any::Connector::new("memory:").connect_blocking()?;
    /// locks.lock("report")?.run(|_| println!("nobody else does this now"))?;
    /// # Ok::<_, lock_any::Error>(())
    /// ```
    #[cfg(feature = "blocking")]
    pub fn connect_blocking(self) -> Result<lock_core::blocking::Locks> {
        lock_core::blocking::Locks::connect_with(self.read()?.open(), self.options)
    }

    /// Creates or updates the tables of the locks, as [`migrate`](crate::migrate) does.
    ///
    /// # Errors
    ///
    /// As for [`migrate`](crate::migrate).
    ///
    /// # Cancel safety
    ///
    /// The tables may or may not have been created.
    pub async fn migrate(&self) -> Result<()> {
        self.read()?.migrate().await
    }

    /// Like [`migrate`](Self::migrate), for a program without async. It needs the feature `blocking`.
    ///
    /// # Errors
    ///
    /// As for [`migrate`](crate::migrate) and [`connect_blocking`](Self::connect_blocking).
    #[cfg(feature = "blocking")]
    pub fn migrate_blocking(&self) -> Result<()> {
        let mut store = self.read()?;
        // Only blocking locks can run a future without a runtime.
        let migrating = async move { store.migrate().await.map(|()| lock_memory::Memory::new()) };
        lock_core::blocking::Locks::connect(migrating)?.shutdown()
    }

    fn read(&self) -> Result<Store> {
        let invalid =
            |message| without_password(Error::new(ErrorKind::InvalidInput, Effect::None, "store", "connect", message));
        let (mut urls, is_redlock) = Url::parse_list(&self.url).map_err(invalid)?;
        for url in &mut urls {
            url.secrets.clone_from(&self.secrets);
        }
        let mut limits = self.limits;
        let mut kind = Kind::read(&urls, is_redlock, &mut limits).map_err(invalid)?;
        if self.options.lease != Options::default().lease {
            kind.fit(self.options.lease.ttl());
        }
        Ok(Store { kind, urls })
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("options", &self.options).finish_non_exhaustive()
    }
}

/// A store whose URL has been read.
#[derive(Clone)]
struct Store {
    kind: Kind,
    /// One, or the nodes of a Redlock. The advice in an error depends on them.
    urls: Vec<Url>,
}

impl Store {
    async fn open(mut self) -> Result<Arc<dyn Backend>> {
        self.kind.connect().await.map_err(|error| self.explain(error))
    }

    async fn migrate(&mut self) -> Result<()> {
        self.kind.migrate().await.map(drop).map_err(|error| self.explain(error))
    }

    fn explain(&self, error: Error) -> Error {
        without_password(advice::for_urls(error, &self.urls))
    }
}

/// Removes a password from `error`. If the URL has a wrong separator, the password becomes part of another value, which
/// the error and its source may quote.
fn without_password(error: Error) -> Error {
    let text = error.problem().to_ascii_lowercase();
    let starts =
        ["pass=", "password="].iter().flat_map(|name| text.match_indices(name)).map(|(at, name)| at + name.len());
    let Some(start) = starts.min() else { return error };
    let problem = format!("{}***", &error.problem()[..start]);
    Error::new(ErrorKind::InvalidInput, Effect::None, error.backend(), error.operation(), problem)
        .with_advice("begin the parameters with `?`, and separate them by `&`")
}
