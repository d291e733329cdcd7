//! `hasp` on MySQL or MariaDB.

use std::fs;

use lock_testkit::support::block_until;
use lock_testkit::{Certificates, MySqlServer, TempFolder};
use serde_json::Value;

use crate::migrate::assert_only_migrate_creates_tables;
use crate::program::{Outcome, Running, hasp, outcome, program, run, status};
use crate::servers::migrate;

#[test]
fn only_migrate_creates_the_table() {
    let server = MySqlServer::start().unwrap();
    server.query("CREATE USER app IDENTIFIED BY 'hunter2'; GRANT ALL ON *.* TO app").unwrap();
    let has_table = || !server.query("SHOW TABLES").unwrap().is_empty();
    assert_only_migrate_creates_tables(
        &format!("mysql://app@{}/hasp?prefix=jobs", server.addr()),
        "hunter2",
        has_table,
    );
}

#[test]
fn a_command_runs_under_the_lock_and_once_for_each_id() {
    let server = MySqlServer::start().unwrap();
    let store = server.url().replace("mysql:", "mariadb:") + "?prefix=jobs&charset=utf8mb4";
    migrate(&store);
    let script = r#"echo "$HASP_FENCING_TOKEN"; hasp status --json a/b"#;
    let ran = outcome(hasp(&store, "run a/b -- sh -c").arg(script));
    assert_eq!((ran.code, &*ran.messages), (0, ""));
    let (token, seen) = ran.output.split_once('\n').unwrap();
    assert_eq!(seen.parse::<Value>().unwrap()["fencing_token"].to_string(), token);
    assert_eq!(server.query("SELECT token FROM jobs_lease").unwrap(), [[Some(token.to_owned())]]);

    let outputs =
        ["1", "1", "2"].map(|id| run(&store, &format!("run --at-most-once {id} --keep 1h job -- echo ran")).output);
    assert_eq!(outputs, ["ran\n", "", "ran\n"]);

    // The server would log a warning for each connection that is dropped without a goodbye.
    let aborted = server.query("SHOW GLOBAL STATUS LIKE 'Aborted_clients'").unwrap();
    assert_eq!(aborted[0][1].as_deref(), Some("0"));

    let (holder, _input) = Running::hold(&store, "--ttl 9s --label web-1 leader");
    assert!(status(&store, "leader")["label"].as_str().unwrap().starts_with("web-1"));
    assert_eq!(run(&store, "unlock --force --yes leader").code, 0);
    assert_eq!(holder.end().code, 76);
}

/// Each increment reads, and writes a moment later. The log shows whether one has overwritten another.
#[test]
fn four_processes_count_through_a_killed_holder_and_a_restart_of_the_server() {
    let goal = if lock_testkit::tier::is_full() { 1_000 } else { 60 };
    let server = MySqlServer::builder().durable().start().unwrap();
    migrate(&server.url());
    let directory = TempFolder::new("hasp-counter-").unwrap();
    let log = directory.path().join("log");
    fs::write(&log, "").unwrap();
    let count = || fs::read_to_string(&log).unwrap().lines().count();
    // After a third of the way, a holder is killed. After two thirds, one holds the lock while the server restarts.
    let increment = r#"n=$(wc -l <log)
        if [ "$n" = $(($0 / 3)) ] && [ ! -e killed ]; then : >killed; kill -9 "$PPID"; exit; fi
        if [ "$n" = $(($0 * 2 / 3)) ]; then until [ -e restarted ]; do sleep 0.05; done; fi
        sleep 0.005
        [ "$n" -ge "$0" ] || echo $((n + 1)) >>log"#;
    let repeat = r#"while [ "$(wc -l <log)" -lt "$0" ]; do hasp run --wait 1m --ttl 9s n -- sh -c "$1" "$0"; done"#;
    let mut command = program("sh");
    command.args(["-c", repeat, &goal.to_string(), increment]).env("HASP_STORE", server.url());
    let counters = [(); 4].map(|()| Running::start(command.current_dir(directory.path())));

    let count_to = |end| (1..=end).for_each(|step| block_until("they count", || count() >= step));
    count_to(goal * 2 / 3);
    assert!(directory.path().join("killed").exists());
    server.restart().unwrap();
    fs::write(directory.path().join("restarted"), "").unwrap();
    count_to(goal);

    for counter in counters {
        counter.end();
    }
    let expected: String = (1..=goal).map(|number| format!("{number}\n")).collect();
    assert_eq!(fs::read_to_string(&log).unwrap(), expected);
}

