//! Runs commands with servers that hold the data of other programs.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Stdio;
use std::thread;

use etcd_client::{GetOptions, PutOptions};
use lock_testkit::support::block_until;
use lock_testkit::tier::quick_or_full;
use lock_testkit::{EtcdCluster, RedisServer, ZooKeeperEnsemble};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redis::cmd;
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;
use zookeeper_client::{Acls, CreateMode};

use crate::program::{finish, program};

/// The data of a store: the content of each key, by the key's name.
type Dump = BTreeMap<String, String>;

/// The servers of a user, with the data of other programs.
struct Servers {
    redis: RedisServer,
    etcd: EtcdCluster,
    zookeeper: ZooKeeperEnsemble,
    runtime: Runtime,
}

const PASSWORD: &str = "hunter2";

/// A user that has the permissions that a lock needs, and only for the keys of a run. The server logs what it refuses.
const USER: [&str; 11] = [
    "ACL",
    "SETUSER",
    "app",
    "on",
    ">hunter2",
    "~*hasp-compare-*",
    // The strategies test their permissions with these keys.
    "~hasp*-probe-*",
    "%R~hasp:*connect",
    "&*hasp-*",
    "+@all",
    "-@admin",
];

impl Servers {
    fn start() -> Self {
        let redis = RedisServer::start().expect("redis-server starts");
        let etcd = EtcdCluster::start().expect("etcd starts");
        let zookeeper = ZooKeeperEnsemble::builder(1).config("maxSessionTimeout", "60000").start();
        let runtime = Runtime::new().expect("a runtime starts");
        let servers = Self { redis, etcd, zookeeper: zookeeper.expect("ZooKeeper starts"), runtime };
        servers.fill_redis();
        servers.runtime.block_on(servers.fill_others());
        servers
    }

    fn fill_redis(&self) {
        for command in [
            &["SET", "string", "1"][..],
            &["SET", "hasp:orders/42", "held", "PX", "3600000"],
            &["HSET", "hash", "a", "1"],
            &["RPUSH", "list", "a", "b"],
            &["SADD", "set", "a"],
            &["ZADD", "sorted", "1", "a"],
            &["XADD", "stream", "1-1", "a", "1"],
            &["COPY", "string", "copy", "DB", "1"],
            &["COPY", "string", "hasp-compare-", "DB", "2"],
            &USER,
        ] {
            self.redis.command::<redis::Value>(command).expect("Redis accepts the data");
        }
    }

    async fn fill_others(&self) {
        let mut etcd = etcd_client::Client::connect(self.etcd.urls(), None).await.expect("etcd answers");
        let lease = etcd.lease_grant(3_600, None).await.expect("etcd grants a lease").id();
        let held = PutOptions::new().with_lease(lease);
        etcd.put("hasp/orders%2F42/1", "held", Some(held)).await.expect("etcd accepts the data");
        etcd.put("hasp-compare", "1", None).await.expect("etcd accepts the data");
        let zookeeper = zookeeper_client::Client::connect(&self.zookeeper.hosts()).await.expect("ZooKeeper answers");
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        for path in ["/hasp", "/hasp/orders", "/app", "/app/a"] {
            zookeeper.create(path, b"1", &options).await.expect("ZooKeeper accepts the data");
        }
    }

    /// The value of `--servers`.
    fn option(&self) -> String {
        let (redis, etcd, zookeeper) = (self.redis.addr(), &self.etcd.urls()[0], self.zookeeper.hosts());
        format!("redis=redis://app:{PASSWORD}@{redis}/1,etcd={etcd},zookeeper={zookeeper}/app")
    }

    fn dump(&self) -> Dump {
        let mut dump = self.dump_redis();
        self.runtime.block_on(async {
            self.dump_etcd(&mut dump).await;
            self.dump_zookeeper(&mut dump).await;
        });
        dump
    }

    /// Checks that the stores have the same data as before, and nothing else.
    #[track_caller]
    fn assert_unchanged(&self, before: &Dump, after: &str) {
        // A client that was killed leaves a lease without a key, or the key of a test lock. These end within seconds.
        let lasting = |mut dump: Dump| {
            dump.retain(|name, _| !name.starts_with("etcd lease ") && !name.contains("hasp-probe-"));
            dump
        };
        assert_eq!(lasting(self.dump()), lasting(before.clone()), "after {after}");
        block_until("only the old data is left", || self.dump() == *before);
    }

