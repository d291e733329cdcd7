//! Settings of the role or the database that change how the server reads and runs SQL.

use std::time::Duration;

use lock_core::backend::Backend as _;
use lock_core::{Locks, Release};
use lock_postgres::FenceTransaction;
use lock_testkit::support::{acquire, renewed_claim as claim};

use crate::fixture::{Fixture, patient};

const SETTINGS: &[&str] = &[
    "IntervalStyle = sql_standard",
    "DateStyle = 'German, DMY'",
    "TimeZone = 'Asia/Kathmandu'",
    "default_transaction_isolation = serializable",
    "default_transaction_deferrable = on",
    "row_security = off",
    "plan_cache_mode = force_generic_plan",
    "transform_null_equals = on",
    "array_nulls = off",
    "client_encoding = LATIN1",
    "extra_float_digits = -15",
    "idle_in_transaction_session_timeout = '2min'",
    "lock_timeout = 1",
];

#[tokio::test]
async fn locks_do_not_depend_on_the_settings_of_the_role() {
    let fixture = Fixture::start().await;
    for setting in SETTINGS {
        fixture.server.query(&format!("ALTER ROLE hasp SET {setting}")).unwrap();
    }
    for pooler in [false, true] {
        let lease = fixture.lease_with(patient().with_pooler(pooler)).await;
        lease.migrate().await.unwrap();
        let held = acquire(&lease, &claim("ä", Duration::from_secs(5400)).with_label("ö")).await;
        let found = lease.inspect(&held.claim.key).await.unwrap();
        assert_eq!(found.label.as_deref(), Some("ö"));
        assert!(found.remaining > Some(Duration::from_secs(3600)), "{found:?}");
        assert_eq!(lease.release(&held).await.unwrap(), Release::Released);
        let guard = Locks::new(lease).lock("a").unwrap().acquire().await.unwrap();
        let mut connection = fixture.connection().await;
        guard.begin_fenced(&mut connection).await.unwrap().commit().await.unwrap();
        guard.extend(Duration::from_secs(90)).await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Release::Released);
    }
}
