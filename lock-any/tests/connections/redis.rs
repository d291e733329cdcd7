use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use deadpool_redis::{Manager, Pool, redis};
use lock_core::Result;
use lock_core::backend::{Backend, async_trait};
use lock_naive::{BlindDelete, NaiveOptions};
use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions};
use lock_redlock::{Redlock, RedlockOptions};
use lock_testkit::fault::Proxy;
use lock_testkit::{RedisCluster, RedisNodes, RedisSentinel, RedisServer};

use crate::client::{Client, PASSWORD, Store, Timeouts, Way};

pub(crate) const WAYS: &[Way] = &[
    Way { name: "redis::cluster", store: &Redis::Cluster },
    Way { name: "redis::sentinel", store: &Redis::Sentinel },
    Way { name: "redis::sentinel_disturbed_too", store: &Redis::DisturbedSentinel },
    Way { name: "redis::min_replicas", store: &Redis::MinReplicas },
    Way { name: "redis::direct", store: &Redis::Direct },
    Way { name: "redis::pool", store: &Redis::Pool },
    Way { name: "redis::redlock", store: &Redis::Redlock },
    Way { name: "redis::naive", store: &Redis::Naive },
];

static NODES: LazyLock<RedisNodes> = LazyLock::new(|| RedisNodes::start(3).unwrap());

static SENTINEL: LazyLock<RedisSentinel> = LazyLock::new(|| {
    let sentinel = RedisSentinel::start().unwrap();
    sentinel.set_automatic_failover(false).unwrap();
    sentinel
});

static CLUSTER: LazyLock<RedisCluster> = LazyLock::new(|| {
    let cluster = RedisCluster::start().unwrap();
    cluster.set_automatic_failover(false).unwrap();
    cluster
});

enum Redis {
    Cluster,
    /// Only the master has a proxy.
    Sentinel,
    /// The sentinels have proxies too.
    DisturbedSentinel,
    MinReplicas,
    Direct,
    Pool,
    Redlock,
    Naive,
}

impl Redis {
    fn nodes(&self) -> Vec<&'static RedisServer> {
        match self {
            Self::Cluster => CLUSTER.iter().collect(),
            Self::Sentinel | Self::MinReplicas => vec![SENTINEL.master().unwrap()],
            Self::DisturbedSentinel => [SENTINEL.master().unwrap()].into_iter().chain(SENTINEL.sentinels()).collect(),
            Self::Redlock => NODES.iter().collect(),
            Self::Direct | Self::Pool | Self::Naive => vec![&NODES[0]],
        }
    }
}

#[async_trait]
impl Store for Redis {
    fn servers(&self) -> Vec<SocketAddr> {
        self.nodes().into_iter().map(RedisServer::addr).collect()
    }

    fn proxy(&self, server: SocketAddr) -> io::Result<Proxy> {
        Proxy::start(server)
    }

    async fn set_password(&self, user: &str, password: &str) {
        let command = ["ACL", "SETUSER", user, "on", "resetpass", &format!(">{password}"), "~*", "&*", "+@all"];
        self.nodes().iter().for_each(|node| node.command::<()>(&command).unwrap());
    }

    async fn connect(&self, client: &Client, timeouts: Timeouts) -> Result<Arc<dyn Backend>> {
        let urls = Vec::from_iter(client.proxies.iter().map(|proxy| format!("redis://{}", proxy.addr())));
        let options = ConnectionOptions::new()
            .with_accepted(lock_redis::Risk::DataLoss)
            .with_connect_limit(timeouts.connect)
            .with_secrets(client.secrets());
        let options = timeouts.limited(options, ConnectionOptions::with_request_limit);
        let announced = self.nodes().into_iter().map(RedisServer::port);
        let ports: HashMap<_, _> = announced.zip(client.proxies.iter().map(|proxy| proxy.addr().port())).collect();
        let through_proxies = move |host: &str, port| (host.to_owned(), *ports.get(&port).unwrap_or(&port));
        let connection = match self {
            Self::Direct | Self::MinReplicas => Connection::connect_with(&urls[0], options).await?,
            Self::Cluster => Connection::connect_cluster(&urls[..1], options.with_address_map(through_proxies)).await?,
            Self::Sentinel | Self::DisturbedSentinel => {
                let sentinels = if matches!(self, Self::Sentinel) { SENTINEL.urls() } else { urls[1..].to_vec() };
                let master = format!("redis://{}", RedisSentinel::NAME);
                Connection::connect_sentinel(sentinels, &master, options.with_address_map(through_proxies)).await?
            }
            Self::Pool => {
                let url = format!("redis://{}:{PASSWORD}@{}", client.user, client.proxies[0].addr());
                let config =
                    redis::AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
                let pool = Pool::builder(Manager::new_with_config(&*url, config).unwrap()).build().unwrap();
                Connection::from_pool(pool, options).await?.with_pubsub(redis::Client::open(url).unwrap())
            }
            Self::Redlock => {
                let options = RedlockOptions::new().with_connection(options);
                let options = timeouts.limited(options, RedlockOptions::with_node_limit);
                return Ok(Arc::new(Redlock::connect_with(urls, options).await?));
            }
            Self::Naive => {
                let options = NaiveOptions::new().with_connect_limit(timeouts.connect).with_secrets(client.secrets());
                let options = timeouts.limited(options, NaiveOptions::with_request_limit);
                return Ok(Arc::new(BlindDelete::connect_with(&urls[0], options).await?));
            }
        };
        let options = match self {
            Self::MinReplicas => {
                TokenOptions::new().with_min_replicas(1, timeouts.request.unwrap_or(Duration::from_millis(500)))
            }
            _ => TokenOptions::new(),
        };
        Ok(Arc::new(Token::from_connection(connection, options).await?))
    }
}
