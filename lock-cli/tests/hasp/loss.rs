//! `hasp run` when the lock is lost: the command is gone before the lease ends, whatever happens to the store.

use std::net::SocketAddr;
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, mem};

use crate::program::{Running, hasp, run, status};
use crate::servers::{ZOOKEEPER, quick_etcd, start_postgres, start_zookeeper};
use lock_testkit::fault::Proxy;
use lock_testkit::support::block_until;
use lock_testkit::tier::quick_or_full;
use lock_testkit::{RedisServer, TempFolder};
use nix::sys::signal::Signal;

const TTL: Duration = Duration::from_secs(6);
/// How long before the end of this lease `hasp` kills the command.
const KILL_MARGIN: Duration = Duration::from_millis(300);
/// The pause between two signs of life of the command.
const BEAT: Duration = Duration::from_millis(50);
const LOST: i32 = 76;

/// A command that ignores SIGTERM, as does a process that it has moved out of its group. Both write the time into a
/// file again and again.
struct Stubborn {
    running: Running,
    directory: TempFolder,
}

impl Stubborn {
    fn start(store: &str) -> Self {
        Self::with_options(store, "")
    }

    fn with_options(store: &str, options: &str) -> Self {
        let directory = TempFolder::new("stubborn").unwrap();
        let beat = format!("trap '' TERM; while :; do echo $EPOCHREALTIME >> $0; sleep {}; done", BEAT.as_secs_f64());
        let mut command = hasp(store, &format!("run k {options} --ttl 6s --grace 500ms -- sh -c"));
        // `timeout` starts a group. With `setsid`, Linux would also give the process its own share of a busy processor,
        // and its beats would not slow down with `hasp`.
        command.args([r#"timeout 600 bash -c "$0" outside & exec bash -c "$0" inside"#, &beat]);
        command.current_dir(directory.path()).env("LC_ALL", "C").env_remove("HASP_REQUEST_LIMIT");
        let stubborn = Self { running: Running::start(&mut command), directory };
        block_until("both processes run", || stubborn.beats().iter().all(|beats| !beats.is_empty()));
        stubborn
    }

    /// When each of the two processes was alive.
    fn beats(&self) -> [Vec<Duration>; 2] {
        ["inside", "outside"].map(|name| {
            let beats = fs::read_to_string(self.directory.path().join(name)).unwrap_or_default();
            beats.lines().map(|beat| Duration::from_secs_f64(beat.parse().unwrap())).collect()
        })
    }

    /// Waits for the end. The store did not renew the lock after `fault`, so the lease ends a ttl later at the latest.
    ///
    /// The margin before that end is counted in beats, because a stall of the machine delays them as it delays `hasp`.
    fn ends_in_time(mut self, fault: Duration) {
        block_until("hasp ends", || !self.running.is_running());
        let (beats, kill_at) = (self.beats(), fault + TTL - KILL_MARGIN);
        for beats in &beats {
            let late: Vec<_> = beats.iter().filter_map(|beat| beat.checked_sub(kill_at)).collect();
            let worked = BEAT * u32::try_from(late.len()).unwrap();
            assert!(
                worked <= KILL_MARGIN,
                "the command outlived the lease; its beats after the kill was due: {late:?}"
            );
        }
        sleep(BEAT * 3);
        assert_eq!(self.beats(), beats, "no process is left");
        let ended = self.running.end();
        assert_eq!(ended.code, LOST, "{}", ended.messages);
        assert!(ended.messages.contains("stopping the command, because the lock `k`"), "{}", ended.messages);
    }
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap()
}

#[test]
fn redis_is_frozen() {
    let server = RedisServer::start().unwrap();
    let command = Stubborn::start(&server.url());
    server.stop().unwrap();
    command.ends_in_time(now());
    server.cont().unwrap();
}

#[test]
fn a_request_timeout_beyond_the_lease_does_not_delay_the_kill() {
    let server = RedisServer::start().unwrap();
    let command = Stubborn::with_options(&server.url(), "--request-limit 8s");
    server.stop().unwrap();
    command.ends_in_time(now());
    server.cont().unwrap();
}

#[test]
fn redis_is_behind_a_black_hole() {
    let server = RedisServer::start().unwrap();
    let proxy = Proxy::start(server.addr()).unwrap();
    let command = Stubborn::start(&server.url_at(proxy.addr()));
    proxy.black_hole();
    command.ends_in_time(now());
    // The lock was not released, and ends with its lease.
    assert_eq!(run(&server.url(), "run k --wait 1m -- true").code, 0);
}

#[test]
fn redis_restarts_without_data() {
    let server = RedisServer::start().unwrap();
    let command = Stubborn::start(&server.url());
    server.restart().unwrap();
    command.ends_in_time(now());
}

#[test]
fn the_lock_is_taken_away() {
    let server = RedisServer::start().unwrap();
    let command = Stubborn::start(&server.url());
    assert_eq!(run(&server.url(), "unlock k --force --yes").code, 0);
    command.ends_in_time(now());
}

#[test]
fn an_etcd_lease_is_revoked() {
    let cluster = quick_etcd().start().unwrap();
    let command = Stubborn::start(&etcd_url(cluster.member(0).addr()));
    let leases = cluster.call("/v3/lease/leases", &serde_json::json!({})).unwrap();
    for lease in leases["leases"].as_array().unwrap() {
        cluster.call("/v3/lease/revoke", lease).unwrap();
    }
    command.ends_in_time(now());
}

#[test]
fn etcd_is_frozen() {
    let cluster = quick_etcd().start().unwrap();
    let command = Stubborn::start(&etcd_url(cluster.member(0).addr()));
    cluster.member(0).stop().unwrap();
    command.ends_in_time(now());
    cluster.member(0).cont().unwrap();
}

#[test]
fn zookeeper_is_frozen() {
    let ensemble = start_zookeeper();
    let command = Stubborn::start(&format!("zookeeper://{}", ensemble.hosts()));
    ensemble.stop(0).unwrap();
    command.ends_in_time(now());
    ensemble.cont(0).unwrap();
}

#[test]
fn zookeeper_is_behind_a_black_hole() {
    let ensemble = &*ZOOKEEPER;
    let proxy = Proxy::start_zookeeper(ensemble.addr(0)).unwrap();
    let command = Stubborn::start(&format!("zookeeper://{}?prefix=/loss", proxy.addr()));
    proxy.black_hole();
    command.ends_in_time(now());
}

#[test]
fn postgres_is_frozen() {
    let server = start_postgres();
    let command = Stubborn::start(&server.url());
    server.stop().unwrap();
    command.ends_in_time(now());
    server.cont().unwrap();
}

#[test]
fn postgres_is_behind_a_black_hole() {
    let server = start_postgres();
    let proxy = Proxy::start_postgres(server.addr()).unwrap();
    let command = Stubborn::start(&server.url_at(proxy.addr()));
    proxy.black_hole();
    command.ends_in_time(now());
}

#[test]
fn a_restart_of_postgres_keeps_the_lock() {
    let server = start_postgres();
    let mut running = Running::start(
        hasp(&server.url(), "run k --ttl 15s --grace 1s -- sh -c").arg("echo runs; cat").stdin(Stdio::piped()),
    );
    assert_eq!(running.line(), "runs");
    server.restart().unwrap();
    let remaining = || status(&server.url(), "k")["remaining_ms"].as_u64().expect("the lock is held");
    let mut last = remaining();
    block_until("the lease is renewed", || {
        sleep(Duration::from_millis(500));
        mem::replace(&mut last, remaining()) < last
    });
    drop(running.take_input());
    assert_eq!(running.end().code, 0);
}

#[test]
fn a_missing_permission_to_renew_is_named() {
    let server = RedisServer::start().unwrap();
    server.command::<String>(&["ACL", "SETUSER", "app", "on", ">p", "~*", "&*", "+@all", "-pexpire"]).unwrap();
    let url = server.url().replace("redis://", "redis://app:p@");
    let ended = run(&url, "run k --ttl 5s --grace 500ms -- sleep 1000");
    assert_eq!(ended.code, LOST);
    assert!(ended.messages.contains("NOPERM"), "{}", ended.messages);
}

#[test]
fn a_short_outage_does_not_stop_the_command() {
    let server = RedisServer::start().unwrap();
    let mut running =
        Running::start(hasp(&server.url(), "run k --ttl 9s --grace 1s -- sh -c").arg("echo runs; sleep 12"));
    assert_eq!(running.line(), "runs");
    // Shorter than the ttl less the grace and one interval between renewals.
    server.stop().unwrap();
    sleep(Duration::from_secs(4));
    server.cont().unwrap();
    assert_eq!(running.end().code, 0);
}

#[test]
fn a_lost_lock_can_be_a_warning() {
    let server = RedisServer::start().unwrap();
    let mut command = hasp(&server.url(), "run k --ttl 4s --on-lost warn -- sh -c");
    let mut running = Running::start(command.arg("echo runs; cat; echo completed").stdin(Stdio::piped()));
    assert_eq!(running.line(), "runs");
    server.command::<String>(&["FLUSHALL"]).unwrap();
    running.wait_for_message("the command keeps running without it");
    // Longer than a command that is stopped after a loss has to end.
    sleep(Duration::from_millis(1_500));
    drop(running.take_input());
    let ended = running.end();
    assert_eq!((ended.code, &*ended.output), (LOST, "completed\n"));
}

#[test]
fn a_lock_that_was_lost_unnoticed_is_reported_at_the_end() {
    let server = RedisServer::start().unwrap();
    let ended = crate::program::outcome(hasp(&server.url(), "run k --ttl 60s -- redis-cli").args([
        "-p",
        &server.port().to_string(),
        "FLUSHALL",
    ]));
    assert_eq!(ended.code, LOST, "{}", ended.messages);
}

#[test]
fn a_leader_campaigns_again_after_a_loss() {
    let server = RedisServer::start().unwrap();
    let mut leader =
        Running::start(hasp(&server.url(), "run k --ttl 4s --restart -- sh -c").arg("echo leads; sleep 1000"));
    assert_eq!(leader.line(), "leads");
    server.kill().unwrap();
    leader.wait_for_message("trying again");
    server.restart().unwrap();
    assert_eq!(leader.line(), "leads");
    leader.signal(Signal::SIGTERM);
    assert_eq!(leader.end().code, 143);
}

#[test]
fn a_leader_that_has_to_end_does_not_campaign_again() {
    let server = RedisServer::start().unwrap();
    for (sent, code) in [(Signal::SIGTERM, Some(143)), (Signal::SIGKILL, None)] {
        let script = "trap '' TERM; echo leads; while :; do sleep 0.1; done";
        let mut leader = Running::start(hasp(&server.url(), "run k --ttl 4s --restart -- sh -c").arg(script));
        assert_eq!(leader.line(), "leads");
        // Another holder keeps the leader out until the signal has certainly arrived.
        server.command::<String>(&["SET", "hasp:k", "another", "EX", "20"]).unwrap();
        leader.wait_for_message("stopping the command");
        leader.signal(sent);
        assert_eq!(leader.line(), "", "the command does not start again");
        if let Some(code) = code {
            assert_eq!(leader.end().code, code);
        }
        server.command::<String>(&["FLUSHALL"]).unwrap();
    }
}

#[test]
fn messages_that_nobody_reads_do_not_delay_the_end() {
    let server = RedisServer::start().unwrap();
    let mut command = hasp(&server.url(), "run k --max-hold 1s --shell --");
    let mut child = command.arg("yes >&2").stderr(Stdio::piped()).spawn().unwrap();
    block_until("hasp ends", || child.try_wait().unwrap().is_some());
    assert_eq!(child.wait().unwrap().code(), Some(LOST));
}

#[test]
fn a_standby_waits_through_an_outage() {
    let server = RedisServer::start().unwrap();
    let (holder, _input) = Running::hold(&server.url(), "k");
    let start = |flag| Running::start(&mut hasp(&server.url(), &format!("run k{flag} -- echo leads")));
    let standbys = ["", " --restart"].map(start);
    let all_say = |text| standbys.iter().for_each(|standby| standby.wait_for_message(text));
    all_say("waiting for `k`");
    server.kill().unwrap();
    all_say("waiting for the store");
    // The length of the outage.
    sleep(Duration::from_secs(quick_or_full(0, 120)));
    server.restart().unwrap();
    drop(holder);
    for mut standby in standbys {
        assert_eq!(standby.line(), "leads");
        assert_eq!(standby.end().code, 0);
    }
}

#[test]
fn a_standby_waits_for_a_store_that_is_down_at_its_start_and_then_full() {
    let server = RedisServer::builder().config("maxmemory", "1").start().unwrap();
    server.kill().unwrap();
    let start = |flag| {
        Running::start(&mut hasp(&server.url(), &format!("run k --restart{flag} --connect-limit 1s -- echo leads")))
    };
    let [impatient, mut standby, stopped] = ["", " --wait-for-store", " --wait-for-store"].map(start);
    assert_eq!(impatient.end().code, 69);
    stopped.wait_for_message("trying again");
    stopped.signal(Signal::SIGTERM);
    assert_eq!(stopped.end().code, 143);
    standby.wait_for_message("trying again");
    server.restart().unwrap();
    standby.wait_for_message("its memory is full");
    server.command::<()>(&["CONFIG", "SET", "maxmemory", "0"]).unwrap();
    assert_eq!(standby.line(), "leads");
    assert_eq!(standby.end().code, 0);
}

#[test]
fn a_standby_does_not_wait_for_a_store_that_refuses_its_login() {
    let server = RedisServer::start().unwrap();
    let url = format!("redis://nobody:wrong@{}", server.addr());
    assert_eq!(Running::start(&mut hasp(&url, "run k --restart --wait-for-store -- true")).end().code, 69);
}

#[test]
fn the_maximum_time_ends_the_command() {
    let server = RedisServer::start().unwrap();
    let ended = Running::start(&mut hasp(&server.url(), "run k --ttl 1h --max-hold 3s -- sleep 1000")).end();
    assert_eq!(ended.code, LOST);
    assert!(ended.messages.contains("--max-hold 3s"), "{}", ended.messages);
    assert_eq!(status(&server.url(), "k")["held"], false);
}

fn etcd_url(address: SocketAddr) -> String {
    format!("etcd://{address}")
}
