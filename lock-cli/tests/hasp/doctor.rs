//! `hasp doctor`, on every kind of store.

use std::fs;
use std::process::{Command, Stdio};

use crate::program::{Outcome, Running, hasp, outcome, run};
use crate::servers::{ZOOKEEPER, migrate, quick_etcd, start_postgres, with_tables};
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::block_until;
use lock_testkit::{
    Certificates, PgBouncer, PostgresServer, RedisCluster, RedisNodes, RedisSentinel, RedisServer, TempFolder,
    ZooKeeperEnsemble,
};
use serde_json::Value;

/// The report of a store, and whether `hasp` calls it dangerous.
#[derive(Debug)]
struct Report {
    is_dangerous: bool,
    json: Value,
}

impl Report {
    fn of(store: &str) -> Self {
        Self::with_options(store, "")
    }

    fn with_options(store: &str, options: &str) -> Self {
        let Outcome { code, output, messages } = run(store, &format!("doctor --json {options}"));
        assert!(code <= 1, "{messages}");
        let json: Value = serde_json::from_str(&output).unwrap();
        assert_eq!(json["endangers_locks"], code == 1);
        assert_eq!(messages, "", "the report has everything");
        Self { is_dangerous: code == 1, json }
    }

    /// The level, the value and the advice of the only finding with this name.
    fn finding(&self, check: &str) -> (&str, &str, &str) {
        let found: Vec<_> = self.findings().filter(|finding| finding["check"] == check).collect();
        let [finding] = *found else { panic!("{check}: {found:?}") };
        let text = |name: &str| finding[name].as_str().unwrap_or_default();
        (text("level"), text("found"), text("fix"))
    }

    fn dangers(&self) -> Vec<&str> {
        let dangers = self.findings().filter(|finding| finding["level"] == "danger");
        dangers.map(|finding| finding["check"].as_str().unwrap()).collect()
    }

    fn findings(&self) -> impl Iterator<Item = &Value> {
        self.json["findings"].as_array().unwrap().iter()
    }

    fn guarantee(&self, strategy: &str) -> &str {
        self.json["guarantees"][strategy].as_str().unwrap()
    }
}

/// A Redis whose settings endanger nothing.
fn safe_redis() -> RedisServer {
    RedisServer::builder().config("appendonly", "yes").config("appendfsync", "always").start().unwrap()
}

#[test]
fn a_safe_redis_has_exit_code_0() {
    let server = safe_redis();
    let report = Report::of(&server.url());
    assert_eq!(report.dangers(), [""; 0]);
    assert_eq!(report.finding("persistence").1, "append-only file, always");
    assert!(!report.guarantee("redis-token").contains("unless Redis restarts"));
    assert_eq!(server.command::<u64>(&["EXISTS", "hasp:hasp-doctor"]).unwrap(), 0);

    let table = run(&server.url(), "doctor");
    assert_eq!((table.code, &*table.messages), (0, ""));
    assert!(table.output.starts_with(&server.url()), "{}", table.output);
    for row in ["ok  version", "ok  eviction", "  round trip", "redis-reentrant  only one client"] {
        assert!(table.output.contains(row), "{row}: {}", table.output);
    }
}

#[test]
fn each_dangerous_setting_of_redis_is_named_with_its_remedy() {
    let server = safe_redis();
    let set = |name: &str, value: &str| server.command::<()>(&["CONFIG", "SET", name, value]).unwrap();
    set("maxmemory-policy", "volatile-ttl");
    assert_eq!(Report::of(&server.url()).finding("eviction").0, "note", "without a limit nothing is evicted");
    set("maxmemory", "100mb");
    let report = Report::of(&server.url());
    assert_eq!(report.dangers(), ["eviction"]);
    assert!(report.finding("eviction").2.contains("set maxmemory-policy noeviction"));
    assert!(report.guarantee("redis-token").contains("unless it is evicted;"));
    set("maxmemory-policy", "noeviction");
    set("no-appendfsync-on-rewrite", "yes");
    assert_eq!(Report::of(&server.url()).finding("persistence").0, "note");
    set("appendfsync", "everysec");
    let report = Report::of(&server.url());
    assert_eq!((report.is_dangerous, report.finding("persistence").0), (false, "note"));
    set("appendonly", "no");
    let report = Report::of(&server.url());
    assert_eq!(report.dangers(), ["persistence"]);
    assert_eq!(report.finding("persistence").2, "set appendonly yes");
    assert!(report.guarantee("redis-reentrant").contains("unless Redis restarts;"));
}

