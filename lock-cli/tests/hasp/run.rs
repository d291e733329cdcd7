//! `hasp run`, with real processes and a real Redis: exit codes, signals, input and output, and the ends of its
//! processes.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::program::{HASP, Outcome, Running, hasp, outcome, program, run, status};
use crate::servers::{ZOOKEEPER, quick_etcd};
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::block_until;
use lock_testkit::tier::quick_or_full;
use lock_testkit::{RedisServer, TempFolder};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// `hasp run k -- sh -c SCRIPT`.
fn script(store: &str, script: &str) -> Command {
    let mut command = hasp(store, "run k -- sh -c");
    command.arg(script);
    command
}

fn exists(pid: u32) -> bool {
    // A zombie still exists, but does nothing.
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

/// The process that holds the lock for the launcher.
fn supervisor_of(launcher: u32) -> u32 {
    let children = fs::read_to_string(format!("/proc/{launcher}/task/{launcher}/children")).unwrap();
    children.trim().parse().unwrap()
}

fn signal(pid: u32, signal: Signal) {
    kill(Pid::from_raw(pid.cast_signed()), signal).unwrap();
}

#[test]
fn the_exit_code_says_what_happened() {
    let server = RedisServer::start().unwrap();
    let url = server.url();
    for (command, code) in [
        ("true", 0),
        ("exit 3", 3),
        ("exit 255", 255),
        ("kill -TERM $$", 143),
        ("kill -KILL $$", 137),
        ("kill -40 $$", 168),
    ] {
        let ended = outcome(&mut script(&url, command));
        assert_eq!((ended.code, &*ended.messages), (code, ""), "{command}");
    }
    let directory = TempFolder::new("text").unwrap();
    fs::write(directory.path().join("text"), "text").unwrap();
    let (holder, _input) = Running::hold(&url, "held");
    let closed = WrongAddress::closed().unwrap();
    for (arguments, code, message) in [
        ("run k -- no-such-program".to_owned(), 127, "`no-such-program` does not exist; check"),
        ("run k -- ./text".to_owned(), 126, "is it an executable file?"),
        ("run held --no-wait -- true".to_owned(), 75, "to wait for it, use --wait 5m"),
        ("run k true".to_owned(), 64, "`--`"),
        ("run k --".to_owned(), 64, "COMMAND"),
        ("run -- true".to_owned(), 64, "KEY"),
        ("run k --ttl 30 -- true".to_owned(), 64, "write 30s"),
        ("run k --ttl 10ms -- true".to_owned(), 64, "minimum"),
        ("run k --store ftp://host -- true".to_owned(), 64, "redis://"),
        (format!("run k --store redis://{closed} --connect-limit 2s -- true"), 69, "check that the server is up"),
        ("run k --shell -- a b".to_owned(), 64, "in quotes"),
    ] {
        let ended = outcome(hasp(&url, &arguments).current_dir(directory.path()));
        assert_eq!(ended.code, code, "{arguments}: {}", ended.messages);
        assert!(ended.messages.contains(message), "{arguments}: {}", ended.messages);
        assert_eq!(ended.messages.trim_end().lines().count(), 1, "{arguments}: {}", ended.messages);
    }
    drop(holder);
}

#[test]
fn every_process_can_write_its_messages_as_json() {
    let server = RedisServer::start().unwrap();
    for arguments in ["run k --json-log -- no-such-program", "run k --json-log --max-hold 100ms -- sleep 1000"] {
        let messages = run(&server.url(), arguments).messages;
        let parsed: Vec<serde_json::Value> = messages.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(parsed.iter().filter(|message| message["level"] == "ERROR").count(), 1, "{messages}");
    }
}

#[test]
fn the_command_sees_its_lock_but_no_password() {
    let server = RedisServer::builder().password("hunter2").start().unwrap();
    let mut command = hasp(&server.url(), "run k --shell -- env");
    let Outcome { code, output, messages } = outcome(command.env("HASP_PASSWORD", "hunter2"));
    assert_eq!((code, &*messages), (0, ""));
    let value = |name: &str| output.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    assert_eq!(value("HASP_KEY"), Some("k"));
    assert!(value("HASP_FENCING_TOKEN").unwrap().parse::<u64>().unwrap() > 0);
    assert!(value("HASP_DEADLINE_UNIX_MS").unwrap().parse::<u64>().unwrap() > 1_700_000_000_000);
    assert!(value("HASP_STORE").unwrap().starts_with("redis://"));
    assert!(!output.contains("hunter2") && !output.contains("HASP_LAUNCHER"), "{output}");
}

#[test]
fn the_password_can_come_from_a_pipe() {
    let server = RedisServer::builder().password("hunter2").start().unwrap();
    let url = server.url().replace(":hunter2@", "");
    let mut shell = program("bash");
    shell.args(["-c", "\"$0\" run --password-file <(echo hunter2) k -- echo runs", HASP]).env("HASP_STORE", url);
    let ended = outcome(&mut shell);
    assert_eq!((ended.code, &*ended.output), (0, "runs\n"), "{}", ended.messages);
}

#[test]
fn a_stopped_supervisor_continues() {
    let server = RedisServer::start().unwrap();
    let mut running = Running::start(script(&server.url(), "echo runs; read line").stdin(Stdio::piped()));
    assert_eq!(running.line(), "runs");
    signal(supervisor_of(running.pid()), Signal::SIGSTOP);
    drop(running.take_input());
    assert_eq!(running.end().code, 1);
}

#[test]
fn the_lock_is_free_when_the_command_has_ended() {
    let server = RedisServer::start().unwrap();
    let mut running = Running::start(script(&server.url(), "echo runs; read line; echo $line").stdin(Stdio::piped()));
    assert_eq!(running.line(), "runs");
    let state = status(&server.url(), "k");
    assert!(state["label"].as_str().unwrap().starts_with(&format!("sh (pid {}", running.pid())), "{state}");
    running.take_input().write_all(b"text\n").unwrap();
    assert_eq!(running.end().output, "text\n");
    assert_eq!(status(&server.url(), "k")["held"], false);
}

#[test]
fn input_and_output_belong_to_the_command() {
    const BYTES: usize = 100_000_000;

    let server = RedisServer::start().unwrap();
    let mut child = hasp(&server.url(), "run k -- cat").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut input, mut output) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
    let block: Vec<u8> = (0..=250).cycle().take(BYTES / 100).collect();
    let sent = block.clone();
    let writer = thread::spawn(move || (0..100).for_each(|_| input.write_all(&sent).unwrap()));
    let mut received = vec![0; block.len()];
    for _ in 0..100 {
        output.read_exact(&mut received).unwrap();
        assert!(received == block, "the text is unchanged");
    }
    assert_eq!(output.read(&mut received).unwrap(), 0);
    writer.join().unwrap();
    assert!(child.wait().unwrap().success());
}

