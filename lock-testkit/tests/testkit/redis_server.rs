//! Tests of the private Redis server, with the real program.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use lock_testkit::RedisServer;
use lock_testkit::support::block_until;

fn is_alive(pid: u32) -> bool {
    // A zombie has no command line.
    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty())
}

fn client(server: &RedisServer) -> redis::Connection {
    redis::Client::open(server.url()).unwrap().get_connection().unwrap()
}

#[test]
fn a_server_answers_on_its_port_and_its_socket() {
    let server = RedisServer::builder().config("maxmemory-policy", "noeviction").password("a:b@c/%").start().unwrap();
    for url in [server.url(), server.unix_url()] {
        let mut connection = redis::Client::open(url).unwrap().get_connection().unwrap();
        let policy: Vec<String> =
            redis::cmd("CONFIG").arg("GET").arg("maxmemory-policy").query(&mut connection).unwrap();
        assert_eq!(policy, ["maxmemory-policy", "noeviction"]);
    }
    let error =
        redis::Client::open(format!("redis://:wrong@{}", server.addr())).unwrap().get_connection().err().unwrap();
    assert_eq!(error.kind(), redis::ErrorKind::AuthenticationFailed, "{error}");
    assert!(!format!("{server:?}").contains("a:b@c"));
}

#[tokio::test]
async fn a_server_can_be_used_from_async_code() {
    let server = RedisServer::start().unwrap();
    let client = redis::Client::open(server.url()).unwrap();
    let mut connection = client.get_multiplexed_async_connection().await.unwrap();
    let pong: String = redis::cmd("PING").query_async(&mut connection).await.unwrap();
    assert_eq!(pong, "PONG");
}

#[test]
fn many_servers_start_at_once_and_are_independent() {
    let servers: Vec<_> = thread::scope(|scope| {
        let starts: Vec<_> = (0..8).map(|_| scope.spawn(|| RedisServer::start().unwrap())).collect();
        starts.into_iter().map(|start| start.join().unwrap()).collect()
    });
    for (number, server) in servers.iter().enumerate() {
        server.command::<()>(&["SET", "number", &number.to_string()]).unwrap();
    }
    for (number, server) in servers.iter().enumerate() {
        assert_eq!(redis::cmd("GET").arg("number").query::<usize>(&mut client(server)).unwrap(), number);
    }
}

#[test]
fn a_dropped_server_leaves_no_process_no_zombie_and_no_directory() {
    let server = RedisServer::start().unwrap();
    let (pid, directory) = (server.pid(), server.unix_socket().parent().unwrap().to_owned());
    assert!(is_alive(pid) && directory.exists());
    drop(server);
    assert!(!Path::new(&format!("/proc/{pid}")).exists());
    assert!(!directory.exists());
}

/// The test runs itself a second time as the owner, and kills that process.
#[test]
fn a_server_ends_when_its_owner_is_killed() {
    const OWNER: &str = "LOCK_TESTKIT_OWNER";
    if std::env::var_os(OWNER).is_some() {
        let server = thread::spawn(|| RedisServer::start().unwrap()).join().unwrap();
        println!("\nserver {}", server.pid());
        thread::sleep(Duration::from_secs(60));
        return;
    }
    let mut owner = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "redis_server::a_server_ends_when_its_owner_is_killed", "--nocapture"])
        .env(OWNER, "1")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let pid: u32 = BufReader::new(owner.stdout.take().unwrap())
        .lines()
        .find_map(|line| line.unwrap().strip_prefix("server ").map(|pid| pid.parse().unwrap()))
        .unwrap();
    // The thread that started the server has ended long ago. This must not end the server.
    assert!(is_alive(pid));
    owner.kill().unwrap();
    owner.wait().unwrap();
    block_until("the server has ended with its owner", || !is_alive(pid));
}

#[test]
fn a_restarted_server_is_empty_and_has_the_same_port() {
    let server = RedisServer::start().unwrap();
    redis::cmd("SET").arg("a").arg(1).exec(&mut client(&server)).unwrap();
    let (pid, addr) = (server.pid(), server.addr());
    server.kill().unwrap();
    assert!(redis::Client::open(server.url()).unwrap().get_connection().is_err());
    server.restart().unwrap();
    assert!(server.pid() != pid && server.addr() == addr);
    assert_eq!(redis::cmd("DBSIZE").query::<u64>(&mut client(&server)).unwrap(), 0);
}

#[test]
fn a_restart_with_an_append_only_file_keeps_the_data() {
    let server = RedisServer::builder().config("appendonly", "yes").start().unwrap();
    redis::cmd("SET").arg("a").arg(7).exec(&mut client(&server)).unwrap();
    server.restart().unwrap();
    assert_eq!(redis::cmd("GET").arg("a").query::<u64>(&mut client(&server)).unwrap(), 7);
}

