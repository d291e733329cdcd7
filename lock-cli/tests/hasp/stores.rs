//! Every form of a store's URL, on real servers, with real processes.

use std::fs;
use std::io::{BufRead, BufReader};
use std::mem;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use lock_testkit::fault::{Direction, Message, Proxy, WrongAddress};
use lock_testkit::{
    Certificates, EtcdMember, PgBouncer, PostgresServer, RedisCluster, RedisNodes, RedisSentinel, RedisServer,
    TempFolder,
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

use crate::program::{HASP, Running, program};
use crate::servers::{ZOOKEEPER, migrate, quick_etcd, start_postgres, with_tables};

const USAGE: i32 = 64;
const UNAVAILABLE: i32 = 69;

const PASSWORD: &str = "hunter2/#%,@:";
const ENCODED: &str = "hunter2%2F%23%25%2C%40%3A";

#[test]
fn a_single_redis_is_reached_over_tcp_a_socket_and_tls() {
    let certificates = Certificates::new().unwrap();
    let server = RedisServer::builder().tls(certificates.server(), certificates.key()).start().unwrap();
    let (_directory, ca) = file(certificates.authority());
    let monitor = server.monitor().unwrap();
    let url = server.url();
    for (store, key) in [
        (url.clone(), "hasp:orders/42"),
        (url.replace("redis:", "valkey:") + "/2?strategy=redis-token&prefix=jobs:", "jobs:orders/42"),
        (url.clone() + "?strategy=fair&prefix=jobs:", "hasp-queue:{jobs:orders/42}"),
        (url + "?strategy=reentrant", "orders/42"),
        (server.unix_url(), "hasp:orders/42"),
        (format!("unix:{}?db=3&prefix=socket:", server.unix_socket().display()), "socket:orders/42"),
        (server.tls_url().unwrap(), "hasp:orders/42"),
    ] {
        monitor.clear().unwrap();
        assert!(has_token(&succeeds(hold(&store).env("SSL_CERT_FILE", &ca))), "{store}");
        let commands = monitor.commands().unwrap();
        assert!(commands.iter().any(|command| command.arguments.iter().any(|argument| argument == key)), "{store}");
    }
    let message = fails(&mut hold(&server.tls_url().unwrap()), UNAVAILABLE);
    assert!(message.contains("in SSL_CERT_FILE"), "{message}");
}

#[test]
fn the_retention_limits_how_long_redis_remembers_a_name() {
    let nodes = RedisNodes::start(3).unwrap();
    let (url, redlock) = (nodes[0].url(), format!("redlock:{}", nodes.urls().join(",")));
    for (store, strategy) in [(&url, "token"), (&url, "fair"), (&url, "reentrant"), (&redlock, "fenced")] {
        succeeds(&mut hold(&format!("{store}?strategy={strategy}&retention=10m")));
        let mut ttls = Vec::new();
        for node in nodes.iter() {
            let fences: Vec<String> = node.command(&["KEYS", "*fence*"]).unwrap();
            ttls.extend(fences.iter().map(|fence| node.command::<i64>(&["TTL", fence]).unwrap()));
            node.command::<()>(&["FLUSHALL"]).unwrap();
        }
        assert!(!ttls.is_empty() && ttls.iter().all(|ttl| (300..=700).contains(ttl)), "{strategy}: {ttls:?}");
    }
}

#[test]
fn a_lock_needs_the_replicas_that_the_url_asks_for() {
    let server = RedisServer::start().unwrap();
    for (query, expected) in [
        ("?min-replicas=1", "0 of 1 had the lock within 1s"),
        ("?strategy=reentrant&min-replicas=2&replica-timeout=5ms", "0 of 2 had the lock within 5ms"),
    ] {
        let message = fails(hold(&(server.url() + query)).arg("--no-wait"), UNAVAILABLE);
        assert!(message.contains(expected) && message.contains("lower ?min-replicas"), "{message}");
    }
}

#[test]
fn a_redis_cluster_is_reached_with_and_without_tls() {
    let cluster = RedisCluster::start().unwrap();
    cluster.set_automatic_failover(false).unwrap();
    assert!(has_token(&succeeds(&mut hold(&format!("redis-cluster://{}", hosts(&cluster.urls()))))));

    let certificates = Certificates::new().unwrap();
    let chain = certificates.server().to_owned() + certificates.authority();
    let cluster = RedisCluster::builder().password(PASSWORD).tls(&chain, certificates.key()).start().unwrap();
    cluster.set_automatic_failover(false).unwrap();
    let (_directory, ca) = file(certificates.authority());
    let store = format!("rediss-cluster://:{ENCODED}@{}", hosts(&cluster.urls()));
    assert!(has_token(&succeeds(hold(&store).env("SSL_CERT_FILE", ca))));
}

#[test]
fn the_master_under_sentinels_is_reached_with_both_passwords() {
    let sentinels = RedisSentinel::builder().password(PASSWORD).sentinel_password("hunter2").start().unwrap();
    sentinels.set_automatic_failover(false).unwrap();
    let store = format!("redis-sentinel://:{ENCODED}@{}/{}", hosts(&sentinels.urls()), RedisSentinel::NAME);
    assert!(has_token(&succeeds(&mut hold(&format!("{store}?sentinel-password=hunter2")))));
    fails(hold(&format!("{store}-2?sentinel-password=hunter2")).args(["--connect-limit", "1s"]), UNAVAILABLE);
    fails(&mut hold(&store), UNAVAILABLE);
}

#[test]
fn five_nodes_of_a_redlock_are_fenced_unless_the_url_says_plain() {
    let nodes = RedisNodes::start(5).unwrap();
    nodes[3].kill().unwrap();
    let store = format!("redlock:{}", nodes.urls().join(","));
    assert!(has_token(&succeeds(&mut hold(&store))));
    assert!(!has_token(&succeeds(&mut hold(&format!("{store}?strategy=plain&prefix=jobs:")))));

    nodes[0].kill().unwrap();
    nodes[1].kill().unwrap();
    let messages = String::from_utf8(run(hold(&store).args(["--connect-limit", "3s"])).stderr).unwrap();
    assert_eq!(messages.matches("a Redlock node is down").count(), 3, "each node is reported once: {messages}");
}

#[test]
fn etcd_is_reached_with_a_password_and_tls() {
    let certificates = Certificates::new().unwrap();
    let cluster =
        quick_etcd().members(3).default_timing().tls(certificates.server(), certificates.key()).start().unwrap();
    let (_directory, ca) = file(certificates.authority());
    let hosts_of = |url: fn(&EtcdMember) -> String| hosts(&cluster.members().iter().map(url).collect::<Vec<_>>());
    let (plain, tls) = (hosts_of(EtcdMember::url), hosts_of(|member| member.tls_url().unwrap()));
    assert!(has_token(&succeeds(&mut hold(&format!("etcd://{plain}?prefix=")))));

    cluster.call("/v3/auth/user/add", &json!({ "name": "root", "password": PASSWORD })).unwrap();
    cluster.call("/v3/auth/user/grant", &json!({ "user": "root", "role": "root" })).unwrap();
    cluster.call("/v3/auth/enable", &json!({})).unwrap();
    for query in ["", "?sslrootcert=system"] {
        let store = format!("etcds://root:{ENCODED}@{tls}{query}");
        assert!(has_token(&succeeds(hold(&store).env("SSL_CERT_FILE", &ca))));
    }
    let message = fails(hold(&format!("etcd://root@{plain}")).env("HASP_PASSWORD", "hunter2"), UNAVAILABLE);
    assert!(message.contains("password"), "{message}");
}

#[test]
fn zookeeper_is_reached_with_a_chroot() {
    let ensemble = &*ZOOKEEPER;
    let store = format!("zookeeper://{}", ensemble.hosts());
    let message = fails(&mut hold(&format!("{store}/team")), UNAVAILABLE);
    assert!(message.contains("create it"), "{message}");
    // Acquiring a lock creates the prefix.
    assert!(has_token(&succeeds(&mut hold(&format!("{store}?prefix=/team")))));
    assert!(has_token(&succeeds(&mut hold(&format!("{store}/team?naming=kazoo")))));
}

#[test]
fn postgres_is_reached_with_a_password_tls_and_a_socket() {
    let certificates = Certificates::new().unwrap();
    let builder = PostgresServer::builder().password(PASSWORD).tls(certificates.server(), certificates.key());
    let server = with_tables(builder);
    let (_directory, ca) = file(certificates.authority());
    let (_other_directory, password) = file(&format!("{PASSWORD}\n"));
    let without = format!("postgresql://hasp@{}/hasp", server.addr());
    succeeds(&mut hold(&server.url()));
    succeeds(hold(&without).env("HASP_PASSWORD", PASSWORD));
    succeeds(hold(&without).arg("--password-file").arg(password));
    let message = fails(hold(&without).env("HASP_PASSWORD", "hunter2"), UNAVAILABLE);
    assert!(message.contains("password"), "{message}");

    let tls = server.url() + "?sslmode=verify-full";
    succeeds(hold(&tls).env("SSL_CERT_FILE", ca));
    fails(&mut hold(&tls), UNAVAILABLE);
    let socket = server.unix_socket();
    let directory = utf8_percent_encode(socket.parent().unwrap().to_str().unwrap(), NON_ALPHANUMERIC);
    succeeds(&mut hold(&format!("postgres://hasp@{directory}:{}/hasp", server.port())));
}

#[test]
fn each_missing_permission_in_postgres_is_named() {
    let server = start_postgres();
    let store = server.url_as("app") + "?prefix=jobs&schema=locks";
    server.query("CREATE ROLE app LOGIN").unwrap();
    let message = fails(hasp().args(["migrate", "--store", &store]), UNAVAILABLE);
    assert!(message.contains("create this schema"), "{message}");
    server.query("CREATE SCHEMA locks").unwrap();
    let message = fails(&mut hold(&store), UNAVAILABLE);
    assert!(message.contains("permission denied for schema locks"), "{message}");
    server.query("GRANT USAGE ON SCHEMA locks TO app").unwrap();
    let message = fails(hasp().args(["migrate", "--store", &store]), UNAVAILABLE);
    assert!(message.contains("with CREATE on their schema"), "{message}");
    migrate(&(server.url() + "?prefix=jobs&schema=locks"));
    let message = fails(&mut hold(&store), UNAVAILABLE);
    assert!(message.contains("permission denied for table jobs_lease"), "{message}");
    server.query("GRANT SELECT, INSERT, UPDATE, DELETE ON locks.jobs_lease, locks.jobs_waiter TO app").unwrap();
    assert!(has_token(&succeeds(&mut hold(&store))));

    let pooler = PgBouncer::builder(&server).default_settings().start().unwrap();
    let message = fails(&mut hold(&pooler.url()), USAGE);
    assert!(message.contains("use ?pooler=true"), "{message}");
    assert!(has_token(&succeeds(&mut hold(&(pooler.url() + "?pooler=true")))));
}

#[test]
fn the_password_comes_from_the_url_a_file_or_the_environment() {
    let server = RedisServer::builder().password(PASSWORD).start().unwrap();
    let (_directory, path) = file(&format!("{PASSWORD}\n"));
    let store = format!("redis://{}", server.addr());
    let complete = format!("redis://:{ENCODED}@{}", server.addr());
    succeeds(hold(&store).arg("--password-file").arg(&path));
    succeeds(hold(&store).env("HASP_PASSWORD_FILE", &path).env("HASP_PASSWORD", "not used"));
    succeeds(hold(&store).env("HASP_PASSWORD", PASSWORD));
    succeeds(hold(&complete).env("HASP_PASSWORD", "not used"));
    succeeds(hasp().args(["hold", "orders/42"]).env("HASP_STORE", &complete));
    succeeds(hold(&complete).env("HASP_STORE", "redis://not-used"));

    let message = fails(hold(&store).env("HASP_PASSWORD", "hunter2"), UNAVAILABLE);
    assert!(message.contains("password"), "{message}");
    let message = fails(hold(&store).env("HASP_KEY", "outer"), UNAVAILABLE);
    assert!(message.contains("give this `hasp` one with --password-file"), "{message}");
    let message = fails(hold(&store).arg("--password-file").arg(path.with_extension("gone")), USAGE);
    assert!(message.contains("No such file") && message.contains("correct --password-file"), "{message}");
}

#[test]
fn the_arguments_of_a_running_hasp_never_contain_the_password() {
    let server = RedisServer::builder().password(PASSWORD).start().unwrap();
    let mut process = hold(&format!("redis://:{ENCODED}@{}", server.addr())).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let arguments = fs::read_to_string(format!("/proc/{}/cmdline", process.id())).unwrap();
    drop(process.stdin.take());
    assert!(has_token(&line), "{line}");
    assert_eq!(arguments.split('\0').collect::<Vec<_>>(), [HASP, "hold", "orders/42", ""]);
    assert!(process.wait().unwrap().success());
}

#[test]
fn a_store_that_cannot_be_reached_is_tried_until_the_connect_timeout() {
    let address = WrongAddress::closed().unwrap();
    thread::scope(|scope| {
        for store in ["redis://", "redis-cluster://", "redlock:redis://", "etcd://", "zookeeper://", "postgres://"] {
            let address = &address;
            scope.spawn(move || {
                let since = Instant::now();
                let mut command = hold(&format!("{store}{address}"));
                let ended = Running::start(
                    command.env_remove("HASP_CONNECT_LIMIT").env_remove("HASP_REQUEST_LIMIT").arg("--quiet"),
                )
                .end();
                assert_eq!((ended.code, ended.messages.lines().count()), (UNAVAILABLE, 1), "{ended:?}");
                assert!(ended.output.is_empty() && ended.messages.contains(&address.to_string()), "{ended:?}");
                let took = since.elapsed();
                assert!(took >= Duration::from_secs(4), "{store}: {took:?}");
            });
        }
    });
}

#[test]
fn a_store_that_restarts_is_waited_for() {
    let server = RedisServer::start().unwrap();
    server.kill().unwrap();
    let mut process = hold(&server.url()).args(["--verbose", "--connect-limit", "1m"]).spawn().unwrap();
    let mut messages = BufReader::new(process.stderr.take().unwrap()).lines();
    let tried_again = messages.any(|line| line.unwrap().contains("trying again"));
    server.restart().unwrap();
    let mut line = String::new();
    BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert!(tried_again && has_token(&line));
    assert!(process.wait().unwrap().success());
}

/// Requests that are sent without waiting for a reply in between share a round trip.
#[test]
fn a_command_runs_after_three_round_trips_to_redis() {
    let server = RedisServer::start().unwrap();
    let proxy = Proxy::start(server.addr()).unwrap();
    // With this delay, requests that are sent together arrive before the first reply.
    proxy.set_delay(Direction::ToServer, Duration::from_millis(200));
    let trips = Arc::new(Mutex::new(Vec::<Vec<String>>::new()));
    let (seen, mut is_answered) = (Arc::clone(&trips), true);
    proxy.on_message(move |message| match message {
        Message::Request(arguments) => {
            let mut trips = seen.lock().unwrap();
            if mem::take(&mut is_answered) {
                trips.push(Vec::new());
            }
            trips.last_mut().unwrap().push(String::from_utf8_lossy(&arguments[0]).into_owned());
        }
        Message::Reply { .. } => is_answered = true,
        Message::Push(_) | Message::Fault(_) => {}
    });
    let mut command = hasp();
    command.args(["run", "--store", &server.url_at(proxy.addr()), "orders/42", "--", "sh", "-c", "echo runs; read _"]);
    let mut process = command.spawn().unwrap();
    let mut line = String::new();
    BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let until_it_runs = trips.lock().unwrap().clone();
    assert_eq!((&*line, until_it_runs.len()), ("runs\n", 3), "{until_it_runs:?}");
    process.wait().unwrap();
    let trips = trips.lock().unwrap();
    assert_eq!(trips.len(), 4, "the release takes one more: {trips:?}");
}

#[test]
fn a_url_that_cannot_be_used_is_explained_in_one_sentence() {
    let message = fails(hasp().args(["hold", "orders/42"]), USAGE);
    assert!(message.contains("--store redis://127.0.0.1"), "{message}");
    for (store, expected) in [
        ("http://:hunter2@localhost", "write redis://HOST"),
        ("redis://a,b", "write redis-cluster://"),
        ("redis://a?strategy=x", "one of: token, reentrant, fair"),
        ("redis://a?strategy=reentrant&prefix=x", "has no prefix"),
        ("redis://a/1?db=3", "another in `db`"),
        ("redis://a?sslcert=a.crt", "begin it with rediss://"),
        ("redis://a/nine", "Invalid database number"),
        ("redis://a?batches=no", "write false if a proxy"),
        ("redis://a?min-replicas=0", "not a number above 0"),
        ("redis://a?min-replicas=1&replica-timeout=0s", "`replica-timeout` is below 1 ms"),
        ("redis://a?replica-timeout=1s", "no effect without `min-replicas`"),
        ("redis://a?strategy=fair&min-replicas=1", "cannot wait for replicas"),
        ("redlock:redis://a?min-replicas=1", "unknown parameter `min-replicas`"),
        ("redis-cluster://a?batches=true", "has no batches"),
        ("etcd://a?cluster-id=", "not the id of a cluster"),
        ("etcd://a?cluster-id=0", "not the id of a cluster"),
        ("redis-cluster://a/1", "only the database 0"),
        ("redis-sentinel://a,b", "does not name the master"),
        ("redis-cluster://a?sentinel-password=hunter2", "unknown parameter `sentinel-password`"),
        ("redlock:a,b,c", "write redis://HOST"),
        ("redlock:redis://a,etcd://b", "each node of Redlock is a single Redis"),
        ("redlock:redis://a?strategy=plain,redis://b", "unknown parameter `strategy`"),
        ("redlock:redis://a,redis://a", "listed twice"),
        ("etcd://a/x", "write ?prefix=PATH/"),
        ("etcd://:hunter2@a", "write etcd://USER@HOST"),
        ("etcd://a?names=x", "write escaped, or raw"),
        ("zookeeper://a?naming=x", "write curator or kazoo"),
        ("zookeeper://a?strategy=x", "one of: zookeeper"),
        ("postgres://a/db?pooler=yes", "write true if PgBouncer"),
        ("postgres://a/db?passwort=hunter2", "unknown parameter `passwort`"),
        ("postgres://a/db?strategy=advisory", "one of: lease"),
        ("postgres://a/db?prefix=No", "the prefix `No` is not valid"),
        ("postgres://a/db?sslmode=x", "the URL is not valid"),
    ] {
        let message = fails(&mut hold(store), USAGE);
        assert!(message.contains(expected), "{store}: {message}");
    }
}

/// `hasp hold`, for [`run`].
fn hold(store: &str) -> Command {
    let mut command = hasp();
    command.args(["hold", "--store", store, "orders/42"]);
    command
}

fn hasp() -> Command {
    let mut command = program(HASP);
    for variable in ["HASP_STORE", "HASP_PASSWORD", "HASP_PASSWORD_FILE", "HASP_KEY"] {
        command.env_remove(variable);
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs `hasp hold` until it has the lock, or fails.
fn run(command: &mut Command) -> Output {
    let mut process = command.spawn().unwrap();
    let mut line = String::new();
    BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
    // This closes standard input, which ends `hasp hold`.
    let output = process.wait_with_output().unwrap();
    Output { stdout: line.into_bytes(), ..output }
}

/// Runs a command that acquires the lock, and returns what it prints.
fn succeeds(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = run(command);
    assert!(status.success(), "{command:?}: {status}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).unwrap()
}

/// Runs a command that fails with this code, and returns its message.
fn fails(command: &mut Command, code: i32) -> String {
    let Output { status, stdout, stderr } = run(command);
    let message = String::from_utf8(stderr).unwrap();
    assert_eq!(status.code(), Some(code), "{command:?}: {message}");
    assert!(stdout.is_empty() && !message.contains("hunter2"), "{message}");
    assert_eq!(message.lines().count(), 1, "{message}");
    message
}

/// Whether `hasp hold` has printed a fencing token, before its process id.
fn has_token(printed: &str) -> bool {
    printed.split(' ').next().is_some_and(|token| token.parse::<u64>().is_ok())
}

/// The hosts in these URLs, separated by commas.
fn hosts(urls: &[String]) -> String {
    let host = |url: &String| url.rsplit(['/', '@']).find(|part| !part.is_empty()).unwrap().to_owned();
    urls.iter().map(host).collect::<Vec<_>>().join(",")
}

/// A file with this text. The directory is removed with the first value.
fn file(text: &str) -> (TempFolder, PathBuf) {
    let directory = TempFolder::new("hasp-stores-").unwrap();
    let path = directory.path().join("file");
    fs::write(&path, text).unwrap();
    (directory, path)
}
