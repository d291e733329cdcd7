//! A command that is stopped keeps its lock until all its processes have ended, and does not count as done.

use std::process::Stdio;
use std::time::Duration;
use std::{fs, mem, thread};

use lock_testkit::support::block_until;
use nix::sys::signal::Signal::{self, SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGSTOP, SIGTERM};
use nix::sys::signal::{kill, killpg};
use nix::unistd::Pid;

use crate::program::terminal::Terminal;
use crate::program::{HASP, Running, hasp, outcome, run, status};
use crate::servers::local_store;

/// After a signal it outlives the command, and lets a rival try the lock. The pause gives a wrong release its time.
const WORKER: &str = r#"#!/bin/sh
trap 'stopped=yes' HUP INT QUIT TERM
echo works
until [ "$stopped" ] || [ ! -e worker ]; do sleep 0.05; done
sleep 0.2
"$HASP" run --no-wait k -- true
echo "the rival exits with $?" > log
"#;

#[derive(Clone, Copy, Debug)]
enum Stop {
    Hasp(Signal),
    Group(Signal),
    KillCommand,
    Key(&'static str),
}

#[test]
fn no_rival_starts_while_a_process_of_a_stopped_command_works() {
    use Stop::{Group, Hasp, Key, KillCommand};

    let stops = [
        Hasp(SIGHUP),
        Hasp(SIGINT),
        Hasp(SIGQUIT),
        Hasp(SIGTERM),
        Group(SIGTERM),
        KillCommand,
        Key("\x03"),
        Key("\x1c"),
    ];
    for (options, script) in [
        ("k", "./worker && true"),
        ("k --restart", "setsid ./worker & wait"),
        ("other --also k --max-hold 1h", "./worker & wait"),
        ("k --at-least-once 1 --keep 1h", "trap 'exit 0' HUP INT QUIT TERM; ./worker & wait"),
    ] {
        thread::scope(|scope| {
            for stop in stops {
                scope.spawn(move || stop_beside_a_rival(options, script, stop));
            }
        });
    }
}

fn stop_beside_a_rival(options: &str, script: &str, stop: Stop) {
    let (directory, store) = local_store();
    let read = |name| fs::read_to_string(directory.path().join(name)).unwrap_or_default();
    directory.write_script("worker", WORKER).unwrap();
    let mut command = hasp(&store, &format!("run {options} --grace 1m -c"));
    command.arg(format!("ulimit -c 0; echo $$ > pid; {script}")).env("HASP", HASP).current_dir(directory.path());
    let mut terminal = Terminal::start(&command);
    terminal.wait_for("works");
    let command = Pid::from_raw(read("pid").trim().parse().unwrap());
    match stop {
        Stop::Hasp(signal) => kill(Pid::from_raw(terminal.pid().cast_signed()), signal).unwrap(),
        Stop::Group(signal) => killpg(command, signal).unwrap(),
        Stop::KillCommand => kill(command, SIGKILL).unwrap(),
        Stop::Key(key) => terminal.write(key),
    }
    let case = format!("{options}, {stop:?}");
    block_until(&case, || !read("log").is_empty());
    let ended = terminal.end();
    assert_eq!(read("log"), "the rival exits with 75\n", "{case}: {ended:?}");
    assert_eq!(run(&store, "status --exit-code --all").code, 1, "{case}: a lock or a record is left");
}

#[test]
fn a_process_that_ignores_the_stop_is_killed_after_the_grace_or_with_the_lock() {
    let (_directory, store) = local_store();
    let stopped = |options| {
        let mut command = hasp(&store, &format!("run {options} -c"));
        let mut running = Running::start(command.arg("(trap '' TERM; echo works; sleep 100; echo wrong) & wait"));
        assert_eq!(running.line(), "works");
        running.signal(SIGTERM);
        running
    };
    let ends = [
        (stopped("a --grace 100ms"), 143, "within --grace"),
        (stopped("b --grace 1h --max-hold 5s"), 76, "--max-hold 5s"),
    ];
    let mut renewed = stopped("c --grace 1h --ttl 9s");
    let mut last = u64::MAX;
    block_until("the lease is renewed", || {
        thread::sleep(Duration::from_millis(500));
        mem::replace(&mut last, status(&store, "c")["remaining_ms"].as_u64().expect("the lock is held")) < last
    });
    renewed.signal(SIGKILL);
    assert_eq!(renewed.line(), "");
    for (running, code, message) in ends {
        let ended = running.end();
        assert!(ended.code == code && ended.output.is_empty() && ended.messages.contains(message), "{ended:?}");
    }
}

/// A service manager signals each process by itself.
#[test]
fn a_job_that_answers_a_signal_before_hasp_does_is_not_recorded() {
    let (_directory, store) = local_store();
    for first in ["launcher", "supervisor"] {
        let mut command = hasp(&store, "run k --at-least-once 1 --keep 1h -c");
        let mut running = Running::start(command.arg("echo $PPID; exec cat").stdin(Stdio::piped()));
        let supervisor = Pid::from_raw(running.line().parse().unwrap());
        running.signal(SIGSTOP);
        let state = format!("/proc/{}/status", running.pid());
        block_until("it stands still", || fs::read_to_string(&state).unwrap().contains("T (stopped)"));
        match first {
            "launcher" => running.signal(SIGTERM),
            _ => kill(supervisor, SIGTERM).unwrap(),
        }
        drop(running.take_input());
        block_until("the lock is free", || status(&store, "k")["held"] == false);
        running.signal(SIGCONT);
        assert_eq!(running.end().code, 0);
        assert_eq!(status(&store, "k#hasp-once:1")["held"], false, "{first}");
    }
}

#[test]
fn a_job_that_signals_its_own_group_is_recorded() {
    let (_directory, store) = local_store();
    let ended = outcome(hasp(&store, "run k --at-least-once 1 --keep 1h -c").arg("trap : TERM; kill 0"));
    assert_eq!(status(&store, "k#hasp-once:1")["held"], true, "{ended:?}");
}

/// The entry script forwards SIGTERM as SIGPROF, so that the worker can tell who has sent what. A shell runs the trap
/// of the lower number first.
#[test]
fn with_single_child_only_the_command_gets_a_signal() {
    let (directory, store) = local_store();
    let worker = "#!/bin/sh\ntrap 'echo direct' TERM; trap 'echo forwarded; exit' PROF; echo works
        while [ -e worker ]; do sleep 0.05; done";
    directory.write_script("worker", worker).unwrap();
    for (options, expected) in [("", "direct\nforwarded\n"), ("--single-child", "forwarded\n")] {
        let mut command = hasp(&store, &format!("run k {options} --grace 1m -c"));
        let entry = "trap 'kill -s PROF $!; exit 3' TERM; ./worker & wait";
        let mut running = Running::start(command.arg(entry).current_dir(directory.path()));
        assert_eq!(running.line(), "works");
        running.signal(SIGTERM);
        let ended = running.end();
        assert_eq!((ended.code, &*ended.output), (3, expected), "{ended:?}");
    }
}

#[test]
fn with_single_child_the_kill_still_reaches_all_processes() {
    let (_directory, store) = local_store();
    let worker = r#"sh -c 'trap "echo signalled" TERM; echo works; sleep 100; echo survived'"#;
    for code in [143, 76] {
        let mut command = hasp(&store, "run k --single-child --ttl 9s --grace 500ms -c");
        let mut running = Running::start(command.arg(format!("{worker} & setsid {worker} & wait")));
        assert_eq!([running.line(), running.line()], ["works", "works"]);
        match code {
            143 => running.signal(SIGTERM),
            _ => assert_eq!(run(&store, "unlock --force --yes k").code, 0),
        }
        let ended = running.end();
        assert_eq!((ended.code, &*ended.output), (code, ""), "{ended:?}");
    }
}