#[test]
fn a_stopped_server_does_not_answer_until_it_continues() {
    let server = RedisServer::start().unwrap();
    let mut connection = std::net::TcpStream::connect(server.addr()).unwrap();
    connection.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    server.stop().unwrap();
    connection.write_all(b"PING\r\n").unwrap();
    // `read_exact` continues after a signal; a read of the redis client would fail.
    let error = connection.read_exact(&mut [0]).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock, "{error}");
    server.cont().unwrap();
    assert_eq!(server.command::<String>(&["PING"]).unwrap(), "PONG");
    server.stop().unwrap();
    server.restart().unwrap();
    assert_eq!(server.command::<String>(&["PING"]).unwrap(), "PONG");
}

#[test]
fn every_thread_is_stopped_when_stop_returns() {
    let server = RedisServer::start().unwrap();
    for _ in 0..100 {
        server.stop().unwrap();
        for task in fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap() {
            let stat = fs::read_to_string(task.unwrap().path().join("stat")).unwrap();
            assert!(stat.rsplit_once(") ").unwrap().1.starts_with('T'), "{stat}");
        }
        server.cont().unwrap();
    }
}

#[test]
fn commands_of_the_testkit_are_not_counted() {
    let server = RedisServer::start().unwrap();
    let mut connection = client(&server);
    redis::cmd("PING").exec(&mut connection).unwrap();
    let before = server.commands_processed().unwrap();
    for _ in 0..10 {
        server.command::<()>(&["SET", "a", "1"]).unwrap();
        assert_eq!(server.commands_processed().unwrap(), before);
    }
    redis::cmd("GET").arg("a").exec(&mut connection).unwrap();
    redis::cmd("DEL").arg("a").exec(&mut connection).unwrap();
    assert_eq!(server.commands_processed().unwrap(), before + 2);
}

#[test]
fn a_monitor_records_commands_in_order_without_those_of_the_testkit() {
    let server = RedisServer::start().unwrap();
    let mut connection = client(&server);
    let monitor = server.monitor().unwrap();
    assert_eq!(monitor.commands().unwrap(), []);

    redis::cmd("set").arg("a b").arg(b"\0\"\\\n\xff").exec(&mut connection).unwrap();
    redis::cmd("EVAL").arg("return redis.call('DEL', KEYS[1])").arg(1).arg("a b").exec(&mut connection).unwrap();
    server.command::<()>(&["GET", "a b"]).unwrap();
    let seen = monitor.commands().unwrap();
    let names: Vec<_> = seen.iter().map(|one| (one.name(), one.is_from_script())).collect();
    assert_eq!(names, [("SET".into(), false), ("EVAL".into(), false), ("DEL".into(), true)]);
    assert_eq!(seen[0].arguments, ["set", "a b", "\0\"\\\n\u{fffd}"]);

    monitor.clear().unwrap();
    assert_eq!(monitor.commands().unwrap(), []);
    server.restart().unwrap();
    let error = monitor.commands().unwrap_err();
    assert!(error.to_string().contains("start another monitor"), "{error}");
}

#[test]
fn the_testkit_has_access_even_if_the_default_user_is_off() {
    let server = RedisServer::builder().config("user", "default off").start().unwrap();
    let refused =
        redis::Client::open(server.url()).unwrap().get_connection().and_then(|mut it| redis::cmd("PING").exec(&mut it));
    assert!(refused.unwrap_err().to_string().contains("NOAUTH"));
    server.command::<()>(&["CLIENT", "KILL", "TYPE", "normal"]).unwrap();
    assert_eq!(server.command::<String>(&["PING"]).unwrap(), "PONG");
}

#[test]
fn an_invalid_configuration_is_an_error_with_the_servers_log() {
    let error = RedisServer::builder().config("no-such-option", "1").start().unwrap_err();
    assert!(error.to_string().contains("no-such-option"), "{error}");
}

#[test]
fn the_environment_of_a_server_is_kept_after_a_restart() {
    // Redis overwrites its environment in /proc. But ld.so(8) reports that it cannot preload this library.
    let server = RedisServer::builder().env("LD_PRELOAD", "/nowhere/green.so").start().unwrap();
    let warnings = || server.log().unwrap().matches("'/nowhere/green.so' from LD_PRELOAD cannot be preloaded").count();
    let at_first = warnings();
    assert!(at_first > 0);
    server.restart().unwrap();
    assert_eq!(warnings(), 2 * at_first);
}
