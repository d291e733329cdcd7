//! Locks in one Redis: alone, in a cluster, or under sentinels.

mod access;

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Lease, Result, Secrets};
use lock_redis::{Connection, Fair, FairOptions, Reentrant, ReentrantOptions, Risk, Token, TokenOptions};

pub use self::access::Access;
use crate::store::Limits;
use crate::store::tls::Files;
use crate::store::url::{SENTINEL_PASSWORD, SENTINEL_USER, Scheme, Url};

const PARAMETERS: &str =
    "db, strategy, prefix, retention, batches, accept, min-replicas, replica-timeout, sslrootcert, sslcert, sslkey";

/// The default of `replica-timeout`. Redisson waits as long.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(1);

/// A Redis, and the strategy that keeps the locks there.
#[derive(Clone)]
pub struct Redis {
    pub server: Server,
    pub access: Access,
    secrets: Secrets,
    strategy: Strategy,
}

/// All texts are URLs for lock-redis. They may contain passwords.
#[derive(Clone)]
pub enum Server {
    At(String),
    Cluster(Vec<String>),
    Under { sentinels: Vec<String>, master: String },
}

#[derive(Clone)]
enum Strategy {
    Token(TokenOptions),
    Fair(FairOptions),
    Reentrant(ReentrantOptions),
}

impl Redis {
    pub(super) fn read(mut url: Url, limits: Limits) -> Result<Self, String> {
        let mut strategy = match (url.take_strategy(&["token", "reentrant", "fair"], "redis-")?, url.take("prefix")) {
            ("token", Some(prefix)) => Strategy::Token(TokenOptions::new().with_prefix(prefix)),
            ("token", None) => Strategy::Token(TokenOptions::new()),
            ("fair", Some(prefix)) => Strategy::Fair(FairOptions::new().with_prefix(prefix)),
            ("fair", None) => Strategy::Fair(FairOptions::new()),
            (_, None) => Strategy::Reentrant(ReentrantOptions::new()),
            (_, Some(_)) => {
                let message = "the strategy `reentrant` has no prefix, because Redisson's locks have none; remove \
                            `prefix` from the URL of the store";
                return Err(message.to_owned());
            }
        };
        if let Some(retention) = take_retention(&mut url)? {
            strategy = match strategy {
                Strategy::Token(options) => Strategy::Token(options.with_fence_outlives(retention)),
                Strategy::Fair(options) => Strategy::Fair(options.with_fence_outlives(retention)),
                Strategy::Reentrant(options) => Strategy::Reentrant(options.with_fence_outlives(retention)),
            };
        }
        let strategy = strategy.with_replicas_of(&mut url)?;
        let batches = take_batches(&mut url)?;
        let accepted = take_accepted(&mut url)?;
        let access = Access::read(Files::take(&mut url), url.is_tls, batches, accepted, limits)?;
        Ok(Self { secrets: access.secrets(&url), server: Server::read(url)?, access, strategy })
    }

    /// Whether a grant waits for replicas.
    pub fn has_min_replicas(&self) -> bool {
        match &self.strategy {
            Strategy::Token(options) => options.min_replicas.is_some(),
            Strategy::Fair(_) => false,
            Strategy::Reentrant(options) => options.min_replicas.is_some(),
        }
    }

    pub async fn connection(&self) -> Result<Connection> {
        let options = self.access.options().with_secrets(self.secrets.clone());
        match &self.server {
            Server::At(url) => Connection::connect_with(url, options).await,
            Server::Cluster(nodes) => Connection::connect_cluster(nodes, options).await,
            Server::Under { sentinels, master } => Connection::connect_sentinel(sentinels, master, options).await,
        }
    }

    pub(super) async fn connect(&self) -> Result<Arc<dyn Backend>> {
        let connection = self.connection().await?;
        Ok(match &self.strategy {
            Strategy::Token(options) => Arc::new(Token::from_connection(connection, options.clone()).await?),
            Strategy::Fair(options) => Arc::new(Fair::from_connection(connection, options.clone()).await?),
            Strategy::Reentrant(options) => Arc::new(Reentrant::from_connection(connection, options.clone()).await?),
        })
    }
}

impl Strategy {
    /// Removes the parameters `min-replicas` and `replica-timeout`, and applies them. They are checked here, because an
    /// error of the backend would use other names.
    fn with_replicas_of(self, url: &mut Url) -> Result<Self, String> {
        let limit = url.take_duration("replica-timeout")?;
        let Some(count) = url.take("min-replicas") else {
            let message = "`replica-timeout` has no effect without `min-replicas`; add min-replicas=1, or remove it";
            return if limit.is_some() { Err(message.to_owned()) } else { Ok(self) };
        };
        let Some(count) = count.parse::<u32>().ok().filter(|count| *count > 0) else {
            let message = "`min-replicas` in the URL of the store is not a number above 0; write how many replicas \
                           must have a lock, or remove it";
            return Err(message.to_owned());
        };
        let limit = limit.unwrap_or(REPLICA_TIMEOUT);
        if !(Duration::from_millis(1)..=Lease::MAX_TTL).contains(&limit) {
            let message = "`replica-timeout` is below 1 ms or above 365 days; keep it well below a third of the ttl";
            return Err(message.to_owned());
        }
        match self {
            Self::Token(options) => Ok(Self::Token(options.with_min_replicas(count, limit))),
            Self::Reentrant(options) => Ok(Self::Reentrant(options.with_min_replicas(count, limit))),
            Self::Fair(_) => {
                let message = "the strategy `fair` cannot wait for replicas; remove `min-replicas` from the URL of the \
                               store, or use strategy=token for all clients of the key";
                Err(message.to_owned())
            }
        }
    }
}

