//! The processes that a command leaves behind when it ends by itself.

use std::fs;
use std::process::{Command, Stdio};

use lock_testkit::support::block_until;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::program::{HASP, Running, hasp, program, run, status};
use crate::servers::local_store;

const WAITING: &str = "keeping the lock for its background processes";

const ONCE: &str = "run --quiet --at-least-once 1 --keep 1h k";

fn start(command: &mut Command, script: &str) -> Running {
    Running::start(command.args(["--", "bash", "-c", script]).stdin(Stdio::piped()))
}

fn pid_from(running: &mut Running) -> Pid {
    Pid::from_raw(running.line().parse().unwrap())
}

fn is_running(process: Pid) -> bool {
    fs::read_to_string(format!("/proc/{process}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

fn is_recorded(store: &str) -> bool {
    status(store, "k#hasp-once:1")["held"] == true
}

#[test]
fn the_lock_is_held_and_the_run_unrecorded_until_the_background_work_has_ended() {
    // Each works until its input ends. `timeout` leaves the process group, and the last has a daemon beside it.
    let jobs = [
        ("cat <&0 &", "cat (pid "),
        ("timeout 1h cat <&0 &", "timeout (pid "),
        ("( (cat <&0 &) & ) <&0", "(pid "),
        ("trap '' HUP; cat <&0 &", "cat (pid "),
        ("exec env nohup sh -c 'exec 3<&0; cat <&3 &'", "cat (pid "),
        ("(nohup cat <&0 & cat; true) <&0 &", "bash (pid "),
    ];
    let jobs = jobs.map(|(script, name)| {
        let (directory, store) = local_store();
        (start(&mut hasp(&store, ONCE), script), name, store, directory)
    });
    for (mut job, name, store, _directory) in jobs {
        job.wait_for_message(WAITING);
        assert!(job.messages().contains(name), "{}", job.messages());
        assert!(status(&store, "k")["held"] == true && !is_recorded(&store));
        drop(job.take_input());
        assert_eq!(job.end().code, 0);
        assert!(status(&store, "k")["held"] == false && is_recorded(&store));
    }
}

#[test]
fn the_exit_code_is_that_of_the_command_also_if_hasp_runs_under_nohup() {
    let (_directory, store) = local_store();
    let mut command = program("bash");
    command.args(["-c", r#"nohup "$@""#, "bash", HASP, "run", "k"]).env("HASP_STORE", &store);
    let mut job = Running::start(command.args(["-c", "exec 3<&0; cat <&3 & exit 7"]).stdin(Stdio::piped()));
    job.wait_for_message(WAITING);
    drop(job.take_input());
    assert_eq!(job.end().code, 7);
}

#[test]
fn a_daemon_does_not_keep_the_lock() {
    let (_directory, store) = local_store();
    for script in [
        "setsid DAEMON &",
        "env nohup DAEMON &",
        "cd / && nohup DAEMON &",
        "trap '' HUP; nohup DAEMON &",
        // Like Node.js, it stops ignoring SIGHUP.
        "nohup env --default-signal DAEMON &",
        "(sleep 0.3; exec setsid DAEMON) &",
    ] {
        let script = script.replace("DAEMON", "sh -c 'echo $$; exec sleep 1000 >&-'");
        let mut job = start(&mut hasp(&store, "run k"), &format!("exec 2>/dev/null; {script}"));
        let daemon = pid_from(&mut job);
        block_until("hasp ends", || !job.is_running());
        assert!(is_running(daemon) && status(&store, "k")["held"] == false, "{script}");
        kill(daemon, Signal::SIGKILL).unwrap();
        let ended = job.end();
        assert!(ended.code == 0 && ended.messages.contains("still run without the lock"), "{ended:?}");
    }
}

#[test]
fn background_work_is_stopped_like_the_command_and_a_daemon_is_not() {
    let jobs = ["signal", "signal to the group", "loss", "kill", "kill of the supervisor"].map(|end| {
        let (directory, store) = local_store();
        let mut command = hasp(&store, &format!("{ONCE} --ttl 9s --single-child"));
        let script = "nohup sleep 1000 >&- 2>&- & echo $!; sleep 1000 & echo $!; echo $$; echo $PPID";
        (start(&mut command, script), end, store, directory)
    });
    for (mut job, end, store, _directory) in jobs {
        let [daemon, work, group, supervisor] = [(); 4].map(|()| pid_from(&mut job));
        job.wait_for_message(WAITING);
        block_until("nohup has started the daemon", || {
            fs::read_to_string(format!("/proc/{daemon}/comm")).unwrap() == "sleep\n"
        });
        match end {
            "signal" => job.signal(Signal::SIGTERM),
            "signal to the group" => nix::sys::signal::killpg(group, Signal::SIGTERM).unwrap(),
            "loss" => assert_eq!(run(&store, "unlock --force --yes k").code, 0),
            "kill" => job.signal(Signal::SIGKILL),
            _ => kill(supervisor, Signal::SIGKILL).unwrap(),
        }
        block_until("the work ends", || !is_running(work));
        if end != "kill" {
            let expected = match end {
                "loss" => 76,
                "kill of the supervisor" => 137,
                _ => 143,
            };
            assert_eq!(job.end().code, expected, "{end}");
        }
        block_until("the supervisor ends", || !is_running(supervisor));
        assert!(!is_recorded(&store), "{end}");
        // The other two reach the whole process group.
        if matches!(end, "signal" | "loss" | "kill") {
            assert!(is_running(daemon), "{end}");
            kill(daemon, Signal::SIGKILL).unwrap();
        }
    }
}

#[test]
fn a_stop_reaches_the_detached_child_of_background_work() {
    let (_directory, store) = local_store();
    // It leaves a daemon in its own session.
    let child = "(sleep 1000 >&- 2>&- & echo $!); trap '' TERM; echo $$; exec sleep 1000 >&- 2>&-";
    let script = format!(r#"sh -c 'setsid -w sh -c "$0"; true' "{}" &"#, child.replace('$', r"\$"));
    let mut job = start(&mut hasp(&store, "run --grace 100ms k"), &script);
    let [daemon, child] = [(); 2].map(|()| pid_from(&mut job));
    job.wait_for_message(WAITING);
    job.signal(Signal::SIGTERM);
    assert_eq!(job.end().code, 143);
    assert!(!is_running(child));
    kill(daemon, Signal::SIGKILL).unwrap();
}

#[test]
fn a_stop_spares_the_child_of_a_daemon_that_ends_meanwhile() {
    // The daemon ends with the input. It starts its child before the stop, or during it.
    for daemon in ["nohup sh -c 'CHILD; echo $$; read -r _'", "setsid sh -c 'echo $$; read -r _; CHILD'"] {
        let (directory, store) = local_store();
        let daemon = daemon.replace("CHILD", "sleep 1000 >&- & echo $! >child");
        let work = "(trap 'echo stopping; exec sleep 1000' TERM; sleep 1000 & echo $BASHPID >work; wait)";
        let mut command = hasp(&store, "run --grace 1h k");
        let mut job =
            start(command.current_dir(directory.path()), &format!("exec 2>/dev/null; {daemon} <&0 & {work} &"));
        let pid_in =
            |file| fs::read_to_string(directory.path().join(file)).ok()?.trim().parse().ok().map(Pid::from_raw);
        let daemon = pid_from(&mut job);
        job.wait_for_message(WAITING);
        block_until("the work has started", || pid_in("work").is_some());
        job.signal(Signal::SIGTERM);
        assert_eq!(job.line(), "stopping");
        drop(job.take_input());
        block_until("the daemon ends", || !is_running(daemon));
        kill(pid_in("work").unwrap(), Signal::SIGKILL).unwrap();
        assert_eq!(job.end().code, 143);
        let child = pid_in("child").unwrap();
        assert!(is_running(child));
        kill(child, Signal::SIGKILL).unwrap();
    }
}

#[test]
fn a_leader_that_fails_does_not_keep_the_lock_for_its_workers() {
    let (_directory, store) = local_store();
    let mut leader = start(&mut hasp(&store, "run --restart k"), "sleep 1000 >&- 2>&- & echo $!; exit 3");
    let worker = pid_from(&mut leader);
    assert_eq!(leader.end().code, 3);
    assert!(!is_running(worker) && status(&store, "k")["held"] == false);
}
