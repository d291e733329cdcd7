//! Slow logins and refused connections: neither may cost a lock while a connection works.

use std::sync::Arc;

use etcd_client::{Client, ConnectOptions};
use lock_core::backend::Backend;
use lock_core::{ErrorKind, Result};
use lock_etcd::Etcd;
use lock_testkit::EtcdCluster;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{Waiter, acquire_with_retries, eventually, renewed_claim};

use crate::fixture::{SHORT_TIMEOUT, admin, one, patient, renew, secs, url};

#[tokio::test]
async fn a_slow_check_of_the_password_is_not_started_again() {
    let cluster = with_users().await;
    let play = async |count| {
        let proxies = proxies(&cluster, count);
        let logins: Vec<_> = proxies.iter().map(|proxy| proxy.when(login()).every_time().hold_reply()).collect();
        let slow = async {
            logins[0].seen().await;
            tokio::time::sleep(SHORT_TIMEOUT + SHORT_TIMEOUT / 4).await;
            for login in &logins {
                login.release();
            }
        };
        let (etcd, ()) = tokio::join!(connect(&proxies), slow);
        etcd.unwrap();
        assert!(proxies.iter().all(|proxy| proxy.count("Authenticate") <= 1), "a login was started again");
    };
    tokio::join!(play(1), play(3));
}

#[tokio::test]
async fn a_token_is_replaced_on_its_connection_even_after_the_request_has_given_up() {
    let cluster = with_users().await;
    let proxies = proxies(&cluster, 1);
    let (etcd, proxy) = (connect(&proxies).await.unwrap(), &proxies[0]);
    let held = acquire_with_retries(&etcd, &renewed_claim("a", secs(120))).await;
    proxy.refuse_connections();
    let slow = proxy.when(login()).hold_reply();
    // The server forgets the user's tokens.
    let mut root = Client::connect(cluster.urls(), Some(root())).await.unwrap();
    root.user_change_password("root", "r").await.unwrap();
    let (renewed, _later) = tokio::join!(renew(&etcd, &held), async {
        slow.seen().await;
        proxy.when(login()).every_time().hold_request()
    });
    assert_eq!(renewed.unwrap_err().kind(), ErrorKind::Unavailable);
    slow.release();
    eventually("the lock is renewed", async || renew(&etcd, &held).await.is_ok()).await;
}

#[tokio::test]
async fn a_connection_that_was_slow_once_serves_while_no_login_succeeds() {
    let cluster = with_users().await;
    let play = async |count| {
        let proxies = proxies(&cluster, count);
        let etcd = connect(&proxies).await.unwrap();
        let held = acquire_with_retries(&etcd, &renewed_claim(&format!("of {count}"), secs(120))).await;
        let hold = |request: Request| -> Vec<_> {
            proxies.iter().map(|proxy| proxy.when(request.clone()).every_time().hold_reply()).collect()
        };
        let (_logins, slow) = (hold(login()), hold(Request::command("LeaseKeepAlive")));
        renew(&etcd, &held).await.unwrap_err();
        for keep_alive in slow {
            keep_alive.release();
        }
        renew(&etcd, &held).await.unwrap();
    };
    tokio::join!(play(1), play(5));
}

/// A stream keeps the token with which it was opened.
#[tokio::test]
async fn watches_move_to_a_new_stream_when_its_token_has_expired() {
    let cluster = with_users().await;
    let etcd = Arc::new(Etcd::connect_with(cluster.urls(), patient().with_client(root())).await.unwrap());
    let watches = || cluster.member(0).metric("etcd_debugging_mvcc_watcher_total").unwrap();
    let mut waits = Vec::new();
    for (key, expected) in [("a", 2.0), ("b", 3.0)] {
        let mut root = Client::connect(cluster.urls(), Some(root())).await.unwrap();
        root.user_change_password("root", "r").await.unwrap();
        let held = acquire_with_retries(&etcd, &renewed_claim(key, secs(600))).await;
        waits.push((held, Waiter::start(Arc::clone(&etcd), renewed_claim(key, secs(600))).await));
        eventually("the leases and each key are watched", async || watches() >= expected).await;
    }
    for (held, waiter) in waits {
        etcd.release(&held).await.unwrap();
        waiter.granted().await;
    }
}

async fn with_users() -> EtcdCluster {
    let cluster = one();
    let mut admin = admin(&cluster).await;
    admin.user_add("root", "r", None).await.unwrap();
    admin.user_grant_role("root", "root").await.unwrap();
    admin.auth_enable().await.unwrap();
    cluster
}

fn proxies(cluster: &EtcdCluster, count: usize) -> Vec<Proxy> {
    (0..count).map(|_| Proxy::start_etcd(cluster.member(0).addr()).unwrap()).collect()
}

async fn connect(proxies: &[Proxy]) -> Result<Etcd> {
    let options = patient().with_client(root()).with_request_limit(SHORT_TIMEOUT);
    Etcd::connect_with(proxies.iter().map(url), options).await
}

fn root() -> ConnectOptions {
    ConnectOptions::new().with_user("root", "r")
}

fn login() -> Request {
    Request::command("Authenticate")
}
