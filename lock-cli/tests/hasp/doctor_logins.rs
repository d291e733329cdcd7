//! `hasp doctor` on servers that need longer for a login than for an answer.

use std::net::SocketAddr;
use std::time::Duration;

use lock_testkit::RedisServer;
use lock_testkit::fault::Proxy;
use serde_json::{Value, json};

use crate::program::run;
use crate::servers::ZOOKEEPER;

/// Longer than the doctor waits for an answer.
const LOGIN: Duration = Duration::from_secs(3);

fn assert_all_checked(scheme: &str, server: SocketAddr) {
    let proxy = Proxy::start_opaque(server).unwrap();
    proxy.set_connect_delay(LOGIN);
    let outcome = run(&format!("{scheme}://{}", proxy.addr()), "doctor --json --connect-limit 20s --request-limit 2s");
    let report: Value = serde_json::from_str(&outcome.output).expect(&outcome.messages);
    assert_eq!(report["unchecked"], json!([]), "{report}");
}

#[test]
fn the_checks_of_redis_wait_for_the_connect_timeout() {
    let server = RedisServer::start().unwrap();
    assert_all_checked("redis", server.addr());
}

/// Each check of ZooKeeper has its own connection, and so its own delay.
mod full {
    use super::*;

    #[test]
    fn the_checks_of_zookeeper_wait_for_the_connect_timeout() {
        let server = &*ZOOKEEPER;
        assert_all_checked("zookeeper", server.addr(0));
    }
}
