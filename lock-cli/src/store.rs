//! The store: reads its URL, and connects to it.
//!
//! `url.rs` parses a URL. Each kind of store has its file, which reads the rest of the URL and connects, and its
//! feature.

mod arguments;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "redis")]
pub(crate) mod redis;
#[cfg(feature = "redis")]
mod redlock;
mod url;
#[cfg(feature = "zookeeper")]
mod zookeeper;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt, fs};

use clap::Args;
use lock_core::backend::Backend;
use lock_core::{Error, ErrorKind, Moment};
use tokio::time::sleep;
use tracing::instrument::WithSubscriber;
use tracing::subscriber::NoSubscriber;

use self::arguments::STORE;
pub(crate) use self::arguments::hide_password_in_arguments;
use self::url::{Scheme, Url};
use crate::duration;
use crate::failure::Failure;

/// Each paragraph is one line, because clap breaks the lines.
const HELP: &str = "\
The URL of the store that keeps the locks:

  redis://HOST                    one Redis, also redis+unix:///PATH
  redis-cluster://HOST,HOST       a Redis Cluster
  redis-sentinel://HOST,HOST/NAME the master with this name under Sentinel
  redlock:URL,URL,URL             a majority of independent Redis servers
  etcd://HOST,HOST                an etcd cluster
  zookeeper://HOST,HOST/PATH      a ZooKeeper ensemble, with an optional chroot
  postgres://HOST/DATABASE        a PostgreSQL server

Example: --store 'redis://app:PASSWORD@10.0.0.1/0?prefix=jobs:'

Percent-encode special characters in a password. It is hidden from `ps` at once, but the shell's history keeps it, so \
prefer HASP_STORE or --password-file.

rediss://, rediss-cluster://, rediss-sentinel:// and etcds:// use TLS. They trust the system's certificates, or those \
in the file that SSL_CERT_FILE names. PostgreSQL needs ?sslmode=verify-full for that.

?prefix=TEXT changes the beginning of the keys. On Redis, ?strategy=fair serves the waiters in order, and \
?strategy=reentrant shares Redisson's locks. ?strategy=plain is a Redlock without fencing tokens, ?prefix= shares the \
locks of `etcdctl lock`, and ?naming=kazoo shares those of kazoo.

In PostgreSQL, locks are rows of a table, which hasp creates on its first use. ?prefix=jobs changes its name to \
jobs_lease, and ?schema=NAME its schema. Add ?pooler=true if PgBouncer is in front of the server.

Redis and PostgreSQL remember each name for a day after its lock. With many names, shorten this: ?retention=1h.";

/// Where the locks are.
#[derive(Clone, Args)]
pub(crate) struct StoreOptions {
    /// The URL of the store that keeps the locks, such as redis://127.0.0.1.
    #[arg(long = "store", value_name = "URL", env = STORE, hide_env_values = true, long_help = HELP)]
    url: Option<String>,
    /// A file with the password for the store, if the URL has none. HASP_PASSWORD can contain the password itself.
    #[arg(long, value_name = "FILE", env = "HASP_PASSWORD_FILE")]
    password_file: Option<PathBuf>,
    /// How long to try to connect and log in. Raise it for a database that wakes up slowly.
    #[arg(long, value_name = "DURATION", env = "HASP_CONNECT_LIMIT", default_value = "5s")]
    #[arg(value_parser = duration::parse_limit)]
    connect_limit: Duration,
}

impl StoreOptions {
    /// The store of the parent process, as [`Store::environment`] describes it. A file with a password is not read again,
    /// because it may be a pipe: `--password-file <(vault read ...)`.
    pub(crate) fn of_environment(&self) -> Self {
        Self { url: env::var(STORE).ok(), password_file: None, connect_limit: self.connect_limit }
    }

    /// Reads the URL and the credentials. No I/O, except for a file with a password.
    pub(crate) fn read(&self) -> Result<Store, Failure> {
        let Some(text) = self.url.as_deref().filter(|text| !text.is_empty()) else {
            let message = format!("there is no store; set {STORE} or --store, such as --store redis://127.0.0.1");
            return Err(Failure::usage(message));
        };
        let nodes = text.strip_prefix("redlock:");
        let mut urls = match nodes {
            Some(nodes) => nodes.split(',').map(Url::parse).collect::<Result<_, _>>()?,
            None => vec![Url::parse(text)?],
        };
        if urls.iter().any(|url| url.password.is_empty())
            && let Some(password) = self.password()?
        {
            for url in urls.iter_mut().filter(|url| url.password.is_empty()) {
                url.password.clone_from(&password);
            }
        }
        let is_redlock = nodes.is_some();
        let connect_limit = self.connect_limit;
        Ok(Store { kind: Kind::read(&urls, is_redlock, connect_limit)?, urls, is_redlock, connect_limit })
    }

