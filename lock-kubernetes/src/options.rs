use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// Options of [`Kubernetes`](crate::Kubernetes).
///
/// # Examples
///
/// ```
/// use lock_kubernetes::KubernetesOptions;
///
/// let options = KubernetesOptions::new().with_kubeconfig("/etc/shop/kubeconfig").with_context("production");
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct KubernetesOptions {
    /// The context of the kubeconfig; its current context unless set.
    pub context: Option<String>,
    /// The longest that one request may take before it fails as `Unavailable`; 2 s unless set. Keep it well below a
    /// third of the ttl.
    ///
    /// The default [grows](lock_core::backend::RequestLimit) while the store is slow, and the first write has 5 s more.
    /// So with the default options, a leader stays and a new client starts while requests, handshakes or logins take up
    /// to 5 s.
    pub request_limit: Duration,
    is_request_timeout_set: bool,
    /// The longest that it may take to open a connection, and to log in. Both continue after their request has timed
    /// out. The default is 10 s, and 30 s for a credential plug-in. It is never shorter than the request timeout.
    pub connect_limit: Duration,
    is_connect_timeout_set: bool,
    /// How far the clocks of the API servers may differ or jump; 5 s unless set. This includes a proxy that writes the
    /// header `Date`.
    ///
    /// A client that has just arrived cannot know for how long a holder has been silent, so it relies on these clocks,
    /// and adds this margin to the lease. It adds no margin after a delayed release, because then nobody works under
    /// the lock.
    ///
    /// With [`Duration::MAX`] no clock is trusted: only a waiter can then take over from a crashed holder, and Leases
    /// that have ended are neither seen as free nor deleted. So the records of `once` never expire.
    pub clock_margin: Duration,
    pub(crate) kubeconfig: Option<Source>,
}

impl KubernetesOptions {
    pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
    const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
    /// A plug-in may ask its own servers, or the user.
    const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

    /// Returns the default options.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            context: None,
            request_limit: Self::REQUEST_TIMEOUT,
            is_request_timeout_set: false,
            connect_limit: Self::CONNECT_TIMEOUT,
            is_connect_timeout_set: false,
            clock_margin: Duration::from_secs(5),
            kubeconfig: None,
        }
    }

    /// Uses only this kubeconfig file.
    #[must_use]
    pub fn with_kubeconfig(mut self, path: impl Into<PathBuf>) -> Self {
        self.kubeconfig = Some(Source::File(path.into()));
        self
    }

    /// Uses only the kubeconfig with this content, in YAML or JSON.
    #[must_use]
    pub fn with_kubeconfig_text(mut self, text: impl Into<String>) -> Self {
        self.kubeconfig = Some(Source::Text(text.into()));
        self
    }

    /// Sets the context.
    #[must_use]
    pub fn with_context(mut self, context: impl Into<String>) -> Self {
        self.context = Some(context.into());
        self
    }

    /// Sets the request timeout.
    #[must_use]
    pub const fn with_request_limit(mut self, limit: Duration) -> Self {
        self.request_limit = limit;
        self.is_request_timeout_set = true;
        self
    }

    /// Sets [`connect_limit`](field@Self::connect_limit).
    #[must_use]
    pub const fn with_connect_limit(mut self, limit: Duration) -> Self {
        self.connect_limit = limit;
        self.is_connect_timeout_set = true;
        self
    }

    /// Sets the margin for the clocks of the API servers.
    #[must_use]
    pub const fn with_clock_margin(mut self, margin: Duration) -> Self {
        self.clock_margin = margin;
        self
    }

    pub(crate) fn has_default_request_timeout(&self) -> bool {
        !self.is_request_timeout_set && self.request_limit == Self::REQUEST_TIMEOUT
    }

    fn has_default_connect_timeout(&self) -> bool {
        !self.is_connect_timeout_set && self.connect_limit == Self::CONNECT_TIMEOUT
    }

    pub(crate) fn handshake_timeout(&self) -> Duration {
        self.connect_limit.max(self.request_limit)
    }

    pub(crate) fn login_timeout(&self) -> Duration {
        let limit = self.handshake_timeout();
        if self.has_default_connect_timeout() { limit.max(Self::LOGIN_TIMEOUT) } else { limit }
    }

    /// The server checks the login with the first request, so that request counts as part of connecting.
    pub(crate) fn first_request_timeout(&self) -> Duration {
        let is_only_request_set = self.has_default_connect_timeout() && !self.has_default_request_timeout();
        if is_only_request_set { self.request_limit } else { self.handshake_timeout() }
    }
}

impl Default for KubernetesOptions {
    fn default() -> Self {
        Self::new()
    }
}

#[derive(Clone)]
pub(crate) enum Source {
    File(PathBuf),
    Text(String),
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.fmt(f),
            // The text contains credentials.
            Self::Text(_) => f.write_str("<text>"),
        }
    }
}