#[test]
fn missing_permissions_are_named() {
    let server = safe_redis();
    let user = |permissions: &str| {
        let rules = format!("ACL SETUSER app reset on >hunter2 ~hasp* resetchannels +@all {permissions}");
        server.command::<()>(&rules.split(' ').collect::<Vec<_>>()).unwrap();
        Report::of(&server.url().replace("//", "//app:hunter2@"))
    };
    let report = user("-info -scan");
    assert!(!report.is_dangerous && !report.json.to_string().contains("hunter2"), "{report:?}");
    assert_eq!(report.finding("settings").0, "note");
    assert_eq!(report.finding("rights").1, "not for `status --all`");
    assert_eq!(report.finding("wake-up").1, "by polling");
    assert!(report.guarantee("redis-token").contains("unless Redis loses its data"));
    let report = user("-pexpire");
    assert_eq!(report.dangers(), ["test lock"]);
}

#[test]
fn a_server_with_tls_and_a_password_is_checked() {
    let certificates = Certificates::new().unwrap();
    let builder = RedisServer::builder().password("hunter2").tls(certificates.server(), certificates.key());
    let server = builder.start().unwrap();
    let directory = TempFolder::new("certificate").unwrap();
    let ca = directory.path().join("ca.pem");
    fs::write(&ca, certificates.authority()).unwrap();
    let report = outcome(hasp(&server.tls_url().unwrap(), "doctor").env("SSL_CERT_FILE", ca));
    assert_eq!(report.code, 1, "{}", report.messages);
    assert!(report.output.contains("DANGER  persistence") && !report.output.contains("hunter2"), "{}", report.output);
}

#[test]
fn a_replica_and_a_node_of_a_cluster_are_the_wrong_servers() {
    let (master, replica) = (safe_redis(), safe_redis());
    replica.command::<()>(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).unwrap();
    let report = Report::of(&replica.url());
    assert_eq!(report.dangers(), ["topology", "test lock"]);
    assert!(report.finding("topology").2.contains("redis-sentinel://"));
    block_until("the replica is connected", || Report::of(&master.url()).finding("replication").1 == "1 replica");
    assert!(Report::of(&master.url()).guarantee("redis-token").contains("unless a failover loses it"));
    replica.kill().unwrap();
    block_until("the replica is gone", || Report::of(&master.url()).finding("replication").1 == "none");
    assert!(Report::of(&master.url()).guarantee("redis-token").contains("unless a failover loses it"));

    let cluster = RedisCluster::start().unwrap();
    cluster.set_automatic_failover(false).unwrap();
    let report = Report::of(&cluster.urls()[0]);
    assert!(report.dangers().contains(&"topology"), "{report:?}");
    assert!(report.finding("topology").2.contains("redis-cluster://"));
}

