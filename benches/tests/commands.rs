//! Runs the commands as a user does, on real servers, and checks their output, files and exit codes.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use lock_lab::strategy::ours;
use serde_json::Value;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The commands of the program, whose help is in `benches/help`.
const COMMANDS: [&str; 9] = ["compare", "report", "faults", "timeline", "mutants", "soak", "sweep", "bench", "list"];

fn finish(command: &mut Command) -> (i32, String, String) {
    let Output { status, stdout, stderr } = command.output().expect("the program starts");
    let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
    (status.code().expect("the program exits by itself"), text(stdout), text(stderr))
}

fn lock_bench(arguments: &[&str]) -> (i32, String, String) {
    finish(Command::new(env!("CARGO_BIN_EXE_lock-bench")).args(arguments))
}

/// As `lock_bench`, with results in a folder that is removed afterwards.
fn with_results(arguments: &[&str]) -> (i32, String, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().to_str().expect("its path is UTF-8");
    lock_bench(&[arguments, &["--out", path]].concat())
}

#[test]
fn a_broken_strategy_is_marked_and_decides_the_exit_code() {
    let (code, stdout, stderr) =
        with_results(&["compare", "--quick", "--strategy", "redis-token,mutant-token-no-compare"]);
    assert_eq!(code, 1, "{stdout}\n{stderr}");
    let row = stdout.lines().rfind(|line| line.starts_with("mutant-token-no-compare")).unwrap();
    assert!(row.contains("X!"), "{stdout}");
    let explained = "UNEXPECTED  S18, mutant-token-no-compare: observed 'breaks', documented 'holds'";
    assert!(stdout.contains(explained) && !stdout.contains("S18, redis-token:"), "{stdout}");
    assert!(stdout.contains("\nNOT everything is as documented"), "{stdout}");
}

#[test]
fn a_run_is_compared_with_an_earlier_one() {
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().to_str().unwrap();
    let first = folder.path().join("compare-1.json");
    let run = ["compare", "--quick", "--strategy", "memory,redis-token", "--out", out];
    let (code, _, stderr) = lock_bench(&run);
    assert_eq!(code, 0, "{stderr}");
    let (code, stdout, stderr) = lock_bench(&[&run[..], &["--baseline", first.to_str().unwrap()]].concat());
    assert_eq!(code, 0, "{stderr}");
    assert!(stdout.contains("\n0 of 10 effects of faults differ.\n"), "{stdout}");

    let other = folder.path().join("other.json");
    fs::write(&other, fs::read_to_string(&first).unwrap().replacen("\"format\":1", "\"format\":2", 1)).unwrap();
    let (code, _, stderr) = lock_bench(&["compare", "--baseline", other.to_str().unwrap(), "--out", out]);
    assert_eq!(code, 64, "{stderr}");
    assert!(stderr.contains("it has format 2, and this version of Hasp reads format 1"), "{stderr}");
}

/// Version 0.1.0 has written the file, with the same arguments. Never write it again.
#[test]
fn a_file_of_format_1_gives_a_report_and_is_a_baseline() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("released.json");
    fs::write(&file, include_str!("format-1.json")).unwrap();
    let (code, _, stderr) = lock_bench(&["report", file.to_str().unwrap()]);
    assert_eq!(code, 0, "{stderr}");
    let [markdown, page] = ["md", "html"].map(|kind| fs::read_to_string(file.with_extension(kind)).unwrap());
    for fact in ["482 µs", "S07", "Redis 7.0.15"] {
        assert!(markdown.contains(fact) && page.contains(fact), "{fact}: {markdown}");
    }

    let (code, _, stderr) = lock_bench(&["report", file.to_str().unwrap(), "--svg", file.to_str().unwrap()]);
    assert!(code == 64 && stderr.contains("would replace"), "{stderr}");

    let run = ["compare", "--quick", "--strategy", "memory,redis-token", "--workload", "uncontended", "--json"];
    let (code, stdout, stderr) = with_results(&[&run[..], &["--baseline", file.to_str().unwrap()]].concat());
    assert_eq!(code, 0, "{stderr}");
    let changes = &serde_json::from_str::<Value>(&stdout).unwrap()["changes"];
    assert_eq!(changes["faults_compared"], 8);
    assert!(
        changes["faults"].as_array().unwrap().is_empty() && changes["ratios_compared"].as_u64() > Some(0),
        "{changes}"
    );
}

