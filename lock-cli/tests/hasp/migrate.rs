//! `hasp migrate`, and what `hasp doctor` says of it.

use lock_testkit::{PgBouncer, PostgresServer};
use serde_json::Value;

use crate::program::{run, status};
use crate::servers::local_store;

fn is_due(store: &str) -> bool {
    let report: Value = serde_json::from_str(&run(store, "doctor --json").output).unwrap();
    let found = report["findings"].as_array().unwrap().iter().find(|found| found["check"] == "migration").unwrap();
    assert!(found["checked"] == true && found["level"] != "danger", "{found}");
    found["fix"].as_str().is_some_and(|fix| fix.contains("hasp migrate"))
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
        assert!(refused.code == 69 && refused.messages.contains("`hasp migrate` once as the owner"), "{refused:?}");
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
