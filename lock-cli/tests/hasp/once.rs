//! `hasp run --at-most-once` and `--at-least-once`.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Stdio;

use lock_testkit::fault::Proxy;
use lock_testkit::support::block_until;
use lock_testkit::{RedisServer, TempFolder};
use nix::sys::signal::Signal;

use crate::program::{Running, hasp, outcome, run, status};
use crate::servers::{ZOOKEEPER, quick_etcd, start_postgres};

const MODES: [&str; 2] = ["--at-most-once", "--at-least-once"];

fn is_recorded(store: &str, id: &str) -> bool {
    run(store, &format!("status --exit-code job#hasp-once:{id}")).code == 0
}

/// Starts a command that prints a line, and then exits with the code that it reads, or with 0 after SIGTERM.
fn started(store: &str, options: &str) -> Running {
    let mut command = hasp(store, &format!("run {options} --keep 10m job -c"));
    let mut running =
        Running::start(command.arg("trap 'exit 0' TERM; echo started; read code; exit $code").stdin(Stdio::piped()));
    assert_eq!(running.line(), "started", "{}", running.messages());
    running
}

#[test]
fn one_of_five_machines_runs_each_id_on_every_store_that_keeps_records() {
    let (redis, postgres) = (RedisServer::start().unwrap(), start_postgres());
    let (etcd, directory) = (quick_etcd().start().unwrap(), TempFolder::new("once").unwrap());
    let local = format!("local:{}/locks", directory.path().display());
    for store in [redis.url(), postgres.url(), format!("etcd://{}", etcd.member(0).addr()), local] {
        for (id, mode) in MODES.iter().enumerate() {
            let arguments = format!("run --connect-limit 1m {mode} {id} --keep 10m job -- echo ran");
            let machines = [(); 5].map(|()| Running::start(&mut hasp(&store, &arguments)));
            let mut ends: Vec<_> = machines.into_iter().map(Running::end).collect();
            ends.push(run(&store, &arguments));
            ends.sort_by_key(|ended| ended.code);
            assert_eq!((ends[0].code, &*ends[0].output), (0, "ran\n"), "{ends:?}");
            let skipped = format!("skipping the run `{id}` of `job`, which is recorded already");
            for ended in &ends[1..] {
                assert!(ended.code == 75 && ended.output.is_empty() && ended.messages.contains(&skipped), "{ends:?}");
            }
        }
    }
}

#[test]
fn a_skipped_run_can_be_silent_or_a_success_and_can_be_repeated_on_purpose() {
    let server = RedisServer::start().unwrap();
    let store = server.url();
    for (id, mode) in MODES.iter().enumerate() {
        let again = |options| run(&store, &format!("run {options} {mode} {id} --keep 10m job -- echo ran"));
        assert_eq!(again("").output, "ran\n");
        let (quiet, success) = (again("--quiet"), again("-E 0"));
        assert_eq!((quiet.code, quiet.output + &quiet.messages), (75, String::new()));
        assert_eq!((success.code, &*success.output), (0, ""));
        for (options, code, says) in
            [("", 64, "can be repeated"), ("--force", 0, "can be repeated"), ("--force", 0, "is not recorded")]
        {
            let ended = run(&store, &format!("unlock {options} --yes job#hasp-once:{id}"));
            assert!(ended.code == code && ended.messages.contains(&format!("`{id}` of `job` {says}")), "{ended:?}");
        }
        assert_eq!(again("").output, "ran\n");
    }
}

#[test]
fn at_most_once_repeats_no_command_that_has_failed_or_was_killed() {
    let server = RedisServer::start().unwrap();
    let store = server.url();
    assert_eq!(run(&store, "run --at-most-once 1 --keep 10m job -- false").code, 1);
    let killed = started(&store, "--at-most-once 2");
    assert_eq!(run(&store, "status --exit-code job").code, 0);
    drop(killed);
    for id in [1, 2] {
        assert_eq!(run(&store, &format!("run --at-most-once {id} --keep 10m job -- true")).code, 75);
    }
}

#[test]
fn a_waiter_repeats_a_command_that_has_failed_was_stopped_or_has_lost_its_lock() {
    let server = RedisServer::start().unwrap();
    let store = server.url();
    for fault in ["fails", "terminated", "killed", "lost"] {
        let options = format!("--ttl 9s --at-least-once {fault}");
        let mut first = started(&store, &options);
        let input = first.take_input();
        let waiter = Running::start(&mut hasp(&store, &format!("run {options} --keep 10m job -- echo ran")));
        waiter.wait_for_message("waiting for `job`");
        assert!(!is_recorded(&store, fault));
        match fault {
            "fails" => writeln!(&input, "3").unwrap(),
            "terminated" => first.signal(Signal::SIGTERM),
            "killed" => first.signal(Signal::SIGKILL),
            _ => assert_eq!(run(&store, "unlock --force --yes job").code, 0),
        }
        assert_eq!(waiter.end().output, "ran\n", "{fault}");
        assert!(is_recorded(&store, fault));
    }
}