    fn dump_redis(&self) -> Dump {
        const DATABASES: u32 = 16;

        let client = redis::Client::open(self.redis.url()).expect("the URL is valid");
        let mut connection = client.get_connection().expect("Redis answers");
        let mut dump = Dump::new();
        for database in 0..DATABASES {
            cmd("SELECT").arg(database).exec(&mut connection).expect("there are 16 databases");
            for key in cmd("KEYS").arg("*").query::<Vec<String>>(&mut connection).expect("Redis lists its keys") {
                let mut ask = |command| cmd(command).arg(&key).query::<redis::Value>(&mut connection);
                dump.insert(format!("redis {database} {key}"), format!("{:?} {:?}", ask("DUMP"), ask("PEXPIRETIME")));
            }
        }
        dump
    }

    async fn dump_etcd(&self, dump: &mut Dump) {
        let mut client = etcd_client::Client::connect(self.etcd.urls(), None).await.expect("etcd answers");
        let all = client.get("", Some(GetOptions::new().with_all_keys())).await.expect("etcd lists its keys");
        for entry in all.kvs() {
            dump.insert(format!("etcd {:?}", entry.key_str()), format!("{entry:?}"));
        }
        for lease in client.leases().await.expect("etcd lists its leases").leases() {
            dump.insert(format!("etcd lease {}", lease.id()), String::new());
        }
    }

    async fn dump_zookeeper(&self, dump: &mut Dump) {
        let client = zookeeper_client::Client::connect(&self.zookeeper.hosts()).await.expect("ZooKeeper answers");
        let mut paths = vec![String::new()];
        while let Some(parent) = paths.pop() {
            let path = if parent.is_empty() { "/" } else { &parent };
            // A run that has not ended may remove a node at any moment.
            for name in client.list_children(path).await.unwrap_or_default() {
                let path = format!("{parent}/{name}");
                let Ok((data, stat)) = client.get_data(&path).await else { continue };
                dump.insert(format!("zookeeper {path}"), format!("{data:?} {} {}", stat.czxid, stat.mzxid));
                paths.push(path);
            }
        }
    }
}

#[test]
fn the_data_of_other_programs_stays_unchanged_and_none_of_ours_is_left() {
    let (servers, folder) = (Servers::start(), tempfile::tempdir().unwrap());
    let (option, out) = (servers.option(), folder.path().to_str().unwrap());
    let before = servers.dump();

    // Any fault could need control of the server. Without a name, all are played.
    let faults = quick_or_full(&["S18", "S36", "S40"][..], &[]);
    let of_all_stores = quick_or_full(&["S01", "S43"][..], &["S01", "S07", "S36", "S43", "S53"]);
    let of_waiters = quick_or_full(&["S36", "S54killed"][..], &["S36", "S53", "S54killed"]);
    for command in [
        &[&["faults", "--strategy", "redis-reentrant"], faults].concat()[..],
        &[&["faults", "--strategy", "naive-setnx-expire,etcd,zookeeper"], of_all_stores].concat(),
        &["bench", "--tiny", "--strategy", "redis-token,etcd,zookeeper", "--workload", "uncontended,renewal,takeover"],
        &["compare", "--quick", "--tiny", "--strategy", quick_or_full("redis-token", "redis-token,etcd,zookeeper")],
        &[&["faults", "--strategy", "redis-fair"], of_waiters].concat(),
    ] {
        let (code, stdout, stderr) = finish(&mut program(&[command, &["--servers", &option, "--out", out]].concat()));
        assert_eq!(code, 0, "{stdout}\n{stderr}");
        assert!(!stdout.contains(PASSWORD) && !stderr.contains(PASSWORD), "{stdout}\n{stderr}");
        assert_eq!(
            stdout.contains("on your own servers, because this needs control"),
            command[0] != "bench",
            "{stdout}"
        );
        servers.assert_unchanged(&before, command[0]);
    }
    let refused: Vec<redis::Value> = servers.redis.command(&["ACL", "LOG"]).unwrap();
    assert!(refused.is_empty(), "a command or a key was used that no lock needs: {refused:?}");
    for file in fs::read_dir(out).unwrap() {
        let text = fs::read_to_string(file.unwrap().path()).unwrap();
        assert!(!text.contains(PASSWORD));
    }
}

#[test]
fn an_interrupted_run_removes_its_keys() {
    let (servers, folder) = (Servers::start(), tempfile::tempdir().unwrap());
    let (option, out) = (servers.option(), folder.path().to_str().unwrap());
    let before = servers.dump();
    // It holds locks in all stores, and runs until the signal comes.
    let workloads = ["renewal"; 100].join(",");
    let bench = ["bench", "--tiny", "--workload", &workloads];
    for (command, signal, expected) in
        [(&["faults"][..], Signal::SIGINT, 130), (&bench, Signal::SIGINT, 130), (&bench, Signal::SIGTERM, 143)]
    {
        let mut run = program(command)
            .args(["--strategy", "redis-token,etcd,zookeeper", "--servers", &option, "--out", out])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        block_until("the run writes keys", || servers.dump().len() > before.len() + 5);
        kill(Pid::from_raw(i32::try_from(run.id()).unwrap()), signal).unwrap();
        assert_eq!(run.wait().unwrap().code(), Some(expected), "{} {signal}", command[0]);
        servers.assert_unchanged(&before, &format!("{signal} to {}", command[0]));
    }
}

