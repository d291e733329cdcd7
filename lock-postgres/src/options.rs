use std::time::Duration;

use lock_core::Secrets;

/// Options of [`Lease`](crate::Lease).
///
/// # Examples
///
/// A server behind a pooler, with the lock tables in a schema of their own:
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
    /// The prefix of the tables and functions; `hasp` unless set, as in the table `hasp_lease`. It has 1 to 32
    /// lower-case letters, digits and underscores, and does not begin with a digit.
    pub prefix: String,
    /// The schema of the tables and functions. Unless set, it is the first schema of the `search_path` that contains
    /// them. Set it if the clients of a lock log in as different users.
    pub schema: Option<String>,
    /// The request timeout; 1 s unless set. A request that is not answered in this time fails with unknown effect. Keep
    /// the timeout well below a third of the shortest ttl in use.
    ///
    /// Unless it is set, it [grows](lock_core::backend::RequestLimit) while the store is slow.
    pub request_limit: Duration,
    is_request_limit_set: bool,
    /// The timeout for a new connection and its login; 10 s unless set, and never less than the request timeout. A
    /// hosted database may need seconds to wake up. Meanwhile, requests use the existing connections.
    pub connect_limit: Duration,
    /// How many connections may acquire and release locks at the same time; 4 unless set. They are opened on demand.
    /// Renewals may open one more, and another receives the notifications that wake waiters.
    pub connections: usize,
    /// Whether the client connects through a pooler in transaction mode, such as PgBouncer; `false` unless set. Behind
    /// a pooler, waiters get no notifications, and retry every [`poll_interval`](field@Self::poll_interval). The client
    /// also uses no prepared statements, and does not support readers. Without this option, a client that detects a
    /// pooler refuses to connect.
    pub pooler: bool,
    /// How often a waiter retries behind a pooler; 100 ms unless set, jittered by a quarter either way.
    pub poll_interval: Duration,
    /// How long the row of a free lock stays; a day unless set, and from a minute to a year. So the table has a row for
    /// each key that was used within this time. Unless the server loses data, a fencing token can go back only if its
    /// clock is set back by more than this. Every client deletes all old rows, so the shortest value applies.
    pub retention: Duration,
    /// Credentials that the program rotates: a user, a password or certificates; none unless set. Each new connection
    /// uses the latest credentials instead of those of the URL or the pool. After the first successful login, a refused
    /// login counts as an outage. If the user changes, set the [`schema`](field@Self::schema) too.
    pub secrets: Option<Secrets>,
}

impl LeaseOptions {
    pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
    pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

    /// Returns the default options.
    #[must_use]
    pub fn new() -> Self {
        Self {
            prefix: "hasp".to_owned(),
            schema: None,
            request_limit: Self::REQUEST_TIMEOUT,
            is_request_limit_set: false,
            connect_limit: Self::CONNECT_TIMEOUT,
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
        !self.is_request_limit_set && self.request_limit == Self::REQUEST_TIMEOUT
    }
}

impl Default for LeaseOptions {
    fn default() -> Self {
        Self::new()
    }
}