    /// The password that is not in the URL.
    fn password(&self) -> Result<Option<String>, Failure> {
        let Some(path) = &self.password_file else {
            return match env::var(PASSWORD) {
                Ok(password) => Ok(Some(password).filter(|password| !password.is_empty())),
                Err(env::VarError::NotPresent) => Ok(None),
                Err(env::VarError::NotUnicode(_)) => {
                    Err(Failure::usage(format!("the password in {PASSWORD} is not UTF-8; correct it")))
                }
            };
        };
        let refused = |message: &str| {
            let path = path.display();
            Failure::usage(format!("cannot use the password file {path}: {message}; correct --password-file"))
        };
        let text = fs::read_to_string(path).map_err(|error| refused(&error.to_string()))?;
        // Editors end the last line, too.
        let password = text.trim_end_matches(['\r', '\n']);
        if password.is_empty() { Err(refused("it is empty")) } else { Ok(Some(password.to_owned())) }
    }
}

impl fmt::Debug for StoreOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without the URL, which may contain a password.
        f.debug_struct("StoreOptions").finish_non_exhaustive()
    }
}

/// The variable that may contain the password.
const PASSWORD: &str = "HASP_PASSWORD";

/// `hasp run` sets this variable for its command.
const KEY: &str = "HASP_KEY";

/// A store and the strategy that keeps the locks there.
#[derive(Clone)]
pub(crate) struct Store {
    /// One, or the nodes of a Redlock.
    urls: Vec<Url>,
    is_redlock: bool,
    pub(crate) connect_limit: Duration,
    pub(crate) kind: Kind,
}

/// The stores that this program was built for.
#[derive(Clone)]
pub(crate) enum Kind {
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
}

impl Kind {
    fn read(urls: &[Url], is_redlock: bool, limit: Duration) -> Result<Self, Failure> {
        let url = urls[0].clone();
        let feature = match url.scheme {
            _ if is_redlock => "redis",
            Scheme::Redis | Scheme::RedisSocket | Scheme::RedisCluster | Scheme::RedisSentinel => "redis",
            Scheme::Etcd => "etcd",
            Scheme::Postgres => "postgres",
            Scheme::ZooKeeper => "zookeeper",
        };
        match feature {
            #[cfg(feature = "redis")]
            "redis" if is_redlock => redlock::Redlock::read(urls.to_vec(), limit).map(Self::Redlock),
            #[cfg(feature = "redis")]
            "redis" => redis::Redis::read(url, limit).map(Self::Redis),
            #[cfg(feature = "etcd")]
            "etcd" => etcd::Etcd::read(url, limit).map(Self::Etcd),
            #[cfg(feature = "postgres")]
            "postgres" => postgres::Postgres::read(url, limit).map(Self::Postgres),
            #[cfg(feature = "zookeeper")]
            "zookeeper" => zookeeper::ZooKeeper::read(url, limit).map(Self::ZooKeeper),
            _ => Err(Failure::usage(format!(
                "this hasp was built without the feature `{feature}`, which the URL of the store needs; install it \
                 again, and add {feature} to --features"
            ))),
        }
    }

    /// Connects once.
    async fn connect(&self) -> Result<Arc<dyn Backend>, Error> {
        match self {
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
        }
    }
}

impl Store {
    /// Connects, and checks what the store allows. Tries again while the store cannot be reached, because it may be
    /// restarting, until the connect limit has passed.
    pub(crate) async fn connect(&self) -> Result<Arc<dyn Backend>, Failure> {
        const FIRST_PAUSE: Duration = Duration::from_millis(50);
        const LONGEST_PAUSE: Duration = Duration::from_millis(500);

        let give_up_at = Moment::now().saturating_add(self.connect_limit);
        let mut pause = FIRST_PAUSE;
        let mut connected = self.kind.connect().await;
        loop {
            match connected {
                Ok(backend) => return Ok(backend),
                Err(error) if error.kind() == ErrorKind::Unavailable && give_up_at.remaining() > pause => {
                    tracing::debug!(%error, "the store cannot be reached; trying again");
                }
                Err(error) => return Err(self.explain(error)),
            }
            sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
            // The first attempt has reported each node that is down.
            connected = self.kind.connect().with_subscriber(NoSubscriber::new()).await;
        }
    }

