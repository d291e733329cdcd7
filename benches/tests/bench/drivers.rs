//! Locks that the comparison knows only as drivers.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod verdict;

use std::fs;
use std::process::{Command, Stdio};

use lock_lab::driver::SCENARIOS;
use lock_testkit::support::block_until;
use serde_json::Value;
use tempfile::TempDir;

use crate::program::{ROOT, finish, program};

struct Run {
    code: i32,
    stdout: String,
    stderr: String,
    folder: TempDir,
}

impl Run {
    /// Runs the program, and checks that no process of `lock.sh` is left.
    fn of(arguments: &str, drivers: &[String]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (code, stdout, stderr) = finish(&mut command(arguments, drivers, &folder));
        assert_eq!(marked_processes(&folder), 0, "{stderr}");
        Self { code, stdout, stderr, folder }
    }

    fn file(&self, extension: &str) -> String {
        let mut files = fs::read_dir(&self.folder).unwrap().map(|entry| entry.unwrap().path());
        fs::read_to_string(files.find(|path| path.extension().unwrap() == extension).expect(&self.stderr)).unwrap()
    }

    /// The results of a run that has succeeded.
    fn json(&self) -> Value {
        self.json_with_code(0)
    }

    fn json_with_code(&self, code: i32) -> Value {
        assert_eq!(self.code, code, "{}{}", self.stdout, self.stderr);
        serde_json::from_str(&self.file("json")).unwrap()
    }
}

fn command(arguments: &str, drivers: &[String], folder: &TempDir) -> Command {
    let mut command = program(&arguments.split(' ').collect::<Vec<_>>());
    command.args(drivers.iter().flat_map(|driver| ["--driver", driver])).arg("--out").arg(folder.path());
    command.env("BENCH", env!("CARGO_BIN_EXE_lock-bench")).env("MARK", folder.path().join("mark"));
    command.env("HASP_CALLER_FOLDER", format!("{ROOT}/benches/tests/bench/drivers"));
    command
}

fn marked_processes(folder: &TempDir) -> usize {
    let lines =
        fs::read_dir("/proc").unwrap().filter_map(|entry| fs::read_to_string(entry.ok()?.path().join("cmdline")).ok());
    lines.filter(|line| line.contains(folder.path().join("mark").to_str().unwrap())).count()
}

