//! A connection that ends inside a reply is an outage.

#![allow(clippy::future_not_send, reason = "a test is not spawned")]

use std::collections::HashMap;

use lock_core::backend::{Backend, Stop, WakeUp};
use lock_core::{Effect, ErrorKind, Result};
use lock_redis::{Call, Connection, ConnectionOptions, Script, Token, TokenOptions};
use lock_testkit::support::{eventually, fixed_claim};
use lock_testkit::tier::quick_or_full;
use lock_testkit::{RedisSentinel, RedisServer};
use redis::{Client, Value};

use crate::fixture::{LONG, long_limit, manager, manager_config, pool, start_cluster, start_sentinel};
use crate::relay::{Relay, after_outages};

/// Cuts a reply with each type of value, and then everything from the login to a waiter's release.
async fn cut_everywhere(relay: &Relay, servers: &[&RedisServer], connect: impl AsyncFn() -> Result<Connection>) {
    let connection = connect().await.unwrap();
    let script = Script::new("return {-12, 'ab', false, {ok = 'a'}, {map = {a = {1}}}, {double = 1.5}}");
    let run = async || connection.run_script::<Value>("acquire", &script, &Call { keys: &["a"], args: &[] }).await;
    let whole = run().await.unwrap();
    let cut_reply = async |_| match run().await {
        Ok(reply) => assert_eq!(reply, whole),
        Err(error) => {
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown), "{error:?}");
            assert_eq!(after_outages(&run).await, whole);
        }
    };
    relay.cut_at_each(1, cut_reply).await;

    let wake_up = Token::from_connection(connection.clone(), TokenOptions::new()).await.unwrap().guarantees().wake_up;
    let cut_life = async |bytes| {
        let token = after_outages(async || Token::from_connection(connect().await?, TokenOptions::new()).await).await;
        assert_eq!(token.guarantees().wake_up, wake_up, "a cut at byte {bytes} looked like a missing permission");
        let (name, stop) = (format!("<{bytes}>"), Stop::new());
        let [first, second] = [(); 2].map(|()| fixed_claim(&name, LONG));
        let held = after_outages(async || token.try_acquire(&first).await).await.unwrap();
        let (granted, _) = tokio::join!(after_outages(async || token.acquire(&second, &stop).await), async {
            eventually("it subscribes", async || wake_up == WakeUp::Poll || is_subscribed(servers, &name)).await;
            after_outages(async || token.release(&held).await).await
        });
        assert!(granted.is_some());
    };
    // Several servers send ten times as much, with the same parser.
    relay.cut_at_each(if servers.len() > 1 { 97 } else { quick_or_full(47, 1) }, cut_life).await;
}

fn is_subscribed(servers: &[&RedisServer], name: &str) -> bool {
    let pattern = format!("*{name}*");
    let list = |server: &RedisServer, kind| server.command::<Vec<String>>(&["PUBSUB", kind, &pattern]);
    let has = |kind| servers.iter().any(|server| list(server, kind).is_ok_and(|channels| !channels.is_empty()));
    has("SHARDCHANNELS") || has("CHANNELS")
}

/// A server behind a relay, and its URL. It refuses INFO, whose reply has thousands of bytes.
async fn one_server() -> (RedisServer, Relay, String) {
    let (server, relay) = (RedisServer::start().unwrap(), Relay::default());
    server.command::<()>(&["ACL", "SETUSER", "default", "-info"]).unwrap();
    let url = server.url_at(relay.to(server.addr()).await);
    (server, relay, url)
}

/// Options with which the announced addresses of these servers lead through the relay.
async fn relayed(relay: &Relay, servers: &[&RedisServer]) -> ConnectionOptions {
    let mut ports = HashMap::new();
    for server in servers {
        ports.insert(server.port(), relay.to(server.addr()).await.port());
    }
    long_limit().with_address_map(move |host, port| (host.to_owned(), ports[&port]))
}

#[tokio::test]
async fn our_own_connection_recovers() {
    let (server, relay, url) = one_server().await;
    cut_everywhere(&relay, &[&server], async || Connection::connect_with(&url, long_limit()).await).await;
}

#[tokio::test]
async fn a_pool_and_its_subscriber_recover() {
    let (server, relay, url) = one_server().await;
    cut_everywhere(&relay, &[&server], async || {
        Ok(Connection::from_pool(pool(&url), long_limit()).await?.with_pubsub(Client::open(&*url).unwrap()))
    })
    .await;
}

#[tokio::test]
async fn a_manager_recovers() {
    let (server, relay, url) = one_server().await;
    let manager = manager(&url).await;
    cut_everywhere(&relay, &[&server], async || Connection::from_manager(manager.clone(), long_limit()).await).await;
}

#[tokio::test]
async fn a_manager_with_pushes_recovers() {
    let (server, relay, url) = one_server().await;
    let client = Client::open(format!("{url}?protocol=resp3")).unwrap();
    cut_everywhere(&relay, &[&server], async || {
        let (sender, pushes) = tokio::sync::mpsc::unbounded_channel();
        let manager = client.get_connection_manager_with_config(manager_config().set_push_sender(sender)).await;
        Connection::from_manager_with_pushes(manager.unwrap(), pushes, long_limit()).await
    })
    .await;
}

#[tokio::test]
async fn a_part_of_a_greeting_is_not_taken_for_another_refusal() {
    let (server, relay, url) = one_server().await;
    let mut only = Client::open(server.url()).unwrap().get_connection().unwrap();
    redis::cmd("CONFIG").arg(&["SET", "maxclients", "1"]).exec(&mut only).unwrap();
    let refused = async |_| {
        let error = Connection::connect_with(&url, long_limit()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    };
    relay.cut_at_each(1, refused).await;
}

mod full {
    use super::*;

    #[tokio::test]
    async fn a_cluster_recovers() {
        let (cluster, relay) = (start_cluster(), Relay::default());
        let servers = Vec::from_iter(cluster.iter());
        let (seed, options) = (servers[0].url_at(relay.to(servers[0].addr()).await), relayed(&relay, &servers).await);
        cut_everywhere(&relay, &servers, async || Connection::connect_cluster([&seed], options.clone()).await).await;
    }

    #[tokio::test]
    async fn a_connection_under_sentinel_recovers() {
        let (redis, relay) = (start_sentinel(), Relay::default());
        let (servers, master) = (Vec::from_iter(redis.servers()), format!("redis://{}", RedisSentinel::NAME));
        let sentinel = format!("redis://{}", relay.to(redis.sentinels()[0].addr()).await);
        let options = relayed(&relay, &servers).await;
        let connect = async || Connection::connect_sentinel([&sentinel], &master, options.clone()).await;
        cut_everywhere(&relay, &servers, connect).await;
    }
}