#[test]
fn the_page_counts_the_faults_that_a_comparison_plays() {
    let help = fs::read_to_string(Path::new(ROOT).join("benches/help/compare.txt")).unwrap();
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let (_, list) = help.split_once("The faults are ").unwrap();
    let (list, _) = list.split_once(". ").unwrap();
    assert_eq!(list.matches('S').count(), 9, "{list}");
    assert!(fs::read_to_string(Path::new(ROOT).join("docs/performance.md")).unwrap().contains(" nine faults"));
}

#[test]
fn the_faults_of_one_strategy_are_printed_with_their_reasons() {
    let (code, stdout, stderr) = with_results(&["faults", "S18", "S19", "--strategy", "naive-blind-delete"]);
    assert_eq!(code, 0, "{stdout}\n{stderr}");
    for row in ["| S18 ", "| S19 "] {
        let row = stdout.lines().find(|line| line.starts_with(row)).unwrap_or_else(|| panic!("no `{row}`:\n{stdout}"));
        let cells: Vec<_> = row.trim_matches('|').split('|').map(str::trim).collect();
        assert!(matches!(cells[..], [_, title, "breaks", reason] if title.len() > 10 && reason.len() > 10), "{row}");
    }
}

#[test]
fn a_benchmark_prints_either_tables_or_json() {
    let folder = tempfile::tempdir().unwrap();
    let bench = |options: &[&str]| {
        let all = ["bench", "--quick", "--out", folder.path().to_str().unwrap()];
        lock_bench(&[&all[..], options].concat())
    };
    let (code, stdout, stderr) = bench(&["--strategy", "redis-token,redlock"]);
    assert_eq!(code, 0, "{stderr}");
    assert!(!stdout.contains('{'), "{stdout}");
    for limit in ["at most 1.1 ", "at most 1.5 ", "at least 1.05", "at least 0.52", "at least 0.75"] {
        assert!(stdout.contains(limit), "{stdout}");
    }
    let lines = fs::read_to_string(folder.path().join("bench-1.jsonl")).unwrap();
    let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for (workload, floor, figures) in [
        ("uncontended", Some("raw-set-nx"), &["p50_us", "p95_us", "p99_us", "ops", "ops_per_s", "reads_per_op"][..]),
        ("throughput", Some("raw-token-scripts"), &["p50_us", "p95_us", "p99_us", "ops", "ops_per_s", "reads_per_op"]),
        ("contended", Some("raw-set-nx"), &["ops_per_s", "fairness", "longest_wait_ms", "reads_per_op"]),
        ("handover", Some("raw-ping"), &["p50_us", "p95_us", "p99_us", "ops"]),
        ("herd", Some("raw-set-nx"), &["per_grant_us", "served", "most", "reads_per_op"]),
        ("renewal", Some("raw-pexpire"), &["cpu_us", "requests"]),
        ("loss", None, &["lost_ms", "margin_ms"]),
        ("takeover", None, &["late_ms", "total_ms"]),
        ("slow-network", Some("raw-set-nx"), &["p50_us", "round_trips"]),
        ("far-node", Some("raw-quorum"), &["p50_us", "p95_us", "p99_us"]),
    ] {
        let of = |peer: &str| lines.iter().find(|line| line["workload"] == workload && line["peer"] == peer);
        let line = of("hasp-Redlock").unwrap_or_else(|| panic!("{workload} has no line: {lines:?}"));
        for figure in figures {
            // These are differences of two times, so their sign depends on the load of the machine.
            let is_difference = ["margin_ms", "late_ms", "round_trips"].contains(figure);
            assert!(line[figure].as_f64().is_some_and(|value| is_difference || value > 0.0), "{figure}: {line}");
        }
        assert!(floor.is_none_or(|floor| of(floor).is_some()), "{workload} has no floor: {lines:?}");
    }

    for (peer, workload, figure) in [
        ("hasp-Token-pool", "throughput", "ops_per_s"),
        ("hasp-Token-blocking", "uncontended", "p50_us"),
        ("hasp-Token", "throughput", "peer_ratio"),
        ("hasp-Token", "throughput", "server_cpu_ratio"),
        ("hasp-Token", "leases", "cpu_percent"),
    ] {
        let of_it = |line: &&Value| line["workload"] == workload && line["peer"] == peer;
        let line = lines.iter().find(of_it).unwrap_or_else(|| panic!("{workload} has no {peer}: {lines:?}"));
        assert!(line[figure].as_f64().unwrap() > 0.0, "{line}");
    }

    let (code, stdout, _) = bench(&["--json", "--workload", "herd", "--strategy", "redis-token"]);
    assert_eq!(code, 0);
    assert_eq!(stdout, fs::read_to_string(folder.path().join("bench-2.jsonl")).unwrap());
    assert!(stdout.lines().all(|line| line.starts_with('{') && line.ends_with('}')), "{stdout}");
}