fn script(name: &str, flaw: &str) -> String {
    format!(r#"{name}=sh lock.sh {flaw} "$MARK""#)
}

/// One field of each cell of a row.
fn row(run: &Value, strategy: &str, field: &str) -> Vec<Value> {
    let cells = run["faults"].as_array().unwrap().iter().filter(|cell| cell["strategy"] == strategy);
    cells.map(|cell| cell[field].clone()).collect()
}

/// Runs a strategy beside a driver `mine` with the same lock, and compares their cells.
fn same_cells(command: &str, strategy: &str, store: &str, faults: usize) -> Run {
    let driver = format!(r#"mine@{store}="$BENCH" __drive {strategy}"#);
    let run = Run::of(&format!("{command} --strategy {strategy}"), &[driver]);
    let json = run.json();
    // Of our own strategies, only those with a session meet S59. A driver with a session leaves no entry to race for.
    let ours = row(&json, strategy, "scenario").into_iter().zip(row(&json, strategy, "observed"));
    let of_driver = |(id, observed): (Value, Value)| match id.as_str().unwrap() {
        "S59" => "holds".into(),
        // The driver calls the backend itself, and only `Locks` confirms a lock.
        "S36reach" | "S40flush" if observed == "holds" => "unsafe".into(),
        "S12" if ["etcd", "zookeeper"].contains(&store) => "not_played".into(),
        // This driver waits for a new session until its long request timeout.
        "S68" if store == "zookeeper" => "not_played".into(),
        _ => observed,
    };
    let ours: Vec<_> = ours.map(of_driver).collect();
    assert_eq!(row(&json, "mine", "observed"), ours, "{}", run.stdout);
    assert!(!run.stdout.contains("Warning"), "{}", run.stdout);
    assert_eq!(row(&json, "mine", "expected"), vec!["none"; faults]);
    run
}

#[test]
fn token_gets_the_same_cells_as_an_unknown_driver_and_a_row_in_every_report() {
    let run = same_cells("compare --quick --tiny --strict", "redis-token", "redis", SCENARIOS.len());
    let line = run.stdout.lines().find(|line| line.starts_with("mine ")).expect(&run.stdout);
    assert!(line.chars().count() <= 100, "{line}");
    // After its cost it has no hand-over, and then its marks.
    assert_eq!(line.split_once('×').expect(line).1.replace(' ', ""), "-✓✓X✓✓✓✓✓✓XX✓✓✓");
    assert!(run.stdout.starts_with("## mine: found nothing to fix\n"), "{}", run.stdout);
    assert_eq!(run.json()["strategies"][0]["name"], "mine");
    assert!(row(&run.json(), "mine", "recording").iter().all(|recording| recording["events"][0].is_object()));
    assert!(run.file("html").contains(r#"id="S67/mine""#) && run.file("md").contains("| mine "));
    let schema = serde_json::from_str(include_str!("../../../docs/compare.schema.json")).unwrap();
    jsonschema::validate(&schema, &run.json()).unwrap();
}

const OTHER_STORES: [(&str, &str); 4] =
    [("redlock", "redlock"), ("etcd", "etcd"), ("zookeeper", "zookeeper"), ("postgres-lease", "postgres")];

#[test]
fn a_driver_runs_on_each_other_store() {
    for (strategy, store) in OTHER_STORES {
        same_cells("faults S36", strategy, store, 1);
    }
}

#[test]
fn each_request_of_a_call_is_disturbed_in_turn_and_known_faults_can_be_allowed() {
    let run =
        Run::of("faults S01 S19 S67 --stores redis --strict --allow s01,S19 S67", &[script("mine", "expires-late")]);
    assert!(run.file("xml").contains(r#"failures="0""#) && run.stdout.contains("(S19, allowed)"), "{}", run.stdout);
    let run = run.json();
    assert_eq!(row(&run, "mine", "observed"), ["stuck", "unsafe", "unsafe"]);
    assert_eq!(row(&run, "mine", "disturbed_request")[..2], [3, 2]);
    assert!(row(&run, "mine", "recording")[0].to_string().contains("SETNX"));
}

#[test]
fn a_fault_without_effect_is_not_run_has_a_time_line_and_fails_strict() {
    let driver = script("mine", "never-expires").replacen("sh ", "env -u LD_PRELOAD sh ", 1);
    let run = Run::of("faults S52 S18 S07+f S11 S67 S13 --stores redis --strict --allow S52", &[driver]);
    let json = run.json_with_code(1);
    let observed = row(&json, "mine", "observed");
    assert!(observed[0] == "stuck" && observed[1..] == ["not_played"; 5], "{}", run.stdout);
    assert!(run.stdout.contains("(S11):\n  Not run, because the clock"), "{}", run.stdout);
    assert!(run.stdout.contains(" --strict --allow S11,S18,S52,S67\n"), "{}", run.stdout);
    let page = run.file("html");
    let time_line = page.split("<article").find(|article| article.contains(r#"id="S18/mine""#)).unwrap();
    assert!(time_line.contains("SETNX"), "{time_line}");
    assert!(run.stdout.starts_with("Warning about mine: Its locks do not end"), "{}", run.stdout);
}

#[test]
fn a_lock_that_the_next_client_repairs_is_not_stuck() {
    let run = Run::of("faults S01 --stores redis", &[script("mine", "repairs")]).json();
    assert_eq!(row(&run, "mine", "observed"), ["holds"]);
}

#[test]
fn every_report_warns_of_a_lock_that_two_clients_get_without_a_fault() {
    let run = Run::of("faults S36 --stores redis", &[script("mine", "checks-then-sets")]);
    assert!(run.stdout.contains("Your acquire sends EXISTS and then SET; B asked in between"), "{}", run.stdout);
    for report in [run.json().to_string(), run.file("html"), run.file("md"), run.stdout] {
        assert!(report.contains("both get the lock"), "{report}");
    }
}

#[test]
fn a_driver_that_does_not_work_is_an_error() {
    for (driver, message) in [
        ("mine=./missing".to_owned(), "ended (exit status: 127) before it printed `ready`"),
        (r"mine=printf '\357\273\277ready\n'".to_owned(), "printed a byte-order mark before `ready`"),
        (r"mine=printf '\377\376r\0e\0a\0d\0y\0\n'".to_owned(), "printed a byte-order mark before `ready`"),
        ("mine=yes".to_owned(), "instead of `ready`"),
        (
            script("mine", "dies"),
            "(exit status: 3) before it answered `try`\nIts standard error ends with:\n<b>\\u{1b}[",
        ),
        (script("mine", "chats"), "answered `try` with `locking "),
        (script("mine@etcd", "speaks-json"), "uses a protocol that the lab cannot read"),
        (script("mine", "refuses"), "did not grant a free lock"),
        (script("mine", "bypasses"), "without a request to the address"),
    ] {
        let Run { code, stderr, .. } = Run::of("compare --quick", &[driver]);
        assert!(code == 64 && stderr.contains("error: the driver `mine` ") && stderr.contains(message), "{stderr}");
    }
}

#[test]
fn a_wrong_option_is_refused() {
    for (options, message) in [
        ("--driver mine", "write NAME=COMMAND"),
        ("--driver =a", "printable characters"),
        ("--driver redlock=a", "uses this name"),
        ("--driver mine=a --driver mine=b", "two locks have the name `mine`"),
        ("--driver mine@kubernetes=a", "redis, redlock, etcd, zookeeper, postgres"),
        ("--driver mine@etcd=a --stores redis", "not among the stores"),
        ("--driver mine=a --stores etcd,postgres", "as in `mine@etcd`"),
        ("--driver mine=a --servers redis=redis://127.0.0.1:1", "cannot be used with"),
        ("--strict", "--driver <NAME=COMMAND>"),
        ("--driver mine=a --allow S04", "--strict"),
        ("--driver mine=a --strict --allow S4", "choose from C1, S01, S04"),
        ("--peers --stores postgres", "has no library"),
    ] {
        let Run { code, stderr, .. } = Run::of(&format!("compare {options}"), &[]);
        assert!(code == 64 && stderr.contains(message), "{options}: {stderr}");
    }
}

#[test]
fn the_name_and_the_output_of_a_driver_that_dies_in_a_fault_stay_text() {
    let run =
        Run::of("faults S07 S36 --stores redis", &[script("<i>\"a|b", "dies-in-a-fault"), script("other", "none")]);
    assert!(
        run.code == 1 && run.stdout.contains("INCONCLUSIVE  S07, <i>") && !run.stdout.contains('\x1b'),
        "{}",
        run.stdout
    );
    let json = serde_json::from_str(&run.file("json")).unwrap();
    assert_eq!(row(&json, "<i>\"a|b", "observed"), ["inconclusive", "unsafe"]);
    assert_eq!(row(&json, "other", "observed"), ["unsafe", "unsafe"]);
    assert!(run.stdout.contains(" --strict --allow S07\n"), "{}", run.stdout);
    for page in ["html", "md", "xml"].map(|extension| run.file(extension)) {
        assert!(page.contains("&lt;i") && page.contains("2Jgone") && !page.contains("<i>") && !page.contains("<b>\\"));
    }
}

#[test]
fn a_comparison_that_is_killed_leaves_no_driver() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = command("faults --stores redis", &[script("mine", "hangs")], &folder);
    let mut running = command.stderr(Stdio::null()).spawn().unwrap();
    block_until("the driver and its child run", || marked_processes(&folder) >= 2);
    running.kill().unwrap();
    running.wait().unwrap();
    block_until("both have ended", || marked_processes(&folder) == 0);
}

mod full {
    use std::io::{BufRead, BufReader};

    use lock_testkit::TempFolder;
    use nix::sys::signal::{Signal, kill};
    use nix::unistd::Pid;

    use super::*;

    #[test]
    fn an_allowed_fault_does_not_excuse_a_peer() {
        let (folder, fetched) = (tempfile::tempdir().unwrap(), TempFolder::new("hasp-peers-").unwrap());
        let lock = r#"exec sh "$HASP_CALLER_FOLDER/lock.sh" dies-in-a-fault "$MARK" "$@""#;
        fs::create_dir(fetched.path().join("redsync")).unwrap();
        fetched.write_script("redsync/driver", &format!("#!/bin/sh\n{lock}\n")).unwrap();
        let arguments = "faults S07 --strategy redis-token --strict --allow S07 --peers \
                         --missing-peers redisson,redisson-replicated,redis-py,node-redlock,rslock";
        let mut command = command(arguments, &[script("mine", "none")], &folder);
        let (code, stdout, stderr) = finish(command.env("HASP_INTEROP", fetched.path()));
        assert!(code == 1 && stdout.contains("INCONCLUSIVE  S07, redsync"), "{stdout}{stderr}");
    }

    #[test]
    fn an_interrupted_check_does_not_pass() {
        let folder = tempfile::tempdir().unwrap();
        let mut command = command("faults S11 S18 --stores redis --strict", &[script("mine", "hangs-in-S18")], &folder);
        let mut running = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut steps = BufReader::new(running.stderr.take().unwrap()).lines();
        assert!(steps.any(|line| line.unwrap().contains("S11: mine")));
        kill(Pid::from_raw(running.id().try_into().unwrap()), Signal::SIGINT).unwrap();
        let output = running.wait_with_output().unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.code() == Some(130) && stdout.contains("FAILED with --strict"), "{stdout}");
        assert!(fs::read_to_string(folder.path().join("faults-1.xml")).unwrap().contains(r#"failures="1""#));
    }

    #[test]
    fn the_locks_of_the_other_stores_get_the_same_cells_as_unknown_drivers() {
        for (strategy, store) in OTHER_STORES {
            same_cells("faults", strategy, store, SCENARIOS.len());
        }
    }

    #[test]
    fn a_driver_that_hangs_or_ends_its_locks_early_is_an_error() {
        for (driver, message) in [
            (script("mine", "hangs"), "did not answer `try`"),
            (script("mine", "expires-early"), "long before the end of its lease"),
            ("mine=sleep 600; :".to_owned(), "did not print `ready`"),
        ] {
            let Run { code, stderr, .. } = Run::of("faults --stores redis", &[driver]);
            assert!(code == 64 && stderr.contains(message), "{stderr}");
        }
    }
}
