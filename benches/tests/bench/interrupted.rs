//! An interrupted run says what it has done, and leaves no process and no file behind.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use lock_testkit::Process;
use lock_testkit::support::block_until;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::program::program;

#[test]
fn a_run_that_is_interrupted_or_killed_leaves_nothing_behind() {
    for signal in [Signal::SIGINT, Signal::SIGKILL] {
        // All processes of the run inherit this TMPDIR, and create their directories in it.
        let (folder, results) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        // All faults, so that the run does not end by itself.
        let mut run = program(&["faults", "--strategy", "local,redis-token,etcd,zookeeper,postgres-lease"])
            .env("TMPDIR", folder.path())
            .env("CARGO_TARGET_DIR", results.path())
            .stderr(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        // The servers have started when the first step is printed.
        let mut lines = BufReader::new(run.stderr.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().starts_with('[')));
        block_until("a contender runs", || {
            processes_of_the_run(folder.path()).iter().any(|command| command.contains("__contender"))
        });
        kill(Pid::from_raw(i32::try_from(run.id()).unwrap()), signal).unwrap();
        assert!(!run.wait().unwrap().success());
        block_until(&format!("no process is left after {signal}"), || processes_of_the_run(folder.path()).is_empty());
        let left = || fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>();
        block_until(&format!("no directory is left after {signal}"), || left().is_empty());
    }
}

#[test]
fn an_interrupted_comparison_reports_what_it_has_measured() {
    let folder = tempfile::tempdir().unwrap();
    let mut run = program(&["faults", "--strategy", "redis-token", "--out"])
        .arg(folder.path())
        .stderr(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // The pipe stays open, because the run may print more steps before the signal arrives.
    let mut lines = BufReader::new(run.stderr.take().unwrap()).lines();
    assert_eq!(lines.by_ref().filter(|line| line.as_ref().unwrap().starts_with('[')).take(5).count(), 5);
    kill(Pid::from_raw(i32::try_from(run.id()).unwrap()), Signal::SIGINT).unwrap();
    let output = run.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130), "{output:?}");
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(stdout.contains("\nThe run was interrupted. "), "{stdout}");
    let report = fs::read_to_string(folder.path().join("faults-1.json")).unwrap();
    assert!(
        report.contains("\"interrupted\":true") && report.matches("\"as_documented\":true").count() > 5,
        "{report}"
    );
}

#[test]
fn an_interrupted_sweep_has_said_how_far_it_has_come() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = Process::command(env!("CARGO_BIN_EXE_lock-bench"));
    command.args(["sweep", "--strategy", "redis-token", "--via", "direct"]).stderr(log.reopen().unwrap());
    let _killed_at_the_end = Process::spawn(command).unwrap();
    block_until("it prints its progress", || fs::read_to_string(&log).unwrap().contains("sweep of redis-token, after"));
}

/// The command lines of all processes with this TMPDIR.
fn processes_of_the_run(folder: &Path) -> Vec<String> {
    let variable = format!("TMPDIR={}", folder.display());
    let mut commands = Vec::new();
    for entry in fs::read_dir("/proc").expect("Linux has /proc") {
        let process = entry.expect("/proc can be read").path();
        // Reading fails if the entry is not a process, belongs to another user, or has just ended.
        let (Ok(environment), Ok(command)) = (fs::read(process.join("environ")), fs::read(process.join("cmdline")))
        else {
            continue;
        };
        if environment.split(|byte| *byte == 0).any(|entry| entry == variable.as_bytes()) {
            commands.push(String::from_utf8_lossy(&command).replace('\0', " "));
        }
    }
    commands
}
