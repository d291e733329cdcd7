//! Temporary tables hide the server's views here, so that a test can show states that last only for a moment.
//! `tests/postgres/blockers.rs` uses the real ones.

use crate::session::{Session, statement};

/// Real transactions have all begun long before this time.
const LATER: &str = "SET test.now = '1000 years';";
const WRITES: &str = "UPDATE pg_locks SET mode = 'RowExclusiveLock' WHERE locktype = 'relation';";
const ACTIVE: &str = "UPDATE pg_stat_activity SET state = 'active';";
const LONG_AGO: &str = "UPDATE pg_stat_activity SET query_start = to_timestamp(5);";
const PREPARED: &str = "UPDATE pg_locks SET pid = NULL; INSERT INTO pg_prepared_xacts (transaction, gid)
    SELECT xmax, 'ours' FROM hasp_lease WHERE name = 'ended' UNION ALL SELECT '3', 'other';";
const AWAITED: &str = "INSERT INTO pg_locks (transactionid, virtualtransaction, pid, mode, granted)
    SELECT transactionid, virtualtransaction, pid, 'ShareLock', true FROM pg_locks WHERE transactionid IS NOT NULL;";

#[tokio::test]
async fn a_blocker_has_locked_the_row_of_an_ended_lease_and_is_no_request_of_ours() {
    let session = Session::migrated("blockers").await;
    let rows = "INSERT INTO hasp_lease (name, token, expires_at, released_at) VALUES
        ('ended', 1, to_timestamp(10), NULL), ('twice', 1, to_timestamp(10), NULL),
        ('held', 1, to_timestamp(200), NULL), ('released', 1, to_timestamp(200), to_timestamp(10));
        INSERT INTO hasp_lease VALUES ('group', NULL, 1, to_timestamp(200), to_timestamp(10), 'shared')";
    session.run(rows).await;
    let (first, second) = (Session::join("blockers").await, Session::join("blockers").await);
    first.run("BEGIN; SET application_name = one; SELECT FROM hasp_lease FOR KEY SHARE").await;
    second.run("BEGIN; SET application_name = two; SELECT FROM hasp_lease WHERE name = 'twice' FOR KEY SHARE").await;
    let copies = "
        CREATE TEMP TABLE pg_stat_activity AS SELECT * FROM pg_stat_activity WHERE application_name IN ('one', 'two');
        CREATE TEMP TABLE pg_locks AS SELECT * FROM pg_locks WHERE pid IN (SELECT pid FROM pg_stat_activity);
        CREATE TEMP TABLE pg_prepared_xacts AS SELECT * FROM pg_prepared_xacts;
        UPDATE pg_stat_activity SET wait_event_type = 'Client'";
    session.run(copies).await;

    let cases: &[(&str, &[&str], &str)] = &[
        ("'ended'", &[], "one - f"),
        ("'released'", &[], "one - f"),
        ("'held'", &[], ""),
        ("'twice'", &[], "one - f, two - f"),
        ("'ended'", &[AWAITED], "one - f"),
        // The number of a group of transactions may also be that of an unrelated transaction.
        ("'ended'", &[LATER, "UPDATE pg_locks SET relation = 1"], ""),
        ("'ended'", &["UPDATE pg_locks SET database = 1"], ""),
        ("'ended'", &["UPDATE pg_locks SET virtualtransaction = 'other' WHERE locktype = 'relation'"], ""),
        ("'ended'", &["UPDATE pg_locks SET granted = false WHERE locktype = 'relation'"], ""),
        ("'ended'", &[WRITES], ""),
        ("'ended'", &[WRITES, LATER], "one - f"),
        ("'ended'", &[WRITES, LATER, "UPDATE pg_stat_activity SET wait_event_type = 'IO'"], ""),
        ("'ended'", &[WRITES, LATER, "DELETE FROM pg_stat_activity"], ""),
        ("'ended'", &["UPDATE pg_stat_activity SET wait_event = 'SyncRep'"], ""),
        ("'ended'", &[WRITES, PREPARED], "- ours f"),
        ("'ended'", &[ACTIVE], "one - f"),
        ("'released'", &[ACTIVE, LONG_AGO], "one - f"),
        ("'group'", &[ACTIVE, LONG_AGO], "one - t"),
        ("'ended'", &[ACTIVE, LATER], "one - t"),
        ("'ended'", &[ACTIVE, LATER, "UPDATE pg_stat_activity SET wait_event_type = 'IO'"], "one - f"),
    ];
    for (name, changes, expected) in cases {
        let blockers = statement(include_str!("../../src/sql/blockers.sql"), &[name]);
        let blockers = format!(
            "SELECT application_name, gid, is_stalled FROM ({blockers}) AS found WHERE NOT is_pending ORDER BY 1"
        );
        assert_eq!(session.answer_after(&changes.concat(), &blockers).await, *expected, "{name} after {changes:?}");
    }
}

#[tokio::test]
async fn only_the_process_that_runs_the_transaction_is_ended() {
    let locks = "CREATE TEMP TABLE pg_locks (pid, transactionid, mode, granted) AS VALUES
        (1, 7, 'ExclusiveLock', true), (2, 8, 'ExclusiveLock', true), (3, 7, 'ShareLock', true),
        (4, 7, 'ExclusiveLock', false), (NULL, 7, 'ExclusiveLock', true)";
    let end = statement(include_str!("../../src/sql/end.sql"), &["'7'"]).replace("pg_terminate_backend", "");
    assert!(!end.contains("terminate"), "the statement must only name these invented processes");
    assert_eq!(Session::join("public").await.answer_after(locks, &end).await, "1");
}
