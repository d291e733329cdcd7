use std::fmt;
use std::time::Duration;

use etcd_client::ConnectOptions;
use lock_core::Secrets;

/// Options of [`Etcd`](crate::Etcd).
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_etcd::{Etcd, EtcdOptions};
///
/// let options = EtcdOptions::new().with_prefix("billing/locks/");
/// let etcd = Etcd::connect_with(["http://10.0.0.1:2379", "http://10.0.0.2:2379"], options).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub struct EtcdOptions {
    /// The prefix of every key, which separates the locks from the application's other keys; `hasp/` unless set. An
    /// empty prefix shares locks with other clients under their own names; then
    /// [`list`](lock_core::backend::Backend::list) is unsupported.
    pub prefix: String,
    /// How a lock's name is written in a key; escaped unless set.
    pub names: Names,
    /// The longest that one request may take, including the wait for a connection and trying other endpoints; 1 s
    /// unless set. After that the request fails. Keep this timeout well below a third of the shortest ttl in use.
    ///
    /// Unless it is set, it [grows](lock_core::backend::RequestLimit) while the store is slow.
    pub request_limit: Duration,
    is_request_timeout_set: bool,
    /// The longest that connecting or logging in may take; 10 s unless set, and at least the request timeout.
    /// [`connect_with`](crate::Etcd::connect_with) waits for this long. A later request waits only for the request
    /// timeout, but the attempt continues and serves the next request.
    pub connect_limit: Duration,
    /// The client's own options: user and password, TLS, keep-alive. Unless set, the client disconnects from a member
    /// that is silent for 15 s while a request waits. `with_require_leader` is always on, so that a member without a
    /// leader reports it. An expired token is always replaced, whatever `with_auto_token_refresh` says. Held locks are
    /// lost unless that login succeeds before their deadlines.
    ///
    /// Keep the ping interval at 5 s or more, because etcd closes a connection that pings more often.
    pub client: ConnectOptions,
    /// The id of the cluster that keeps the locks; endpoints that lead to another one are refused. Unless set, the
    /// endpoints that answer at the start decide. `etcdctl endpoint status -w fields` prints it as `ClusterID`, in
    /// decimal. The messages of this crate show it in hex.
    pub cluster_id: Option<u64>,
    /// A login that the program can replace while it runs; see [`with_secrets`](Self::with_secrets).
    pub secrets: Option<Secrets>,
}

impl EtcdOptions {
    pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

    /// Returns the default options.
    #[must_use]
    pub fn new() -> Self {
        // etcd closes connections that send a ping more often than every 5 s.
        let ping = Duration::from_secs(10);
        let client = ConnectOptions::new()
            .with_keep_alive(ping, ping / 2)
            .with_keep_alive_while_idle(false)
            .with_tcp_keepalive(ping);
        Self {
            prefix: "hasp/".to_owned(),
            names: Names::Escaped,
            request_limit: Self::REQUEST_TIMEOUT,
            is_request_timeout_set: false,
            connect_limit: Duration::from_secs(10),
            client,
            cluster_id: None,
            secrets: None,
        }
    }

    /// Sets the prefix.
    #[must_use]
    pub fn with_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Sets how names are written.
    #[must_use]
    pub fn with_names(mut self, names: Names) -> Self {
        self.names = names;
        self
    }

    /// Sets the request timeout.
    #[must_use]
    pub fn with_request_limit(mut self, limit: Duration) -> Self {
        self.request_limit = limit;
        self.is_request_timeout_set = true;
        self
    }

    /// Sets the timeout for connecting and logging in.
    #[must_use]
    pub fn with_connect_limit(mut self, limit: Duration) -> Self {
        self.connect_limit = limit;
        self
    }

    /// Sets the options of the client.
    #[must_use]
    pub fn with_client(mut self, options: ConnectOptions) -> Self {
        self.client = options;
        self
    }

    /// Sets the id of the cluster.
    #[must_use]
    pub fn with_cluster_id(mut self, id: u64) -> Self {
        self.cluster_id = Some(id);
        self
    }

    /// Takes each login from `secrets`. Once the backend has connected, a refused login is `Unavailable`, because new
    /// secrets may arrive soon.
    ///
    /// Set user and password together. A client or CA certificate needs `https://` endpoints and the feature `tls`.
    /// [`client`](Self::client) must then have no `TlsOptions` beyond `with_enabled_roots`. The client trusts the
    /// system's CAs only if the secrets have no CA certificate. To trust a self-signed certificate, pass it as the CA
    /// certificate.
    ///
    /// The secrets are reloaded for each new auth token, and whenever a failed connection is replaced. The client
    /// library reconnects with the old certificates for as long as they work.
    #[must_use]
    pub fn with_secrets(mut self, secrets: Secrets) -> Self {
        self.secrets = Some(secrets);
        self
    }

    /// Returns the timeouts, or an explanation if they cannot be used.
    pub(crate) fn timeouts(&self) -> Result<Timeouts, String> {
        for (name, limit) in [("request_limit", self.request_limit), ("connect_limit", self.connect_limit)] {
            if limit.is_zero() {
                return Err(format!("`{name}` is zero; set it to at least a few milliseconds"));
            }
        }
        Ok(Timeouts { request: self.request_limit, connect: self.connect_limit.max(self.request_limit) })
    }

    pub(crate) fn has_default_request_timeout(&self) -> bool {
        !self.is_request_timeout_set && self.request_limit == Self::REQUEST_TIMEOUT
    }

    /// The client's options with a connect timeout. The library divides the timeout among the addresses of a host name.
    /// Without a timeout, it keeps waiting for an address that does not answer.
    pub(crate) fn client_with_connect_timeout(&self) -> ConnectOptions {
        // Only `Debug` shows whether the program has set a connect timeout.
        // The empty user keeps the password out of that text.
        let is_unset = format!("{:?}", self.client.clone().with_user("", "")).contains(" connect_timeout: None");
        let client = self.client.clone();
        if is_unset { client.with_connect_timeout(self.connect_limit.max(self.request_limit)) } else { client }
    }
}

impl Default for EtcdOptions {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for EtcdOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The client's options contain a password.
        f.debug_struct("EtcdOptions")
            .field("prefix", &self.prefix)
            .field("names", &self.names)
            .field("request_limit", &self.request_limit)
            .field("connect_limit", &self.connect_limit)
            .field("cluster_id", &self.cluster_id)
            .field("secrets", &self.secrets)
            .finish_non_exhaustive()
    }
}

/// The timeouts of [`EtcdOptions`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    pub(crate) request: Duration,
    pub(crate) connect: Duration,
}

/// How a lock's name is written in a key.
///
/// A lock named `a` consists of the keys that begin with `a/`. The keys of `a/b` begin with `a/` too, so `etcdctl lock
/// a` waits while another client holds `a/b`. The reverse is not true: `a/b` is free while `a` is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Names {
    /// Writes `/` as `%2F` and `%` as `%25`, so that no lock nests in another. A name without these two characters is
    /// the same for every client.
    Escaped,
    /// Writes names unchanged, to share a lock with a client that uses `/` in its names. Such names nest: the holder of
    /// `a/b` blocks `a`, for us and for the other client. Do not use a name that is the beginning of another one up to
    /// a `/`.
    Raw,
}
