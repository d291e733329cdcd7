//! In which schema a migration creates the tables.

use lock_core::backend::{Backend as _, Renew};
use lock_core::{ErrorKind, Mode, Release};
use lock_postgres::Lease;
use lock_testkit::support::{TEST_LIMIT, acquire, renewed_claim};
use sqlx::Executor as _;

use crate::fixture::{Fixture, connect, lease_at, patient};

const SETS: &str = "SELECT count(*) FROM pg_tables WHERE tablename = 'hasp_lease'";

#[tokio::test]
async fn of_two_roles_with_their_own_schemas_only_one_creates_tables() {
    let fixture = Fixture::empty();
    let connect = async |role: &str| {
        fixture.server.query(&format!("CREATE ROLE {role} LOGIN; CREATE SCHEMA AUTHORIZATION {role}")).unwrap();
        lease_at(&fixture.server.url_as(role)).await.unwrap()
    };
    let (web, worker) = (connect("web").await, connect("worker").await);
    let (first, second) = tokio::join!(web.migrate(), worker.migrate());
    let error = first.and(second).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
    assert!(error.to_string().contains("LeaseOptions::with_schema"), "{error}");
    assert_eq!(fixture.value(SETS).as_deref(), Some("1"));
}

#[tokio::test]
async fn a_search_path_chooses_a_schema_only_by_its_name() {
    let fixture = Fixture::empty();
    fixture.server.query(r#"CREATE SCHEMA first; CREATE SCHEMA second; CREATE SCHEMA "My, ""own""""#).unwrap();
    for (path, is_accepted) in [
        ("first", true),
        ("DEFAULT", false),
        (r#""$user", public, extensions"#, false),
        (r#""$user", second"#, true),
        (r#""My, ""own""", public"#, true),
        ("public", true),
        // The tables are there now.
        ("DEFAULT", true),
    ] {
        let escaped = path.replace(' ', "").replace("My,", "My,%5C%20");
        let option = if path == "DEFAULT" { String::new() } else { format!("?options=-csearch_path%3D{escaped}") };
        let migrated = lease_at(&(fixture.server.url() + &option)).await.unwrap().migrate().await;
        assert_eq!(migrated.is_ok(), is_accepted, "{path}: {migrated:?}");
    }
    assert_eq!(fixture.value(SETS).as_deref(), Some("4"));
}

#[tokio::test]
async fn the_search_path_of_a_role_or_a_database_is_no_choice_of_a_second_set() {
    let fixture = Fixture::start().await;
    fixture.server.query("CREATE ROLE tenant LOGIN; CREATE SCHEMA shop AUTHORIZATION tenant").unwrap();
    let url = fixture.server.url_as("tenant");
    for owner in ["DATABASE hasp", "ROLE tenant"] {
        fixture.server.query(&format!("ALTER {owner} SET search_path = shop")).unwrap();
        let error = lease_at(&url).await.unwrap().migrate().await.unwrap_err();
        assert!(error.to_string().contains("another schema (public)"), "{error}");
    }
    Lease::connect_with(&url, patient().with_schema("shop")).await.unwrap().migrate().await.unwrap();
    lease_at(&url).await.unwrap().migrate().await.unwrap();
    assert_eq!(fixture.value(SETS).as_deref(), Some("2"));
}

#[tokio::test]
async fn the_search_path_of_another_client_of_the_pooler_is_no_choice() {
    let fixture = Fixture::start().await;
    let pooler = fixture.pooler().pool_size(1).start().unwrap();
    let mut other = connect(&pooler.url()).await;
    other.execute("CREATE SCHEMA tenant; SET search_path = tenant").await.unwrap();
    let lease = Lease::connect_with(&pooler.url(), patient().with_pooler(true)).await.unwrap();
    let error = lease.migrate().await.unwrap_err();
    assert!(error.to_string().contains("another schema (public)"), "{error}");
}

#[tokio::test]
async fn the_functions_are_the_same_whether_or_not_the_migration_names_the_schema() {
    let fixture = Fixture::start().await;
    let functions = "SELECT md5(string_agg(pg_get_functiondef(oid), '' ORDER BY proname)) FROM pg_proc
        WHERE starts_with(proname, 'hasp_')";
    let unnamed = fixture.value(functions).unwrap();
    fixture.lease_with(patient().with_schema("public")).await.migrate().await.unwrap();
    assert_eq!(fixture.value(functions), Some(unnamed));
}

/// The functions of the renamed schema still name the former one.
#[tokio::test]
async fn after_a_schema_is_renamed_no_request_uses_the_tables_under_its_former_name() {
    let fixture = Fixture::start().await;
    fixture.server.query("ALTER SCHEMA public RENAME TO tenant; CREATE SCHEMA public").unwrap();
    fixture.lease_with(patient().with_schema("public")).await.migrate().await.unwrap();
    let tenant = async |pooler| fixture.lease_with(patient().with_schema("tenant").with_pooler(pooler)).await;
    let clients = [tenant(false).await, tenant(true).await];
    let permit = || renewed_claim("a", TEST_LIMIT).with_mode(Mode::permit(2).unwrap());
    for lease in &clients {
        let writer = acquire(lease, &renewed_claim("a", TEST_LIMIT)).await;
        let error = lease.try_acquire(&permit()).await.unwrap_err();
        assert!(error.kind() == ErrorKind::Rejected && error.to_string().contains("`Lease::migrate`"), "{error}");
        assert_eq!(lease.list("").await.unwrap().len(), 1);
        lease.renew(&[Renew::new(&writer, TEST_LIMIT)]).await.remove(0).unwrap();
        assert_eq!(lease.release(&writer).await.unwrap(), Release::Released);
    }
    clients[0].migrate().await.unwrap();
    for lease in &clients {
        acquire(lease, &permit()).await;
    }
    assert_eq!(fixture.value("SELECT count(*) FROM public.hasp_lease").unwrap(), "0");
}
