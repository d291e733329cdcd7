use std::time::Duration;

use lock_core::{ErrorKind, Lease};

use crate::error::{Failure, Result};

/// Options of [`Local`](crate::Local).
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// let options = lock_local::Options::new().with_prefix("billing").with_retention(Duration::from_secs(3600));
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The namespace of the keys; `hasp` unless set. Clients with different prefixes share no locks, even in one
    /// directory. It may be any text without control characters.
    pub prefix: String,
    /// How long the state of a free lock stays after its last grant; a day unless set, and from a minute to a year. A
    /// fencing token can go back only if the date is set back by more than this. A client also deletes the old states
    /// of other clients, so the shortest retention among them applies.
    pub retention: Duration,
    /// How often a waiter tries again; 50 ms unless set, jittered by a quarter either way.
    pub poll_interval: Duration,
    /// The longest time that the file system may take for one request; 2 s unless set. After that the request has
    /// failed, with unknown effect. Keep the timeout well below a third of the shortest ttl in use.
    ///
    /// The default [grows](lock_core::backend::RequestLimit) while the store is slow.
    pub request_limit: Duration,
    is_request_timeout_set: bool,
}

impl Options {
    pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

    /// Returns the default options.
    #[must_use]
    pub fn new() -> Self {
        Self {
            prefix: "hasp".to_owned(),
            retention: Duration::from_secs(24 * 60 * 60),
            poll_interval: Duration::from_millis(50),
            request_limit: Self::REQUEST_TIMEOUT,
            is_request_timeout_set: false,
        }
    }

    /// Sets [`prefix`](field@Self::prefix).
    #[must_use]
    pub fn with_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Sets [`retention`](field@Self::retention).
    #[must_use]
    pub const fn with_retention(mut self, retention: Duration) -> Self {
        self.retention = retention;
        self
    }

    /// Sets [`poll_interval`](field@Self::poll_interval).
    #[must_use]
    pub const fn with_poll_interval(mut self, interval: Duration) -> Self {
        self.poll_interval = interval;
        self
    }

    /// Sets [`request_limit`](field@Self::request_limit).
    #[must_use]
    pub const fn with_request_limit(mut self, limit: Duration) -> Self {
        self.request_limit = limit;
        self.is_request_timeout_set = true;
        self
    }

    pub(crate) fn check(&self) -> Result<()> {
        let invalid = |message| Err(Failure::new(ErrorKind::InvalidInput, message));
        if self.prefix.contains(char::is_control) {
            return invalid(format!("the `prefix` {:?} contains a control character; remove it", self.prefix));
        }
        for (name, value, least) in [
            ("retention", self.retention, Duration::from_secs(60)),
            ("poll_interval", self.poll_interval, Duration::from_millis(1)),
            ("request_limit", self.request_limit, Duration::from_millis(1)),
        ] {
            if !(least..=Lease::MAX_TTL).contains(&value) {
                return invalid(format!("`{name}` is {value:?}; set it to between {least:?} and a year"));
            }
        }
        Ok(())
    }

    pub(crate) fn has_default_request_timeout(&self) -> bool {
        !self.is_request_timeout_set && self.request_limit == Self::REQUEST_TIMEOUT
    }
}

impl Default for Options {
    fn default() -> Self {
        Self::new()
    }
}
