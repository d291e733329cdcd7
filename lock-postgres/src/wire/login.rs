//! One login at one host.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use lock_core::Login;
use sqlx::ConnectOptions as _;
use sqlx::postgres::{PgConnectOptions, PgListener, PgPoolOptions, PgSslMode};
use tokio::net::lookup_host;
use tokio::task::spawn_blocking;
use tokio_postgres::config::{ChannelBinding, SslMode};
use tokio_postgres::{Config, NoTls};

use super::addresses;
use super::client::tokio_connection::TokioConnection;
use super::client::{Client, Library};
use super::tls::{self, Connector};
use crate::address::Address;
use crate::address::hosts::Host;
use crate::error::{Failure, convert};

/// What a connection needs in addition to the program's settings.
#[derive(Debug, Default)]
pub(crate) struct Profile {
    /// The settings of the session. Empty behind a pooler, which would refuse or forget them.
    pub(crate) settings: Vec<(&'static str, String)>,
    pub(crate) application_name: Option<&'static str>,
    /// Whether the connection receives notifications.
    pub(crate) listens: bool,
}

/// A login whose files have been read.
pub(super) struct Attempt {
    address: Arc<Address>,
    host: Host,
    user: String,
    /// At least one. The second is tried if the server refuses the first.
    passwords: Vec<String>,
    /// The certificates, and a connector that uses them. An error here matters only if the connection uses TLS.
    tls: Result<(Login, Connector), String>,
    connect_timeout: Duration,
    pub(super) uses_files: bool,
}

impl Attempt {
    /// Reads the passwords and certificates. The credentials in `login` override those of the address.
    pub(super) async fn prepare(
        address: Arc<Address>,
        host_index: usize,
        login: Login,
        connect_timeout: Duration,
    ) -> Result<Self, Failure> {
        let has_password = login.password().is_some() || address.password.is_some();
        let may_block = !has_password || address.security.may_read_files();
        let read = move || {
            let host = address.hosts[host_index].clone();
            let security = &address.security;
            let user = login.user().unwrap_or(&address.user).to_owned();
            let password = login.password().or(address.password.as_deref()).map(str::to_owned);
            let found = if password.is_none() { address.passfiles.find(&host, &user) } else { Vec::new() };
            let uses_files = !found.is_empty() || security.certificate.is_some() || security.ca.is_some();
            let passwords = if found.is_empty() { vec![password.unwrap_or_default()] } else { found };
            let tls = security.prepare(login, |login| tls::connector(security, &host, login));
            Self { address, host, user, passwords, tls, connect_timeout, uses_files }
        };
        // Avoid `spawn_blocking` if possible, because the program may keep all blocking threads busy.
        if !may_block {
            return Ok(read());
        }
        spawn_blocking(read).await.map_err(|ended| Failure::Connect(io::Error::from(ended).into()))
    }

    /// Only the first login of a backend logs warnings.
    pub(super) async fn connect(&self, profile: &Profile, is_first: bool) -> Result<Client, Failure> {
        match (self.with_password(&self.passwords[0], profile, is_first).await, self.passwords.get(1)) {
            (Err(failure), Some(other)) if failure.is_refused_secret() => {
                // The try with the first password has logged the warnings.
                let logs_warnings = false;
                self.with_password(other, profile, logs_warnings).await
            }
            (connected, _) => connected,
        }
    }

    async fn with_password(&self, password: &str, profile: &Profile, logs_warnings: bool) -> Result<Client, Failure> {
        let security = &self.address.security;
        let mode = if self.host.is_socket() { PgSslMode::Disable } else { security.mode };
        let has_ca = self.tls.as_ref().is_ok_and(|(login, _)| login.authority().is_some());
        let needs_channel_binding = security.channel_binding == ChannelBinding::Require;
        let wants_tls = !matches!(mode, PgSslMode::Disable);
        // The feature `tls` enables this one, too.
        let we_have_tls = cfg!(feature = "tls-no-provider");
        let sqlx_has_tls = sqlx_core::net::tls::available();

        // The program has turned TLS on in sqlx instead of in this crate.
        if wants_tls && sqlx_has_tls && !we_have_tls {
            if logs_warnings && (has_ca || needs_channel_binding) {
                tracing::warn!(
                    "sqlx ignores `channel_binding`, and does not check `sslrootcert` as psql does; enable the feature \
                     `tls` of lock-postgres"
                );
            }
            return self.leave_to_sqlx(mode, password, profile).await;
        }
        // With `prefer`, an sqlx without TLS would silently connect in plain text.
        let loses_tls = wants_tls && we_have_tls && !sqlx_has_tls;
        match self.with_mode(mode, self.config(password, profile)).await {
            Ok(mut connection) => {
                connection.set_listens(profile.listens);
                Ok(Client { library: Library::Tokio(connection.into()), user: self.user.clone() })
            }
            Err(failure) if failure.says("iteration count exceeds") && !needs_channel_binding && !loses_tls => {
                let is_checked = has_ca && security.needs_tls() && !self.host.is_socket();
                if logs_warnings && is_checked {
                    tracing::warn!(
                        "the system's CAs are trusted in addition to `sslrootcert`, because the password has more than \
                         100000 iterations; set it again with a lower scram_iterations"
                    );
                }
                self.leave_to_sqlx(if is_checked { PgSslMode::VerifyFull } else { mode }, password, profile).await
            }
            Err(failure) => Err(failure),
        }
    }