#[test]
fn the_other_end_of_a_pipe_notices_when_the_command_closes_it() {
    let server = RedisServer::start().unwrap();
    let mut running = Running::start(&mut script(&server.url(), "exec >&-; sleep 1000"));
    assert_eq!(running.line(), "", "the end of the output");
    assert!(running.is_running());
}

#[test]
fn a_signal_reaches_the_whole_group_once() {
    let server = RedisServer::start().unwrap();
    let child = "trap 'echo child' USR1; echo ready; while :; do sleep 0.1; done";
    let parent =
        format!("trap 'echo parent' USR1; trap 'exit 7' TERM; sh -c \"{child}\" & while :; do sleep 0.1; done");
    let mut running = Running::start(&mut script(&server.url(), &parent));
    assert_eq!(running.line(), "ready");
    running.signal(Signal::SIGUSR1);
    let mut heard = [running.line(), running.line()];
    heard.sort();
    assert_eq!(heard, ["child", "parent"]);
    // A service manager signals each process of a service. The command must not get the signal twice.
    signal(supervisor_of(running.pid()), Signal::SIGUSR1);
    running.signal(Signal::SIGUSR1);
    let mut heard = [running.line(), running.line()];
    heard.sort();
    assert_eq!(heard, ["child", "parent"]);
    running.signal(Signal::SIGTERM);
    let ended = running.end();
    assert_eq!((ended.code, &*ended.output), (7, ""));
}