#[test]
fn with_at_most_once_a_waiter_skips_when_the_record_appears_or_could_have_ended() {
    let server = RedisServer::start().unwrap();
    let store = server.url();
    let _holder = Running::hold(&store, "job");
    let waiter = Running::start(&mut hasp(&store, "run --at-most-once 1 --keep 10m job -- echo ran"));
    waiter.wait_for_message("waiting for `job`");
    assert_eq!(run(&store, "hold --detach 1h job#hasp-once:1").code, 64, "only a run writes its record");
    server.command::<()>(&["SET", "hasp:job#hasp-once:1", "record", "EX", "3600"]).unwrap();
    let ended = waiter.end();
    assert!(ended.code == 75 && ended.messages.contains("recorded already"), "{ended:?}");

    let ended = run(&store, "run --quiet --at-most-once 2 --keep 500ms job -- echo ran");
    assert!(ended.code == 75 && ended.messages.contains("could not start within --keep 500ms"), "{ended:?}");
}

#[test]
fn a_run_that_does_not_get_its_locks_or_cannot_start_is_not_used_up() {
    let (server, directory) = (RedisServer::start().unwrap(), TempFolder::new("once").unwrap());
    let store = server.url();
    let _holder = Running::hold(&store, "busy");
    for (name, text, mode) in [("plain", "#!/bin/sh\n", 0o644), ("windows", "#!/bin/sh\r\n", 0o755)] {
        fs::write(directory.path().join(name), text).unwrap();
        fs::set_permissions(directory.path().join(name), PermissionsExt::from_mode(mode)).unwrap();
    }
    for (rest, code) in [
        ("-n --also busy -- true", 75),
        ("-- no-such-program", 127),
        ("-- ./windows", 127),
        ("-- ./plain", 126),
        ("-- /", 126),
    ] {
        let ended =
            outcome(hasp(&store, &format!("run --at-most-once 1 --keep 10m job {rest}")).current_dir(directory.path()));
        assert!(ended.code == code && !is_recorded(&store, "1"), "{rest}: {ended:?}");
    }
}

#[test]
fn a_suspended_waiter_does_not_use_up_the_run() {
    let server = RedisServer::start().unwrap();
    let store = server.url();
    let (holder, input) = Running::hold(&store, "job");
    // The kernel does not suspend a process group without a parent in its session.
    let waiter = Running::start(hasp(&store, "run --at-most-once 1 --keep 10m job -- echo ran").process_group(0));
    waiter.wait_for_message("waiting for `job`");
    waiter.signal(Signal::SIGTSTP);
    let state = format!("/proc/{}/status", waiter.pid());
    block_until("it is suspended", || fs::read_to_string(&state).unwrap().contains("T (stopped)"));
    drop(input);
    holder.end();
    block_until("it has the lock", || status(&store, "job")["held"] == true);
    drop(waiter);
    assert_eq!(run(&store, "run --at-most-once 1 --keep 10m job -- echo ran").output, "ran\n");
}

#[test]
fn the_record_of_a_success_waits_for_the_store_until_a_signal() {
    let [(back, patient), (_down, stopped)] = [(); 2].map(|()| {
        let server = RedisServer::start().unwrap();
        let proxy = Proxy::start(server.addr()).unwrap();
        let mut running = started(&server.url_at(proxy.addr()), "--at-least-once 1 --ttl 10m");
        proxy.refuse_connections();
        proxy.cut_connections();
        writeln!(running.take_input(), "0").unwrap();
        ((server, proxy), running)
    });
    stopped.wait_for_message("waiting for the store");
    stopped.signal(Signal::SIGTERM);
    let ended = stopped.end();
    assert!(ended.code == 0 && ended.messages.contains("is not recorded, so it may run again: a signal"), "{ended:?}");

    let (server, proxy) = back;
    proxy.accept_connections().unwrap();
    assert_eq!(patient.end().code, 0);
    assert!(is_recorded(&server.url(), "1"));
}

#[test]
fn a_success_that_cannot_be_recorded_is_a_success_with_a_warning() {
    let server = RedisServer::start().unwrap();
    let mut running = started(&server.url(), "--at-least-once 1");
    server.command::<()>(&["ACL", "SETUSER", "default", "-@scripting"]).unwrap();
    writeln!(running.take_input(), "0").unwrap();
    let ended = running.end();
    assert!(ended.code == 0 && ended.messages.contains("is not recorded"), "{ended:?}");
}

#[test]
fn what_cannot_work_is_refused_before_the_command() {
    let (server, zookeeper) = (RedisServer::start().unwrap(), &*ZOOKEEPER);
    let (redis, zookeeper) = (server.url(), format!("zookeeper://{}", zookeeper.hosts()));
    let long = format!("MODE {} --keep 1h", "x".repeat(500));
    for (store, options, says) in [
        (&redis, "MODE 1", "belong together"),
        (&redis, "--keep 1h", "belong together"),
        (&redis, "MODE= --keep 1h", "the id is empty"),
        (&redis, "MODE a\x07b --keep 1h", "control character"),
        (&redis, "MODE 1 --keep 5", "the unit is missing"),
        (&redis, "MODE 1 --keep 1ms", "cannot be kept for 1ms"),
        (&redis, "MODE 1 --keep 2years", "365 days"),
        (&redis, "MODE 1 --keep 1h --restart", "--restart"),
        (&redis, "--at-most-once 1 --at-least-once 1 --keep 1h", "cannot be used with"),
        (&redis, &long, "the maximum is 501"),
        (&zookeeper, "MODE 1 --keep 1h", "cannot keep the record of a run"),
    ] {
        for mode in MODES {
            let ended = run(store, &format!("run -E 0 {} job -- echo ran", options.replace("MODE", mode)));
            assert!(
                ended.code == 64 && ended.output.is_empty() && ended.messages.contains(says),
                "{options}: {ended:?}"
            );
        }
    }
}
