//! Errors of failed connections: they name the server, the reason, and what to do.

use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Effect, Error, ErrorKind};
use lock_redis::{Connection, ConnectionOptions, Reentrant, Token, TokenOptions};
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::{acquire, fixed_claim};
use lock_testkit::{EtcdCluster, RedisSentinel, RedisServer, ZooKeeperEnsemble};

use crate::fixture::{long_limit, manager_config, millis, pool, start_cluster, token_at, without_lock_delay};

/// The password in every URL. No error may contain it.
const PASSWORD: &str = "hunter2";

/// Short limits, for servers that do not answer.
fn short_limit() -> ConnectionOptions {
    without_lock_delay().with_request_limit(millis(300)).with_connect_limit(millis(400))
}

fn url(addr: impl std::fmt::Display) -> String {
    format!("redis://:{PASSWORD}@{addr}")
}

fn lazy_manager(url: &str) -> redis::aio::ConnectionManager {
    let config = manager_config().set_number_of_retries(0);
    let client = redis::Client::open(url).unwrap();
    redis::aio::ConnectionManager::new_lazy_with_config(client, config).unwrap()
}

/// The error of each constructor, for the same server.
async fn every_constructor(url: &str, config: &ConnectionOptions) -> Vec<Error> {
    let client = || redis::Client::open(url).unwrap();
    let (_sender, receiver) = tokio::sync::mpsc::unbounded_channel();
    let mut with_defaults = Vec::new();
    if config.connect_limit == without_lock_delay().connect_limit {
        with_defaults = vec![Token::connect(url).await.map(drop), Reentrant::connect(url).await.map(drop)];
    }
    [
        Connection::connect_with(url, config.clone()).await.map(drop),
        Connection::from_client(client(), config.clone()).await.map(drop),
        Connection::connect_cluster(&[url], config.clone()).await.map(drop),
        Connection::from_cluster(vec![client()], config.clone()).await.map(drop),
        Connection::connect_sentinel(&[url], &format!("redis://:{PASSWORD}@mymaster"), config.clone()).await.map(drop),
        Connection::from_manager(lazy_manager(url), config.clone()).await.map(drop),
        Connection::from_manager_with_pushes(lazy_manager(url), receiver, config.clone()).await.map(drop),
        Connection::from_pool(pool(url), config.clone()).await.map(drop),
    ]
    .into_iter()
    .chain(with_defaults)
    .map(Result::unwrap_err)
    .collect()
}