#[test]
fn every_master_of_a_cluster_is_checked() {
    let cluster = RedisCluster::start().unwrap();
    cluster.set_automatic_failover(false).unwrap();
    let urls = cluster.urls();
    let store = format!("redis-cluster://{}", urls[0].trim_start_matches("redis://"));
    let report = Report::of(&store);
    let masters = report.finding("topology").1.to_owned();
    assert!(masters.starts_with("cluster, masters: 3"), "{masters}");
    assert_eq!(report.dangers(), ["persistence"], "one finding for all masters");
    assert!(report.findings().all(|finding| finding.get("servers").is_none()), "{report:?}");
    assert_eq!(report.finding("failover").1, "cluster-node-timeout 3600000");
    assert!(report.findings().all(|finding| finding["check"] != "slots"), "{report:?}");

    // Only the master of an open slot tells of it, and that is not the node in the URL.
    let [from, to] = [16_383, 0].map(|slot| &cluster[cluster.master_of(slot).unwrap()]);
    let id: String = to.command(&["CLUSTER", "MYID"]).unwrap();
    from.command::<()>(&["CLUSTER", "SETSLOT", "16383", "MIGRATING", &id]).unwrap();
    let report = Report::of(&format!("redis-cluster://{}", to.addr()));
    assert_eq!((report.finding("topology").0, report.finding("slots").1), ("ok", "1 open, such as slot 16383"));
}

#[test]
fn the_master_under_sentinels_is_checked() {
    let sentinels = RedisSentinel::start().unwrap();
    sentinels.set_automatic_failover(false).unwrap();
    let hosts = sentinels.urls().join(",").replace("redis://", "");
    let store = format!("redis-sentinel://{hosts}/{}", RedisSentinel::NAME);
    let report = Report::of(&store);
    assert_eq!(report.finding("topology").1, "3 of 3 sentinels answer");
    assert_eq!(report.finding("replication").0, "note");
    assert!(report.guarantee("redis-token").contains("a failover loses it"));
    assert!(report.finding("replication").2.contains("#planned-failover"));

    let last = &sentinels.sentinels()[2];
    let set = |name, value| last.command::<()>(&["SENTINEL", "SET", RedisSentinel::NAME, name, value]).unwrap();
    set("down-after-milliseconds", "7200000");
    let report = Report::with_options(&store, "--request-limit 20s");
    assert_eq!(report.finding("failover"), ("note", "down-after-milliseconds 7200000", "use --ttl 11020s"));
    last.command::<()>(&["ACL", "SETUSER", "default", "-sentinel|master"]).unwrap();
    let report = Report::of(&store);
    assert_eq!((report.finding("failover").1, &report.json["unchecked"]), ("not told", &serde_json::json!([])));
    set("quorum", "4");
    assert!(Report::of(&store).finding("topology").2.contains("quorum"));
}

#[test]
fn the_nodes_of_a_redlock_are_checked_together() {
    let nodes = RedisNodes::start(3).unwrap();
    let store = format!("redlock:{}", nodes.urls().join(","));
    nodes[1].command::<()>(&["CONFIG", "SET", "appendfsync", "always"]).unwrap();
    nodes[1].command::<()>(&["CONFIG", "SET", "appendonly", "yes"]).unwrap();
    let report = Report::of(&store);
    assert_eq!(report.finding("topology").1, "3 nodes");
    assert_eq!(report.dangers(), ["persistence"]);
    let unsafe_nodes = report.findings().find(|finding| finding["level"] == "danger").unwrap()["servers"].clone();
    let addresses = [0, 2].map(|node: usize| nodes[node].addr().to_string());
    assert_eq!(unsafe_nodes, serde_json::json!(addresses));
    assert!(report.guarantee("redlock-plain").contains("no fencing tokens"));

    nodes[2].kill().unwrap();
    let report = Report::of(&store);
    assert_eq!((report.finding("connection").0, report.finding("topology").0), ("note", "note"));
}

#[test]
fn etcd_is_checked() {
    let single = quick_etcd().start().unwrap();
    let report = Report::of(&single.urls()[0].replace("http:", "etcd:"));
    assert_eq!((report.dangers(), report.finding("topology").1), (vec![], "1 member"));
    assert_eq!(report.finding("test lock").0, "ok");

    let cluster = quick_etcd().members(3).default_timing().start().unwrap();
    let store = format!("etcd://{}", cluster.urls().join(",").replace("http://", ""));
    assert_eq!(Report::of(&store).finding("topology").1, "3 members");
    block_until("no election is running", || {
        let report = Report::of(&format!("etcd://{}", cluster.member(0).addr()));
        assert_eq!(report.finding("topology").0, "note", "the other members may be down");
        report.finding("failover").1 == "election timeout of at most 1333ms"
    });
    cluster.member((cluster.leader().unwrap() + 1) % 3).kill().unwrap();
    assert_eq!(Report::of(&store).finding("topology").1, "3 members, 2 of the 3 in the URL answer");
}

