//! What an operator sees of PostgreSQL: blocking transactions, slow logins, and checks that cannot run.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;

use lock_testkit::fault::{Proxy, Request, WrongAddress};
use lock_testkit::support::block_until;
use lock_testkit::{PgBouncer, PostgresServer, TempFolder};
use serde_json::{Value, json};
use sqlx::{Connection as _, Executor as _, PgConnection};

use crate::program::{Outcome, Running, hasp, outcome, run, status};
use crate::servers::{migrate, start_postgres, with_tables};

fn doctor(store: &str) -> Value {
    serde_json::from_str(&run(store, "doctor --json").output).unwrap()
}

#[tokio::test]
async fn a_transaction_that_keeps_a_lock_is_named_and_can_be_ended() {
    let server = start_postgres();
    let store = server.url();
    let (_holder, _input) = Running::hold(&store, "k");
    let mut connection = PgConnection::connect(&format!("{store}?application_name=shop")).await.unwrap();
    connection.execute("BEGIN; SELECT FROM hasp_lease FOR KEY SHARE").await.unwrap();
    let names_it = |text: &str| assert!(text.contains("application \"shop\""), "{text}");

    names_it(&run(&store, "unlock k --force --yes").messages);
    names_it(&run(&store, "status --all").output);
    names_it(status(&store, "k")["blocked_by"].as_str().unwrap());
    names_it(&run(&store, "hold k --no-wait").messages);

    let Outcome { code, messages, .. } = run(&store, "unlock k --force --yes");
    assert!(code == 0 && messages.contains("`k` is free"), "{messages}");
    assert_eq!(status(&store, "k")["held"], false);
    connection.execute("COMMIT").await.unwrap_err();
}

#[test]
fn the_connect_timeout_and_the_retention_can_be_set() {
    let server = start_postgres();
    server.query("INSERT INTO hasp_lease VALUES ('old', NULL, 1, now(), now() - interval '2h')").unwrap();
    assert_eq!(run(&(server.url() + "?retention=1h"), "status k").code, 0);
    assert!(server.query("SELECT name FROM hasp_lease").unwrap().is_empty());
    for (parameter, arguments) in [("?retention=5", ""), ("?retention=5s", ""), ("", " --connect-limit 0s")] {
        assert_eq!(run(&(server.url() + parameter), &format!("status k{arguments}")).code, 64, "{parameter}");
    }

    let proxy = Proxy::start_opaque(server.addr()).unwrap();
    proxy.black_hole();
    let Outcome { code, messages, .. } =
        run(&server.url_at(proxy.addr()), "run k --connect-limit 1200ms --request-limit 1s -- true");
    assert!(code == 69 && messages.contains("within 1.2s") && messages.contains("--connect-limit"), "{messages}");
}

#[test]
fn the_doctor_looks_behind_a_pooler_and_says_what_it_could_not_check() {
    let server = start_postgres();
    let pooler = PgBouncer::builder(&server).default_settings().start().unwrap();
    let report = doctor(&(pooler.url() + "?pooler=true"));
    assert_eq!((&report["endangers_locks"], &report["unchecked"]), (&json!(true), &json!([])), "{report}");

    let proxy = Proxy::start_postgres(server.addr()).unwrap();
    let _cut = proxy.when(Request::any().with_part("'fsync'")).cut();
    let report = doctor(&server.url_at(proxy.addr()));
    assert!(report["unchecked"].as_array().unwrap().contains(&json!("persistence")), "{report}");
    assert!(report["guarantees"]["postgres-lease"].as_str().unwrap().contains("not checked: clock, migration"));

    server.query("CREATE ROLE app LOGIN; GRANT ALL ON hasp_lease, hasp_waiter TO app").unwrap();
    let table = run(&server.url_as("app"), "doctor").output;
    assert!(table.lines().any(|line| line.starts_with("UNKNOWN") && line.contains("transactions")), "{table}");
}

/// Otherwise each poll of a long wait could leave an error in the server's log.
#[test]
fn a_command_logs_out() {
    let server = start_postgres();
    server.query("CREATE DATABASE own").unwrap();
    migrate(&(server.url() + "?dbname=own"));
    assert_eq!(run(&(server.url() + "?dbname=own"), "status k").code, 0);
    let counts = "SELECT sessions_abandoned FROM pg_stat_database WHERE datname = 'own' AND sessions > 0";
    let has_ended = || server.query("SELECT pid FROM pg_stat_activity WHERE datname = 'own'").unwrap().is_empty();
    block_until("the session is counted", || has_ended() && !server.query(counts).unwrap().is_empty());
    assert_eq!(server.query(counts).unwrap(), [[Some("0".to_owned())]]);
}

#[test]
fn only_a_mode_needs_the_functions_that_an_earlier_version_lacks() {
    let server = start_postgres();
    for (pooler, mode) in [("", "--shared"), ("?pooler=true", "--permits 2 --no-wait")] {
        server.query("DROP FUNCTION hasp_share_acquire, hasp_share_release, hasp_share_leave").unwrap();
        let (store, command) = (server.url() + pooler, format!("run k {mode} -- true"));
        assert_eq!(run(&store, "run k -- true").code, 0);
        let Outcome { code, messages, .. } = run(&store, &command);
        assert!(code == 69 && messages.contains(&format!("`hasp migrate --store '{store}'`")), "{messages}");
        migrate(&store);
        assert_eq!(run(&store, &command).code, 0);
    }
}

#[test]
fn a_holder_among_several_hosts_reads_its_password_again() {
    let (server, closed) = (with_tables(PostgresServer::builder().password("admin")), WrongAddress::closed().unwrap());
    server.query("CREATE ROLE app LOGIN SUPERUSER PASSWORD '5µm'").unwrap();
    let store = format!("postgres://app@{},{}/hasp", closed.addr(), server.addr());
    let directory = TempFolder::new("hasp-password-").unwrap();
    let file = directory.path().join("password");
    File::options().write(true).create_new(true).mode(0o600).open(&file).unwrap().set_len(8 << 30).unwrap();
    let Outcome { code, messages, .. } = outcome(hasp(&store, "status k").env("PGPASSFILE", &file));
    assert!(code == 69 && messages.contains("larger than 4 MiB"), "{messages}");

    fs::write(&file, "5µm").unwrap();
    let (holder, input) = Running::hold_with(hasp(&store, "hold k --ttl 5m --password-file").arg(&file));
    fs::write(&file, "second").unwrap();
    server.query("ALTER ROLE app PASSWORD 'second'").unwrap();
    let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'";
    block_until("the connections have ended", || server.query(end).unwrap().is_empty());
    drop(input);
    assert_eq!(holder.end().code, 0);
    assert_eq!(status(&server.url(), "k")["held"], false);
}

#[test]
fn a_port_that_psql_would_take_from_its_variable_is_reported() {
    for (store, is_reported) in [("postgres://db", true), ("postgres://db:1", false), ("postgres:///shop", false)] {
        // The unknown parameter ends the program before it connects.
        let ended = outcome(hasp(&format!("{store}?unknown=1"), "status k").env("PGPORT", "6432"));
        assert_eq!((ended.code, ended.messages.contains("PGPORT has no effect")), (64, is_reported), "{ended:?}");
    }
}
