//! Any text stays text: as a value, a key, a label or the name of a schema.

use std::collections::BTreeSet;

use lock_core::backend::{Backend as _, Renew};
use lock_core::{ErrorKind, LockKey, Locks, Release};
use lock_testkit::support::{TEST_LIMIT, acquire, renewed_claim};
use proptest::collection::vec;
use proptest::prelude::*;
use sqlx::{Executor as _, Row as _};
use tokio::sync::Mutex;

use super::{Fixture, text};
use crate::wire::value::Value;
use crate::{FenceTransaction, LeaseOptions};

#[test]
fn the_server_reads_a_literal_as_its_value_or_refuses_its_zero_byte() {
    let fixture = Fixture::start();
    let texts = vec(prop_oneof![1 => Just(String::new()), 9 => text(&["\n", "\r", "\t", "\0"], 5)], 0..3);
    let inputs = (texts, vec(prop_oneof![any::<i64>(), Just(i64::MIN)], 0..3));
    for setting in ["on", "off"] {
        fixture.conform(setting);
        let connection = Mutex::new(fixture.runtime.block_on(fixture.connection()));
        fixture.check(200, &inputs, async |(texts, numbers)| {
            let texts: Vec<_> = texts.iter().map(String::as_str).collect();
            let (text, number) = (texts.first().copied(), numbers.first().copied().unwrap_or(0));
            let values =
                [Value::Optional(text), Value::Texts(&texts), Value::Integer(number), Value::Integers(&numbers)];
            let sql = format!("SELECT {}", values.map(Value::typed_literal).join(", "));
            let rows = connection.lock().await.fetch_all(sql.as_str()).await;
            assert_eq!(rows.is_err(), texts.concat().contains('\0'), "{rows:?}");
            if let Ok(rows) = rows {
                assert_eq!(rows[0].get::<Option<&str>, _>(0), text);
                assert_eq!(rows[0].get::<Vec<String>, _>(1), texts);
                assert_eq!(rows[0].get::<i64, _>(2), number);
                assert_eq!(rows[0].get::<Vec<i64>, _>(3), numbers);
            }
        });
    }
}

/// Keys that differ only at their ends, one of which is the beginning of the others.
fn similar_keys() -> impl Strategy<Value = BTreeSet<String>> {
    let stem = prop_oneof![9 => text(&[], 2), 1 => Just("ä".repeat(LockKey::MAX_BYTES / 2 - 3))];
    let keys = |(stem, ends): (String, Vec<String>)| {
        let patterns = ["", "%", "_", "\\", "$1", "'", "hasp_"].map(str::to_owned);
        ends.iter().chain(&patterns).map(|end| format!("{stem}{end}")).collect()
    };
    (stem, vec(text(&[], 1), 1..3)).prop_map(keys)
}

#[test]
fn similar_keys_are_different_locks_with_their_own_labels_and_prefixes() {
    let fixture = Fixture::start();
    let inputs = (similar_keys(), text(&["\n", "\r", "\t"], 5));
    // The values are bound, or are arguments of a function, or stand in the text of the statement.
    for (setting, pooler, is_callable) in
        [("off", false, true), ("off", true, true), ("off", true, false), ("on", true, true), ("on", true, false)]
    {
        fixture.conform(setting);
        let lease = fixture.runtime.block_on(fixture.lease(LeaseOptions::new().with_pooler(pooler)));
        lease.table.statements.acquire.set_callable(is_callable);
        let locks = fixture.runtime.block_on(async { Locks::new(lease) });
        let (lease, connection) = (locks.backend(), Mutex::new(fixture.runtime.block_on(fixture.connection())));
        fixture.check(8, &inputs, async |(keys, label)| {
            let mut connection = connection.lock().await;
            connection.execute("DELETE FROM hasp_lease").await.unwrap();
            let mut grants = Vec::new();
            for key in &keys {
                let claim = renewed_claim(key, TEST_LIMIT);
                let refused = lease.try_acquire(&claim.clone().with_label(format!("{label}\0{key}"))).await;
                assert_eq!(refused.unwrap_err().kind(), ErrorKind::InvalidInput);
                let granted = lease.try_acquire(&claim.with_label(format!("{label}{key}"))).await;
                grants.push(granted.unwrap().expect("no other key is the same lock"));
            }
            for (key, grant) in keys.iter().zip(&grants) {
                assert_eq!(
                    lease.inspect(&grant.claim.key).await.unwrap().label.as_deref(),
                    grant.claim.label.as_deref()
                );
                let listed = lease.list(key).await.unwrap();
                let expected: Vec<_> = keys.iter().filter(|other| other.starts_with(key)).collect();
                assert_eq!(listed.iter().map(LockKey::as_str).collect::<Vec<_>>(), expected);
            }
            let batch: Vec<_> = grants.iter().map(|grant| Renew::new(grant, TEST_LIMIT)).collect();
            assert!(lease.renew(&batch).await.iter().all(Result::is_ok));
            for grant in &grants {
                assert_eq!(lease.release(grant).await.unwrap(), Release::Released);
            }
            let guard = locks.lock(keys.last().unwrap()).unwrap().try_acquire().await.unwrap().unwrap();
            guard.begin_fenced(&mut connection).await.unwrap().commit().await.unwrap();
            guard.release().await.unwrap();
        });
    }
}

#[test]
fn a_schema_of_any_name_gets_the_tables_and_keeps_the_locks() {
    let fixture = Fixture::start();
    fixture.conform("off");
    // The migration has its own quotes, and comments.
    let quotes = prop::sample::select(&["", "\"", "\n", "$migration$", "$do$", "$function$", "$do$do_$migration$"]);
    let schemas = (text(&["."], 2), quotes, text(&["."], 2)).prop_map(|(start, quote, end)| start + quote + &end);
    let connection = Mutex::new(fixture.runtime.block_on(fixture.connection()));
    fixture.check(16, &(schemas, "[a-z_][a-z0-9_]{0,31}", any::<bool>()), async |(schema, prefix, pooler)| {
        let mut connection = connection.lock().await;
        let quote = sqlx::query_scalar("SELECT quote_ident($1)").bind(&schema);
        let quoted: String = quote.fetch_one(&mut *connection).await.unwrap();
        let create = format!("DROP SCHEMA IF EXISTS {quoted} CASCADE; CREATE SCHEMA {quoted}");
        connection.execute(create.as_str()).await.unwrap();

        let lease =
            fixture.lease(LeaseOptions::new().with_schema(&schema).with_prefix(&prefix).with_pooler(pooler)).await;
        let grant = acquire(&lease, &renewed_claim("a", TEST_LIMIT)).await;
        assert!(lease.inspect(&grant.claim.key).await.unwrap().held);
        let locks = Locks::new(lease);
        let guard = locks.lock("b").unwrap().try_acquire().await.unwrap().unwrap();
        guard.begin_fenced(&mut connection).await.unwrap().commit().await.unwrap();
        guard.release().await.unwrap();

        let count = format!("SELECT count(*) FROM {quoted}.{prefix}_lease");
        assert_eq!(connection.fetch_all(count.as_str()).await.unwrap()[0].get::<i64, _>(0), 2);
    });
}
