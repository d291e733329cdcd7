//! Checks the written tables of the pages against the code: options and their defaults, the interface of `hasp`, and the
//! summaries of the figures. The listings in `docs/api` stand for the code, because `./x check` keeps them current.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs;
use std::path::Path;

#[test]
fn each_page_has_all_options_of_its_strategy_with_their_defaults() {
    check_options("safety.md", "lock_core::Options", &lock_core::Options::new());
    check_options("stores/redis.md", "lock_redis::ConnectionOptions", &lock_redis::ConnectionOptions::new());
    check_options("stores/redis.md", "lock_redis::TokenOptions", &lock_redis::TokenOptions::new());
    check_options("stores/redis.md", "lock_redis::ReentrantOptions", &lock_redis::ReentrantOptions::new());
    check_options("stores/redis.md", "lock_redis::FairOptions", &lock_redis::FairOptions::new());
    check_options("stores/local.md", "lock_local::Options", &lock_local::Options::new());
    check_options("stores/naive.md", "lock_naive::NaiveOptions", &lock_naive::NaiveOptions::new());
    check_options("stores/redlock.md", "lock_redlock::RedlockOptions", &lock_redlock::RedlockOptions::new());
    check_options("stores/etcd.md", "lock_etcd::EtcdOptions", &lock_etcd::EtcdOptions::new());
    check_options("stores/zookeeper.md", "lock_zookeeper::ZooKeeperOptions", &lock_zookeeper::ZooKeeperOptions::new());
    check_options("stores/postgres.md", "lock_postgres::LeaseOptions", &lock_postgres::LeaseOptions::new());
    check_options("stores/mysql.md", "lock_mysql::MySqlOptions", &lock_mysql::MySqlOptions::new());
    #[cfg(feature = "kubernetes")]
    check_options(
        "stores/kubernetes.md",
        "lock_kubernetes::KubernetesOptions",
        &lock_kubernetes::KubernetesOptions::new(),
    );
}

#[test]
fn the_page_of_hasp_has_all_commands() {
    let listing = read("api/hasp.txt");
    let commands = listing.lines().filter_map(|line| line.strip_prefix("hasp ")?.strip_suffix(" --help"));
    let rows = table("cli.md", "command");
    let shown = rows.iter().map(|row| row[0].split(' ').nth(1).unwrap());
    assert_eq!(shown.collect::<BTreeSet<_>>(), commands.collect());
}

#[test]
fn the_page_of_hasp_has_all_options_of_run_with_their_defaults() {
    let listing = read("api/hasp.txt");
    let facts: Vec<_> = listing.lines().filter_map(|line| line.strip_prefix("hasp run --")).collect();
    let options = facts.iter().map(|fact| fact.split(' ').next().unwrap()).filter(|option| *option != "help");
    let rows = table("cli.md", "option");
    let shown = rows.iter().map(|row| row[0].trim_start_matches('-'));
    assert_eq!(shown.collect::<BTreeSet<_>>(), options.collect());

    for row in &rows {
        let option = row[0].trim_start_matches('-');
        let value = |verb| facts.iter().find_map(|fact| fact.strip_prefix(&format!("{option} VALUE {verb} ")));
        let defaults = [value("defaults to").map(str::to_owned), value("reads").map(|name| format!("${name}"))];
        let defaults: Vec<_> = defaults.into_iter().flatten().collect();
        if !defaults.is_empty() {
            assert_eq!(row[1], defaults.join(", "), "the default of --{option}");
        }
    }
}

#[test]
fn the_page_of_hasp_has_all_exit_codes() {
    let listing = read("api/hasp.txt");
    let codes = listing.lines().filter_map(|line| Some(line.split_once(" may exit with ")?.1));
    let rows = table("cli.md", "code");
    assert_eq!(rows.iter().map(|row| row[0].as_str()).collect::<BTreeSet<_>>(), codes.collect());
}

#[test]
fn the_readme_repeats_the_measured_figures() {
    let row =
        |workload, name: &str| table("../benches/figures.md", workload).into_iter().find(|row| row[0] == name).unwrap();
    let to_floor = |row: &[String]| format!("{} times", row[6].split(' ').next().unwrap());
    for shown in table("../README.md", "lock") {
        let (network, loopback) = (row("slow-network", &format!("{}, 1", shown[0])), row("uncontended", &shown[0]));
        assert_eq!(shown[1..], [to_floor(&network), to_floor(&loopback), loopback[1].clone()], "{}", shown[0]);
    }
    let round_trip = format!("a round trip of {:.1} ms", median("slow-network", "raw-set-nx, 1") / 2_000.0);
    assert!(read("../README.md").contains(&round_trip), "the README lacks: {round_trip}");
}

