//! Connects the strategies on Redis.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use deadpool_redis::{Config, Manager, Pool, PoolConfig, Runtime};
use lock_core::backend::Backend;
use lock_core::{Effect, Error, ErrorKind, Result};
use lock_naive::{BlindDelete, GetSet, NaiveOptions, SetnxExpire};
use lock_redis::{
    Connection, ConnectionOptions, Fair, FairOptions, Reentrant, ReentrantOptions, Token, TokenOptions, Unlock,
};
use lock_redlock::{Redlock, RedlockOptions};
use lock_testkit::RedisSentinel;
use redis::aio::ConnectionManagerConfig;
use redis::{AsyncConnectionConfig, RedisError};

use crate::endpoint::{Endpoint, RedisAccess};
use crate::kind::Kind;

const POOL_SIZE: usize = 16;

pub(super) async fn backend(kind: Kind, at: &Endpoint) -> Result<Arc<dyn Backend>> {
    Ok(match kind {
        Kind::SetnxExpire => Arc::new(SetnxExpire::connect_with(at.url(), naive(at)).await?),
        Kind::GetSet => Arc::new(GetSet::connect_with(at.url(), naive(at)).await?),
        Kind::BlindDelete => Arc::new(BlindDelete::connect_with(at.url(), naive(at)).await?),
        Kind::Token => Arc::new(Token::from_connection(connection(at).await?, token(at)).await?),
        Kind::TokenWatch => {
            let connection = connection(at).await?.with_pool(pool(at.url())?);
            Arc::new(Token::from_connection(connection, token(at).with_unlock(Unlock::Watch)).await?)
        }
        Kind::Reentrant => Arc::new(Reentrant::from_connection(connection(at).await?, reentrant(at)).await?),
        Kind::Fair => Arc::new(Fair::from_connection(connection(at).await?, FairOptions::new()).await?),
        Kind::Redlock => Arc::new(redlock(at).await?),
        Kind::RedlockFenced => Arc::new(redlock(at).await?.fenced()),
        other => unreachable!("{other:?} is not on Redis"),
    })
}

/// A connection pool for this address, with 16 connections.
///
/// # Errors
///
/// `InvalidInput` if the address is not valid.
pub(super) fn pool(url: &str) -> Result<Pool> {
    let mut config = Config::from_url(url);
    config.pool = Some(PoolConfig::new(POOL_SIZE));
    config.create_pool(Some(Runtime::Tokio1)).map_err(|error| {
        let message = format!("cannot create a pool for this URL: {error}");
        Error::new(ErrorKind::InvalidInput, Effect::None, "redis-token-watch", "connect", message)
    })
}

fn naive(at: &Endpoint) -> NaiveOptions {
    at.limited(NaiveOptions::new(), NaiveOptions::with_request_limit)
}

pub(super) fn connection_options(at: &Endpoint) -> ConnectionOptions {
    let options = at.limited(ConnectionOptions::new(), ConnectionOptions::with_request_limit);
    if at.has_lock_delay { options } else { options.with_accepted(lock_redis::Risk::DataLoss) }
}

/// Connects in the way that the endpoint names.
pub async fn connection(at: &Endpoint) -> Result<Connection> {
    let options = || connection_options(at);
    let through = |ports: HashMap<u16, u16>| {
        options().with_address_map(move |host, port| (host.into(), *ports.get(&port).unwrap_or(&port)))
    };
    match at.redis.clone() {
        RedisAccess::Direct => Connection::connect_with(at.url(), options()).await,
        RedisAccess::Pool => {
            let connection = Connection::from_pool(pool(at.url())?, options()).await?;
            Ok(connection.with_pubsub(redis::Client::open(at.url()).expect("the pool has accepted the URL")))
        }
        RedisAccess::PatientPool { has_pubsub } => over_patient_pool(at, has_pubsub, options()).await,
        RedisAccess::Manager { has_pushes } => over_manager(at, has_pushes, options()).await,
        RedisAccess::Sentinel(sentinels, ports) => {
            Connection::connect_sentinel(sentinels, &format!("redis://{}", RedisSentinel::NAME), through(ports)).await
        }
        RedisAccess::Cluster(ports) => Connection::connect_cluster(&at.urls, through(ports)).await,
    }
}

async fn over_patient_pool(at: &Endpoint, has_pubsub: bool, options: ConnectionOptions) -> Result<Connection> {
    let (client, limit) = (client(at.url())?, Some(at.request_limit));
    let config = AsyncConnectionConfig::new().set_connection_timeout(limit).set_response_timeout(limit);
    let manager = Manager::new_with_config(at.url(), config).expect("the client has accepted the URL");
    let pool = Pool::builder(manager).max_size(POOL_SIZE).runtime(Runtime::Tokio1).build().expect("it has a runtime");
    let connection = Connection::from_pool(pool, options).await?;
    Ok(if has_pubsub { connection.with_pubsub(client) } else { connection })
}

async fn over_manager(at: &Endpoint, has_pushes: bool, options: ConnectionOptions) -> Result<Connection> {
    let limit = Some(at.request_limit);
    let config = ConnectionManagerConfig::new().set_connection_timeout(limit).set_response_timeout(limit);
    // By default its pauses grow to seconds, which prolongs each outage.
    let config = config.set_max_delay(Duration::from_millis(200));
    let unavailable = |error| cannot_connect(ErrorKind::Unavailable, &error);
    if !has_pushes {
        let manager = client(at.url())?.get_connection_manager_with_config(config).await.map_err(unavailable)?;
        return Connection::from_manager(manager, options).await;
    }
    let (sender, pushes) = tokio::sync::mpsc::unbounded_channel();
    let client = client(&format!("{}?protocol=resp3", at.url()))?;
    let manager = client.get_connection_manager_with_config(config.set_push_sender(sender)).await;
    Connection::from_manager_with_pushes(manager.map_err(unavailable)?, pushes, options).await
}

fn client(url: &str) -> Result<redis::Client> {
    redis::Client::open(url).map_err(|error| cannot_connect(ErrorKind::InvalidInput, &error))
}

fn cannot_connect(kind: ErrorKind, error: &RedisError) -> Error {
    Error::new(kind, Effect::None, "redis", "connect", error.to_string())
}

/// How long to wait until the replicas confirm a lock.
const REPLICAS_LIMIT: Duration = Duration::from_millis(500);

/// The options of `Token`.
#[must_use]
pub fn token(at: &Endpoint) -> TokenOptions {
    let options = TokenOptions::new();
    match at.replicas {
        Some(count) => options.with_min_replicas(count, REPLICAS_LIMIT),
        None => options,
    }
}

/// The options of `Reentrant`.
#[must_use]
pub fn reentrant(at: &Endpoint) -> ReentrantOptions {
    let options = ReentrantOptions::new();
    match at.replicas {
        Some(count) => options.with_min_replicas(count, REPLICAS_LIMIT),
        None => options,
    }
}

/// The timeout for each node is long, because the machine may be busy.
pub async fn redlock(at: &Endpoint) -> Result<Redlock> {
    let connection = connection_options(at);
    let mut options = RedlockOptions::new().with_connection(connection);
    options.node_limit = (!at.has_default_limit).then_some(Duration::from_millis(500));
    Redlock::connect_with(&at.urls, options).await
}
