use std::time::Duration;

use lock_core::Secrets;

/// Options of [`Lease`](crate::Lease).
///
/// # Examples
///
/// A server behind a pooler, with our tables in a schema of their own:
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_postgres::{Lease, LeaseOptions};
///
/// let options = LeaseOptions::new().with_pooler(true).with_schema("locks");
/// let lease = Lease::connect_with("postgres://app:password@pgbouncer:6432/shop", options).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LeaseOptions {
    /// The beginning of the names of our tables and functions; `hasp` unless set, as in the table `hasp_lease`. 1 to 32
    /// lower-case letters, digits and underscores.
    pub prefix: String,
    /// The schema of our tables and functions. Unless set, it is the first schema of the `search_path` in which they are
    /// found. Set it if the clients of a lock log in as different users.
    pub schema: Option<String>,
    /// The longest time that the answer to one request may take; 1 s unless set. After that the request has failed,
    /// with unknown effect. Keep the limit well below a third of the shortest ttl in use.
    ///
    /// Unless it is set, it [grows](lock_core::backend::RequestLimit) while the store is slow.
    pub request_limit: Duration,
    is_request_limit_set: bool,
    /// The longest time that a new connection and its login may take; 10 s unless set, and never less than the request
    /// limit. A hosted database may need seconds to wake up. Meanwhile, requests use the connections that exist.
    pub connect_limit: Duration,
    /// How many connections may acquire and release locks at the same time; 4 unless set. They are opened when they are
    /// needed. A renewal may open one more, and the messages that wake waiters have their own.
    pub connections: usize,
    /// Whether a pooler such as PgBouncer is between this program and the server, and gives a server connection to a
    /// client for one transaction only; no unless set. Then there are no messages that wake waiters, and a waiter tries
    /// again every [`poll_interval`](field@Self::poll_interval). The client also uses no prepared statements. Without
    /// this option, a client that detects a pooler refuses to connect.
    pub pooler: bool,
    /// How often a waiter tries again if no message can wake it; 100 ms unless set, jittered by a quarter either way.
    pub poll_interval: Duration,
    /// How long the row of a free lock stays; a day unless set, and from a minute to a year. So the table has a row for
    /// each name that was used within this time. A fencing token can go back only if the server's clock is set back by
    /// more than this. Each client deletes the old rows of all, so the shortest value counts.
    pub retention: Duration,
    /// A user, a password or certificates that the program replaces while it runs; none unless set. Each new connection
    /// uses the latest ones instead of those of the URL or the pool. Once a login has worked, a refused one counts as
    /// an outage. If the user changes, set the [`schema`](field@Self::schema), too.
    pub secrets: Option<Secrets>,
}

impl LeaseOptions {
    pub(crate) const REQUEST_LIMIT: Duration = Duration::from_secs(1);
    pub(crate) const CONNECT_LIMIT: Duration = Duration::from_secs(10);

    /// Returns the default options.
    #[must_use]
    pub fn new() -> Self {
        Self {
            prefix: "hasp".to_owned(),
            schema: None,
            request_limit: Self::REQUEST_LIMIT,
            is_request_limit_set: false,
            connect_limit: Self::CONNECT_LIMIT,
            connections: 4,
            pooler: false,
            poll_interval: Duration::from_millis(100),
            retention: Duration::from_secs(24 * 60 * 60),
            secrets: None,
        }
    }

    /// Sets [`prefix`](field@Self::prefix).
    #[must_use]
    pub fn with_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Sets [`schema`](field@Self::schema).
    #[must_use]
    pub fn with_schema(mut self, schema: impl Into<String>) -> Self {
        self.schema = Some(schema.into());
        self
    }

    /// Sets [`request_limit`](field@Self::request_limit).
    #[must_use]
    pub const fn with_request_limit(mut self, limit: Duration) -> Self {
        self.request_limit = limit;
        self.is_request_limit_set = true;
        self
    }

    /// Sets [`connect_limit`](field@Self::connect_limit).
    #[must_use]
    pub const fn with_connect_limit(mut self, limit: Duration) -> Self {
        self.connect_limit = limit;
        self
    }

    /// Sets [`connections`](field@Self::connections).
    #[must_use]
    pub const fn with_connections(mut self, connections: usize) -> Self {
        self.connections = connections;
        self
    }

    /// Sets [`pooler`](field@Self::pooler).
    #[must_use]
    pub const fn with_pooler(mut self, pooler: bool) -> Self {
        self.pooler = pooler;
        self
    }

    /// Sets [`poll_interval`](field@Self::poll_interval).
    #[must_use]
    pub const fn with_poll_interval(mut self, interval: Duration) -> Self {
        self.poll_interval = interval;
        self
    }

    /// Sets [`retention`](field@Self::retention).
    #[must_use]
    pub const fn with_retention(mut self, retention: Duration) -> Self {
        self.retention = retention;
        self
    }

    /// Sets [`secrets`](field@Self::secrets).
    #[must_use]
    pub fn with_secrets(mut self, secrets: Secrets) -> Self {
        self.secrets = Some(secrets);
        self
    }

    pub(crate) fn has_default_request_limit(&self) -> bool {
        !self.is_request_limit_set && self.request_limit == Self::REQUEST_LIMIT
    }
}

impl Default for LeaseOptions {
    fn default() -> Self {
        Self::new()
    }
}
