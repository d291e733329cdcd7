//! Each workload runs, and has its figures.

use std::fs;

use lock_testkit::RedisServer;
use lock_testkit::fault::{Proxy, Request};
use serde_json::Value;

use crate::program::{finish_silently, lock_bench, program, with_results};

#[test]
fn a_benchmark_prints_either_tables_or_json() {
    let folder = tempfile::tempdir().unwrap();
    let bench = |options: &[&str]| {
        let all = ["bench", "--tiny", "--out", folder.path().to_str().unwrap()];
        lock_bench(&[&all[..], options].concat())
    };
    let (code, stdout, stderr) = bench(&["--strategy", "redis-token,redlock"]);
    assert_eq!(code, 0, "{stderr}");
    assert!(!stdout.contains('{'), "{stdout}");
    for limit in ["at most 1.1 ", "at most 1.5 "] {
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
        ("hasp-Token-pool", "slow-network", "p50_us"),
        ("rslock", "slow-network", "p50_us"),
        ("hasp-Token-blocking", "uncontended", "p50_us"),
        ("hasp-Token", "throughput", "peer_ratio"),
        ("hasp-Token", "throughput", "server_cpu_ratio"),
        ("hasp-Token", "contended", "distant_wait_ms"),
        ("hasp-Token-cluster", "contended", "distant_wait_ms"),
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
        with_results(&["bench", "--tiny", "--check", "--workload", "uncontended", "--strategy", "memory"]);
    let row = stdout.lines().find(|line| line.contains("at most 8 ")).unwrap_or_else(|| panic!("{stdout}{stderr}"));
    assert_eq!(code, i32::from(row.contains("MISSED")), "{stdout}{stderr}");
    // One value is within the limit. Otherwise there are two or three repeats.
    let repeats = stdout.matches("so this is measured again: uncontended of memory").count();
    assert_eq!(row.matches(", ").count(), repeats, "{stdout}");
    assert!(repeats != 1 && (code == 0 || repeats > 0), "{stdout}");
}

/// These workloads wait for something that a strategy may never do, or hold many locks.
#[test]
fn each_strategy_ends_the_workloads_that_wait() {
    let (code, stdout, stderr) = with_results(&["bench", "--tiny", "--json", "--workload", "renewal,loss,takeover"]);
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
    let (code, stdout, stderr) =
        with_results(&["compare", "--quick", "--tiny", "--workload", "renewal", "--strategy", "memory", "--json"]);
    assert_eq!(code, 0, "{stderr}");
    let run: Value = serde_json::from_str(&stdout).unwrap();
    let measurements = run["measurements"].as_array().unwrap();
    assert!(measurements.iter().any(|one| one["subject"] == "memory"), "{stdout}");
    for one in measurements {
        let fewest = one["figures"]["renewals"]["lowest"].as_f64().unwrap();
        assert!(2.0 * fewest >= one["at"].as_f64().unwrap(), "{one}");
    }
}

#[test]
fn a_strategy_has_the_figures_and_limits_of_the_modes_that_it_supports() {
    let folder = tempfile::tempdir().unwrap();
    let run =
        ["bench", "--tiny", "--workload", "sharing", "--strategy", "memory,redis-token,redis-reentrant,redis-fair"];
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
        with_results(&["bench", "--tiny", "--json", "--workload", workloads, "--strategy", strategies]);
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
fn only_the_strategy_with_an_outage_is_played_again_and_twice_at_most() {
    let (redis, folder) = (RedisServer::start().unwrap(), tempfile::tempdir().unwrap());
    let proxy = Proxy::start(redis.addr()).unwrap();
    let assert_ends = |expected: i32, repetitions: usize, message: &str| {
        let mut run =
            program(&["bench", "--tiny", "--workload", "loss", "--strategy", "naive-blind-delete,naive-setnx-expire"]);
        run.args(["--servers", &format!("redis=redis://{}", proxy.addr()), "--out"]).arg(folder.path());
        let (code, stdout, stderr) = finish_silently(&mut run);
        let repeated = stderr.matches("\nrepeated: workload loss of naive-blind-delete, because ").count();
        assert!(code == expected && repeated == repetitions && stderr.contains(message), "{code}: {stderr}");
        assert_eq!(stdout.contains("naive-blind-delete"), code == 0, "{stdout}");
    };
    // Only the client that observes the lock sends this.
    let inspection = || proxy.when(Request::command("PTTL").with_part("-naive-blind-delete"));
    let _once = inspection().cut();
    assert_ends(0, 1, "warning: repetitions in the workload loss: 1");
    assert_eq!(proxy.counts()["SETNX"], 1, "the other strategy has acquired once");

    let _always = inspection().every_time().cut();
    assert_ends(69, 2, "error: workload loss");

    redis.command::<()>(&["ACL", "SETUSER", "default", "resetkeys", "~*probe*", "~*connect*", "~*-check*"]).unwrap();
    assert_ends(69, 0, "error: workload loss");
}

#[test]
fn a_stuck_key_of_a_naive_lock_does_not_end_the_renewal_workload() {
    let (redis, folder) = (RedisServer::start().unwrap(), tempfile::tempdir().unwrap());
    let proxy = Proxy::start(redis.addr()).unwrap();
    // The key is set, but never gets its expiry. The same happens to the next three keys that replace it.
    let names = [0, 1, 2, 3].map(|spares| format!("lease-0{}", "-spare".repeat(spares)));
    let lost = names.map(|name| proxy.when(Request::command("SETNX").with_part(name)).lose_reply());

    let mut run = program(&["bench", "--tiny", "--workload", "renewal", "--strategy", "naive-setnx-expire"]);
    run.args(["--servers", &format!("redis=redis://{}", proxy.addr()), "--out"]).arg(folder.path());
    let (code, stdout, stderr) = finish_silently(&mut run);

    assert!(code == 0 && stdout.contains("naive-setnx-expire"), "{code}: {stderr}");
    // On a slow machine, the first fault may also cut the replies that the others wait for.
    assert_eq!(lost[0].times_seen(), 1);
}
