//! Where the server is, and how to log in there.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, mem};

use lock_core::backend::timeout;
use lock_core::{Login, Result, Secrets};
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use sqlx::{ConnectOptions, Connection, MySqlConnection, MySqlPool};
use url::Url;

use crate::MySqlOptions;
use crate::error::{Cause, Failure, invalid};
use crate::settings::Settings;

/// The parameters that sqlx knows. It would ignore any other, such as a mistyped `ssl-mode`.
const PARAMETERS: &str = "ssl-mode sslmode ssl-ca sslca ssl-cert sslcert ssl-key sslkey socket charset collation \
                          timezone time-zone statement-cache-capacity";

/// What names the server and the login.
pub(crate) enum Source {
    Url(Box<MySqlConnectOptions>),
    /// Only the options of the pool are used, because the program may change the session of any of its connections.
    Pool(MySqlPool),
}

impl Source {
    /// No error quotes the URL, because any part of it may belong to a password.
    pub(crate) fn parse(url: &str) -> Result<Self> {
        const FORM: &str = "write mysql://USER:PASSWORD@HOST/DATABASE with one host, and percent-encode special \
                            characters in the password";

        let is_ours = |url: &Url| ["mysql", "mariadb"].contains(&url.scheme());
        let has_one_host = |url: &Url| url.host_str().is_some_and(|host| !host.contains(','));
        let has_stray_part = |url: &Url| url.fragment().is_some() || url.path().contains('@');
        let url = Url::parse(url).ok().filter(|url| is_ours(url) && has_one_host(url) && !has_stray_part(url));
        let url = url.ok_or_else(|| invalid("the URL has an unknown form", FORM))?;
        if url.query_pairs().any(|(name, _)| !PARAMETERS.split(' ').any(|known| known == name)) {
            return Err(invalid(
                "the URL has an unknown parameter",
                "use ssl-mode, ssl-ca, ssl-cert, ssl-key or socket",
            ));
        }
        let mut options = MySqlConnectOptions::from_url(&url).map_err(|_| {
            let advice = "write ssl-mode=disabled, preferred, required or verify_identity, and `%25` for `%`";
            invalid("the URL has an invalid value", advice)
        })?;
        if url.query_pairs().any(|(name, _)| name == "ssl-ca" || name == "sslca") {
            if matches!(options.get_ssl_mode(), MySqlSslMode::Disabled) {
                return Err(invalid("the URL names a CA, but disables TLS", "remove ssl-mode=disabled"));
            }
            options = verifying(options);
        }
        let host = options.get_host().trim_matches(['[', ']']).to_owned();
        Ok(Self::Url(Box::new(options.host(&host))))
    }

    fn options(&self) -> MySqlConnectOptions {
        match self {
            Self::Url(options) => (**options).clone(),
            Self::Pool(pool) => (*pool.connect_options()).clone(),
        }
    }
}

pub(crate) struct Server {
    source: Source,
    secrets: Option<Secrets>,
    table: String,
    pub(crate) connect_limit: Duration,
    has_logged_in: AtomicBool,
    /// Those of the last login, so that each is logged once.
    warnings: Mutex<Vec<String>>,
}

/// A new connection, and what its login has found.
pub(crate) struct Session {
    pub(crate) connection: MySqlConnection,
    pub(crate) settings: Settings,
}

impl Server {
    pub(crate) fn new(source: Source, options: &MySqlOptions) -> Result<Self> {
        options.check()?;
        if source.options().get_database().is_none() {
            return Err(invalid("the URL names no database", "write mysql://USER@HOST/DATABASE"));
        }
        Ok(Self {
            source,
            secrets: options.secrets.clone(),
            table: options.table(),
            connect_limit: options.connect_limit.max(options.request_limit),
            has_logged_in: AtomicBool::new(false),
            warnings: Mutex::default(),
        })
    }

    /// How errors name the server.
    pub(crate) fn name(&self) -> String {
        let options = self.source.options();
        match options.get_socket() {
            Some(socket) => socket.display().to_string(),
            None if options.get_host().contains(':') => format!("[{}]:{}", options.get_host(), options.get_port()),
            None => format!("{}:{}", options.get_host(), options.get_port()),
        }
    }

    /// Logs in, and refuses a server on which locks are unsafe.
    pub(crate) async fn log_in(&self) -> Result<Session, Failure> {
        let session = self.open().await?;
        if let Err(refusal) = session.settings.check_server() {
            session.close().await;
            return Err(refusal);
        }
        let warnings = session.settings.warnings();
        let known = mem::replace(&mut *self.warnings.lock().unwrap_or_else(PoisonError::into_inner), warnings.clone());
        for warning in warnings.iter().filter(|warning| !known.contains(warning)) {
            tracing::warn!("the server {} {warning}", self.name());
        }
        Ok(session)
    }

    /// Logs in with the latest secrets, whatever the server's settings are.
    pub(crate) async fn open(&self) -> Result<Session, Failure> {
        let open = async {
            let mut options = self.source.options();
            if let Some(secrets) = &self.secrets {
                options = with_login(options, &secrets.reload().await);
            }
            if matches!(options.get_ssl_mode(), MySqlSslMode::VerifyCa) {
                // sqlx checks the host's name in both modes, and may panic in this one.
                options = verifying(options);
            }
            // A log of statements would show the keys. The other calls save a round trip, since we set the session.
            options = options.disable_statement_logging().timezone(None).set_names(false);
            let mut connection = options.pipes_as_concat(false).no_engine_substitution(false).connect().await?;
            let settings = Settings::read(&mut connection, &self.table).await?;
            Ok(Session { connection, settings })
        };
        let awaits_secrets = self.secrets.is_some() && self.has_logged_in.load(Ordering::Relaxed);
        let opened = timeout(self.connect_limit, open).await.map_err(|_| Cause::NoLogin(self.connect_limit))?;
        let session = opened.map_err(|failure| Failure { awaits_secrets, ..failure })?;
        self.has_logged_in.store(true, Ordering::Relaxed);
        Ok(session)
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Server").field(&self.name()).finish()
    }
}

impl Session {
    pub(crate) async fn close(self) -> Settings {
        log_out(self.connection).await;
        self.settings
    }
}

/// Closes a connection cleanly, because the server logs a warning for one that is dropped. It awaits no reply.
pub(crate) async fn log_out(connection: MySqlConnection) {
    if let Ok(Err(error)) = timeout(MySqlOptions::REQUEST_TIMEOUT, connection.close()).await {
        tracing::debug!(%error, "the connection had already ended");
    }
}

fn with_login(mut options: MySqlConnectOptions, login: &Login) -> MySqlConnectOptions {
    if let Some(user) = login.user() {
        options = options.username(user);
    }
    if let Some(password) = login.password().filter(|password| !password.is_empty()) {
        options = options.password(password);
    }
    if let Some((certificate, key)) = login.certificate() {
        options = options.ssl_client_cert_from_pem(certificate).ssl_client_key_from_pem(key);
    }
    match login.authority() {
        Some(ca) => verifying(options.ssl_ca_from_pem(ca.into())),
        None => options,
    }
}

/// Verifies the server unless TLS is off. In its weaker modes, sqlx would silently ignore a CA.
fn verifying(options: MySqlConnectOptions) -> MySqlConnectOptions {
    match options.get_ssl_mode() {
        MySqlSslMode::Disabled => options,
        _ => options.ssl_mode(MySqlSslMode::VerifyIdentity),
    }
}
