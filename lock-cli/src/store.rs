//! The store: reads its URL, and connects to it.
//!
//! `options.rs` reads the command line, and `url.rs` parses a URL. Each kind of store has its file, which reads the
//! rest of the URL and connects, and its feature.

mod advice;
mod arguments;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(feature = "kubernetes")]
mod kubernetes;
#[cfg(feature = "local")]
mod local;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
mod login;
mod options;
mod password;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
#[cfg(feature = "redis")]
pub(crate) mod redis;
#[cfg(feature = "redis")]
mod redlock;
mod regular;
#[cfg(any(feature = "etcd", feature = "postgres", feature = "redis", feature = "zookeeper"))]
mod secrets;
mod sources;
mod system_authorities;
#[cfg(any(feature = "etcd", feature = "postgres", feature = "redis", feature = "zookeeper"))]
mod tls;
mod url;
#[cfg(feature = "zookeeper")]
pub(crate) mod zookeeper;

use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt};

use lock_core::backend::Backend;
use lock_core::{Error, ErrorKind, Moment};
use tokio::time::sleep;
use tracing::instrument::WithSubscriber;
use tracing::subscriber::{NoSubscriber, with_default};

pub(crate) use self::arguments::hide_password_in_arguments;
pub(crate) use self::options::StoreOptions;
use self::sources::{PASSWORD, SOURCES, STORE, Sources};
use self::url::{Scheme, Url};
use crate::failure::Failure;
use crate::input;

/// A store and the strategy that keeps the locks there.
#[derive(Clone)]
pub(crate) struct Store {
    /// One, or the nodes of a Redlock.
    urls: Vec<Url>,
    is_redlock: bool,
    sources: Sources,
    pub(crate) limits: Limits,
    pub(crate) kind: Kind,
}

impl Store {
    /// The variables that the command of `hasp run` does not get. Two of them may contain a secret.
    pub(crate) const PRIVATE: &[&str] = &[STORE, PASSWORD, SOURCES];

    fn new(urls: Vec<Url>, is_redlock: bool, mut limits: Limits, sources: Sources) -> Result<Self, Failure> {
        if urls.iter().any(|url| url.password.len() > password::LIMIT) {
            let (source, limit) = (sources.password, password::LIMIT / 1024);
            return Err(Failure::usage(format!("the password in {source} is larger than {limit} KiB; correct it")));
        }
        if urls.iter().any(|url| url.is_tls || url.scheme == Scheme::Postgres) {
            system_authorities::check()?;
        }
        let kind = Kind::read(&urls, is_redlock, &mut limits).map_err(|failure| sources.blame_url(failure))?;
        let store = Self { urls, is_redlock, sources, limits, kind };
        if store.urls[0].scheme == Scheme::ZooKeeper
            && let Some((_, extras)) = store.login_extras()
        {
            tracing::warn!("{extras}, and ZooKeeper takes that for another login; correct it");
        }
        Ok(store)
    }

    /// Connects, and checks what the store allows.
    ///
    /// A password may really end with a space. So the login is cleaned only after the store has refused it as written.
    pub(crate) async fn connect(&mut self) -> Result<Arc<dyn Backend>, Failure> {
        let mut connected = self.connect_as_written().await;
        if connected.as_ref().is_err_and(advice::is_refused_login)
            && let Some((urls, extras)) = self.login_extras()
        {
            let sources = self.sources.clone();
            let read = || Self::new(urls, self.is_redlock, self.limits, sources);
            let mut clean = with_default(NoSubscriber::new(), read)?;
            connected = clean.connect_as_written().await;
            if connected.is_ok() {
                tracing::warn!("{extras}, and the store accepts it only without that; correct it");
                *self = clean;
            }
        }
        connected.map_err(|error| advice::explain(self, error))
    }

    /// Tries again while the store cannot be reached, because it may be restarting, until the connect limit has passed.
    async fn connect_as_written(&mut self) -> Result<Arc<dyn Backend>, Error> {
        const FIRST_PAUSE: Duration = Duration::from_millis(50);
        const LONGEST_PAUSE: Duration = Duration::from_millis(500);

        let give_up_at = Moment::now().saturating_add(self.limits.connect);
        let mut pause = FIRST_PAUSE;
        let mut connected = self.kind.connect().await;
        loop {
            match connected {
                Err(error) if error.kind() == ErrorKind::Unavailable && give_up_at.remaining() > pause => {
                    tracing::debug!(%error, "the store cannot be reached; trying again");
                }
                connected => return connected,
            }
            sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
            // The first attempt has reported each node that is down.
            connected = self.kind.connect().with_subscriber(NoSubscriber::new()).await;
        }
    }

    /// If a user or a password has something around it: the URLs without that, and a sentence that says what it is.
    fn login_extras(&self) -> Option<(Vec<Url>, String)> {
        let (mut urls, mut found) = (self.urls.clone(), None);
        for url in &mut urls {
            let mut source = &*self.sources.password;
            if url.scheme == Scheme::Postgres && url.password.is_empty() {
                // The client has read it.
                source = "PGPASSWORD";
                url.password = env::var(source).unwrap_or_default();
            }
            if let Some(file) = &mut url.password_file {
                file.needs_cleaning |= input::clean(&url.password) != url.password;
            }
            for (at, text) in url.login().enumerate().filter(|(_, text)| input::clean(text) != *text) {
                let (what, source) = if at == 0 { ("the password", source) } else { ("a login", &*self.sources.url) };
                found = found.or_else(|| Some(format!("{what} in {source} {}", input::extras(text)?)));
                *text = input::clean(text).to_owned();
            }
        }
        Some((urls, found?))
    }

