//! `hasp doctor` on etcd and ZooKeeper: checks that cannot run, and warnings before the store is full.

use lock_testkit::fault::{Proxy, Request, WrongAddress};
use lock_testkit::support::block_until;
use serde_json::{Value, json};

use crate::program::run;
use crate::servers::{ZOOKEEPER, quick_etcd, start_zookeeper};

#[test]
fn etcd_reports_each_check_that_could_not_run() {
    let (cluster, closed) = (quick_etcd().start().unwrap(), WrongAddress::closed().unwrap());
    let member = cluster.member(0).addr();
    let partly = findings(&format!("etcd://{member},{closed}"));
    assert_unchecked(&partly, "endpoint", &format!("{closed}: Connection refused"));

    // Without a majority, a member reports its state, but cannot agree on the alarms.
    let cluster = quick_etcd().members(2).start().unwrap();
    cluster.member(1).kill().unwrap();
    let alone = findings_with(&format!("etcd://{}", cluster.member(0).addr()), "--connect-limit 8s --request-limit 2s");
    assert_unchecked(&alone, "space", &format!("{}: ", cluster.member(0).addr()));
    assert_eq!(finding(&alone, "version")["checked"], true);
}

#[test]
fn etcd_reports_a_database_that_is_nearly_full_and_its_compaction() {
    let cluster = quick_etcd().flag("quota-backend-bytes", "4000000").start().unwrap();
    let store = format!("etcd://{}", cluster.member(0).addr());
    let fresh = findings(&store);
    assert_eq!(finding(&fresh, "quota")["level"], "ok", "{fresh:?}");
    assert!(finding(&fresh, "compaction")["found"].as_str().unwrap().starts_with("none in"));
    while cluster.member(0).metric("etcd_mvcc_db_total_size_in_bytes").unwrap() < 2_900_000.0 {
        cluster.call("/v3/kv/put", &json!({ "key": "YQ==", "value": "AAAA".repeat(20_000) })).unwrap();
        // The size grows only when the server commits, and this makes it commit.
        cluster.call("/v3/maintenance/hash", &json!({})).unwrap();
    }
    cluster.call("/v3/kv/compaction", &json!({ "revision": 2 })).unwrap();
    let full = findings(&store);
    assert_eq!(finding(&full, "quota")["level"], "note", "{full:?}");
    assert_eq!(finding(&full, "compaction")["found"], "has run");
}

#[test]
fn zookeeper_reports_each_check_that_could_not_run() {
    let (server, closed) = (&*ZOOKEEPER, WrongAddress::closed().unwrap());
    let partly = findings(&format!("zookeeper://{},{closed}", server.hosts()));
    assert_unchecked(&partly, "endpoint", &format!("{closed}: Connection refused"));
    assert_eq!(finding(&partly, "nodes")["level"], "ok");

    // The server accepts the connection of the session, and no further one.
    let proxy = Proxy::start_zookeeper(server.addr(0)).unwrap();
    let session = proxy.when(Request::command("connect")).hold_reply();
    let store = format!("zookeeper://{}", proxy.addr());
    let doctor = std::thread::spawn(move || findings(&store));
    block_until("the session is created", || session.times_seen() > 0);
    proxy.refuse_connections();
    session.release();
    let blind = doctor.join().unwrap();
    assert_unchecked(&blind, "endpoint", &format!("{}: Connection refused", proxy.addr()));
    for check in ["topology", "version", "nodes", "persistence"] {
        assert_unchecked(&blind, check, "no server");
    }
}

#[test]
fn zookeeper_names_the_hosts_of_each_ensemble() {
    let (other, proxy) = (start_zookeeper(), Proxy::start_opaque(ZOOKEEPER.addr(0)).unwrap());
    let ours = [ZOOKEEPER.hosts(), proxy.addr().to_string()];
    let healthy = findings(&format!("zookeeper://{}", ours.join(",")));
    assert!(healthy.iter().all(|finding| finding["check"] != "ensemble"), "{healthy:?}");

    let found = findings(&format!("zookeeper://{},{}", ours.join(","), other.hosts()));
    for servers in [json!(ours), json!([other.hosts()])] {
        let is_named =
            |one: &Value| one["check"] == "ensemble" && one["level"] == "danger" && one["servers"] == servers;
        assert!(found.iter().any(is_named), "{found:?}");
    }
}

fn findings(store: &str) -> Vec<Value> {
    findings_with(store, "")
}

fn findings_with(store: &str, options: &str) -> Vec<Value> {
    let outcome = run(store, &format!("doctor --json {options}"));
    assert!(outcome.code <= 1, "{}", outcome.messages);
    serde_json::from_str::<Value>(&outcome.output).unwrap()["findings"].as_array().unwrap().clone()
}

fn finding<'a>(findings: &'a [Value], check: &str) -> &'a Value {
    let found = findings.iter().find(|finding| finding["check"] == check);
    found.unwrap_or_else(|| panic!("`{check}` is left out: {findings:?}"))
}

fn assert_unchecked(findings: &[Value], check: &str, why: &str) {
    let found = finding(findings, check);
    assert!(found["checked"] == false && found["meaning"].as_str().unwrap().contains(why), "{found}");
}