#[test]
fn zookeeper_is_checked() {
    let single = &*ZOOKEEPER;
    let report = Report::of(&format!("zookeeper://{}", single.hosts()));
    assert_eq!((report.dangers(), report.finding("topology").1), (vec![], "one server"));
    assert_eq!(report.finding("test lock").0, "ok");
}

#[test]
fn postgres_is_checked() {
    let server = with_tables(PostgresServer::builder().config("fsync", "on"));
    let report = Report::of(&server.url());
    assert_eq!((report.dangers(), report.finding("topology").1), (vec![], "primary"));
    assert_eq!((report.finding("test lock").0, report.finding("replication").1), ("ok", "none"));
    assert_eq!(report.finding("wake-up").1, "by messages");

    let absent = WrongAddress::closed().unwrap();
    let address = server.addr().to_string();
    let report = Report::of(&server.url().replace(&address, &format!("{address},{absent}")));
    assert!(report.guarantee("postgres-lease").contains("unless a failover loses it"), "{report:?}");
    server.query("SELECT pg_create_physical_replication_slot('absent')").unwrap();
    let report = Report::of(&server.url());
    assert_eq!((report.finding("replication").0, report.finding("failover").1), ("note", "not told"));

    let pooler = PgBouncer::builder(&server).default_settings().start().unwrap();
    let report = Report::of(&(pooler.url() + "?pooler=true"));
    assert_eq!((report.dangers(), report.finding("wake-up").1), (vec![], "by polling"));

    let replica = PostgresServer::builder().config("fsync", "on").replica_of(&server).start().unwrap();
    block_until("the replica has reported", || {
        !server.query("SELECT pid FROM pg_stat_replication WHERE replay_lsn IS NOT NULL").unwrap().is_empty()
    });
    let report = Report::of(&server.url());
    assert_eq!((report.finding("replication").0, report.finding("replication").1), ("note", "1 replica"));
    assert!(report.guarantee("postgres-lease").contains("unless a failover loses it"));
    assert_eq!(Report::with_options(&replica.url(), "--connect-limit 8s").dangers(), ["topology", "test lock"]);

    server.query("ALTER SYSTEM SET synchronous_standby_names = '*'").unwrap();
    server.query("SELECT pg_reload_conf()").unwrap();
    block_until("the setting is read", || {
        Report::of(&server.url()).finding("replication").2.contains("synchronous_mode_strict")
    });
    assert_eq!(Report::of(&server.url()).finding("silent replica").1, "1 needed, 1 connected");

    // As the testkit starts it.
    let careless = start_postgres();
    let report = Report::of(&careless.url());
    assert_eq!((report.dangers(), report.finding("persistence").2), (vec!["persistence"], "set fsync on"));
}