    /// Environment variables with which another process of `hasp` uses this store.
    pub(crate) fn environment(&self) -> Vec<(&'static str, String)> {
        vec![(STORE, self.text(Url::with_password))]
    }

    /// The variables that may contain a secret. The command of `hasp run` does not get them.
    pub(crate) const SECRETS: &[&str] = &[STORE, PASSWORD];

    /// The URL without the password.
    pub(crate) fn url_without_password(&self) -> String {
        self.text(Url::without_password)
    }

    fn text(&self, write: fn(&Url) -> String) -> String {
        let urls = self.urls.iter().map(write).collect::<Vec<_>>().join(",");
        if self.is_redlock { format!("redlock:{urls}") } else { urls }
    }

    /// Replaces advice for programmers with advice for users of `hasp`.
    fn explain(&self, error: Error) -> Failure {
        let lacks_password = self.urls.iter().any(|url| url.password.is_empty());
        let is_refused = error.kind() == ErrorKind::Rejected;
        let mut failure = Failure::from(error);
        let option = "use `LeaseOptions::with_pooler(true)`";
        failure.message = failure.message.replace(option, "add ?pooler=true to the URL of the store");
        failure.message = failure.message.replace("raise the connect limit", "raise --connect-limit");
        let advice = if is_refused && failure.message.contains("TLS certificate") {
            "name a file with the certificate of its authority in SSL_CERT_FILE, or correct the certificate"
        } else if failure.message.contains("postgres-lease: migrate") && failure.message.contains("permission denied") {
            "run `hasp doctor` once as a user that may create tables there, and give this user SELECT, INSERT, UPDATE \
             and DELETE on them"
        } else if is_refused && lacks_password && env::var_os(KEY).is_some() {
            "`hasp run` hides its password from its command, so give this `hasp` one with --password-file"
        } else {
            return failure;
        };
        // Each message of lock-core is a problem and then its remedy.
        let problem = failure.message.rsplit_once("; ").map_or(&*failure.message, |(problem, _)| problem);
        failure.message = format!("{problem}; {advice}");
        failure
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Store").field(&self.url_without_password()).finish()
    }
}

#[cfg(all(test, feature = "etcd", feature = "postgres", feature = "redis", feature = "zookeeper"))]
mod tests {
    use super::*;

    #[test]
    fn another_process_gets_the_same_store_and_a_command_gets_it_without_passwords() {
        for (url, without_password) in [
            ("redis://:hunter2@a/1?strategy=reentrant", "redis://a:6379/1?strategy=reentrant"),
            ("redlock:redis://u:hunter2@a,unix:/b?pass=hunter2", "redlock:redis://u@a:6379,unix:///b"),
            ("redis-sentinel://a/m?sentinel-password=hunter2", "redis-sentinel://a:26379/m"),
            ("etcds://u:hunter2@a,b?names=raw", "etcds://u@a:2379,b:2379?names=raw"),
            ("zookeeper://u:hunter2@a/x?naming=kazoo", "zookeeper://u@a:2181/x?naming=kazoo"),
            ("postgres://u:hunter2@a/db?pooler=true", "postgres://u@a:5432/db?pooler=true"),
        ] {
            let options = StoreOptions { url: None, password_file: None, connect_limit: Duration::from_secs(5) };
            let read = |url: &str| StoreOptions { url: Some(url.to_owned()), ..options.clone() }.read().unwrap();
            let store = read(url);
            assert_eq!(store.url_without_password(), without_password);
            assert!(!format!("{store:?}").contains("hunter2"));
            let environment = store.environment();
            assert!(environment.iter().all(|(name, _)| Store::SECRETS.contains(name)));
            let [(STORE, complete)] = &*environment else { panic!("{environment:?}") };
            assert!(read(complete).urls == store.urls, "{url}");
        }
    }
}
