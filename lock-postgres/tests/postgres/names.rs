use std::time::Duration;

use lock_core::Locks;
use lock_core::backend::Backend as _;
use lock_postgres::{Advisory, FenceTransaction, Lease};
use lock_testkit::support::{acquire, renewed_claim as claim};
use sqlx::{Connection as _, Executor as _};

use crate::fixture::{Fixture, patient};

const LONG: Duration = Duration::from_secs(300);

#[tokio::test]
async fn installations_in_other_schemas_and_with_other_prefixes_are_separate() {
    let fixture = Fixture::start().await;
    fixture.server.query("CREATE SCHEMA \"my locks\"").unwrap();
    let mut held = Vec::new();
    for options in [
        patient(),
        patient().with_schema("my locks"),
        patient().with_prefix("jobs"),
        patient().with_prefix("jobs").with_schema("my locks"),
    ] {
        let lease = fixture.lease_with(options).await;
        // The second time, nothing is missing.
        lease.migrate().await.unwrap();
        lease.migrate().await.unwrap();
        held.push(Locks::new(lease).lock("a").unwrap().try_acquire().await.unwrap().expect("the lock is free"));
        let mut connection = fixture.connection().await;
        held.last().unwrap().begin_fenced(&mut connection).await.unwrap().commit().await.unwrap();
    }
}

/// The `search_path` begins with the schema that has the name of the user, if there is one.
#[tokio::test]
async fn a_migration_creates_no_second_table_in_front_of_the_first() {
    let fixture = Fixture::start().await;
    let held = acquire(&fixture.lease().await, &claim("a", LONG)).await;
    fixture.server.query("CREATE SCHEMA hasp").unwrap();
    let lease = fixture.lease().await;
    lease.migrate().await.unwrap();
    assert!(lease.try_acquire(&claim("a", LONG)).await.unwrap().is_none(), "{held:?}");
}

/// As at the start of a further instance of a service.
#[tokio::test]
async fn a_migration_that_finds_its_tables_waits_for_no_vacuum() {
    let fixture = Fixture::start().await;
    let mut connection = fixture.connection().await;
    let mut vacuum = connection.begin().await.unwrap();
    vacuum.execute("LOCK TABLE hasp_lease, hasp_waiter IN SHARE UPDATE EXCLUSIVE MODE").await.unwrap();
    fixture.lease().await.migrate().await.unwrap();
}

#[tokio::test]
async fn several_clients_can_create_the_tables_at_once() {
    let fixture = Fixture::start().await;
    let options = patient().with_prefix("jobs");
    let clients = futures_util::future::join_all((0..8).map(|_| fixture.lease_with(options.clone()))).await;
    for migrated in futures_util::future::join_all(clients.iter().map(Lease::migrate)).await {
        migrated.unwrap();
    }
    // A lock of `Advisory` may have any name.
    let advisory = Advisory::connect(&fixture.server.url()).await.unwrap();
    let _held = acquire(&advisory, &claim("hasp", LONG)).await;
    clients[0].migrate().await.unwrap();
    // The documented way for other tools.
    fixture.server.query(&clients[0].migration()).unwrap();
}
