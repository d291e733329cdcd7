//! Runs the conformance suite on real servers: each strategy over each kind of connection.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use lock_core::Result;
use lock_core::backend::Backend;
use lock_redis::{
    Connection, ConnectionOptions, Fair, FairOptions, Reentrant, ReentrantOptions, Token, TokenOptions, Unlock,
};
use lock_testkit::suite::{self, REQUEST_LIMIT, on_servers};
use lock_testkit::{RedisCluster, RedisSentinel, RedisServer};
use redis::AsyncConnectionConfig;
use redis::aio::ConnectionManagerConfig;

/// These have scripts, keys or a way to wait of their own. The others only connect in another way.
const WITH_EVERY_TRIAL: [&str; 8] = [
    "token over a connection",
    "token without fencing",
    "token unlocked by WATCH",
    "reentrant over a connection",
    "fair over a connection",
    "fair over a pool",
    "token in a cluster",
    "fair in a cluster",
];

fn main() {
    let server = RedisServer::start().expect("redis-server starts");
    let on_one_server: [(&'static str, Connect); 16] = [
        ("token over a connection", |url| Box::pin(async move { token(open(url).await?).await })),
        ("token after a quick start", |url| {
            let options = options().with_quick_start(true);
            Box::pin(async move { token(Connection::connect_with(url, options).await?).await })
        }),
        ("token without fencing", |url| Box::pin(async move { unfenced(open(url).await?).await })),
        ("token over a pool", |url| Box::pin(async move { token(over_pool(url).await?).await })),
        ("token over a manager", |url| Box::pin(async move { token(over_manager(url).await?).await })),
        ("token over a manager with pushes", |url| Box::pin(async move { token(over_pushes(url).await?).await })),
        ("token over a pool with pub/sub", |url| {
            Box::pin(async move { token(over_pool(url).await?.with_pubsub(resp2(url))).await })
        }),
        ("token over a RESP2 manager with pub/sub", |url| {
            Box::pin(async move { token(over_manager(url).await?.with_pubsub(resp2(url))).await })
        }),
        ("token unlocked by WATCH", |url| Box::pin(async move { watch(open(url).await?.with_pool(pool(url))).await })),
        ("token unlocked by WATCH, only over a pool", |url| {
            Box::pin(async move { watch(over_pool(url).await?).await })
        }),
        ("reentrant over a connection", |url| Box::pin(async move { reentrant(open(url).await?).await })),
        ("reentrant over a pool", |url| Box::pin(async move { reentrant(over_pool(url).await?).await })),
        ("fair over a connection", |url| Box::pin(async move { fair(open(url).await?).await })),
        ("fair after a quick start", |url| {
            let options = options().with_quick_start(true);
            Box::pin(async move { fair(Connection::connect_with(url, options).await?).await })
        }),
        ("fair over a pool", |url| Box::pin(async move { fair(over_pool(url).await?).await })),
        ("fair over a pool with pub/sub", |url| {
            Box::pin(async move { fair(over_pool(url).await?.with_pubsub(resp2(url))).await })
        }),
    ];
    let under_sentinel: [(&'static str, Connect); 3] = [
        ("token under Sentinel", |urls| Box::pin(async move { token(over_sentinel(urls).await?).await })),
        ("reentrant under Sentinel", |urls| Box::pin(async move { reentrant(over_sentinel(urls).await?).await })),
        ("fair under Sentinel", |urls| Box::pin(async move { fair(over_sentinel(urls).await?).await })),
    ];
    let with_replica: [(&'static str, Connect); 2] = [
        ("token with min_replicas", |url| Box::pin(async move { replicated(open(url).await?).await })),
        ("reentrant with min_replicas", |url| Box::pin(async move { replicated_reentrant(open(url).await?).await })),
    ];
    let replicated =
        RedisServer::builder().config("repl-diskless-sync-delay", "0").start().expect("redis-server starts");
    let replica = RedisServer::builder().config("replicaof", &format!("127.0.0.1 {}", replicated.port()));
    let replica = replica.start().expect("redis-server starts");
    let in_cluster: [(&'static str, Connect); 3] = [
        ("token in a cluster", |urls| Box::pin(async move { token(over_cluster(urls).await?).await })),
        ("reentrant in a cluster", |urls| Box::pin(async move { reentrant(over_cluster(urls).await?).await })),
        ("fair in a cluster", |urls| Box::pin(async move { fair(over_cluster(urls).await?).await })),
    ];
    let cluster = RedisCluster::start().expect("redis-server starts");
    let sentinel = RedisSentinel::start().expect("redis-server starts");
    cluster.set_automatic_failover(false).expect("the nodes run");
    sentinel.set_automatic_failover(false).expect("the sentinels run");
    let groups = [
        (server.url(), &on_one_server[..]),
        (replicated.url(), &with_replica[..]),
        (sentinel.urls().join(","), &under_sentinel[..]),
        (cluster.urls().join(","), &in_cluster[..]),
    ];
    let fixtures =
        groups.iter().flat_map(|(urls, on_one_server)| on_one_server.iter().map(|strategy| (urls.clone(), *strategy)));
    let (fixtures, variants): (Vec<_>, Vec<_>) = fixtures
        .map(|(urls, (name, connect))| on_servers(name, urls, move |urls| async move { connect(&urls).await }))
        .partition(|fixture| WITH_EVERY_TRIAL.contains(&fixture.name()));
    assert_eq!(fixtures.len(), WITH_EVERY_TRIAL.len());
    let conclusion = suite::run_with_variants(fixtures, variants);
    // `exit` runs no destructors, so the servers are stopped here.
    drop((server, replica, replicated, sentinel, cluster));
    conclusion.exit();
}

type Connect = fn(&str) -> Pin<Box<dyn Future<Output = Result<Arc<dyn Backend>>> + Send + '_>>;

async fn token(connection: Connection) -> Result<Arc<dyn Backend>> {
    Ok(Arc::new(Token::from_connection(connection, TokenOptions::new()).await?))
}

async fn unfenced(connection: Connection) -> Result<Arc<dyn Backend>> {
    Ok(Arc::new(Token::from_connection(connection, TokenOptions::new().without_fencing()).await?))
}

async fn replicated(connection: Connection) -> Result<Arc<dyn Backend>> {
    let options = TokenOptions::new().with_min_replicas(1, Duration::from_secs(10));
    Ok(Arc::new(Token::from_connection(connection, options).await?))
}

async fn replicated_reentrant(connection: Connection) -> Result<Arc<dyn Backend>> {
    let options = ReentrantOptions::new().with_min_replicas(1, Duration::from_secs(10));
    Ok(Arc::new(Reentrant::from_connection(connection, options).await?))
}

async fn watch(connection: Connection) -> Result<Arc<dyn Backend>> {
    Ok(Arc::new(Token::from_connection(connection, TokenOptions::new().with_unlock(Unlock::Watch)).await?))
}

async fn reentrant(connection: Connection) -> Result<Arc<dyn Backend>> {
    Ok(Arc::new(Reentrant::from_connection(connection, ReentrantOptions::new()).await?))
}

async fn fair(connection: Connection) -> Result<Arc<dyn Backend>> {
    Ok(Arc::new(Fair::from_connection(connection, FairOptions::new()).await?))
}

fn options() -> ConnectionOptions {
    ConnectionOptions::new().with_accepted(lock_redis::Risk::DataLoss).with_request_limit(REQUEST_LIMIT)
}

async fn open(url: &str) -> Result<Connection> {
    Connection::connect_with(url, options()).await
}

async fn over_pool(url: &str) -> Result<Connection> {
    Connection::from_pool(pool(url), options()).await
}

fn resp2(url: &str) -> redis::Client {
    redis::Client::open(format!("{url}?protocol=resp2")).expect("the URL is valid")
}

/// The redis crate's own limits are too short for a busy machine.
fn manager_config() -> ConnectionManagerConfig {
    ConnectionManagerConfig::new().set_response_timeout(None).set_connection_timeout(None)
}

async fn over_manager(url: &str) -> Result<Connection> {
    let manager = resp2(url).get_connection_manager_with_config(manager_config()).await.expect("the server runs");
    Connection::from_manager(manager, options()).await
}

async fn over_pushes(url: &str) -> Result<Connection> {
    let (sender, pushes) = tokio::sync::mpsc::unbounded_channel();
    let config = manager_config().set_push_sender(sender);
    let client = redis::Client::open(format!("{url}?protocol=resp3")).expect("the URL is valid");
    let manager = client.get_connection_manager_with_config(config).await.expect("the server runs");
    Connection::from_manager_with_pushes(manager, pushes, options()).await
}

async fn over_cluster(urls: &str) -> Result<Connection> {
    let nodes: Vec<_> = urls.split(',').collect();
    Connection::connect_cluster(&nodes, options()).await
}

async fn over_sentinel(urls: &str) -> Result<Connection> {
    let sentinels: Vec<_> = urls.split(',').collect();
    Connection::connect_sentinel(&sentinels, &format!("redis://{}", RedisSentinel::NAME), options()).await
}

fn pool(url: &str) -> deadpool_redis::Pool {
    let config = AsyncConnectionConfig::new().set_response_timeout(None).set_connection_timeout(None);
    let manager = deadpool_redis::Manager::new_with_config(url, config).expect("the URL is valid");
    deadpool_redis::Pool::builder(manager).runtime(deadpool_redis::Runtime::Tokio1).build().expect("it has a runtime")
}
