//! Redis and Valkey: one server, or the five of Redlock.

pub mod connect;
pub mod floor;
pub mod handover;
pub mod info;
#[cfg(feature = "rslock")]
mod peer;
mod quorum;
#[cfg(feature = "rslock")]
pub mod rslock_driver;
pub mod variant;

use std::sync::Arc;

use lock_core::backend::{Backend, Guarantees, async_trait};
use lock_naive::{BlindDelete, GetSet, SetnxExpire};
use lock_redis::{Connection, ConnectionOptions, Fair, Reentrant, Risk, Token};
use lock_redlock::Redlock;
use redis::cmd;

use self::floor::OneRedis;
use self::info::Info;
use self::quorum::Quorum;
use crate::Failure;
use crate::client::{BATCH, Client, Description};
use crate::endpoint::Endpoint;
use crate::kind::Kind;
use crate::yardstick::{Floor, Peer};

pub(crate) struct RedisClient;

#[async_trait]
impl Client for RedisClient {
    fn guarantees(&self, kind: Kind) -> Guarantees {
        match kind {
            Kind::SetnxExpire => SetnxExpire::GUARANTEES,
            Kind::GetSet => GetSet::GUARANTEES,
            Kind::BlindDelete => BlindDelete::GUARANTEES,
            Kind::Token | Kind::TokenWatch => Token::GUARANTEES,
            Kind::Reentrant => Reentrant::GUARANTEES,
            Kind::Fair => Fair::GUARANTEES,
            Kind::Redlock => Redlock::GUARANTEES,
            Kind::RedlockFenced => Redlock::FENCED_GUARANTEES,
            other => unreachable!("{other:?} is not on Redis"),
        }
    }

    async fn connect(&self, kind: Kind, at: &Endpoint) -> lock_core::Result<Arc<dyn Backend>> {
        connect::backend(kind, at).await
    }

    async fn floor(&self, at: &Endpoint) -> Result<Arc<dyn Floor>, Failure> {
        if at.urls.len() > 1 {
            return Ok(Arc::new(Quorum::connect(at).await?));
        }
        Ok(Arc::new(OneRedis::connect(at, false).await?))
    }

    async fn peer(&self, _at: &Endpoint) -> Result<Arc<dyn Peer>, Failure> {
        #[cfg(feature = "rslock")]
        return peer::connect(_at).await;
        #[cfg(not(feature = "rslock"))]
        Err(crate::client::NotBuilt("rslock").into())
    }

    async fn describe(&self, urls: &[String]) -> Option<Description> {
        info::describe(urls.first()?).await
    }

    /// Checks what the strategies would find only later, or would explain in terms of their own API.
    async fn prepare(&self, urls: &[String], _: &str) -> Result<(), Failure> {
        for url in urls {
            let server =
                Connection::connect_with(url, ConnectionOptions::new().with_accepted(Risk::DataLoss)).await?.server();
            let Some(info) = Info::read(url).await else { continue };
            if info.field("cluster_enabled") == Some("1") {
                return Err(format!("redis: {server} is a node of a Redis Cluster; name a single Redis server").into());
            }
        }
        Ok(())
    }

    async fn remove(&self, urls: &[String], run: &str) -> Result<usize, Failure> {
        let mut removed = 0;
        for url in urls {
            removed += remove(url, run).await?;
        }
        Ok(removed)
    }
}

/// SCAN passes all keys of the database, but never blocks the server for long.
async fn remove(url: &str, run: &str) -> Result<usize, Failure> {
    let mut connection = redis::Client::open(url)?.get_multiplexed_async_connection().await?;
    let (mut cursor, mut removed) = (0_u64, 0);
    loop {
        let mut scan = cmd("SCAN");
        scan.arg(cursor).arg("MATCH").arg(format!("*{run}*")).arg("COUNT").arg(BATCH);
        let (next, keys): (u64, Vec<Vec<u8>>) = scan.query_async(&mut connection).await?;
        if !keys.is_empty() {
            removed += cmd("UNLINK").arg(keys).query_async::<usize>(&mut connection).await?;
        }
        if next == 0 {
            return Ok(removed);
        }
        cursor = next;
    }
}