#[test]
fn the_doctor_reports_durability_replication_and_a_refused_server() {
    let server = MySqlServer::builder().config("log_bin", "binlog").config("sync_binlog", "1").start().unwrap();
    migrate(&server.url());
    let report = |checks: &[&str]| {
        let checked = run(&server.url(), "doctor --json");
        let report: Value = checked.output.parse().expect(&checked.messages);
        let findings = report["findings"].as_array().unwrap().iter();
        let findings = findings.filter(|finding| checks.iter().any(|check| finding["check"] == *check));
        let findings = findings.map(|finding| format!("{} {}", finding["level"], finding["found"]).replace('"', ""));
        (checked.code, findings.collect::<Vec<_>>().join(", "))
    };
    let all = ["topology", "persistence", "replication"];
    assert_eq!(report(&all), (0, "ok primary, ok fsync, note asynchronous".to_owned()));

    // Only MariaDB tells every user that it has never been a replica.
    server.query("CREATE USER app; GRANT ALL ON hasp.* TO app").unwrap();
    let as_app = || run(&server.url().replace("root@", "app@"), "run --quiet a -- true");
    let ran = as_app();
    assert!(ran.code == 0 && ran.messages.contains("GRANT REPLICATION CLIENT") != server.is_mariadb(), "{ran:?}");
    server.query("GRANT REPLICATION CLIENT ON *.* TO app").unwrap();
    assert_eq!(as_app().messages, "");

    server.query("SET GLOBAL innodb_flush_log_at_trx_commit = 0").unwrap();
    assert_eq!(report(&["persistence"]), (1, "danger innodb_flush_log_at_trx_commit=0".to_owned()));
    let ran = run(&server.url(), "run --quiet a -- true");
    assert!(ran.code == 0 && ran.messages.contains("innodb_flush_log_at_trx_commit=0"), "{ran:?}");

    server.query("SET GLOBAL innodb_flush_log_at_trx_commit = 1, GLOBAL binlog_format = 'STATEMENT'").unwrap();
    assert_eq!(report(&["topology"]), (1, "danger refused".to_owned()));
    assert!(run(&server.url(), "doctor --json").output.contains("another server grants it"));
}

#[test]
fn tls_and_a_password_file_work_and_a_mistake_gets_one_line() {
    let certificates = Certificates::new().unwrap();
    let server = MySqlServer::builder().tls(certificates.server(), certificates.key()).start().unwrap();
    migrate(&server.url());
    server.query("CREATE USER app IDENTIFIED BY 'hunter2' REQUIRE SSL; GRANT ALL ON hasp.* TO app").unwrap();
    server.query("GRANT REPLICATION CLIENT ON *.* TO app").unwrap();
    let directory = TempFolder::new("hasp-mysql-").unwrap();
    fs::write(directory.path().join("ca"), certificates.authority()).unwrap();
    fs::write(directory.path().join("stranger"), Certificates::new().unwrap().authority()).unwrap();
    fs::write(directory.path().join("password"), "hunter2\n").unwrap();

    for (end, code, part) in [
        ("/hasp?ssl-ca=ca", 0, ""),
        ("/hasp?sslrootcert=ca&sslmode=VERIFY_CA", 0, ""),
        ("/hasp?ssl-mode=required&ssl-ca=stranger", 69, "invalid peer certificate"),
        ("/hasp?sslrootcert=system", 69, "its CA is unknown"),
        ("/hasp?ssl-mode=disabled", 69, "Access denied"),
        ("/hasp?ssl-ca=missing", 64, "missing"),
        ("/hasp?ssl-ca=ca&ssl-mode=disabled", 64, "disables TLS"),
        ("/hasp?ssl-ca=ca&sslrootcert=ca", 64, "remove one"),
        ("/hasp?useSSL=true", 64, "unknown parameter `usessl`"),
        (",127.0.0.1:1/hasp", 64, "one host"),
        ("", 64, "names no database"),
    ] {
        let mut command =
            hasp(&format!("mysql://app@{}{end}", server.addr()), "run --password-file password a -- true");
        let Outcome { code: ended, messages, .. } = outcome(command.current_dir(directory.path()));
        assert!(ended == code && messages.contains(part), "{end}: {ended}: {messages}");
        assert!(messages.lines().count() == usize::from(code != 0) && !messages.contains("hunter2"), "{messages}");
    }
    let shared = run(&server.url(), "run --shared a -- true");
    assert!(shared.code == 64 && shared.messages.contains("has no shared locks"), "{shared:?}");
}
