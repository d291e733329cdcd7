//! Opens connections: chooses the host, reloads the secrets, and applies the connect timeout.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::backend::{RequestLimit, timeout};
use lock_core::{Login, Secrets};
use sqlx::PgPool;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::login::{self, Attempt, Profile};
use super::primary::Search;
use crate::address::Address;
use crate::address::parameters::{Parameters, has_keywords};
use crate::error::{self, Failure, sqlstate};

/// Where the address and the login come from.
pub(crate) enum Source {
    Address(Arc<Address>),
    /// Each login reads the pool's options again, because some passwords expire after minutes.
    Pool(PgPool),
}

impl Source {
    pub(crate) fn parse(url: &str, backend: &str) -> lock_core::Result<Self> {
        if !Parameters::is_url(url) && !has_keywords(url) {
            return Err(error::no_url(backend));
        }
        let invalid = |why: String| Failure::Connect(sqlx::Error::Configuration(why.into()));
        let address = Parameters::parse(url).and_then(|parameters| Address::read(&parameters));
        Ok(Self::Address(address.map_err(|why| error::explain(invalid(why), backend, "connect"))?.into()))
    }
}

/// How long a request and a login may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    pub(crate) request: Duration,
    pub(crate) connect: Duration,
}

/// The server of one backend. It is displayed as its hosts.
pub(crate) struct Server {
    source: Source,
    secrets: Option<Secrets>,
    /// Whether a later login may have other secrets.
    may_rotate: AtomicBool,
    has_logged_in: AtomicBool,
    search: Search,
    /// Lengthens the default request timeout while the server is slow.
    pub(crate) adaptive_timeout: RequestLimit,
}

impl Server {
    pub(crate) fn new(source: Source, secrets: Option<Secrets>, adaptive_timeout: RequestLimit) -> Self {
        let may_rotate = AtomicBool::new(secrets.is_some() || matches!(source, Source::Pool(_)));
        Self {
            source,
            secrets,
            may_rotate,
            has_logged_in: AtomicBool::new(false),
            search: Search::default(),
            adaptive_timeout,
        }
    }

    /// The URL may raise the connect timeout.
    pub(crate) fn timeouts(&self, request: Duration, connect: Duration) -> Timeouts {
        let written =
            if let Source::Address(address) = &self.source { address.connect_timeout } else { Duration::ZERO };
        Timeouts { request, connect: connect.max(request).max(written) }
    }

    /// Connects and logs in.
    ///
    /// A login may be merely slow, as on a database that wakes up, or its packets may be lost for good. So the first
    /// login gets the whole connect timeout. Meanwhile an additional login starts after each request timeout.
    pub(crate) async fn log_in(&self, profile: &Profile, timeouts: Timeouts) -> Result<Client, Failure> {
        let further = async {
            let mut delay = Box::pin(sleep(timeouts.request));
            loop {
                delay.await;
                delay = Box::pin(sleep(timeouts.request));
                if let Ok(Ok(client)) = timeout(timeouts.request, self.log_in_once(profile, timeouts)).await {
                    return client;
                }
            }
        };
        tokio::select! {
            biased;
            first = self.log_in_once(profile, timeouts) => first,
            client = further => Ok(client),
        }
    }

    pub(crate) async fn log_in_once(&self, profile: &Profile, timeouts: Timeouts) -> Result<Client, Failure> {
        let began = Instant::now();
        let connected = timeout(timeouts.connect, Box::pin(self.connect(profile, timeouts))).await;
        let connected = connected.map_err(|_elapsed| Failure::SlowLogin(timeouts.connect))?;
        let has_worked = self.has_logged_in.fetch_or(connected.is_ok(), Ordering::Relaxed);
        connected.inspect(|_| self.adaptive_timeout.note_login(began.elapsed())).map_err(|failure| {
            // If a server cannot start a process, `tokio-postgres` wrongly reports that it has no TLS.
            let may_be_temporary = self.may_rotate() && failure.is_refused_secret()
                || failure.is_refused_by_proxy()
                || failure.lacks_tls();
            if has_worked && may_be_temporary { Failure::Outdated(failure.into()) } else { failure }
        })
    }

    /// Whether this connection's role has been replaced or dropped. The server leaves a dropped role's sessions open,
    /// but without any permissions.
    pub(crate) async fn is_outdated(&self, client: &mut Client) -> Result<bool, Failure> {
        if !self.may_rotate() {
            return Ok(false);
        }
        let is_current = match (self.login().await.user(), &self.source) {
            (Some(user), _) => user == client.user,
            (None, Source::Address(address)) => address.user == client.user,
            (None, Source::Pool(pool)) => pool.connect_options().get_username() == client.user,
        };
        if !is_current {
            return Ok(true);
        }
        match client.text("/* hasp role */ SELECT session_user").await.map_err(Failure::Request) {
            Err(failure) if failure.sqlstate().as_deref() == Some(sqlstate::UNDEFINED_OBJECT) => Ok(true),
            answer => answer.map(|_| false),
        }
    }

    fn may_rotate(&self) -> bool {
        self.may_rotate.load(Ordering::Relaxed)
    }

    async fn login(&self) -> Login {
        match &self.secrets {
            Some(secrets) => secrets.reload().await,
            None => Login::new(),
        }
    }

    async fn connect(&self, profile: &Profile, timeouts: Timeouts) -> Result<Client, Failure> {
        let login = self.login().await;
        let address = match &self.source {
            Source::Address(address) => address,
            Source::Pool(pool) => return login::with_sqlx((*pool.connect_options()).clone(), &login, profile).await,
        };
        let is_first = !self.has_logged_in.load(Ordering::Relaxed);
        let login = &login;
        let connect = |host_index| async move {
            let attempt = Attempt::prepare(Arc::clone(address), host_index, login.clone(), timeouts.connect).await?;
            self.may_rotate.fetch_or(attempt.uses_files, Ordering::Relaxed);
            attempt.connect(profile, is_first).await
        };
        if address.hosts.len() == 1 {
            return connect(0).await;
        }
        self.search.run(&address.hosts, connect, timeouts.request).await
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Source::Address(address) => {
                f.write_str(&address.hosts.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
            }
            Source::Pool(pool) => {
                let options = pool.connect_options();
                match options.get_socket() {
                    Some(path) => path.display().fmt(f),
                    None => write!(f, "{}:{}", options.get_host(), options.get_port()),
                }
            }
        }
    }
}
