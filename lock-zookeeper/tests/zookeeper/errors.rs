//! Errors of failed connections: they name the server, the reason, and what to do.

#![allow(clippy::unwrap_used, reason = "helpers of a test may panic")]

use std::time::Duration;

use lock_core::{Effect, Error, ErrorKind};
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::soon;
use lock_testkit::{EtcdCluster, RedisServer};
use lock_zookeeper::ZooKeeper;

use crate::fixture::{millis, patient};

/// The search for the reason gets a quarter of this time, which must outlast a stall of a busy machine.
const LIMIT: Duration = millis(12_000);

/// Checks the kind and the words that the message must contain. No message may contain its prefix or its advice twice.
fn check(error: &Error, kind: ErrorKind, words: &[&str]) {
    let text = error.to_string();
    assert_eq!(error.kind(), kind, "{text}");
    for word in words {
        assert!(text.contains(word), "`{word}` is missing: {text}");
    }
    assert_eq!(text.matches("zookeeper: ").count(), 1, "{text}");
    assert_eq!(text.matches("; ").count(), 1, "one piece of advice: {text}");
    assert!(!text.contains("hunter2"), "{text}");
}

async fn failure(hosts: &str) -> Error {
    let config = patient().with_connect_limit(LIMIT);
    let error = soon(ZooKeeper::connect_with(hosts, config)).await.unwrap_err();
    assert_eq!(error.effect(), Effect::None, "{error}");
    error
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_of_connect_says_what_is_wrong_at_each_server() {
    let ends = [(); 2].map(|()| WrongAddress::closed().unwrap());
    let silent = WrongAddress::silent().unwrap();
    let redis = RedisServer::start().unwrap();
    let etcd = EtcdCluster::start().unwrap();
    let etcd = etcd.members()[0].addr();
    let http = WrongAddress::http().unwrap();
    let tls = WrongAddress::tls().unwrap();
    let refused = ends.each_ref().map(|end| format!("{end} refused the connection"));
    let table = [
        (format!("{},{}", ends[0], ends[1]), vec![refused[0].clone(), refused[1].clone()]),
        // The resolver refuses an empty label without waiting for a name server.
        ("no-host..invalid".to_owned(), vec!["no-host..invalid:2181 has a host name that cannot".to_owned()]),
        (silent.to_string(), vec![format!("{silent} did not answer within")]),
        (redis.addr().to_string(), vec![format!("{} is a Redis server and not ZooKeeper", redis.addr())]),
        (etcd.to_string(), vec![etcd.to_string()]),
        (http.to_string(), vec![format!("{http} is an HTTP server and not ZooKeeper")]),
        (tls.to_string(), vec![format!("{tls} expects TLS")]),
    ];
    let tried = table.map(|(hosts, words)| async move {
        let error = failure(&hosts).await;
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        check(&error, ErrorKind::Unavailable, &[&words[..], &["check the connect string"]].concat());
    });
    futures_util::future::join_all(tried).await;
}

#[tokio::test]
async fn a_connect_string_that_cannot_be_read_is_refused_at_once() {
    let closed = WrongAddress::closed().unwrap();
    for (hosts, message) in [
        (format!("{closed},:"), "server 2 of 2 in the connect string has no host"),
        (format!("http://{closed}"), "is a URL"),
        (format!("app:hunter2@{closed}"), "Connector::with_auth"),
        (format!("{closed}/a//b"), "the connect string is wrong"),
    ] {
        check(&failure(&hosts).await, ErrorKind::InvalidInput, &[message, "host:port,host:port/path"]);
    }
}