    /// With `allow` and `prefer`, a login that the server's rules refuse is retried with TLS switched on or off.
    async fn with_mode(&self, mode: PgSslMode, config: Config) -> Result<TokioConnection, Failure> {
        let (first, second) = match mode {
            PgSslMode::Disable => (SslMode::Disable, None),
            PgSslMode::Allow => (SslMode::Disable, Some(SslMode::Require)),
            PgSslMode::Prefer => (SslMode::Prefer, Some(SslMode::Disable)),
            _ => (SslMode::Require, None),
        };
        match (self.at_any_address(&config, first).await, second) {
            (Err(refusal), Some(second)) if refusal.says("pg_hba.conf") || refusal.says("SSL required") => {
                let connected = self.at_any_address(&config, second).await;
                connected.map_err(|other| if other.says("pg_hba.conf") || other.lacks_tls() { refusal } else { other })
            }
            (connected, _) => connected,
        }
    }

    /// Resolves the hostname and tries its addresses. `tokio-postgres` would go on to the next address after a wrong
    /// password, and return only the last error.
    async fn at_any_address(&self, config: &Config, mode: SslMode) -> Result<TokioConnection, Failure> {
        if self.host.is_socket() {
            return self.open(config.clone(), mode).await;
        }
        let found = lookup_host((&*self.host.target, self.host.port)).await;
        let found: Vec<_> = found.map_err(|error| Failure::Connect(error.into()))?.map(|one| one.ip()).collect();
        let open = |address, tcp_timeout| {
            let mut config = config.clone();
            config.hostaddr(address);
            if let Some(tcp_timeout) = tcp_timeout {
                config.connect_timeout(tcp_timeout);
            }
            self.open(config, mode)
        };
        addresses::first_that_answers(&found, self.connect_timeout, open).await
    }

    async fn open(&self, mut config: Config, mode: SslMode) -> Result<TokioConnection, Failure> {
        let failed = |error| Failure::Connect(convert(error));
        match (&self.tls, mode) {
            (_, SslMode::Disable) => {}
            (Ok((_, tls)), _) => {
                return config.ssl_mode(mode).connect(tls.to_owned()).await.map(TokioConnection::new).map_err(failed);
            }
            (Err(problem), _) => {
                // This only asks whether the server speaks TLS.
                match config.ssl_mode(SslMode::Require).connect(NoTls).await.map(drop).map_err(failed) {
                    Err(failure) if failure.lacks_tls() && mode == SslMode::Prefer => {}
                    Err(failure) if failure.is_unreachable() => return Err(failure),
                    _ => return Err(Failure::Certificates(problem.clone())),
                }
            }
        }
        config.ssl_mode(SslMode::Disable).connect(NoTls).await.map(TokioConnection::new).map_err(failed)
    }

    fn config(&self, password: &str, profile: &Profile) -> Config {
        let mut config = self.address.config.clone();
        config.host(&self.host.name).port(self.host.port).user(&self.user).password(password);
        config.channel_binding(self.address.security.channel_binding);
        if let Some(name) = profile.application_name {
            config.application_name(name);
        }
        for (name, value) in &profile.settings {
            config.options(format!("{} -c {name}={value}", config.get_options().unwrap_or_default()).trim_start());
        }
        config
    }

    /// For the logins that sqlx can do, and `tokio-postgres` cannot.
    async fn leave_to_sqlx(&self, mode: PgSslMode, password: &str, profile: &Profile) -> Result<Client, Failure> {
        let config = &self.address.config;
        // sqlx accepts `options` as text only in a URL. The empty password stops it from reading `.pgpass`.
        let mut url = url::Url::parse("postgres://?password=").expect("the URL is valid");
        for (name, value) in [
            ("dbname", config.get_dbname().or(Some(""))),
            ("application_name", config.get_application_name()),
            ("options", config.get_options()),
        ] {
            url.query_pairs_mut().extend_pairs(value.map(|value| (name, value)));
        }
        let options = PgConnectOptions::from_url(&url).map_err(Failure::Connect)?;
        let login = match &self.tls {
            Ok((login, _)) => login.clone(),
            Err(problem) if self.address.security.needs_tls() => return Err(Failure::Certificates(problem.clone())),
            Err(_) => Login::new(),
        };
        let options = options.host(&self.host.target).port(self.host.port).ssl_mode(mode);
        with_sqlx(options, &login.with_user(&self.user).with_password(password), profile).await
    }
}

pub(super) async fn with_sqlx(options: PgConnectOptions, login: &Login, profile: &Profile) -> Result<Client, Failure> {
    // A pooler refuses `extra_float_digits`. The program may have turned the cache off for its own connections.
    let mut options = options.extra_float_digits(None).statement_cache_capacity(100).disable_statement_logging();
    if let Some(user) = login.user() {
        options = options.username(user);
    }
    if let Some(password) = login.password() {
        options = options.password(password);
    }
    if let Some((certificate, key)) = login.certificate() {
        options = options.ssl_client_cert_from_pem(certificate).ssl_client_key_from_pem(key);
    }
    if let Some(ca) = login.authority() {
        options = options.ssl_root_cert_from_pem(ca.into());
    }
    if let Some(name) = profile.application_name {
        options = options.application_name(name);
    }
    for (name, value) in &profile.settings {
        options = options.options([(name, value)]);
    }
    let user = options.get_username().to_owned();
    if !profile.listens {
        return Ok(Client { library: Library::Sqlx(options.connect().await.map_err(Failure::Connect)?), user });
    }
    // sqlx's listener needs a pool. Its timeout is long, because the caller applies the connect timeout.
    let pool = PgPoolOptions::new().max_connections(1).acquire_timeout(Duration::from_secs(3600));
    let pool = pool.idle_timeout(None).max_lifetime(None).connect_lazy_with(options);
    let mut listener = PgListener::connect_with(&pool).await.map_err(Failure::Connect)?;
    listener.eager_reconnect(false);
    Ok(Client { library: Library::SqlxListener(listener.into()), user })
}
