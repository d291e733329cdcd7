//! Servers that log clients in slowly, or not at all, and servers that keep refusing requests.

use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{ErrorKind, Login, Secrets};
use lock_naive::{BlindDelete, NaiveOptions};
use lock_testkit::RedisServer;
use lock_testkit::fault::Proxy;
use lock_testkit::support::{eventually, fixed_claim};

use crate::fixture::{SHORT_TIMEOUT, long_timeout};
use crate::relay::{Relay, after_outages};

async fn connect(address: std::net::SocketAddr) -> BlindDelete {
    let options = NaiveOptions::new().with_request_limit(SHORT_TIMEOUT);
    BlindDelete::connect_with(&format!("redis://{address}"), options).await.expect("the server runs")
}

async fn answers(backend: &BlindDelete) -> bool {
    backend.try_acquire(&fixed_claim("a", Duration::from_secs(60))).await.is_ok()
}

#[tokio::test]
async fn a_connection_that_was_silent_is_used_again_if_the_server_accepts_no_other() {
    let server = RedisServer::start().unwrap();
    let proxy = Proxy::start(server.addr()).unwrap();
    let backend = connect(proxy.addr()).await;
    proxy.refuse_connections();
    proxy.black_hole();
    assert!(!answers(&backend).await && !answers(&backend).await);
    proxy.heal();
    eventually("the connection is used again", async || answers(&backend).await).await;
}

#[tokio::test]
async fn a_login_may_take_longer_than_a_request() {
    let server = RedisServer::start().unwrap();
    let proxy = Proxy::start(server.addr()).unwrap();
    proxy.set_connect_delay(SHORT_TIMEOUT + Duration::from_millis(200));
    let backend = connect(proxy.addr()).await;
    proxy.cut_connections();
    eventually("there is a new connection", async || answers(&backend).await).await;
}

#[tokio::test]
async fn a_server_that_keeps_refusing_is_left() {
    let (old, new) = (RedisServer::start().unwrap(), RedisServer::start().unwrap());
    let proxy = Proxy::start(old.addr()).unwrap();
    let backend = connect(proxy.addr()).await;
    old.command::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]).unwrap();
    proxy.set_server(new.addr());
    eventually("the other server answers", async || answers(&backend).await).await;
}

#[tokio::test]
async fn a_connection_that_ends_at_any_byte_is_an_outage_for_one_request() {
    let (server, relay) = (RedisServer::start().unwrap(), Relay::default());
    let (url, claim) = (server.url_at(relay.to(server.addr()).await), fixed_claim("a", Duration::from_secs(600)));
    let play = async |_| {
        let backend = after_outages(async || BlindDelete::connect_with(&url, long_timeout()).await).await;
        if let Err(error) = backend.try_acquire(&claim).await {
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            assert!(answers(&backend).await);
        }
    };
    relay.cut_at_each(1, play).await;
}

#[tokio::test]
async fn a_refused_password_is_an_outage_only_after_the_start() {
    let server = RedisServer::start().unwrap();
    let set =
        |password| server.command::<()>(&["ACL", "SETUSER", "app", "reset", "on", password, "~*", "+@all"]).unwrap();
    let secrets = Secrets::new(Login::new().with_user("app").with_password("first"));
    let connect = async || BlindDelete::connect_with(&server.url(), long_timeout().with_secrets(secrets.clone())).await;
    set(">first");
    let backend = connect().await.unwrap();
    set(">second");
    assert_eq!(server.command::<u64>(&["CLIENT", "KILL", "USER", "app"]).unwrap(), 1);
    assert_eq!(connect().await.unwrap_err().kind(), ErrorKind::Rejected);
    eventually("the login is refused", async || {
        let error = backend.list("").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        error.to_string().contains("refused the credentials")
    })
    .await;
    secrets.replace(secrets.current().with_password("second"));
    eventually("the new password is used", async || answers(&backend).await).await;
}