    /// How far the clocks of the servers may differ, on a store whose clients decide when a lease has ended.
    pub(crate) fn clock_margin(&self) -> Option<Duration> {
        match &self.kind {
            #[cfg(feature = "kubernetes")]
            Kind::Kubernetes(kind) => Some(kind.options.clock_margin),
            _ => None,
        }
    }

    /// Environment variables with which another process of `hasp` uses this store.
    pub(crate) fn environment(&self) -> [(&'static str, String); 2] {
        [(STORE, self.text(Url::for_child)), (SOURCES, self.sources.variable())]
    }

    /// The URL without the password.
    pub(crate) fn url_without_password(&self) -> String {
        self.text(Url::for_display)
    }

    /// The value of `HASP_STORE` for the command of `hasp run`.
    pub(crate) fn url_for_command(&self) -> String {
        self.text(Url::for_command)
    }

    fn text(&self, write: fn(&Url) -> String) -> String {
        let urls = self.urls.iter().map(write).collect::<Vec<_>>().join(",");
        if self.is_redlock { format!("redlock:{urls}") } else { urls }
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Store").field(&self.url_without_password()).finish()
    }
}

/// How long the store may take.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) connect: Duration,
    #[cfg_attr(not(feature = "kubernetes"), expect(dead_code, reason = "only Kubernetes has another default"))]
    is_connect_set: bool,
    /// `None` for the default of the strategy.
    pub(crate) request: Option<Duration>,
}

/// The stores that this program was built for.
#[derive(Clone)]
#[allow(clippy::large_enum_variant, reason = "a process has one store, and the sizes depend on the features")]
pub(crate) enum Kind {
    #[cfg(feature = "local")]
    Local(local::Local),
    #[cfg(feature = "redis")]
    Redis(redis::Redis),
    #[cfg(feature = "redis")]
    Redlock(redlock::Redlock),
    #[cfg(feature = "etcd")]
    Etcd(etcd::Etcd),
    #[cfg(feature = "postgres")]
    Postgres(postgres::Postgres),
    #[cfg(feature = "zookeeper")]
    ZooKeeper(zookeeper::ZooKeeper),
    #[cfg(feature = "kubernetes")]
    Kubernetes(kubernetes::Kubernetes),
}

impl Kind {
    /// The URL may raise the connect limit.
    fn read(urls: &[Url], is_redlock: bool, limits: &mut Limits) -> Result<Self, Failure> {
        let url = urls[0].clone();
        let feature = match url.scheme {
            _ if is_redlock => "redis",
            Scheme::Redis | Scheme::RedisSocket | Scheme::RedisCluster | Scheme::RedisSentinel => "redis",
            Scheme::Local => "local",
            Scheme::Etcd => "etcd",
            Scheme::Postgres => "postgres",
            Scheme::ZooKeeper => "zookeeper",
            Scheme::Kubernetes => "kubernetes",
        };
        match feature {
            #[cfg(feature = "local")]
            "local" => local::Local::read(url, *limits).map(Self::Local),
            #[cfg(feature = "redis")]
            "redis" if is_redlock => redlock::Redlock::read(urls.to_vec(), *limits).map(Self::Redlock),
            #[cfg(feature = "redis")]
            "redis" => redis::Redis::read(url, *limits).map(Self::Redis),
            #[cfg(feature = "etcd")]
            "etcd" => etcd::Etcd::read(url, *limits).map(Self::Etcd),
            #[cfg(feature = "postgres")]
            "postgres" => postgres::Postgres::read(url, limits).map(Self::Postgres),
            #[cfg(feature = "zookeeper")]
            "zookeeper" => zookeeper::ZooKeeper::read(url, *limits).map(Self::ZooKeeper),
            #[cfg(feature = "kubernetes")]
            "kubernetes" => kubernetes::Kubernetes::read(url, *limits).map(Self::Kubernetes),
            _ => Err(Failure::usage(format!(
                "this hasp was built without the feature `{feature}`, which the URL of the store needs; install it \
                 again, and add {feature} to --features"
            ))),
        }
    }

    /// Connects once.
    async fn connect(&mut self) -> Result<Arc<dyn Backend>, Error> {
        match self {
            #[cfg(feature = "local")]
            Self::Local(local) => local.connect().await,
            #[cfg(feature = "redis")]
            Self::Redis(redis) => redis.connect().await,
            #[cfg(feature = "redis")]
            Self::Redlock(redlock) => redlock.connect().await,
            #[cfg(feature = "etcd")]
            Self::Etcd(etcd) => etcd.connect().await,
            #[cfg(feature = "postgres")]
            Self::Postgres(postgres) => postgres.connect().await,
            #[cfg(feature = "zookeeper")]
            Self::ZooKeeper(zookeeper) => zookeeper.connect().await,
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(kubernetes) => kubernetes.connect().await,
        }
    }
}

#[cfg(all(test, feature = "etcd", feature = "local", feature = "postgres", feature = "redis", feature = "zookeeper"))]
mod tests;