#[test]
fn a_run_that_may_not_fit_into_a_redis_is_refused_before_it_writes() {
    let builder = RedisServer::builder().config("maxmemory", "32mb").config("maxmemory-policy", "allkeys-lru");
    let (redis, folder) = (builder.start().unwrap(), tempfile::tempdir().unwrap());
    let (option, out) = (format!("redis={}", redis.url()), folder.path().to_str().unwrap());
    let run = |command: &[&str]| {
        finish(&mut program(&[command, &["--strategy", "redis-token", "--servers", &option, "--out", out]].concat()))
    };
    let assert_refused = |command: &[&str]| {
        redis.command::<()>(&["CONFIG", "RESETSTAT"]).unwrap();
        let (code, _, stderr) = run(command);
        assert!(code == 69 && stderr.contains("MiB left below its maxmemory"), "{stderr}");
        let commands: String = redis.command(&["INFO", "commandstats"]).unwrap();
        assert!(!commands.contains("cmdstat_eval") && !commands.contains("cmdstat_set"), "{commands}");
    };
    assert_eq!(run(&["faults", "C1"]).0, 0);
    assert_refused(&["bench", "--workload", "leases"]);
    redis.command::<u64>(&["SETRANGE", "of-an-application", "20000000", "x"]).unwrap();
    assert_refused(&["faults", "C1"]);
    assert_refused(&["compare", "--quick", "--tiny"]);
}

/// Answers as an old Redis does: with the text for the command, or with `+OK`.
fn old_redis() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let addr = listener.local_addr().expect("it listens");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || answer_as_old_redis(&stream));
        }
    });
    addr
}

fn answer_as_old_redis(stream: &TcpStream) -> Option<()> {
    const INFO: &str = "redis_version:5.0.14\r\n";

    let (mut reader, mut writer) = (BufReader::new(stream), stream);
    let number = |reader: &mut BufReader<&TcpStream>| {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        line.get(1..)?.trim().parse::<usize>().ok()
    };
    loop {
        let mut words = Vec::new();
        for _ in 0..number(&mut reader)? {
            let mut word = vec![0; number(&mut reader)? + 2];
            reader.read_exact(&mut word).ok()?;
            words.push(word);
        }
        let answer = match &words.first()?[..] {
            b"HELLO\r\n" => "%1\r\n$5\r\nproto\r\n:3\r\n".to_owned(),
            b"INFO\r\n" => format!("${}\r\n{INFO}\r\n", INFO.len()),
            _ => "+OK\r\n".to_owned(),
        };
        writer.write_all(answer.as_bytes()).ok()?;
    }
}

#[test]
fn servers_that_cannot_be_used_are_refused_with_a_sentence() {
    let master = RedisServer::builder().password("secret").start().unwrap();
    let replica = RedisServer::builder()
        .config("replicaof", &format!("127.0.0.1 {}", master.port()))
        .config("masterauth", "secret")
        .start()
        .unwrap();
    // It does not listen, and keeps the port from the servers of other tests.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let free = socket.local_addr().unwrap();
    for (option, code, message) in [
        (format!("redis=redis://{free}"), 69, format!("redis: cannot connect to {free} (")),
        (format!("redis=redis://:{PASSWORD}@{}", master.addr()), 69, "check user and password".to_owned()),
        (format!("redis={}", replica.url()), 69, format!("{} has the role `replica`", replica.addr())),
        (format!("redis=redis://{}", old_redis()), 69, "is Redis 5.0.14, and 6.0 or newer is needed".to_owned()),
        (format!("etcd=http://{free}"), 69, format!("etcd: cannot connect to {free} (")),
        (format!("zookeeper={free}"), 69, format!("zookeeper: cannot connect to {free} (")),
        (format!("redis=:{PASSWORD}@host"), 64, "needs a Redis URL such as redis://".to_owned()),
    ] {
        let (actual, stdout, stderr) = finish(&mut program(&["faults", "C1", "--servers", &option]));
        assert_eq!((actual, &*stdout), (code, ""), "{option}: {stderr}");
        assert!(stderr.starts_with("error: ") && stderr.lines().count() == 1, "{option}: {stderr}");
        assert!(stderr.contains(&message) && stderr.contains("; ") && !stderr.contains(PASSWORD), "{option}: {stderr}");
    }
}