#[test]
fn what_misses_a_limit_is_measured_again() {
    let (code, stdout, stderr) =
        with_results(&["bench", "--quick", "--check", "--workload", "uncontended", "--strategy", "memory"]);
    let row = stdout.lines().find(|line| line.contains("at most 2 ")).unwrap_or_else(|| panic!("{stdout}{stderr}"));
    assert_eq!(code, i32::from(row.contains("MISSED")), "{stdout}{stderr}");
    // One value is within the limit. Otherwise there are two or three repeats.
    let repeats = stdout.matches("so this is measured again: uncontended of memory").count();
    assert_eq!(row.matches(", ").count(), repeats, "{stdout}");
    assert!(repeats != 1 && (code == 0 || repeats > 0), "{stdout}");
}

/// These workloads wait for something that a strategy may never do, or hold many locks.
#[test]
fn each_strategy_ends_the_workloads_that_wait() {
    let (code, stdout, stderr) = with_results(&["bench", "--quick", "--json", "--workload", "renewal,loss,takeover"]);
    assert_eq!(code, 0, "{stderr}");
    let lines: Vec<Value> = stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for workload in ["renewal", "loss", "takeover"] {
        let ours = |line: &&Value| {
            line["workload"] == workload && line["peer"].as_str().is_some_and(|peer| peer.starts_with("hasp-"))
        };
        assert!(lines.iter().filter(ours).count() >= 12, "{workload}: {stdout}");
    }
}

#[test]
fn every_round_of_the_renewal_workload_sees_renewals() {
    let (code, stdout, stderr) = with_results(&["compare", "--workload", "renewal", "--strategy", "memory", "--json"]);
    assert_eq!(code, 0, "{stderr}");
    let run: Value = serde_json::from_str(&stdout).unwrap();
    let measurements = run["measurements"].as_array().unwrap();
    assert!(measurements.iter().any(|one| one["subject"] == "memory" && one["at"] == 1_000), "{stdout}");
    for one in measurements {
        let fewest = one["figures"]["renewals"]["lowest"].as_f64().unwrap();
        assert!(2.0 * fewest >= one["at"].as_f64().unwrap(), "{one}");
    }
}

#[test]
fn a_strategy_has_the_figures_and_limits_of_the_modes_that_it_supports() {
    let folder = tempfile::tempdir().unwrap();
    let run =
        ["bench", "--quick", "--workload", "sharing", "--strategy", "memory,redis-token,redis-reentrant,redis-fair"];
    let (code, stdout, stderr) = lock_bench(&[&run[..], &["--out", folder.path().to_str().unwrap()]].concat());
    assert_eq!(code, 0, "{stderr}");
    let lines = fs::read_to_string(folder.path().join("bench-1.jsonl")).unwrap();
    let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let all = ["permit_ratio", "exclusive_us", "shared_ratio", "admit_100_ms", "admit_1000_ms", "admit_ratio"];
    let expected = [("hasp-Memory", &all[..]), ("hasp-Token", &all[..2]), ("hasp-Fair", &all[..])];
    assert_eq!(lines.len(), expected.len(), "{lines:?}");
    for (line, (peer, figures)) in lines.iter().zip(expected) {
        let measured: Vec<_> = all.into_iter().filter(|figure| line[figure].as_f64() > Some(0.0)).collect();
        assert_eq!((line["peer"].as_str(), &measured[..]), (Some(peer), figures), "{line}");
    }
    let [few, many, ratio] = [3, 4, 5].map(|at| lines[2][all[at]].as_f64().unwrap());
    assert!((many / few / ratio - 1.0).abs() < 0.01, "{}", lines[2]);
    assert_eq!(["at most 1.3 ", "at most 15 "].map(|limit| stdout.matches(limit).count()), [5, 2], "{stdout}");
}

