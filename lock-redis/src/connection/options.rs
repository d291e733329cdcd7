use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lock_core::{Effect, Error, ErrorKind, Login, Result, Secrets};
use redis::auth::StreamingCredentialsProvider;

use crate::connection::credentials::Source;
use crate::connection::risk::Risk;
use crate::error::CONNECT;
use crate::wire::address::Address;

/// Options of a [`Connection`](crate::Connection).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConnectionOptions {
    /// The request timeout; 1 s unless set. It includes the wait for a connection. A request that times out has an
    /// unknown effect. Keep the timeout well below a third of the shortest ttl in use.
    ///
    /// Unless it is set, it [grows](lock_core::backend::RequestLimit) while the store is slow. A pool and a
    /// `ConnectionManager` also have their own timeouts, by default 1 s to connect and 500 ms for a reply. Raise those
    /// with `deadpool_redis::Manager::new_with_config` or `ConnectionManagerConfig`.
    pub request_limit: Duration,
    is_request_limit_set: bool,
    /// The timeout for connecting and logging in; 10 s unless set. If the request timeout is longer, it applies
    /// instead. A constructor waits for this long. A request waits only for the request timeout, and the login then
    /// continues for the next request. An unresponsive connection stays open until its replacement is ready, because a
    /// server at `maxclients` accepts no new one.
    pub connect_limit: Duration,
    /// How often a waiter tries again if no message can wake it: over a pool or a manager without pub/sub, or without
    /// permissions for the channels. 100 ms unless set, jittered by a quarter either way.
    pub poll_interval: Duration,
    /// The name of our connections in `CLIENT LIST`; `hasp` unless set.
    pub client_name: String,
    /// How many acquisitions with [`min_replicas`](crate::TokenOptions::with_min_replicas) may wait for replicas at the
    /// same time; 32 unless set. Each uses a dedicated connection. Renewals have their own connections, up to a quarter
    /// of this number.
    pub pinned_connections: usize,
    /// Whether the constructors skip their test lock; false unless set. A program that takes one lock and ends then has
    /// the lock after three round trips instead of ten or more.
    ///
    /// A missing permission is then reported by the first request that needs it, which may be a renewal or the release.
    /// The constructor of the [`Connection`](crate::Connection) only connects. The constructor of the strategy checks
    /// the server's version, its eviction policy and the permissions for the channels. Scripts are sent as text. A
    /// cluster connection checks the server in its own constructor, and needs more round trips. A user who may not run
    /// `INFO` needs one more.
    pub quick_start: bool,
    /// Whether up to 64 locks that are ready at the same moment may share one call of a script; true unless set.
    ///
    /// This saves CPU time on the server, and each lock still gets its own result. There are no batches over a manager,
    /// in a cluster, or after a quick start.
    ///
    /// Some proxies send a script to the shard of its first key, so the other locks of a batch would be written to the
    /// wrong shard. Each connection must therefore pass a test that one server has all keys, and repeats it when the
    /// result is a minute old. If the test fails, each lock has its own request, which is logged at the level `info`.
    ///
    /// The test can miss the shards of a proxy that answers `HELLO 3` and `CLIENT ID`. Turn batches off if such a proxy
    /// routes by the names of the locks, or gains shards without closing its connections. Otherwise a lock could have
    /// two holders.
    ///
    /// Over a pool, the locks share a connection instead, and each keeps its own command. That needs no test.
    pub batches: bool,
    pub(super) accepted: Vec<Risk>,
    /// The key that tells new clients of a loss of data. It begins like the fences, so that it needs no other
    /// permission. No fence has this name, which lacks a hash tag.
    #[doc(hidden)]
    pub marker: &'static str,
    pub(crate) credentials: Option<Arc<Source>>,
    pub(crate) secrets: Option<Secrets>,
    address_map: Option<AddressMap>,
    #[cfg(feature = "tls-no-provider")]
    pub(crate) certificates: Option<redis::TlsCertificates>,
    /// Whether the constructor was given URLs, and not clients with their own certificates.
    pub(crate) is_for_urls: bool,
}

impl ConnectionOptions {
    pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