/// Checks the kind, the words that the error must contain, and what no error may contain: the password, and the backend
/// name twice.
fn check(error: &Error, kind: ErrorKind, words: &[&str]) {
    let text = error.to_string();
    assert_eq!(error.kind(), kind, "{text}");
    for word in words {
        assert!(text.contains(word), "`{word}` is missing: {text}");
    }
    assert!(!format!("{text} {error:?} {error:#?}").contains(PASSWORD), "{text}");
    let prefix = format!("{}: ", error.backend());
    assert!(text.starts_with(&prefix), "{text}");
    assert_eq!(text.matches(&prefix).count() + text.matches("redis: ").count().saturating_sub(1), 1, "{text}");
    assert_eq!(text.matches("check that").count().max(1), 1, "there is one piece of advice: {text}");
    assert!(text.contains("; "), "there is advice: {text}");
    assert!(!text.contains('\n'), "the error is one line: {text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_constructor_names_the_server_that_it_cannot_reach() {
    let (closed, silent) = (WrongAddress::closed().unwrap(), WrongAddress::silent().unwrap());
    let table = [
        (
            url(&closed),
            long_limit(),
            closed.to_string(),
            "refused the connection; check that the server is up and the address is right",
        ),
        (url(&silent), short_limit(), silent.to_string(), "within"),
        // The empty label fails without a query, so no name server can delay the answer.
        (url("no..host.invalid:7000"), long_limit(), "no..host.invalid:7000".to_owned(), "the host name of"),
    ];
    for (url, config, server, message) in table {
        for error in every_constructor(&url, &config).await {
            check(&error, ErrorKind::Unavailable, &[&server, message]);
            assert_eq!(error.effect(), Effect::None, "{error}");
            assert_eq!(error.operation(), "connect");
        }
    }
    let unix = Token::connect("redis+unix:///nowhere/redis.sock?pass=hunter2").await.unwrap_err();
    check(&unix, ErrorKind::Unavailable, &["there is no socket /nowhere/redis.sock"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_constructor_names_the_server_that_refuses_the_password() {
    let server = RedisServer::builder().password("right").start().unwrap();
    for error in every_constructor(&url(server.addr()), &long_limit()).await {
        check(&error, ErrorKind::Rejected, &[&server.addr().to_string(), "check user and password"]);
        assert_eq!(error.effect(), Effect::None, "{error}");
    }
}

/// Redis repeats the arguments of an unknown command, which are the credentials here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_error_shows_the_password_if_the_server_does_not_know_hello() {
    let server = RedisServer::builder().config("rename-command", "HELLO \"\"").start().unwrap();
    let addr = server.addr().to_string();
    for error in every_constructor(&url(server.addr()), &long_limit()).await {
        check(&error, error.kind(), &[&addr]);
    }
    let error = token_at(&url(server.addr())).await.unwrap_err();
    check(&error, ErrorKind::Unsupported, &[&addr, "does not speak RESP3"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_is_not_redis_is_reported() {
    for other in [WrongAddress::http().unwrap(), WrongAddress::tls().unwrap()] {
        let error = not_redis(other.addr()).await;
        check(&error, ErrorKind::Backend, &["does not answer like a Redis server", "rediss:// if it expects TLS"]);
    }
}

/// The error of a connection to a server that is not Redis.
async fn not_redis(addr: std::net::SocketAddr) -> Error {
    let error = token_at(&url(addr)).await.unwrap_err();
    check(&error, error.kind(), &[&addr.to_string(), "that a Redis server listens on this port"]);
    assert_eq!(error.effect(), Effect::None, "{error}");
    error
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn a_server_without_tls_is_reported() {
    // Redis takes the TLS handshake for the beginning of a line, and waits for the rest.
    let server = RedisServer::start().unwrap();
    let error = Connection::connect_with(&format!("rediss://{}", server.addr()), short_limit()).await.unwrap_err();
    check(&error, ErrorKind::Unavailable, &[&server.addr().to_string(), "within", "(with TLS for rediss://)"]);
    let http = WrongAddress::http().unwrap();
    let error = Connection::connect_with(&format!("rediss://:{PASSWORD}@{http}"), long_limit()).await.unwrap_err();
    check(&error, ErrorKind::Backend, &[&http.to_string(), "use redis:// instead of rediss://"]);
}

#[tokio::test]
async fn an_unencoded_at_sign_may_be_part_of_the_password() {
    let server = RedisServer::builder().password("p@ss").start().unwrap();
    token_at(&format!("redis://:p@ss@{}", server.addr())).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn under_sentinel_every_server_that_failed_is_named() {
    let redis = RedisSentinel::builder().password("right").start().unwrap();
    redis.set_automatic_failover(false).unwrap();
    let closed = [(); 2].map(|()| WrongAddress::closed().unwrap());
    let master = format!("redis://:{PASSWORD}@{}", RedisSentinel::NAME);
    let error = Connection::connect_sentinel(&closed.each_ref().map(url), &master, long_limit()).await.unwrap_err();
    let refused = closed.each_ref().map(|end| format!("{end} refused the connection"));
    check(&error, ErrorKind::Unavailable, &[&refused[0], &refused[1]]);

    // The error names the server that refuses the password, and not the sentinels, which have none.
    let error = Connection::connect_sentinel(&redis.urls(), &master, long_limit()).await.unwrap_err();
    check(&error, ErrorKind::Rejected, &[&redis.master().unwrap().addr().to_string(), "user and password"]);

    let unknown = format!("redis://:{PASSWORD}@nobody");
    let error = Connection::connect_sentinel(&redis.urls(), &unknown, long_limit()).await.unwrap_err();
    let sentinels = redis.sentinels()[0].addr().to_string();
    check(
        &error,
        ErrorKind::Unavailable,
        &["know no master named `nobody`", &sentinels, "its name in the URL is right"],
    );

    // All servers and sentinels fail after the connection was made.
    let master = format!("redis://:right@{}", RedisSentinel::NAME);
    let connection = Connection::connect_sentinel(&redis.urls(), &master, long_limit()).await.unwrap();
    let backend = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
    for server in redis.servers().iter().chain(redis.sentinels()) {
        server.kill().unwrap();
    }
    let lost = backend.try_acquire(&fixed_claim("a", millis(60_000))).await.unwrap_err();
    check(&lost, ErrorKind::Unavailable, &["127.0.0.1:"]);
    let lost = backend.try_acquire(&fixed_claim("a", millis(60_000))).await.unwrap_err();
    check(&lost, ErrorKind::Unavailable, &[&sentinels, "refused the connection"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_cluster_the_node_that_failed_is_named() {
    let cluster = start_cluster();
    let connection = Connection::connect_cluster(&cluster.urls(), long_limit()).await.unwrap();
    let backend = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
    let at = cluster.master_of(cluster.slot("hasp:a").unwrap()).unwrap();
    acquire(&backend, &fixed_claim("a", millis(60_000))).await;
    cluster[at].kill().unwrap();
    for _ in 0..3 {
        let error = backend.try_acquire(&fixed_claim("a", millis(60_000))).await.unwrap_err();
        check(&error, ErrorKind::Unavailable, &[&cluster[at].addr().to_string()]);
    }
    let seeds = [(); 2].map(|()| WrongAddress::closed().unwrap());
    let error = Connection::connect_cluster(&seeds.each_ref().map(url), long_limit()).await.unwrap_err();
    let refused = seeds.each_ref().map(|seed| format!("{seed} refused the connection"));
    check(&error, ErrorKind::Unavailable, &[&refused[0], &refused[1]]);
}

#[tokio::test]
async fn too_few_replicas_are_reported_with_the_name_of_the_master() {
    let server = RedisServer::start().unwrap();
    let connection = Connection::connect_with(&server.url(), long_limit()).await.unwrap();
    let options = TokenOptions::new().with_min_replicas(1, Duration::from_millis(20));
    let backend = Token::from_connection(connection, options).await.unwrap();
    let error = backend.try_acquire(&fixed_claim("a", millis(60_000))).await.unwrap_err();
    check(&error, ErrorKind::Unavailable, &["too few replicas", &server.addr().to_string(), "0 of 1"]);
}

mod full {
    use super::*;

    #[tokio::test]
    async fn a_server_of_another_store_is_reported() {
        let (etcd, zookeeper) = (EtcdCluster::start().unwrap(), ZooKeeperEnsemble::start(1).unwrap());
        for addr in [etcd.members()[0].addr(), zookeeper.addr(0)] {
            not_redis(addr).await;
        }
    }
}
