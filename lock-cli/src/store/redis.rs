//! Locks in one Redis: alone, in a cluster, or under sentinels.

use std::sync::Arc;
use std::time::Duration;

use lock_core::Result;
use lock_core::backend::Backend;
use lock_redis::{Connection, ConnectionOptions, Fair, FairOptions, Reentrant, ReentrantOptions, Token, TokenOptions};

use crate::failure::Failure;
use crate::store::url::{SENTINEL_PASSWORD, SENTINEL_USER, Scheme, Url};

/// A Redis, and the strategy that keeps the locks there.
#[derive(Clone)]
pub(crate) struct Redis {
    pub(crate) server: Server,
    strategy: Strategy,
    connect_limit: Duration,
}

/// All texts are URLs for lock-redis. They may contain passwords.
#[derive(Clone)]
pub(crate) enum Server {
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
    pub(super) fn read(mut url: Url, connect_limit: Duration) -> Result<Self, Failure> {
        let mut strategy = match (url.take_strategy(&["token", "reentrant", "fair"], "redis-")?, url.take("prefix")) {
            ("token", Some(prefix)) => Strategy::Token(TokenOptions::new().with_prefix(prefix)),
            ("token", None) => Strategy::Token(TokenOptions::new()),
            ("fair", Some(prefix)) => Strategy::Fair(FairOptions::new().with_prefix(prefix)),
            ("fair", None) => Strategy::Fair(FairOptions::new()),
            (_, None) => Strategy::Reentrant(ReentrantOptions::new()),
            (_, Some(_)) => {
                let message = "the strategy `reentrant` has no prefix, because Redisson's locks have none; remove \
                            `prefix` from the URL of the store";
                return Err(Failure::usage(message));
            }
        };
        if let Some(retention) = url.take_duration("retention")? {
            strategy = match strategy {
                Strategy::Token(options) => Strategy::Token(options.with_fence_outlives(retention)),
                Strategy::Fair(options) => Strategy::Fair(options.with_fence_outlives(retention)),
                Strategy::Reentrant(options) => Strategy::Reentrant(options.with_fence_outlives(retention)),
            };
        }
        Ok(Self { server: Server::read(url)?, strategy, connect_limit })
    }

    pub(super) async fn connect(&self) -> Result<Arc<dyn Backend>> {
        let options = ConnectionOptions::new().with_quick_start(true).with_connect_limit(self.connect_limit);
        let connection = match &self.server {
            Server::At(url) => Connection::connect_with(url, options).await?,
            Server::Cluster(nodes) => Connection::connect_cluster(nodes, options).await?,
            Server::Under { sentinels, master } => Connection::connect_sentinel(sentinels, master, options).await?,
        };
        Ok(match &self.strategy {
            Strategy::Token(options) => Arc::new(Token::from_connection(connection, options.clone()).await?),
            Strategy::Fair(options) => Arc::new(Fair::from_connection(connection, options.clone()).await?),
            Strategy::Reentrant(options) => Arc::new(Reentrant::from_connection(connection, options.clone()).await?),
        })
    }
}

impl Server {
    fn read(mut url: Url) -> Result<Self, Failure> {
        match url.scheme {
            Scheme::RedisCluster => {
                url.check_parameters(&[], "strategy, prefix, retention")?;
                if !matches!(&*url.path, "" | "/" | "/0") {
                    let message = "a Redis Cluster has only the database 0; remove the path from the URL of the store";
                    return Err(Failure::usage(message));
                }
                Ok(Self::Cluster(url.hosts.iter().map(|host| url.of_redis(host, "").with_password()).collect()))
            }
            Scheme::RedisSentinel => {
                // The sentinels have their own users.
                let user = url.take(SENTINEL_USER).unwrap_or_default();
                let password = url.take(SENTINEL_PASSWORD).unwrap_or_default();
                url.check_parameters(&[], "strategy, prefix, retention, sentinel-user, sentinel-password")?;
                let path = url.path.trim_start_matches('/');
                let (master, database) = path.split_once('/').unwrap_or((path, ""));
                if master.is_empty() {
                    let message = "the URL of the store does not name the master; write \
                                redis-sentinel://HOST,HOST/MASTER, with the name that the sentinels use";
                    return Err(Failure::usage(message));
                }
                let master = url.of_redis(master, database).with_password();
                (url.user, url.password) = (user, password);
                let sentinels = url.hosts.iter().map(|host| url.of_redis(host, "").with_password()).collect();
                Ok(Self::Under { sentinels, master })
            }
            _ => server(&url).map(Self::At),
        }
    }
}

/// The URL of a single server for lock-redis.
pub(super) fn server(url: &Url) -> Result<String, Failure> {
    match url.scheme {
        Scheme::RedisSocket => url.check_parameters(&["db"], "strategy, prefix, retention, db, user, pass")?,
        // lock-redis ignores the protocol in a URL, because it always needs RESP3.
        Scheme::Redis => url.check_parameters(&["protocol"], "strategy, prefix, retention")?,
        _ => {
            let message =
                "each node of Redlock is a single Redis; write redlock:redis://HOST,redis://HOST,redis://HOST";
            return Err(Failure::usage(message));
        }
    }
    if url.hosts.len() > 1 {
        let message = "redis:// is for one server; write redis-cluster://HOST,HOST, redis-sentinel://HOST,HOST/MASTER \
                       or redlock:URL,URL,URL for several";
        return Err(Failure::usage(message));
    }
    Ok(url.with_password())
}