#[test]
fn other_lock_libraries_are_measured_beside_the_strategies() {
    let strategies = "redis-token,redlock,etcd,zookeeper";
    let workloads = "uncontended,throughput,handover";
    let (code, stdout, stderr) =
        with_results(&["bench", "--quick", "--json", "--workload", workloads, "--strategy", strategies]);
    assert_eq!(code, 0, "{stderr}");
    let lines: Vec<Value> = stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for workload in workloads.split(',') {
        for peer in ["rslock", "rslock-quorum", "etcd-client", "zookeeper-client"] {
            let line = lines.iter().find(|line| line["workload"] == workload && line["peer"] == peer);
            let line = line.unwrap_or_else(|| panic!("{workload} has no {peer}: {stdout}"));
            assert!(line["p50_us"].as_f64().unwrap() > 0.0 && line["version"] != env!("CARGO_PKG_VERSION"), "{line}");
        }
    }
}

#[test]
fn a_wrong_command_line_exits_with_64_and_lists_the_valid_names() {
    for (arguments, message) in [
        (
            &["compare", "--strategy", "memory,redis-tokn"][..],
            "there is no strategy `redis-tokn`; choose one of memory,",
        ),
        (&["faults", "S07", "S99"], "there is no scenario `S99`; choose one of C1,"),
        (&["timeline", "S19"], "--strategy"),
        (&["compare", "--stores", "mysql"], "possible values: memory, local, redis, etcd, zookeeper, postgres"),
        (&["bench", "--stores", "redis", "--strategy", "etcd"], "etcd is on none of the --stores"),
        (&["soak", "--strategy", "redis-tokn"], "there is no strategy `redis-tokn`; choose one of memory,"),
        (&["soak", "--strategy", "memory"], "memory cannot be soaked: its holders and its store are one process"),
        (&["soak", "--strategy", "naive-getset", "--runtimes", "2"], "it promises no exclusion"),
        (&["sweep", "--strategy", "memory"], "memory cannot be swept"),
        (&["soak", "--strategy", "local"], "local cannot be soaked: it has no network and no server"),
        (&["sweep", "--strategy", "local"], "local cannot be swept"),
        (&["sweep", "--strategy", "etcd", "--via", "pool"], "there is no way `pool` here; choose one of direct"),
        (&["sweep", "--strategy", "etcd", "--case", "fre"], "there is no plot `fre`; choose one of free,"),
        (&["soak", "--seconds", "1"], "--strategy"),
    ] {
        let (code, _, stderr) = lock_bench(arguments);
        assert_eq!(code, 64, "{arguments:?}: {stderr}");
        assert!(stderr.contains(message), "{arguments:?}: {stderr}");
    }
}

#[test]
fn a_missing_server_exits_with_64_and_names_the_variable() {
    for (variable, strategy) in [("HASP_REDIS_SERVER", "redis-token"), ("HASP_ETCD", "etcd")] {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_lock-bench"));
        command.args(["faults", "C1", "--strategy", strategy, "--out"]).arg(folder.path());
        let (code, _, stderr) = finish(command.env(variable, "/nowhere/at-all"));
        assert_eq!(code, 64, "{stderr}");
        assert!(stderr.contains("/nowhere/at-all") && stderr.contains(variable), "{stderr}");
    }
}

#[test]
fn results_that_cannot_be_written_are_an_error_before_the_run() {
    for command in ["compare", "faults", "bench"] {
        let (code, stdout, stderr) = lock_bench(&[command, "--out", "/proc/none"]);
        assert_eq!((code, &*stdout), (69, ""), "{stderr}");
        assert!(stderr.starts_with("error: cannot write results to /proc/none: "), "{stderr}");
    }
}

