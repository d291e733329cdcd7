//! `--request-limit`, with stores that answer late.

use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use lock_testkit::RedisServer;
use lock_testkit::fault::{Direction, Proxy};

use crate::program::{Running, hasp};
use crate::servers::{ZOOKEEPER, quick_etcd, start_postgres};

/// Longer than any default.
const DELAY: Duration = Duration::from_millis(2_500);

fn with_default_timeout(store: &str, arguments: &str) -> Command {
    let mut command = hasp(store, arguments);
    command.env_remove("HASP_REQUEST_LIMIT");
    command
}

#[test]
fn each_store_may_answer_as_late_as_the_timeout_allows() {
    let (redis, postgres) = (RedisServer::start().unwrap(), start_postgres());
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
fn a_request_without_an_answer_names_the_timeout_and_its_option() {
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

#[test]
fn the_default_timeout_grows_for_a_slow_store_and_the_same_timeout_is_kept_if_it_is_set() {
    let server = RedisServer::start().unwrap();
    let proxy = Proxy::start_opaque(server.addr()).unwrap();
    proxy.set_delay(Direction::ToClient, Duration::from_millis(1_500));
    let start =
        |flags| Running::start(&mut with_default_timeout(&server.url_at(proxy.addr()), &format!("status k {flags}")));
    let [grown, kept] = ["--connect-limit 1m", "--connect-limit 2s --request-limit 1s"].map(start).map(Running::end);
    assert!(grown.output.contains("free"), "{grown:?}");
    assert_eq!(kept.code, 69, "{kept:?}");
}

mod full {
    use lock_testkit::ZooKeeperEnsemble;

    use super::*;

    #[test]
    fn a_holder_and_its_standby_outlast_a_slow_store_with_the_default_options() {
        let (redis, postgres) = (RedisServer::start().unwrap(), start_postgres());
        let etcd = quick_etcd().start().unwrap();
        let zookeeper = ZooKeeperEnsemble::builder(1).tick(Duration::from_secs(2)).start().unwrap();
        thread::scope(|scope| {
            for (store, server) in [
                ("redis://HOST", redis.addr()),
                ("redlock:redis://HOST/1", redis.addr()),
                ("etcd://HOST", etcd.member(0).addr()),
                ("zookeeper://HOST", zookeeper.addr(0)),
                ("postgres://hasp@HOST/hasp", postgres.addr()),
            ] {
                scope.spawn(move || {
                    let proxy = Proxy::start_opaque(server).unwrap();
                    let store = store.replace("HOST", &proxy.addr().to_string());
                    let mut holder =
                        Running::start(with_default_timeout(&store, "run k -- sh -c").arg("echo runs; sleep 45"));
                    assert_eq!(holder.line(), "runs", "{store}: {}", holder.messages());
                    let standby = Running::start(&mut with_default_timeout(&store, "run k -- sleep 15"));
                    standby.wait_for_message("waiting for `k`");
                    proxy.set_delay(Direction::ToClient, DELAY);
                    for ended in [holder.end(), standby.end()] {
                        assert_eq!(ended.code, 0, "{store}: {ended:?}");
                    }
                });
            }
        });
    }
}