impl Server {
    fn read(mut url: Url) -> Result<Self, String> {
        match url.scheme {
            Scheme::RedisCluster => {
                let path = url.path.clone();
                let database = take_database(&mut url, &path)?;
                url.check_parameters(&[], PARAMETERS)?;
                if !matches!(&*database, "" | "0") {
                    let message = "a Redis Cluster has only the database 0; remove the database from the URL";
                    return Err(message.to_owned());
                }
                Ok(Self::Cluster(url.hosts.iter().map(|host| url.of_redis(host, "").with_password()).collect()))
            }
            Scheme::RedisSentinel => {
                let sentinel_user = url.take(SENTINEL_USER).unwrap_or_default();
                let sentinel_password = url.take(SENTINEL_PASSWORD).unwrap_or_default();
                let path = url.path.trim_start_matches('/').to_owned();
                let (master_name, database_in_path) = path.split_once('/').unwrap_or((&path, ""));
                let database = take_database(&mut url, database_in_path)?;
                url.check_parameters(&[], &format!("{PARAMETERS}, sentinel-user, sentinel-password"))?;
                if master_name.is_empty() {
                    let message = "the URL of the store does not name the master; write \
                                redis-sentinel://HOST,HOST/MASTER, with the name that the sentinels use";
                    return Err(message.to_owned());
                }
                let master_url = url.of_redis(master_name, &database).with_password();
                let sentinel_urls = url.hosts.iter().map(|host| {
                    // The login in the URL of the store is the master's. The sentinels have their own users.
                    let mut sentinel = url.of_redis(host, "");
                    sentinel.user.clone_from(&sentinel_user);
                    sentinel.password.clone_from(&sentinel_password);
                    sentinel.with_password()
                });
                Ok(Self::Under { sentinels: sentinel_urls.collect(), master: master_url })
            }
            _ => server(url, PARAMETERS).map(Self::At),
        }
    }
}

/// The URL of a single server for lock-redis. `known` are the parameters that an error suggests.
pub(super) fn server(mut url: Url, known: &str) -> Result<String, String> {
    match url.scheme {
        Scheme::RedisSocket => url.check_parameters(&["db"], known)?,
        Scheme::Redis => {
            if url.has("db") {
                let path = url.path.clone();
                url.path = format!("/{}", take_database(&mut url, &path)?);
            }
            // lock-redis ignores the protocol in a URL, because it always needs RESP3.
            url.check_parameters(&["protocol"], known)?;
        }
        _ => {
            let message =
                "each node of Redlock is a single Redis; write redlock:redis://HOST,redis://HOST,redis://HOST";
            return Err(message.to_owned());
        }
    }
    if url.hosts.len() > 1 {
        let message = "redis:// is for one server; write redis-cluster://HOST,HOST, redis-sentinel://HOST,HOST/MASTER \
                       or redlock:URL,URL,URL for several";
        return Err(message.to_owned());
    }
    Ok(url.with_password())
}

/// Removes the parameter `retention`, and checks it here, because an error of the backend would use another name.
pub(super) fn take_retention(url: &mut Url) -> Result<Option<Duration>, String> {
    let retention = url.take_duration("retention")?;
    if retention > Some(Lease::MAX_TTL) {
        return Err("`retention` is above 365 days; use a shorter one".to_owned());
    }
    Ok(retention)
}

/// Removes the parameter `batches`, and returns whether locks may share a request.
pub(super) fn take_batches(url: &mut Url) -> Result<bool, String> {
    match url.take_word("batches").as_deref() {
        Some("true") if url.scheme == Scheme::RedisCluster => {
            Err("a Redis Cluster has no batches; remove `batches` from the URL of the store".to_owned())
        }
        None | Some("true") => Ok(true),
        Some("false") => Ok(false),
        Some(_) => {
            let message = "the URL of the store has an unknown value of `batches`; write false if a proxy spreads the \
                           keys over shards, or true";
            Err(message.to_owned())
        }
    }
}

/// Removes the parameter `accept`, and returns the risks that it names.
pub(super) fn take_accepted(url: &mut Url) -> Result<Vec<Risk>, String> {
    url.take("accept").map_or_else(|| Ok(Vec::new()), |names| Risk::parse_list(&names))
}

/// Removes the parameter `db`, and returns the database that it or `path` names. Empty if neither does.
fn take_database(url: &mut Url, path: &str) -> Result<String, String> {
    let in_path = path.strip_prefix('/').unwrap_or(path);
    let Some(in_parameter) = url.take("db") else { return Ok(in_path.to_owned()) };
    match in_parameter.parse::<u32>() {
        Ok(number) if in_path.is_empty() || in_path.parse() == Ok(number) => Ok(number.to_string()),
        Ok(_) => Err("the URL of the store has one database in its path and another in `db`; remove one".to_owned()),
        Err(_) => Err("`db` in the URL of the store is not a number; write ?db=1 or the path /1".to_owned()),
    }
}
