//! `hasp doctor` on servers that need longer for a login than for an answer.

use std::net::SocketAddr;
use std::time::Duration;

use lock_testkit::{RedisServer, ZooKeeperEnsemble};
use serde_json::{Value, json};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use crate::program::run;

/// Longer than the doctor waits for an answer.
const LOGIN: Duration = Duration::from_secs(3);

/// An address at which each new connection to `server` is silent at first.
async fn slow(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                tokio::time::sleep(LOGIN).await;
                copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?).await
            });
        }
    });
    address
}

fn assert_all_checked(store: &str) {
    let outcome = run(store, "doctor --json --connect-limit 20s");
    let report: Value = serde_json::from_str(&outcome.output).expect(&outcome.messages);
    assert_eq!(report["unchecked"], json!([]), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checks_of_redis_wait_for_the_connect_limit() {
    let server = RedisServer::start().unwrap();
    assert_all_checked(&format!("redis://{}", slow(server.addr()).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checks_of_zookeeper_wait_for_the_connect_limit() {
    let server = ZooKeeperEnsemble::start(1).unwrap();
    assert_all_checked(&format!("zookeeper://{}", slow(server.addr(0)).await));
}
