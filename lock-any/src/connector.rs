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
/// use lock_any::Connector;
/// use lock_any::lock_core::{Login, Options, Secrets};
///
/// # let (url, password) = ("memory:", "secret");
/// let locks = Connector::new(url)
///     .with_options(Options::default().with_label("web-1"))
///     .with_secrets(Secrets::new(Login::new().with_password(password)))
///     .connect_lazy()?;
/// # Ok::<_, lock_any::lock_core::Error>(())
/// ```
#[derive(Clone)]
pub struct Connector {
    url: String,
    options: Options,
    secrets: Option<Secrets>,
    limits: Limits,
}

impl Connector {
    /// Begins with the default settings. The URL is read when you connect.
    #[must_use]
    pub fn new(url: impl Into<String>) -> Self {
        let connect = Duration::from_secs(10);
        let limits = Limits { connect, is_connect_set: false, request: None, starts_quickly: false };
        Self { url: url.into(), options: Options::default(), secrets: None, limits }
    }

    /// Sets the options of the locks. If they change the lease, ZooKeeper is asked for a session that can carry it.
    #[must_use]
    pub fn with_options(self, options: Options) -> Self {
        Self { options, ..self }
    }

    /// Sets a login that the program can replace while it runs. Each part that is set replaces that of the URL.
    ///
    /// `memory:` and `local` have no login, and Kubernetes uses its kubeconfig, so these ignore the secrets.
    #[must_use]
    pub fn with_secrets(self, secrets: Secrets) -> Self {
        Self { secrets: Some(secrets), ..self }
    }

    /// Sets the timeout for a connection and its login; 10 s unless set.
    #[must_use]
    pub fn with_connect_limit(self, limit: Duration) -> Self {
        Self { limits: Limits { connect: limit, is_connect_set: true, ..self.limits }, ..self }
    }

    /// Sets the timeout for one request. Unless it is set, it is that of the strategy, which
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
        Ok(Locks::with_options(open(self.read()?).await?, self.options))
    }

    /// Returns locks that [connect on first use](Lazy), for a program that must start while its store is down.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if the URL cannot be read, or needs a feature that is not enabled. What only the backend checks,
    /// such as the length of a prefix, is reported by the first call.
    pub fn connect_lazy(self) -> Result<Locks> {
        let store = self.read()?;
        Ok(Locks::with_options(Lazy::new(move || open(store.clone())), self.options))
    }

    fn read(&self) -> Result<(Kind, Vec<Url>)> {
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
        Ok((kind, urls))
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("options", &self.options).finish_non_exhaustive()
    }
}

async fn open((mut kind, urls): (Kind, Vec<Url>)) -> Result<Arc<dyn Backend>> {
    kind.connect().await.map_err(|error| without_password(advice::for_urls(error, &urls)))
}

/// After a wrong separator, a password is part of another value, which `error` and its source may quote.
fn without_password(error: Error) -> Error {
    let text = error.problem().to_ascii_lowercase();
    let starts =
        ["pass=", "password="].iter().flat_map(|name| text.match_indices(name)).map(|(at, name)| at + name.len());
    let Some(start) = starts.min() else { return error };
    let problem = format!("{}***", &error.problem()[..start]);
    Error::new(ErrorKind::InvalidInput, Effect::None, error.backend(), error.operation(), problem)
        .with_advice("begin the parameters with `?`, and separate them by `&`")
}