#[test]
fn the_list_describes_every_strategy_and_fault() {
    let (code, stdout, _) = lock_bench(&["list"]);
    assert_eq!(code, 0);
    for strategy in ours::all() {
        assert!(stdout.contains(strategy.name()), "{stdout}");
    }
    for part in ["S07: ", "S19: ", "    1. ", "RawOverlap "] {
        assert!(stdout.contains(part), "{stdout}");
    }
}

/// The first build takes minutes, so `x` must print the help without cargo. Here cargo is not on PATH.
#[test]
fn every_command_of_x_prints_its_help_without_a_build() {
    let x = |arguments: &[&str]| {
        finish(
            Command::new(Path::new(ROOT).join("x"))
                .args(arguments)
                .env("PATH", "/usr/bin:/bin")
                .env("HOME", "/nowhere"),
        )
    };
    for command in COMMANDS {
        let (_, help, _) = lock_bench(&["help", command]);
        let (code, printed, stderr) = x(&[command, "--strategy", "memory", "--help"]);
        assert_eq!(code, 0, "{stderr}");
        assert_eq!(printed, help, "benches/help is stale: run ./x api");
    }
    let (_, usage, _) = x(&[]);
    let commands = usage.lines().filter(|line| line.starts_with("  ") && !line.contains("HASP_"));
    let commands: Vec<_> = commands.filter_map(|line| line.split_whitespace().next()).collect();
    assert!(COMMANDS.iter().all(|command| commands.contains(command)), "{usage}");
    for command in commands {
        let (code, help, stderr) = x(&[command, "--help"]);
        assert!(code == 0 && help.contains(&format!("Usage: ./x {command}")), "{command}: {help}{stderr}");
    }
}

/// Some of them are also pictures in the documentation. A picture must be the same whenever its fault is played.
#[test]
fn a_time_line_shows_the_events_in_their_order() {
    let folder = tempfile::tempdir().unwrap();
    let mut pictures = 0;
    for (id, strategy, in_order) in [
        (
            "S07",
            "redis-token",
            &["holds the lock", "-- is paused", "its lease ends", "has B's entry", "!! writes 1"][..],
        ),
        ("S36", "redlock", &["-> SET hasp:LOCK", "<- OK (SET)", "store 1 -- is restarted", "!! holds the lock"]),
        ("S06", "redis-token", &["-- the network holds", "-- the network releases", "holds the lock for"]),
        ("S40", "redis-reentrant", &["holds the lock", "FLUSHALL", "but A holds it too"]),
        ("S56", "etcd", &["the conditions hold", "revokes", "!! writes"]),
        ("S52", "zookeeper", &["error: NoNode (create2)", "-- is killed", "push: notification"]),
    ] {
        let image = format!("{id}-{strategy}.svg");
        let picture = folder.path().join(&image);
        let (code, stdout, stderr) =
            lock_bench(&["timeline", id, "--strategy", strategy, "--svg", picture.to_str().unwrap()]);
        assert_eq!(code, 0, "{stdout}\n{stderr}");
        if let Ok(shown) = fs::read_to_string(Path::new(ROOT).join("docs/images").join(&image)) {
            let is_same = || fs::read_to_string(&picture).unwrap() == shown;
            // On a busy machine, A's lease may end before B asks, so that B does not wait.
            let play = || lock_bench(&["timeline", id, "--strategy", strategy, "--svg", picture.to_str().unwrap()]).0;
            assert!(
                is_same() || (0..2).any(|_| play() == 0 && is_same()),
                "docs/images/{image} is stale: run ./x timeline --docs docs\n{stdout}"
            );
            pictures += 1;
        }
        assert!(stdout.contains("\n  1. A ") && stdout.contains(", as documented: "), "{stdout}");
        assert!(!stdout.contains("left out"), "a pipe gets every line: {stdout}");
        let mut rest = &*stdout;
        for part in in_order {
            let at = rest.find(part).unwrap_or_else(|| panic!("no `{part}` where it should be:\n{stdout}"));
            rest = &rest[at + part.len()..];
        }
    }
    assert!(pictures >= 2, "S07 and S36 are in docs/images");
}
