//! Clients and migrations of version 0.1.0 beside ours.

use std::time::Duration;

use lock_core::backend::{Backend as _, Renew};
use lock_core::{Locks, Release};
use lock_postgres::{FenceTransaction, Lease, LeaseOptions, lab};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, renewed_claim as claim, soon};
use sqlx::{Executor as _, Row as _};

use crate::fixture::{Fixture, MIGRATION_0_1_0, connect, patient};

const LONG: Duration = Duration::from_secs(300);

/// Whether an extended lease survives a copy of the request that acquired it.
async fn survives_a_late_acquire(lease: &Lease) -> bool {
    let held = acquire(lease, &claim("it's $2 -- hasp_lease", LONG).with_label("a\n'\\ $1")).await;
    lease.renew(&[Renew::new(&held, LONG * 100)]).await.remove(0).unwrap();
    assert_eq!(acquire(lease, &held.claim).await.fencing_token, held.fencing_token);
    let found = lease.inspect(&held.claim.key).await.unwrap();
    assert_eq!(found.label.as_deref(), held.claim.label.as_deref());
    assert_eq!(lease.release(&held).await.unwrap(), Release::Released);
    found.remaining > Some(LONG)
}

fn pooled() -> LeaseOptions {
    patient().with_pooler(true)
}

#[tokio::test]
async fn a_late_acquire_shortens_no_lease_whichever_version_has_migrated_last() {
    let fixture = Fixture::of_0_1_0();
    let pooler = fixture.pooler().start().unwrap();
    let mut clients = vec![fixture.lease().await];
    for migration in [MIGRATION_0_1_0, &clients[0].migration(), MIGRATION_0_1_0] {
        fixture.server.query(migration).unwrap();
        clients.push(Lease::connect_with(&pooler.url(), pooled()).await.unwrap());
        for client in &clients {
            assert!(survives_a_late_acquire(client).await);
        }
    }
    for client in clients {
        let flawed =
            lab::with_statements(client, |sql| sql.replace("THEN l.expires_at END", "THEN NULL::timestamptz END"));
        assert!(!survives_a_late_acquire(&flawed).await);
    }
}

#[tokio::test]
async fn a_named_schema_counts_whichever_version_has_migrated_last() {
    let fixture = Fixture::of_0_1_0();
    fixture.server.query("CREATE SCHEMA tenant").unwrap();
    fixture.lease_with(patient().with_schema("tenant")).await.migrate().await.unwrap();
    let pooler = fixture.pooler().pool_size(1).start().unwrap();
    let mut tenant = connect(&pooler.url()).await;
    tenant.execute("SET search_path = tenant, public").await.unwrap();
    let direct = fixture.lease().await;
    for migration in [MIGRATION_0_1_0, &direct.migration(), MIGRATION_0_1_0] {
        fixture.server.query(migration).unwrap();
        let named = Lease::connect_with(&pooler.url(), pooled().with_schema("public")).await.unwrap();
        let guard = Locks::new(named).lock("a").unwrap().acquire().await.unwrap();
        assert!(direct.try_acquire(&claim("a", LONG)).await.unwrap().is_none());
        guard.extend(LONG * 2).await.unwrap();
        let mut transaction = guard.begin_fenced(&mut tenant).await.unwrap();
        guard.fenced(&mut transaction).await.unwrap();
        assert_eq!(transaction.fetch_one("SHOW search_path").await.unwrap().get::<&str, _>(0), "tenant, public");
        transaction.commit().await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Release::Released);
    }
}

/// The calls are those of a client of 0.1.0 that has named the schema, in a session that another client has changed.
#[tokio::test]
async fn our_migration_corrects_the_functions_that_old_clients_call() {
    let fixture = Fixture::of_0_1_0();
    let old = |sql: &str| fixture.value(&format!("SET LOCAL search_path = elsewhere; SELECT {sql}")).unwrap();
    let acquires = |column| old(&format!("{column} FROM public.hasp_acquire('a', 'old', 30000000, NULL, false, 0)"));
    let lease = fixture.lease().await;
    lease.migrate().await.unwrap();
    let token = acquires("token");
    let renews = "answer FROM public.hasp_renew(ARRAY['a'], ARRAY['old'], ARRAY[3000000000], ARRAY[false])";
    assert_eq!([old(renews), acquires("answer")], ["renewed", "granted"]);
    assert_eq!(old("remaining > 30000000 FROM public.hasp_inspect('a')"), "t");
    assert_eq!(old(&format!("public.hasp_fence('a', 'old', {token}, 1000, 0)")), "t");
    assert!(lease.try_acquire(&claim("a", LONG)).await.unwrap().is_none());
    assert_eq!(old("was_held FROM public.hasp_release('a', 'old')"), "t");
    acquire(&lease, &claim("a", LONG)).await;
    assert_eq!(acquires("answer"), "held");
}

#[tokio::test]
async fn a_newer_function_in_a_later_schema_does_not_lead_to_its_tables() {
    let fixture = Fixture::of_0_1_0();
    fixture.server.query("CREATE SCHEMA later; ALTER ROLE hasp SET search_path = public, later").unwrap();
    fixture.lease_with(patient().with_schema("later")).await.migrate().await.unwrap();
    acquire(&fixture.lease().await, &claim("a", LONG)).await;
    assert!(fixture.lease_with(pooled()).await.try_acquire(&claim("a", LONG)).await.unwrap().is_none());
}

#[tokio::test]
async fn the_new_function_is_called_only_by_users_with_the_permission() {
    let fixture = Fixture::of_0_1_0();
    let permissions = "CREATE ROLE app LOGIN; GRANT SELECT, INSERT, UPDATE, DELETE ON hasp_lease, hasp_waiter TO app;
        ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC";
    fixture.server.query(permissions).unwrap();
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let owner = Lease::connect_with(&fixture.server.url_at(proxy.addr()), pooled()).await.unwrap();
    owner.migrate().await.unwrap();
    let call = proxy.when(Request::any().with_part("hasp_acquire_v2(")).lose_reply();
    acquire(&owner, &claim("a", LONG)).await;
    soon(call.seen()).await;
    let app = Lease::connect_with(&fixture.server.url_as("app"), pooled()).await.unwrap();
    assert!(survives_a_late_acquire(&app).await);
}

/// Otherwise `migrate` would need the owner of the tables, for our clients and then for those of that version.
#[tokio::test]
async fn the_functions_of_0_1_1_keep_their_text() {
    let texts = "SELECT md5(string_agg(prosrc, '' ORDER BY proname)) FROM pg_proc
        WHERE starts_with(proname, 'hasp_') AND proname <> 'hasp_release_v2'";
    assert_eq!(Fixture::start().await.value(texts).unwrap(), "54a76a9dc2e3732a3bfb8401e8c3ae89");
}