#[test]
fn a_signal_while_waiting_leaves_nothing_behind() {
    let server = RedisServer::start().unwrap();
    let (holder, _input) = Running::hold(&server.url(), "k");
    for (sent, code) in [(Signal::SIGINT, 130), (Signal::SIGTERM, 143)] {
        let waiter = Running::start(&mut hasp(&server.url(), "run k -- echo wrong"));
        waiter.wait_for_message("waiting for `k`");
        waiter.signal(sent);
        let ended = waiter.end();
        assert_eq!((ended.code, &*ended.output), (code, ""));
    }
    drop(holder);
}

#[test]
fn a_signal_to_all_processes_of_a_service_ends_a_waiting_hasp() {
    let server = RedisServer::start().unwrap();
    let (holder, _input) = Running::hold(&server.url(), "k");
    let waiting: Vec<_> = (0..10).map(|_| Running::start(&mut hasp(&server.url(), "run k -- echo wrong"))).collect();
    for waiter in waiting {
        waiter.wait_for_message("waiting for `k`");
        signal(supervisor_of(waiter.pid()), Signal::SIGTERM);
        waiter.signal(Signal::SIGTERM);
        assert_eq!(waiter.end().code, 143);
    }
    drop(holder);
}

#[test]
fn nohup_keeps_the_command_alive() {
    let server = RedisServer::start().unwrap();
    let mut shell = program("sh");
    shell.args(["-c", "trap '' HUP; exec \"$0\" run k -- sh -c 'echo runs; kill -HUP $$; echo $?; sleep 1000'", HASP]);
    let mut running = Running::start(shell.env("HASP_STORE", server.url()));
    assert_eq!((running.line(), running.line()), ("runs".to_owned(), "0".to_owned()));
    running.signal(Signal::SIGHUP);
    running.signal(Signal::SIGTERM);
    assert_eq!(running.end().code, 143);
}

/// The command starts a process that leaves its group and its parent.
const FAMILY: &str = "setsid sh -c 'echo $$; trap \"\" TERM; while :; do sleep 0.1; done' & echo $$; wait";

fn family(running: &mut Running) -> [u32; 2] {
    [running.line(), running.line()].map(|line| line.parse().unwrap())
}

#[test]
fn a_killed_hasp_takes_the_command_with_it() {
    let server = RedisServer::start().unwrap();
    let mut running = Running::start(hasp(&server.url(), "run k --ttl 1h -c").arg(FAMILY));
    let processes = family(&mut running);
    running.signal(Signal::SIGKILL);
    block_until("all processes have ended", || !processes.into_iter().any(exists));
    // Before the lease ends.
    assert_eq!(run(&server.url(), "run k --wait 1m -- true").code, 0);

    // The process that holds the lock.
    let mut running = Running::start(&mut script(&server.url(), "sleep 1000 & echo $!; wait"));
    let child = running.line().parse().unwrap();
    signal(supervisor_of(running.pid()), Signal::SIGKILL);
    block_until("the command's child has ended", || !exists(child));
    assert_eq!(running.end().code, 137);
}

#[test]
fn a_hasp_that_is_killed_while_it_starts_leaves_nothing_behind() {
    let server = RedisServer::start().unwrap();
    for delay in 0..30 {
        let mut running = Running::start(&mut script(&server.url(), "sleep 20; echo wrong"));
        thread::sleep(Duration::from_millis(delay));
        running.signal(Signal::SIGKILL);
        assert_eq!(running.line(), "", "killed after {delay} ms");
    }
}

#[test]
fn a_killed_hasp_takes_the_command_with_it_even_if_sigterm_is_ignored() {
    let server = RedisServer::start().unwrap();
    let mut shell = program("sh");
    shell.args(["-c", "trap '' TERM; exec \"$0\" run k -- sh -c 'echo runs; sleep 20; echo wrong'", HASP]);
    let mut running = Running::start(shell.env("HASP_STORE", server.url()));
    assert_eq!(running.line(), "runs");
    running.signal(Signal::SIGKILL);
    assert_eq!(running.line(), "");
}

