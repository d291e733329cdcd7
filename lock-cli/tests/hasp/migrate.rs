//! `hasp migrate`, and what `hasp doctor` says of it.

use std::fs;

use lock_testkit::{PgBouncer, PostgresServer, TempFolder};
use serde_json::Value;

use crate::program::{hasp, outcome, program, run, status};
use crate::servers::{local_store, migrate, start_postgres};

fn is_due(store: &str) -> bool {
    let report: Value = serde_json::from_str(&run(store, "doctor --json").output).unwrap();
    let found = report["findings"].as_array().unwrap().iter().find(|found| found["check"] == "migration").unwrap();
    assert!(found["checked"] == true && found["level"] != "danger", "{found}");
    found["fix"].as_str().is_some_and(|fix| fix.contains("hasp migrate"))
}

/// No other command creates the tables, and the line in their errors does.
pub(crate) fn assert_only_migrate_creates_tables(store: &str, password: &str, has_tables: impl Fn() -> bool) {
    let directory = TempFolder::new("hasp-migrate-").unwrap();
    let file = directory.path().join("it's secret");
    fs::write(&file, password).unwrap();
    let run = |line: &str| outcome(hasp(store, line).env("HASP_PASSWORD_FILE", &file));
    assert!(run("doctor --json").output.contains("hasp migrate --store"));
    let lines = ["status k", "hold --detach 1h k", "run --wait-for-store k -- true", "run k -- echo ran"];
    let [.., refused] = lines.map(|line| {
        let refused = run(line);
        assert!(refused.code == 69 && refused.messages.contains("tables of the locks are missing"), "{refused:?}");
        refused
    });
    assert!(!has_tables() && refused.output.is_empty());

    let line = refused.messages.split('`').nth(1).unwrap();
    let migrated = outcome(program("sh").args(["-c", line]));
    assert!(migrated.code == 0 && migrated.messages.contains("jobs_lease"), "{line}: {migrated:?}");
    assert!(has_tables());
    assert_eq!(run("run k -- echo ran").output, "ran\n");
}

#[test]
fn only_migrate_creates_the_tables() {
    let server = PostgresServer::builder().password("hunter2").start().unwrap();
    let has_tables = || !server.query("SELECT 1 FROM pg_tables WHERE tablename = 'jobs_lease'").unwrap().is_empty();
    let store = format!("postgres://hasp@{}/hasp?prefix=jobs&retention=1h", server.addr());
    assert_only_migrate_creates_tables(&store, "hunter2", has_tables);
}

#[test]
fn a_search_path_that_the_url_does_not_show_leads_to_no_other_locks() {
    let server = start_postgres();
    server
        .query("CREATE SCHEMA billing; CREATE ROLE app LOGIN SUPERUSER; ALTER ROLE app SET search_path = billing")
        .unwrap();
    let assert_refused = || {
        for line in ["run k -- true", "migrate"] {
            let by_variable = outcome(hasp(&server.url(), line).env("PGOPTIONS", "--Search-Path=billing"));
            for refused in [run(&server.url_as("app"), line), by_variable] {
                let names_cure =
                    ["`billing`", "`public`", "?schema="].iter().all(|part| refused.messages.contains(part));
                assert!(refused.code == 69 && names_cure, "{refused:?}");
            }
        }
    };
    assert_refused();
    migrate(&(server.url() + "?schema=billing"));
    assert_refused();

    // A tenant can use only its own tables.
    let tenant =
        "CREATE ROLE tenant LOGIN; CREATE SCHEMA shop AUTHORIZATION tenant; ALTER ROLE tenant SET search_path = shop";
    server.query(tenant).unwrap();
    migrate(&(server.url_as("tenant") + "?schema=shop"));
    let in_url = server.url_as("app") + "?options=-csearch_path%3Dshop";
    for store in [server.url(), server.url_as("tenant"), server.url_as("app") + "?schema=billing", in_url] {
        let ran = run(&store, "run k -- true");
        assert_eq!(ran.code, 0, "{store}: {ran:?}");
    }
}

#[test]
fn any_user_sees_that_a_migration_is_due_and_the_owner_runs_it_under_a_held_lock() {
    let server = PostgresServer::start().unwrap();
    let (owner, app) = (server.url(), server.url_as("app"));
    let first = run(&owner, "migrate");
    assert!(first.code == 0 && first.messages.contains("hasp_lease,"), "{first:?}");
    server.query("CREATE ROLE app LOGIN; GRANT ALL ON hasp_lease, hasp_waiter TO app").unwrap();
    server.query("REVOKE CREATE ON SCHEMA public FROM PUBLIC").unwrap();
    let token = run(&app, "hold --detach 1h k").output;
    for (name, change) in [
        ("hasp_release_v2", "DROP FUNCTION NAME"),
        ("hasp_fence", "UPDATE pg_proc SET prosrc = prosrc || ' ' WHERE proname = 'NAME'"),
        ("hasp_lease_released", "DROP INDEX NAME"),
    ] {
        server.query(&change.replace("NAME", name)).unwrap();
        let refused = run(&app, "migrate");
        assert!(refused.code == 69 && refused.messages.contains("as the owner of the tables"), "{refused:?}");
        assert!(is_due(&app), "{name}");
        let migrated = run(&owner, "migrate");
        assert!(migrated.code == 0 && migrated.messages.contains(&format!("updated {name}\n")), "{migrated:?}");
    }
    assert!(!is_due(&app));
    assert_eq!(run(&app, "migrate").code, 0);
    assert_eq!(status(&app, "k")["fencing_token_text"], token.trim());
}

#[test]
fn a_renamed_schema_is_migrated_through_a_pooler() {
    let server = PostgresServer::start().unwrap();
    let pooler = PgBouncer::builder(&server).default_settings().start().unwrap();
    let store = |schema| format!("{}?pooler=true&prefix=jobs&schema={schema}", pooler.url());
    server.query("CREATE SCHEMA old").unwrap();
    assert_eq!(run(&store("old"), "migrate").code, 0);
    server.query(r#"ALTER SCHEMA old RENAME TO "It's hasp_{functions}""#).unwrap();
    let store = store("It%27s%20hasp_%7Bfunctions%7D");
    assert!(is_due(&store));
    assert_eq!(run(&store, "migrate").code, 0);
    assert!(!is_due(&store));
    assert_eq!(run(&store, "run --permits 2 k -- true").code, 0);
}

#[test]
fn another_store_needs_no_migration() {
    let (_directory, store) = local_store();
    let ended = run(&store, "migrate");
    assert_eq!((ended.code, &*ended.messages), (0, "hasp: this store needs no migration\n"));
}
