use std::time::Duration;

use lock_core::Secrets;
use lock_core::backend::RequestLimit;

/// How long a waiter sleeps between two tries. Most published versions use this value.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The options of the naive locks: the prefix of their keys, and the timeouts of a request and of a login.
///
/// # Examples
///
/// ```
/// let options = lock_naive::NaiveOptions::new().with_prefix("staging:");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NaiveOptions {
    /// The prefix of every key; `hasp:` unless set. The strategy's name, a colon and the lock's name follow it. All
    /// clients of a lock must use the same prefix.
    pub prefix: String,
    /// How long one request may take before it fails with `Unavailable`; 1 s unless set. The timeout includes the wait
    /// for a connection. Keep it well below a third of the shortest ttl in use.
    ///
    /// The default [grows](RequestLimit) while the store is slow.
    pub request_limit: Duration,
    is_request_timeout_set: bool,
    /// How long connecting and logging in may take; 10 s unless set. It is never shorter than the request timeout. A
    /// constructor waits this long. A request waits only for the request timeout, and the login then continues in the
    /// background.
    pub connect_limit: Duration,
    pub(crate) secrets: Option<Secrets>,
}

impl NaiveOptions {
    pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

    /// Returns the default options.
    #[must_use]
    pub fn new() -> Self {
        Self {
            prefix: "hasp:".to_owned(),
            request_limit: Self::REQUEST_TIMEOUT,
            is_request_timeout_set: false,
            connect_limit: Duration::from_secs(10),
            secrets: None,
        }
    }

    /// Sets the prefix of every key.
    #[must_use]
    pub fn with_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Sets the request timeout.
    #[must_use]
    pub const fn with_request_limit(mut self, limit: Duration) -> Self {
        self.request_limit = limit;
        self.is_request_timeout_set = true;
        self
    }

    /// Sets the timeout for connecting and logging in.
    #[must_use]
    pub const fn with_connect_limit(mut self, limit: Duration) -> Self {
        self.connect_limit = limit;
        self
    }

    /// Takes user and password from `secrets` at each login, if they are set there. Open connections keep their user,
    /// and a `ConnectionManager` uses its own.
    ///
    /// # Errors
    ///
    /// A constructor fails at once if the login is refused. It fails with `InvalidInput` if the secrets contain
    /// certificates. Later a refused login is `Unavailable`, because newer secrets may follow.
    #[must_use]
    pub fn with_secrets(mut self, secrets: Secrets) -> Self {
        self.secrets = Some(secrets);
        self
    }

    /// How long a login may take.
    pub(crate) fn login_timeout(&self) -> Duration {
        self.connect_limit.max(self.request_limit)
    }

    /// What is wrong with the options, if anything is.
    pub(crate) fn problem(&self) -> Option<&'static str> {
        if self.request_limit.is_zero() {
            Some("`request_limit` is zero; give it a duration of at least a few milliseconds")
        } else if self.connect_limit.is_zero() {
            Some("`connect_limit` is zero; give it a duration of at least a few milliseconds")
        } else if self.prefix.contains(char::is_control) {
            Some("`prefix` has a control character; use printable text such as `hasp:`")
        } else {
            None
        }
    }

    pub(crate) fn growth(&self) -> RequestLimit {
        RequestLimit::new(
            self.request_limit,
            !self.is_request_timeout_set && self.request_limit == Self::REQUEST_TIMEOUT,
        )
    }
}

impl Default for NaiveOptions {
    fn default() -> Self {
        Self::new()
    }
}