    /// Returns the default options.
    #[must_use]
    pub fn new() -> Self {
        Self {
            request_limit: Self::REQUEST_TIMEOUT,
            is_request_limit_set: false,
            connect_limit: Duration::from_secs(10),
            poll_interval: Duration::from_millis(100),
            client_name: "hasp".to_owned(),
            pinned_connections: 32,
            quick_start: false,
            batches: true,
            accepted: Vec::new(),
            marker: "hasp-fence:data-loss",
            credentials: None,
            secrets: None,
            address_map: None,
            #[cfg(feature = "tls-no-provider")]
            certificates: None,
            is_for_urls: false,
        }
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

    /// Sets [`poll_interval`](field@Self::poll_interval).
    #[must_use]
    pub const fn with_poll_interval(mut self, interval: Duration) -> Self {
        self.poll_interval = interval;
        self
    }

    /// Sets [`client_name`](field@Self::client_name).
    #[must_use]
    pub fn with_client_name(mut self, name: impl Into<String>) -> Self {
        self.client_name = name.into();
        self
    }

    /// Sets [`pinned_connections`](field@Self::pinned_connections).
    #[must_use]
    pub const fn with_pinned_connections(mut self, connections: usize) -> Self {
        self.pinned_connections = connections;
        self
    }

    /// Sets [`quick_start`](field@Self::quick_start).
    #[must_use]
    pub const fn with_quick_start(mut self, quick_start: bool) -> Self {
        self.quick_start = quick_start;
        self
    }

    /// Sets [`batches`](field@Self::batches).
    #[must_use]
    pub const fn with_batches(mut self, batches: bool) -> Self {
        self.batches = batches;
        self
    }

    /// Accepts `risk`, in addition to those that are accepted already or in the URL. Hasp then neither guards against
    /// it nor warns of it. If several URLs lead to one store, a risk in any of them applies to all.
    #[must_use]
    pub fn with_accepted(mut self, risk: Risk) -> Self {
        self.accepted.push(risk);
        self
    }

    /// Returns whether `risk` is [accepted](Self::with_accepted).
    #[must_use]
    pub fn accepts(&self, risk: Risk) -> bool {
        self.accepted.contains(&risk)
    }

    /// Takes user, password and certificates from `secrets` at each login, if they are set there.
    ///
    /// When the user or the password changes, open connections authenticate again, as they do with a
    /// [provider](Self::with_credentials). If there is a provider too, its user and password apply. Sentinels get only
    /// the certificates. A pool and a `ConnectionManager` use their own login.
    ///
    /// Certificates need the feature `tls`, and apply to `rediss://` URLs. The CA may be the server's own self-signed
    /// certificate.
    ///
    /// # Errors
    ///
    /// A constructor fails at once if the login is refused. Later a refusal of these secrets is `Unavailable`, so
    /// acquisitions and renewals try again until newer ones arrive.
    ///
    /// A client from `Client::build_with_tls` has its own certificates, and the secrets must replace all or none of
    /// them. Connecting fails with `InvalidInput` if the secrets have only the CA or only the client's certificate.
    #[must_use]
    pub fn with_secrets(mut self, secrets: Secrets) -> Self {
        self.secrets = Some(secrets);
        self
    }

    /// Takes user and password from `provider`, and not from the URL or the client.
    ///
    /// A new connection uses the current credentials. When the provider returns others, open connections authenticate
    /// again at once; locks stay held and waiters stay subscribed. If the server refuses the new credentials, the
    /// connection keeps its old user and tries again, at first after 100 ms and later every 10 s.
    ///
    /// [`Credentials`](crate::Credentials) is a provider for a secret that the program reads itself. For tokens,
    /// implement the trait of the redis crate, or use its provider for Microsoft Entra ID (feature `entra-id` of that
    /// crate). Call that provider's `start` first. AWS IAM tokens are valid for 15 minutes, so replace them every 10.
    ///
    /// The provider applies to a single server, to the master under Sentinel, and to the nodes of a cluster. Sentinels
    /// use the credentials in their URLs. A pool and a `ConnectionManager` use their own. The connection for pub/sub
    /// that is added to them uses the provider each time it connects.
    ///
    /// # Errors
    ///
    /// Connecting fails with `Unavailable` if the provider returns an error, if it returns nothing within half of the
    /// connect timeout, or if the server refuses the credentials. Acquisitions and renewals then try again, because
    /// newer credentials may follow. Errors contain the text of the provider's error, so that text must not contain a
    /// secret.
    #[must_use]
    pub fn with_credentials(mut self, provider: impl StreamingCredentialsProvider + 'static) -> Self {
        self.credentials = Some(Arc::new(Source::new(provider)));
        self
    }

    /// Sets the CA to trust instead of the system's, and the certificate of the client. Needs the feature `tls`.
    ///
    /// They apply to each `rediss://` URL that a constructor gets, also to those of sentinels and of Redlock's nodes. A
    /// client, a pool and a `ConnectionManager` use their own. The CA may be the server's own certificate.
    ///
    /// # Errors
    ///
    /// Connecting fails with `InvalidInput` if a certificate or the key cannot be read.
    #[cfg(feature = "tls-no-provider")]
    #[must_use]
    pub fn with_certificates(mut self, certificates: redis::TlsCertificates) -> Self {
        self.certificates = Some(certificates);
        self
    }

    /// Sets a function that translates the addresses which cluster nodes and sentinels announce into addresses that
    /// this program can reach: behind NAT, with forwarded ports, or in Docker.
    ///
    /// The function gets the announced host and port, and returns the host and port to connect to. It returns an
    /// address that needs no translation unchanged. It must not block. The URLs given to the constructor are not
    /// translated.
    ///
    /// If a node announces no host, the function gets the announced port and the host at which the node was reached,
    /// which may be a translated one. With TLS, the certificate must name the translated host.
    ///
    /// # Examples
    ///
    /// Three nodes run in Docker, and their ports are published on this machine as 17000 to 17002:
    ///
    /// ```
    /// use lock_redis::ConnectionOptions;
    ///
    /// let options = ConnectionOptions::new().with_address_map(|host, port| match host {
    ///     "172.18.0.2" => ("127.0.0.1".to_owned(), 17000),
    ///     "172.18.0.3" => ("127.0.0.1".to_owned(), 17001),
    ///     "172.18.0.4" => ("127.0.0.1".to_owned(), 17002),
    ///     _ => (host.to_owned(), port),
    /// });
    /// ```
    #[must_use]
    pub fn with_address_map(mut self, map: impl Fn(&str, u16) -> (String, u16) + Send + Sync + 'static) -> Self {
        self.address_map = Some(AddressMap(Arc::new(map)));
        self
    }

    /// The secrets for a new connection.
    pub(crate) async fn login(&self) -> Login {
        match &self.secrets {
            Some(secrets) => secrets.reload().await,
            None => Login::new(),
        }
    }

    /// How long a login may take.
    pub(crate) fn login_timeout(&self) -> Duration {
        self.connect_limit.max(self.request_limit)
    }

    /// The address at which this program reaches the server that is announced as `address`.
    pub(crate) fn reachable(&self, address: Address) -> Address {
        let Some(AddressMap(map)) = &self.address_map else { return address };
        let (host, port) = map(&address.host, address.port);
        Address { host, port }
    }

    pub(crate) fn check(&self) -> Result<()> {
        let problem = if self.request_limit.is_zero() {
            "`request_limit` is zero; set it to at least a few milliseconds"
        } else if self.connect_limit.is_zero() {
            "`connect_limit` is zero; set it to at least a few milliseconds"
        } else if self.poll_interval.is_zero() {
            "`poll_interval` is zero; set it to at least a few milliseconds"
        } else if !self.client_name.bytes().all(|byte| byte.is_ascii_graphic()) {
            "`client_name` has a character that Redis does not allow; use printable ASCII without spaces"
        } else if self.pinned_connections == 0 {
            "`pinned_connections` is zero; set it to at least 1"
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorKind::InvalidInput, Effect::None, "redis", CONNECT, problem))
    }

    pub(crate) fn has_default_request_limit(&self) -> bool {
        !self.is_request_limit_set && self.request_limit == Self::REQUEST_TIMEOUT
    }
}

impl Default for ConnectionOptions {
    fn default() -> Self {
        Self::new()
    }
}

type Translate = dyn Fn(&str, u16) -> (String, u16) + Send + Sync;

#[derive(Clone)]
struct AddressMap(Arc<Translate>);

impl fmt::Debug for AddressMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("set")
    }
}
