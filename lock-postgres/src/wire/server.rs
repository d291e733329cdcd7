//! Opens connections: to which host, with which secrets, and within which limit.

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
use crate::error::{self, Failure};

/// Where the address and the login come from.
pub(crate) enum Source {
    Address(Arc<Address>),
    /// Its options may change, because some passwords expire after minutes.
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
pub(crate) struct Limits {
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
    pub(crate) limit: RequestLimit,
}

impl Server {
    pub(crate) fn new(source: Source, secrets: Option<Secrets>, limit: RequestLimit) -> Self {
        let may_rotate = AtomicBool::new(secrets.is_some() || matches!(source, Source::Pool(_)));
        Self { source, secrets, may_rotate, has_logged_in: AtomicBool::new(false), search: Search::default(), limit }
    }

    /// The URL may raise the connect limit.
    pub(crate) fn limits(&self, request: Duration, connect: Duration) -> Limits {
        let written = if let Source::Address(address) = &self.source { address.connect_limit } else { Duration::ZERO };
        Limits { request, connect: connect.max(request).max(written) }
    }

    /// Connects and logs in.
    ///
    /// A login that takes long may be slow, as on a database that wakes up, or its packets may be lost for good. So the
    /// first one has all of the connect limit, and beside it a further one is tried in each request limit.
    pub(crate) async fn log_in(&self, profile: &Profile, limits: Limits) -> Result<Client, Failure> {
        let further = async {
            let mut turn = Box::pin(sleep(limits.request));
            loop {
                turn.await;
                turn = Box::pin(sleep(limits.request));
                if let Ok(Ok(client)) = timeout(limits.request, self.log_in_once(profile, limits)).await {
                    return client;
                }
            }
        };
        tokio::select! {
            biased;
            first = self.log_in_once(profile, limits) => first,
            client = further => Ok(client),
        }
    }

    pub(crate) async fn log_in_once(&self, profile: &Profile, limits: Limits) -> Result<Client, Failure> {
        let began = Instant::now();
        let connected = timeout(limits.connect, Box::pin(self.connect(profile, limits))).await;
        let connected = connected.map_err(|_elapsed| Failure::SlowLogin(limits.connect))?;
        let has_worked = self.has_logged_in.fetch_or(connected.is_ok(), Ordering::Relaxed);
        connected.inspect(|_| self.limit.note_login(began.elapsed())).map_err(|failure| {
            // `tokio-postgres` takes a server that cannot start a process for one without TLS.
            let may_pass = self.may_rotate() && failure.is_refused_secret()
                || failure.is_refused_by_proxy()
                || failure.lacks_tls();
            if has_worked && may_pass { Failure::Outdated(failure.into()) } else { failure }
        })
    }

    /// Whether the role of this connection has been replaced or dropped. The server leaves its sessions open, without
    /// any right.
    pub(crate) async fn is_outdated(&self, client: &mut Client) -> Result<bool, Failure> {
        const NO_SUCH_ROLE: &str = "42704";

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
            Err(failure) if failure.sqlstate().as_deref() == Some(NO_SUCH_ROLE) => Ok(true),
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

    async fn connect(&self, profile: &Profile, limits: Limits) -> Result<Client, Failure> {
        let login = self.login().await;
        let address = match &self.source {
            Source::Address(address) => address,
            Source::Pool(pool) => return login::with_sqlx((*pool.connect_options()).clone(), &login, profile).await,
        };
        let is_first = !self.has_logged_in.load(Ordering::Relaxed);
        let login = &login;
        let connect = |host| async move {
            let attempt = Attempt::prepare(Arc::clone(address), host, login.clone(), limits.connect).await?;
            self.may_rotate.fetch_or(attempt.uses_files, Ordering::Relaxed);
            attempt.connect(profile, is_first).await
        };
        if address.hosts.len() == 1 {
            return connect(0).await;
        }
        self.search.run(&address.hosts, connect, limits.request).await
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