#[test]
fn children_that_hasp_did_not_start_leave_no_zombies() {
    let server = RedisServer::start().unwrap();
    let directory = TempFolder::new("gate").unwrap();
    let gate_path = directory.path().join("gate");
    let gate = File::create(&gate_path).unwrap();
    gate.lock().unwrap();
    // After `exec`, both `sleep` are children of hasp, as are lost processes in a container. `flock` delays the start
    // of hasp until the gate opens, and collects no child meanwhile, as a shell would.
    let mut shell = program("sh");
    let children = "sleep 1000 & echo $!; sleep 1000 & echo $!";
    shell.arg("-c").arg(format!("{children}; exec flock --no-fork \"$1\" \"$0\" run k -- sleep 1000"));
    let mut running = Running::start(shell.arg(HASP).arg(&gate_path).env("HASP_STORE", server.url()));
    let early: u32 = running.line().parse().unwrap();
    let late: u32 = running.line().parse().unwrap();
    let is_collected = |child: u32| !fs::exists(format!("/proc/{child}")).unwrap();

    let name = format!("/proc/{}/comm", running.pid());
    block_until("the shell has become flock", || fs::read_to_string(&name).unwrap() == "flock\n");
    signal(early, Signal::SIGKILL);
    block_until("the first child has ended", || !exists(early));
    assert!(!is_collected(early));
    gate.unlock().unwrap();
    block_until("the child that ended before hasp started is collected", || is_collected(early));

    signal(late, Signal::SIGKILL);
    block_until("the child that ended later is collected", || is_collected(late));
    assert!(running.is_running());
}

#[test]
fn many_commands_run_one_after_the_other() {
    let server = RedisServer::start().unwrap();
    let directory = TempFolder::new("journal").unwrap();
    let journal = directory.path().join("journal");
    File::create(&journal).unwrap();
    // A killed command writes no end. So the next one writes a begin after a begin, and nothing is in between.
    let command = "echo begin $$ >> journal; sleep 0.02; echo end $$ >> journal";
    let count = quick_or_full(15, 50);
    let mut running: Vec<_> =
        (0..count).map(|_| Running::start(script(&server.url(), command).current_dir(directory.path()))).collect();
    let killed: Vec<_> = (0..count).step_by(5).collect();
    for index in &killed {
        running[*index].signal(Signal::SIGKILL);
    }
    let mut completed = 0;
    for (index, running) in running.drain(..).enumerate() {
        if !killed.contains(&index) {
            assert_eq!(running.end().code, 0);
            completed += 1;
        }
    }
    let journal = fs::read_to_string(journal).unwrap();
    let lines: Vec<_> = journal.lines().map(|line| line.split_once(' ').unwrap()).collect();
    let ends = lines.iter().filter(|(what, _)| *what == "end").count();
    assert!((completed..=count).contains(&ends), "{ends} ends");
    for pair in lines.windows(2) {
        if let [("begin", first), ("end", second)] = pair {
            assert_eq!(first, second, "{journal}");
        }
        assert!(!matches!(pair, [("end", _), ("end", _)]), "{journal}");
    }
}

#[test]
fn a_short_job_keeps_its_lock_for_the_minimum_time() {
    let redis = RedisServer::start().unwrap();
    let etcd = quick_etcd().start().unwrap();
    for store in [redis.url(), format!("etcd://{}", etcd.member(0).addr())] {
        // The program ends, and the lock stays.
        assert_eq!(Running::start(&mut hasp(&store, "run long --min-hold 1h -- true")).end().code, 0, "{store}");
        assert_eq!(run(&store, "run long --no-wait -- true").code, 75, "{store}");

        let started = Instant::now();
        // Shorter than the ttl, so the store has to free the lock earlier than planned.
        assert_eq!(run(&store, "run k --ttl 1h --min-hold 2s -- true").code, 0, "{store}");
        assert_eq!(run(&store, "run k --wait 1m -- true").code, 0, "{store}");
        assert!(started.elapsed() >= Duration::from_secs(2), "{store}");
    }
}

#[test]
fn on_zookeeper_hasp_itself_keeps_the_lock_for_the_minimum_time_or_until_a_signal() {
    let store = format!("zookeeper://{}?prefix=/min-hold", ZOOKEEPER.hosts());
    let started = Instant::now();
    assert_eq!(run(&store, "run k --min-hold 2s -- true").code, 0);
    assert!(started.elapsed() >= Duration::from_secs(2));
    assert_eq!(status(&store, "k")["held"], false);

    let waiting = Running::start(&mut hasp(&store, "run k --min-hold 1h -- true"));
    waiting.wait_for_message("keeping the lock for another");
    waiting.signal(Signal::SIGTERM);
    assert_eq!(waiting.end().code, 0);
    assert_eq!(run(&store, "run k --no-wait -- true").code, 0);
}
