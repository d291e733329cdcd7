//! `--request-limit`, with stores that answer late.

use std::process::Stdio;
use std::thread;
use std::time::Duration;

use lock_testkit::fault::{Direction, Proxy};
use lock_testkit::{PostgresServer, RedisServer};

use crate::program::{Running, hasp};
use crate::servers::{ZOOKEEPER, quick_etcd};

/// Longer than any default.
const DELAY: Duration = Duration::from_millis(2_500);

#[test]
fn each_store_may_answer_as_late_as_the_limit_allows() {
    let (redis, postgres) = (RedisServer::start().unwrap(), PostgresServer::start().unwrap());
    let etcd = quick_etcd().start().unwrap();
    thread::scope(|scope| {
        for (store, server) in [
            ("redis://HOST", redis.addr()),
            ("redlock:redis://HOST/1", redis.addr()),
            ("etcd://HOST", etcd.member(0).addr()),
            ("zookeeper://HOST?prefix=/late", ZOOKEEPER.addr(0)),
            ("postgres://hasp@HOST/hasp", postgres.addr()),
        ] {
            scope.spawn(move || {
                let proxy = Proxy::start_opaque(server).unwrap();
                let store = store.replace("HOST", &proxy.addr().to_string());
                let mut command = hasp(&store, "run k --ttl 10m --request-limit 40s -- sh -c");
                let mut running = Running::start(command.arg("echo runs; cat").stdin(Stdio::piped()));
                assert_eq!(running.line(), "runs", "{store}: {}", running.messages());
                proxy.set_delay(Direction::ToClient, DELAY);
                drop(running.take_input());
                let ended = running.end();
                assert!(ended.code == 0 && !ended.messages.contains("when its lease ends"), "{store}: {ended:?}");
            });
        }
    });
}

#[test]
fn a_request_without_an_answer_names_the_limit_and_its_option() {
    let server = RedisServer::start().unwrap();
    for (variable, expected) in [("", "within 1s"), ("1500ms", "within 1.5s")] {
        let mut command = hasp(&server.url(), "hold --ttl 10m --wait 1m");
        let mut holder = Running::start(
            command.arg(format!("k{variable}")).env("HASP_REQUEST_LIMIT", variable).stdin(Stdio::piped()),
        );
        assert_ne!(holder.line(), "", "{}", holder.messages());
        server.stop().unwrap();
        drop(holder.take_input());
        holder.wait_for_message("raise --request-limit");
        assert!(holder.messages().contains(expected), "{}", holder.messages());
        server.cont().unwrap();
    }
}
