//! Runs the commands as a user does, on real servers, and checks their output, files and exit codes.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use lock_lab::strategy::ours;
use serde_json::Value;

use crate::program::{ROOT, finish, lock_bench, program, with_results};

/// The commands of the program, whose help is in `benches/help`.
const COMMANDS: [&str; 10] =
    ["compare", "report", "faults", "template", "timeline", "mutants", "soak", "sweep", "bench", "list"];

#[test]
fn a_broken_strategy_is_marked_and_decides_the_exit_code() {
    let (code, stdout, stderr) =
        with_results(&["compare", "--quick", "--tiny", "--strategy", "redis-token,mutant-token-no-compare"]);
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
    let run = ["compare", "--quick", "--tiny", "--strategy", "memory,redis-token", "--out", out];
    let (code, _, stderr) = lock_bench(&run);
    assert_eq!(code, 0, "{stderr}");
    let (code, stdout, stderr) = lock_bench(&[&run[..], &["--baseline", first.to_str().unwrap()]].concat());
    assert_eq!(code, 0, "{stderr}");
    assert!(stdout.contains("\n0 of 16 effects of faults differ.\n"), "{stdout}");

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
    fs::write(&file, include_str!("../format-1.json")).unwrap();
    let (code, _, stderr) = lock_bench(&["report", file.to_str().unwrap()]);
    assert_eq!(code, 0, "{stderr}");
    let [markdown, page] = ["md", "html"].map(|kind| fs::read_to_string(file.with_extension(kind)).unwrap());
    for fact in ["482 µs", "S07", "Redis 7.0.15"] {
        assert!(markdown.contains(fact) && page.contains(fact), "{fact}: {markdown}");
    }

    let (code, _, stderr) = lock_bench(&["report", file.to_str().unwrap(), "--svg", file.to_str().unwrap()]);
    assert!(code == 64 && stderr.contains("would replace"), "{stderr}");

    let run =
        ["compare", "--quick", "--tiny", "--strategy", "memory,redis-token", "--workload", "uncontended", "--json"];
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
fn the_quick_comparison_shows_the_weakness_of_each_naive_lock_and_of_redlock() {
    let strategies = "naive-setnx-expire,naive-getset,redlock";
    let (code, stdout, stderr) = with_results(&[
        "compare",
        "--quick",
        "--tiny",
        "--strategy",
        strategies,
        "--workload",
        "uncontended",
        "--json",
    ]);
    assert_eq!(code, 0, "{stderr}");
    let run: Value = serde_json::from_str(&stdout).unwrap();
    for (scenario, strategy, effect) in
        [("S01", "naive-setnx-expire", "stuck"), ("S11", "naive-getset", "unsafe"), ("S36", "redlock", "unsafe")]
    {
        let is_cell = |cell: &&Value| cell["scenario"] == scenario && cell["strategy"] == strategy;
        assert_eq!(run["faults"].as_array().unwrap().iter().find(is_cell).unwrap()["observed"], effect, "{scenario}");
    }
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
fn a_wrong_command_line_exits_with_64_and_lists_the_valid_names() {
    for (arguments, message) in [
        (
            &["compare", "--strategy", "memory,redis-tokn"][..],
            "there is no strategy `redis-tokn`; choose one of memory,",
        ),
        (&["faults", "S07", "S99"], "there is no scenario `S99`; choose one of C1,"),
        (&["timeline", "S19"], "--strategy"),
        (&["compare", "--stores", "oracle"], "possible values: memory, local, redis, etcd, zookeeper, postgres"),
        (&["compare", "--stores", "redis,mysql"], "mysql has no faults, time lines, comparison, soak, drivers or"),
        (&["faults", "--strategy", "memory,mysql"], "mysql has no faults"),
        (&["timeline", "S19", "--strategy", "mysql"], "mysql has no faults"),
        (&["soak", "--strategy", "mysql"], "mysql has no faults"),
        (&["bench", "--strategy", "mysql", "--servers", "mysql=no-url"], "mysql has no faults"),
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
fn mysql_is_measured_against_its_raw_statements() {
    let (code, stdout, stderr) = with_results(&["bench", "--tiny", "--stores", "mysql", "--workload", "uncontended"]);
    assert!(code == 0 && stdout.contains("relative to raw-mysql-rows"), "{stdout}\n{stderr}");
}

#[test]
fn a_sweep_needs_no_mysql_unless_it_is_named() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lock-bench"));
    // Only Redlock has this plot, but each subject starts its servers.
    command.args(["sweep", "--via", "direct", "--plot", "missing-vote", "--quick"]);
    let (code, stdout, stderr) = finish(command.env("HASP_MYSQLD", "/nowhere/at-all"));
    assert!(code == 0 && stdout.contains("redlock via direct"), "{code}: {stdout}{stderr}");
}

#[test]
fn a_sweep_that_cannot_go_on_does_not_end_the_others() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lock-bench"));
    command.args(["sweep", "--strategy", "etcd,redis-token", "--via", "direct", "--plot", "free", "--quick"]);
    let (code, stdout, stderr) = finish(command.env("HASP_ETCD", "/nowhere/at-all"));
    assert!(code == 64 && stderr.contains("/nowhere/at-all"), "{code}: {stderr}");
    assert!(stdout.contains("redis-token via direct") && !stdout.contains("with a violation"), "{stdout}");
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
fn an_installed_program_names_itself_and_the_package_of_a_missing_server() {
    let folder = tempfile::tempdir().unwrap();
    let installed = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lock-bench"));
        finish(command.arg0("my-bench").args(arguments).current_dir(&folder).env_clear().env("PATH", "/nowhere"))
    };
    for command in COMMANDS {
        let (_, help, _) = installed(&[command, "--help"]);
        assert!(help.contains(&format!("Usage: my-bench {command}")) && !help.contains("./x"), "{help}");
    }
    let (code, _, stderr) = installed(&["faults", "--driver", "mine=true"]);
    let last = stderr.lines().last().unwrap();
    assert!(code == 64 && last.contains("apt-get install redis-server") && !stderr.contains("./x"), "{stderr}");
}

#[test]
fn each_template_wraps_its_library_and_says_how_to_run_it() {
    for (language, library) in [
        ("python", "import redis\n"),
        ("asyncio", "redis.asyncio"),
        ("node", "Redlock"),
        ("go", "go-redsync"),
        ("java", "org.redisson"),
        ("redis", "import redis\n"),
        ("postgres", "import psycopg\n"),
    ] {
        let (code, template, _) = lock_bench(&["template", language]);
        assert!(code == 0 && template.contains(library) && template.contains("--driver mine="), "{template}");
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
        let (_, help, _) = finish(program(&["help", command]).env("HASP_CALLER_FOLDER", ROOT));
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
        ("S40", "redis-reentrant", &["holds the lock", "DEL", "but A holds it too"]),
        ("S56", "etcd", &["the conditions hold", "revokes", "!! writes"]),
        ("S52", "zookeeper", &["error: NoNode (create2)", "-- is killed", "push: notification"]),
    ] {
        let image = format!("{id}-{strategy}.svg");
        let picture = folder.path().join(&image);
        let (code, stdout, stderr) =
            lock_bench(&["timeline", id, "--strategy", strategy, "--svg", picture.to_str().unwrap()]);
        assert_eq!(code, 0, "{stdout}\n{stderr}");
        if let Ok(shown) = fs::read_to_string(Path::new(ROOT).join("docs/images").join(&image)) {
            let drawn = fs::read_to_string(&picture).unwrap();
            // In S07, A's lease may end before B asks, so that B does not wait.
            let is_same = if id == "S07" {
                steps_without_the_wait(&drawn) == steps_without_the_wait(&shown)
            } else {
                drawn == shown
            };
            assert!(is_same, "docs/images/{image} is stale: run ./x timeline --docs docs\n{stdout}");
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

fn steps_without_the_wait(picture: &str) -> String {
    let (_, rest) = picture.split_once("<desc>").expect("a picture describes its steps");
    rest.split_once("</desc>").expect("the description ends").0.replace("B wants the lock. ", "")
}