#[test]
fn the_readme_repeats_the_measured_hand_overs() {
    let [redis, etcd, rslock, client] =
        ["redis-token", "etcd", "rslock", "etcd-client"].map(|name| median("handover", name) / 1_000.0);
    let row = format!("| Redis {redis:.1} ms, etcd {etcd:.1} ms | {rslock:.0} ms, by polling | {client:.0} ms |");
    assert!(read("../README.md").contains(&row), "the README lacks {row}");
}

#[test]
fn the_table_of_other_libraries_follows_from_the_measured_figures() {
    for row in table("performance.md", "strategy") {
        let (ours, theirs) = (&row[0], &row[1]);
        let with_tasks = |tasks: u32| {
            let rows = table("../benches/figures.md", "throughput");
            rows.into_iter().find(|row| row[0] == format!("{ours}, {tasks}")).unwrap().swap_remove(2)
        };
        let hand_over = median("handover", theirs) / median("handover", ours);
        let hand_over = if hand_over < 10.0 { format!("{hand_over:.2}") } else { format!("{hand_over:.0}") };
        let cells = [with_tasks(1), with_tasks(16), with_tasks(256), hand_over];
        assert_eq!(row[2..], cells, "{ours}");
    }
}

/// The main figure of a row in the generated table of a workload.
fn median(workload: &str, name: &str) -> f64 {
    let row = table("../benches/figures.md", workload).into_iter().find(|row| row[0] == name).unwrap();
    row[1].replace(',', "").parse().unwrap()
}

/// Checks that the page's table has the setters of the type `name`, and the value of each plain field of `defaults`.
fn check_options(page: &str, name: &str, defaults: &dyn Debug) {
    let listing = read(&format!("api/{}.txt", name.split("::").next().unwrap().replace('_', "-")));
    let methods = listing.lines();
    let methods = methods.filter_map(|line| line.split_once(&format!("fn {name}::"))?.1.split('(').next());
    let setters: BTreeSet<_> = methods.filter(|method| method.starts_with("with")).collect();
    // The page of Redis has a table for each type.
    let rows = table(page, name.strip_prefix("lock_redis::").unwrap_or("option"));
    assert_eq!(rows.iter().map(|row| row[0].as_str()).collect::<BTreeSet<_>>(), setters, "{page}");

    let defaults = format!("{defaults:#?}");
    let mut checked = 0;
    // `Debug` shows only the number of ACL entries, because they may contain passwords.
    for row in rows.iter().filter(|row| row[0] != "with_acls") {
        let field = format!("    {}: ", row[0].trim_start_matches("with_"));
        let value = defaults.lines().find_map(|line| line.strip_prefix(&field)?.strip_suffix(','));
        // `false` would suggest an argument.
        let takes_no_argument = listing.contains(&format!("fn {name}::{}(self)", row[0]));
        let value = value.map(|value| if takes_no_argument && value == "false" { "off" } else { value });
        if let Some(expected) = value.and_then(in_words) {
            assert_eq!(row[1].rsplit("::").next().unwrap(), expected, "{page}: the default of {}", row[0]);
            checked += 1;
        }
    }
    assert!(checked > 0, "{page}: no row names a field of {defaults}");
}

/// How a page writes a value that `Debug` has printed. A page may describe `None` or an empty collection in any way.
fn in_words(value: &str) -> Option<String> {
    let unit = value.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    match (value, unit) {
        ("None" | "{}" | "[]", _) => None,
        ("86400s", _) => Some("a day".to_owned()),
        (_, "s" | "ms") => Some(format!("{} {unit}", value.strip_suffix(unit)?)),
        _ => Some(value.trim_matches('"').to_owned()),
    }
}

/// The rows of the first table of `page` whose first column is named `column`. The cells have no backticks.
fn table(page: &str, column: &str) -> Vec<Vec<String>> {
    let cells = |line: &str| line.trim_matches('|').split('|').map(|cell| cell.trim().replace('`', "")).collect();
    let text = read(page);
    let lines: Vec<_> = text.lines().collect();
    let tables = lines.split(|line| !line.starts_with('|'));
    let mut tables = tables.map(|rows| rows.iter().copied().map(cells).collect::<Vec<Vec<_>>>());
    let found = tables.find(|rows| rows.len() > 2 && rows[0][0] == column);
    found.unwrap_or_else(|| panic!("{page} has no table of `{column}`")).split_off(2)
}

fn read(file: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap()
}
