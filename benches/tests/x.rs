//! Runs `x` on a machine that lacks most programs, and checks what it installs, builds and reports.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use lock_lab::mutant::catalogue;
use lock_lab::strategy::kind::Store;
use lock_lab::strategy::ours;
use lock_lab::sweep::Subject;
use lock_testkit::TempFolder;
use serde_json::json;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// What every Linux with Rust has.
const BASICS: &str =
    "awk bash cat cc dirname env grep mkdir mktemp nproc rm sed setpriv sh sleep sort stat sync timeout tr xargs";

/// A PATH with the basics, a cargo that builds nothing, and a sudo whose installations fail.
struct Machine {
    folder: TempFolder,
    /// What cargo prints when it builds the tests.
    messages: String,
    /// The timeout of a test program.
    seconds: u32,
    /// The value of `HASP_MYSQLD`.
    mysqld: &'static str,
}

struct Ended {
    code: i32,
    stdout: String,
    stderr: String,
}

impl Machine {
    fn with(programs: &[&str]) -> Self {
        // The scripts must quote each path.
        let folder = TempFolder::new("Ann's \"new\" machine").unwrap();
        let machine = Self { folder, messages: String::new(), seconds: 600, mysqld: "" };
        let path = std::env::var_os("PATH").unwrap();
        for name in BASICS.split(' ').chain(programs.iter().copied()) {
            let found = std::env::split_paths(&path).map(|folder| folder.join(name)).find(|file| file.exists());
            let named = std::env::var_os("HASP_REDIS_SERVER").filter(|_| name == "redis-server").map(PathBuf::from);
            symlink(named.or(found).expect(name), machine.file(name)).unwrap();
        }
        symlink(format!("{ROOT}/benches/tests/path/cargo"), machine.file("cargo")).unwrap();
        machine.script("id", "echo 1000");
        machine.script("apt-get", "exit 1");
        machine.script("sudo", r#"[ "$1" = -n ]"#);
        machine
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn script(&self, name: &str, text: &str) -> PathBuf {
        self.folder.write_script(name, &format!("#!/bin/sh\n{text}\n")).unwrap()
    }

    /// Adds a test program that cargo has "built". It lists no test unless its script mentions `--list`.
    fn program(&mut self, kind: &str, name: &str, script: &str) {
        let listing = if script.contains("--list") { "" } else { "[ \"$1\" != --list ] || exit\n" };
        let message = json!({
            "profile": {"test": true},
            "target": {"name": name, "kind": [kind]},
            "executable": self.script(name, &format!("{listing}{script}")),
            "manifest_path": format!("{ROOT}/lock-core/Cargo.toml"),
        });
        self.messages += &message.to_string();
    }

    fn x(&self, arguments: &str) -> Ended {
        self.x_with(&arguments.split(' ').collect::<Vec<_>>())
    }

    fn x_with(&self, arguments: &[&str]) -> Ended {
        let mut x = Command::new(Path::new(ROOT).join("x"));
        x.args(arguments).stdin(Stdio::null()).env_clear().env("PATH", self.folder.path());
        x.env("CARGO_TARGET_DIR", self.file("target")).env("MESSAGES", &self.messages);
        x.env("HASP_PROGRAM_SECONDS", self.seconds.to_string()).env("HASP_MYSQLD", self.mysqld);
        Ended::of(x.env("LOCK_BENCH", env!("CARGO_BIN_EXE_lock-bench")))
    }
}

impl Ended {
    fn of(command: &mut Command) -> Self {
        let output = command.output().unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Self { code: output.status.code().unwrap(), stdout, stderr }
    }

    /// The packages that `x` tried to install.
    fn packages(&self) -> &str {
        let line = self.stderr.lines().find_map(|line| line.strip_prefix("Installing with sudo apt-get: "));
        line.and_then(|line| line.split(" (").next()).unwrap_or_default()
    }

    /// The features with which it built lock-bench.
    fn features(&self) -> &str {
        let line = self.stderr.lines().find(|line| line.starts_with("built: ")).expect(&self.stderr);
        line.split_once(" --no-default-features --features ").unwrap().1
    }
}

#[test]
fn the_first_command_of_the_readme_needs_only_redis_and_works_without_it() {
    let readme = fs::read_to_string(Path::new(ROOT).join("README.md")).unwrap();
    let first = readme.lines().find_map(|line| line.strip_prefix("./x ")?.split('#').next()).unwrap();
    let machine = Machine::with(&[]);
    let run = machine.x(first.trim());
    assert_eq!((run.code, run.packages(), run.features()), (0, "redis-server", ""), "{}", run.stderr);
    let left_out = "redis, because this machine lacks redis-server; run as root: apt-get install redis-server";
    assert!(run.stdout.starts_with(&format!("Left out: {left_out}\n")), "{}", run.stdout);
    assert!(run.stdout.lines().any(|line| line.starts_with("memory ") && line.contains(" µs")), "{}", run.stdout);
    // Its cost and its hand-over, whose units depend on the machine's load, and the holder that a pause breaks.
    let local = run.stdout.lines().find(|line| line.starts_with("local ")).expect(&run.stdout);
    let units = local.split_whitespace().filter(|word| ["µs", "ms", "s"].contains(word));
    assert!(units.count() == 2 && local.contains(" X "), "{}", run.stdout);
    assert!(run.stdout.ends_with("\nTo compare all stores, run: ./x compare\n"), "{}", run.stdout);
    for (kind, first_result) in [("md", "## Verdict"), ("html", "id=\"overview\"")] {
        let report = fs::read_to_string(machine.file("target/hasp/compare-1").with_extension(kind)).unwrap();
        assert!(report.split_once(first_result).unwrap().0.contains(left_out), "{report}");
    }
}

#[test]
fn only_a_comparison_goes_on_without_a_store() {
    let machine = Machine::with(&["redis-server"]);
    for (arguments, code) in [("--stores memory,etcd", 0), ("--strategy memory,etcd", 64)] {
        let run = machine.x(&format!("compare --quick --workload uncontended {arguments}"));
        assert_eq!((run.code, run.features()), (code, ""), "{}", run.stderr);
        assert_eq!(run.packages(), "protobuf-compiler libprotobuf-dev etcd-server");
        assert!(run.stdout.starts_with("Left out: etcd, because ") && run.stdout.contains('×'), "{}", run.stdout);
    }
    for command in ["faults", "bench", "test"] {
        let run = machine.x(&format!("{command} --stores etcd"));
        assert!(run.code == 1 && run.stderr.contains("x: this machine lacks "), "{command}: {}", run.stderr);
    }
}

#[test]
fn a_command_builds_the_clients_of_its_strategies() {
    for (arguments, features) in [
        ("timeline S99 --strategy redlock", ""),
        ("faults S99 --strategy=memory,postgres-lease", "postgres"),
        ("bench --stores redis --workload none", "rslock"),
        ("bench --strategy mysql --workload none", "mysql"),
        ("sweep --strategy mysql --via none", "mysql"),
    ] {
        let machine = Machine::with(&["redis-server"]);
        for program in ["initdb", "postgres", "pgbouncer", "mariadbd"] {
            machine.script(program, "exit 1");
        }
        let run = machine.x(arguments);
        assert_eq!((run.code, run.packages(), run.features()), (64, "", features), "{}", run.stderr);
    }
}

/// The real machine may have a server in /usr/sbin, so a wrong path shows which commands look for one.
#[test]
fn only_the_commands_that_use_mysql_need_its_server() {
    let machine = Machine { mysqld: "/dev/null/mysqld", ..Machine::with(&[]) };
    for (command, uses_it) in
        [("setup", true), ("sweep", false), ("bench", false), ("compare --workload none", false), ("compat", true)]
    {
        let Ended { stderr, .. } = machine.x(command);
        assert!(stderr.contains(if uses_it { "HASP_MYSQLD is set" } else { "etcd-server" }), "{command}: {stderr}");
    }
}

#[test]
fn the_peers_name_each_of_their_languages_that_is_missing_or_too_old() {
    let machine = Machine::with(&["redis-server"]);
    let problems = [
        ("redis zookeeper", "javac is version 17.0.15 (install a JDK, version 25 or newer)"),
        ("redis zookeeper", "mvn is not on PATH"),
        ("redis etcd", "go is version 1.9.7"),
        ("redis etcd zookeeper", "'python3 --version' prints no version"),
        ("redis zookeeper", "python3 lacks venv"),
    ];
    machine.script("javac", "echo javac 17.0.15");
    machine.script("go", "echo go version go1.9.7 linux/amd64");
    machine.script("python3", "exit 1");
    for store in ["redis", "etcd", "zookeeper"] {
        let script = "source scripts/common.sh; source scripts/interop.sh; require_languages \"$0\"";
        let mut bash = Command::new(machine.file("bash"));
        let run = Ended::of(bash.args(["-euc", script, store]).current_dir(ROOT).env("PATH", machine.folder.path()));
        assert_eq!(run.code, 1, "{store}: {}", run.stderr);
        for (stores, problem) in problems {
            assert_eq!(run.stderr.contains(problem), stores.contains(store), "{store}, {problem}: {}", run.stderr);
        }
    }
    let run = machine.x("faults --peers --stores redis");
    assert_eq!((run.code, run.packages()), (1, ""), "{}", run.stderr);
    assert!(problems.iter().all(|(_, problem)| run.stderr.contains(problem)), "{}", run.stderr);
}

#[test]
fn a_store_without_peers_needs_no_language() {
    let machine = Machine::with(&["redis-server", "realpath"]);
    for program in ["initdb", "postgres", "pgbouncer"] {
        machine.script(program, "exit 0");
    }
    // The unknown fault ends the run as soon as lock-bench has started.
    let run = machine.x("faults S99 --peers --stores postgres");
    assert_eq!((run.code, run.packages()), (64, ""), "{}", run.stderr);
    assert!(run.stderr.contains("S99") && !run.stderr.contains("node-redlock"), "{}", run.stderr);
}

#[test]
fn only_the_peer_in_javascript_needs_node() {
    let machine = Machine::with(&["redis-server", "realpath"]);
    machine.script("javac", "echo javac 99");
    machine.script("mvn", "echo Apache Maven 3.99.0");
    machine.script("go", "echo go version go1.99 linux");
    machine.script("python3", "echo Python 3.99.0");
    for library in ["redisson", "redis-py", "redsync"] {
        let fetched = machine.file("target/interop").join(library);
        fs::create_dir_all(&fetched).unwrap();
        fs::write(fetched.join("done"), "").unwrap();
    }
    let goes_on = |problem| {
        let run = machine.x("faults S99 --peers --stores redis");
        assert_eq!((run.code, run.packages()), (64, ""), "{}", run.stderr);
        for text in ["Continuing without node-redlock", problem, "S99"] {
            assert!(run.stderr.contains(text), "{text}: {}", run.stderr);
        }
    };
    goes_on("node is not on PATH");
    machine.script("node", "echo v18.20.4");
    goes_on("npm is not on PATH");
    machine.script("npm", "exit 0");
    goes_on("node is version 18.20.4");
}

#[test]
fn nothing_is_installed_or_built_for_a_mistake() {
    let machine = Machine::with(&[]);
    for (arguments, message) in [
        ("compare --quik", "has no option --quik"),
        ("compare --stores oracle", "there is no store `oracle`"),
        ("compare --stores mysql", "`./x compare` does not support mysql"),
        ("test --strategy postgres", "there is no strategy `postgres`"),
        ("test --stores redis --strategy etcd", "etcd is on none of the --stores"),
        ("test --tools --full", "--full includes --tools"),
        ("test --tools --stores redis", "the tools need all stores"),
        ("timeline S07 redis-token", "needs --strategy NAME"),
    ] {
        let Ended { code, stderr, .. } = machine.x(arguments);
        assert!(code == 64 && stderr.lines().count() == 1 && stderr.contains(message), "{arguments}: {stderr}");
    }
}

#[test]
fn the_list_and_the_report_install_nothing_and_print_only_results() {
    let machine = Machine::with(&[]);
    let file = machine.file("earlier.json");
    fs::write(&file, include_str!("format-1.json")).unwrap();
    for (arguments, begins) in [(vec!["list"], "Strategies"), (vec!["report", file.to_str().unwrap()], "Report")] {
        let run = machine.x_with(&arguments);
        assert_eq!((run.code, run.packages(), run.features()), (0, "", ""), "{}", run.stderr);
        assert!(run.stdout.starts_with(begins), "{}", run.stdout);
    }
}

#[test]
fn x_knows_the_store_of_each_strategy_and_mutant() {
    for strategy in ours::every().chain(catalogue::all().map(|mutant| mutant.strategy())) {
        let mut bash = Command::new("bash");
        bash.current_dir(ROOT).args(["-c", "source scripts/stores.sh; store_of $0", strategy.name()]);
        let store = match strategy.kind().store() {
            Store::Process => "memory",
            Store::Nodes => "redis",
            store => store.name(),
        };
        assert_eq!(String::from_utf8(bash.output().unwrap().stdout).unwrap().trim(), store, "{}", strategy.name());
    }
}

#[test]
fn the_tests_end_with_the_failed_ones_and_the_totals() {
    let mut machine = Machine::with(&["jq"]);
    for (name, script) in [
        ("it \"passes\"", "echo 'repeated: a, because b'; echo 'test result: ok. 3 passed; 0 failed; 0 ignored'"),
        ("fails", r"printf 'failures:\n    a::b\n\ntest result: FAILED. 2 passed; 1 failed; 0 ignored\n'; exit 101"),
        ("crashes", "exit 134"),
        ("sweeps", "echo 'etcd via direct  4002 runs of depth 1,   20 repeated,    7 cases not reached, 0 failed'"),
    ] {
        machine.program("test", name, script);
    }
    let Ended { code, stdout, stderr } = machine.x("test --stores memory");
    assert_eq!((code, stdout.matches("/5] ").count()), (1, 5), "{stdout}{stderr}");
    let mut last: Vec<_> = stdout.lines().rev().take(4).collect();
    last.sort_unstable();
    assert_eq!(last[1..3], ["FAILED: lock-core crashes ended without a result", "FAILED: lock-core fails: a::b"]);
    assert!(
        stdout.lines().last().unwrap().starts_with("6 passed, 2 failed, 0 ignored, 21 attempts repeated"),
        "{stdout}"
    );
    assert_eq!(last[3], "repeated: a, because b");
}

#[test]
fn the_totals_repeat_why_a_test_has_failed() {
    let mut machine = Machine::with(&["jq"]);
    let panic = r"\n---- a::b stdout ----\nits log\n\nthread panicked at a.rs:1:1:\n  left: 0\nnote: run with\n";
    let result = r"\nfailures:\n    a::b\n\ntest result: FAILED. 0 passed; 1 failed; 0 ignored\n";
    machine.program("test", "fails", &format!("printf '{panic}{result}'; exit 101"));
    let stdout = machine.x("test --stores memory").stdout;
    assert!(stdout.contains("fails: a::b\n    thread panicked at a.rs:1:1:\n      left: 0\n1 passed"), "{stdout}");
}

#[test]
fn a_program_that_hangs_fails_at_its_time_limit() {
    let mut machine = Machine { seconds: 1, ..Machine::with(&["jq"]) };
    machine.program("test", "hangs", "exec sleep 600");
    let Ended { code, stdout, .. } = machine.x("test --stores memory");
    assert!(code == 1 && stdout.contains("timeout of 1 s") && stdout.contains("FAILED: lock-core hangs"), "{stdout}");
}

#[test]
fn tests_that_compute_run_before_those_that_wait() {
    let mut machine = Machine::with(&["jq"]);
    let log = machine.file("log");
    let script = r#"[ "$1" = --list ] && echo 'scale::a: test' || echo "${0##*/} $*" >>"${0%/*}/log""#;
    machine.program("test", "servers", script);
    machine.program("lib", "units", script);
    assert_eq!(machine.x("test --stores memory").code, 0);
    let log = fs::read_to_string(log).unwrap();
    let mut calls: Vec<_> = log.lines().collect();
    calls[..2].sort_unstable();
    assert_eq!(calls, ["servers scale:: --skip=full::", "units --skip=full::", "servers --skip=scale:: --skip=full::"]);
}

/// Runs `.ci/run` with an `x` that prints its arguments. `x` and `cargo` are the rest of these programs.
fn ci(stage: &[&str], x: &str, cargo: &str) -> Ended {
    let machine = Machine::with(&["nice"]);
    fs::create_dir(machine.file(".ci")).unwrap();
    for name in [".ci/run", "scripts", "Cargo.toml"] {
        symlink(Path::new(ROOT).join(name), machine.file(name)).unwrap();
    }
    fs::remove_file(machine.file("cargo")).unwrap();
    machine.script("cargo", &format!("[ $1 != --version ] || echo cargo 99.0.0\n{cargo}"));
    machine.script("shellcheck", "true");
    machine.script("x", &format!("echo \"x $*\"\n{x}"));
    Ended::of(Command::new(machine.file(".ci/run")).args(stage).env_clear().env("PATH", machine.folder.path()))
}

#[test]
fn ci_runs_all_stages_or_those_from_a_named_one() {
    let commands = |stage| {
        let run = ci(stage, "", "");
        assert!(run.code == 0 && run.stdout.starts_with("formatting"), "{}{}", run.stdout, run.stderr);
        let commands = run.stdout.lines().filter_map(|line| line.strip_prefix("x ")?.split(' ').next());
        Vec::from_iter(commands).join(" ")
    };
    assert_eq!(commands(&[]), "test setup test test check compat interop");
    assert_eq!(commands(&["check"]), "check compat interop");
    assert_eq!(ci(&["lint"], "", "").code, 64);
}

#[test]
fn ci_stops_for_the_formatting_at_once_and_for_a_lint_during_the_tests() {
    let run = ci(&[], "", "[ $1 != fmt ]");
    assert!(run.code == 1 && !run.stdout.contains("x test"), "{}", run.stdout);
    let endless = r#"[ "$2" != --tools ] || { sleep 600; echo has ended; }"#;
    let run = ci(&[], endless, "[ $1 != clippy ] || { echo a lint; exit 1; }");
    assert!(run.code == 1 && run.stdout.contains("a lint") && !run.stdout.contains("has ended"), "{}", run.stdout);
}

#[test]
fn the_full_tier_sweeps_every_sound_strategy() {
    let script = "source scripts/stores.sh; for store in ${STORES[*]}; do sound_strategies_of $store; done";
    let listed = Command::new("bash").current_dir(ROOT).args(["-c", script]).output().unwrap().stdout;
    let subjects: Vec<_> = Subject::all().iter().map(Subject::to_string).collect();
    let sound: BTreeSet<_> = subjects.iter().filter_map(|subject| subject.split(' ').next()).collect();
    assert_eq!(str::from_utf8(&listed).unwrap().lines().collect::<BTreeSet<_>>(), sound);
}

#[test]
fn another_system_gets_the_line_for_a_container_that_the_manual_has() {
    let ended = Command::new(Path::new(ROOT).join("x")).env("OSTYPE", "darwin24").output().unwrap();
    let said = String::from_utf8(ended.stderr).unwrap();
    assert!(!ended.status.success() && said.starts_with("x: ./x needs Linux;") && said.lines().count() == 2, "{said}");
    let line = said.lines().last().unwrap();
    assert!(line.starts_with("docker run ") && include_str!("../../docs/compatibility.md").contains(line), "{said}");
}