#[test]
fn a_stream_of_postgres_that_cannot_be_promoted_is_no_replica() {
    let server = with_tables(PostgresServer::builder().config("wal_level", "logical"));
    server.query("CREATE ROLE app LOGIN; CREATE SCHEMA AUTHORIZATION app").unwrap();
    // The primary lists each connection for replication, whatever it goes on to read.
    let stream = |parameters: &str| {
        let mut psql = Command::new("psql");
        psql.args(["-X", &format!("{}?{parameters}", server.url())]).stdin(Stdio::piped());
        Running::start(&mut psql)
    };
    let _streams = ["replication=database", "replication=true&application_name=pg_receivewal"].map(stream);
    block_until("both are listed", || server.query("SELECT pid FROM pg_stat_replication").unwrap().len() == 2);
    // The second user does not see the state of a stream.
    let stores = [server.url(), server.url_as("app") + "?schema=app"];
    for store in &stores {
        migrate(store);
        assert_eq!(Report::of(store).finding("replication"), ("ok", "none", ""));
    }

    let _replica = PostgresServer::builder().replica_of(&server).start().unwrap();
    server.query("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'").unwrap();
    server.query("SELECT pg_reload_conf()").unwrap();
    let confirms = "SELECT pid FROM pg_stat_replication WHERE sync_state = 'quorum' AND replay_lsn IS NOT NULL";
    block_until("the replica confirms commits", || !server.query(confirms).unwrap().is_empty());
    for store in &stores {
        let report = Report::of(store);
        assert_eq!(report.finding("silent replica").1, "1 needed, 1 connected");
        assert!(report.finding("replication").2.contains("list only replicas"), "{report:?}");
    }
}

#[test]
fn a_warning_about_the_url_of_postgres_is_printed_once() {
    let server = start_postgres();
    let Outcome { messages, .. } = run(&(server.url() + "?sslmode=prefer&sslrootcert=system"), "doctor");
    assert_eq!(messages.matches("`sslrootcert` has no effect").count(), 1, "{messages}");
}

#[test]
fn a_second_set_of_tables_in_postgres_must_be_chosen_and_is_named() {
    let server = PostgresServer::start().unwrap();
    for role in ["web", "worker"] {
        server.query(&format!("CREATE ROLE {role} LOGIN; CREATE SCHEMA AUTHORIZATION {role}")).unwrap();
    }
    for store in [server.url_as("web"), server.url_as("worker") + "?prefix=jobs"] {
        migrate(&store);
        assert!(Report::of(&store).findings().all(|finding| finding["check"] != "tables"));
    }
    let Outcome { code, messages, .. } = run(&server.url_as("worker"), "migrate");
    assert!(code == 69 && messages.contains("another schema (web)") && messages.contains("?schema="), "{messages}");

    for store in [server.url_as("worker") + "?schema=worker", server.url_as("worker")] {
        migrate(&store);
        let report = Report::of(&store);
        let (level, found, _) = report.finding("tables");
        assert_eq!((level, found), ("note", "web.hasp_lease, worker.hasp_lease"));
        assert_eq!(report.finding("test lock").0, "ok");
    }
}

#[test]
fn a_store_that_cannot_be_reached_has_exit_code_69() {
    let closed = WrongAddress::closed().unwrap().addr();
    let server = RedisServer::builder().password("hunter2").start().unwrap();
    let wrong_password = server.url().replace("hunter2", "hunter3");
    for store in [
        format!("redis://{closed}"),
        format!("redis-cluster://{closed}"),
        format!("redlock:redis://{closed}"),
        format!("etcd://{closed}"),
        format!("zookeeper://{closed}"),
        format!("postgres://{closed}"),
        wrong_password,
    ] {
        let refused = run(&store, "doctor --connect-limit 500ms");
        assert_eq!((refused.code, &*refused.output), (69, ""), "{store}: {}", refused.messages);
        assert!(!refused.messages.contains("hunter3"), "{}", refused.messages);
    }
}

mod full {
    use super::*;

    #[test]
    fn the_roles_in_an_ensemble_of_zookeeper_are_counted() {
        let ensemble = ZooKeeperEnsemble::start(3).unwrap();
        let report = Report::of(&format!("zookeeper://{}", ensemble.hosts()));
        assert_eq!(report.finding("topology").1, "follower: 2, leader: 1");
        let (_, found, fix) = report.finding("failover");
        assert!(found.starts_with("tickTime * syncLimit") && fix.contains("needs maxSessionTimeout="), "{report:?}");
        assert_eq!(Report::of(&format!("zookeeper://{}", ensemble.addr(0))).finding("topology").0, "note");
    }
}
