use crate::session::{Session, statement};

#[tokio::test]
async fn a_sweep_deletes_only_what_is_older_than_the_retention() {
    let session = Session::migrated("upkeep").await;
    let rows = "INSERT INTO hasp_lease (name, token, expires_at, released_at) VALUES
            ('released long ago', 1, to_timestamp(200), to_timestamp(10)),
            ('ended long ago', 1, to_timestamp(10), NULL),
            ('just released', 1, to_timestamp(10), to_timestamp(90)),
            ('just ended', 1, to_timestamp(90), NULL),
            ('token ahead of the clock', 200000000, to_timestamp(10), NULL);
        INSERT INTO hasp_waiter VALUES ('a', 'gone', 1, to_timestamp(10)), ('a', 'late', 2, to_timestamp(90))";
    session.run(rows).await;
    assert_eq!(session.answer(&statement(include_str!("../../src/sql/sweep.sql"), &["60"])).await, "2");
    let left = session.run("SELECT name FROM hasp_lease ORDER BY name; SELECT claim FROM hasp_waiter").await;
    assert_eq!(left, ["just ended", "just released", "token ahead of the clock", "late"]);
}

/// Temporary tables stand in for the server's view and for a large table.
#[tokio::test]
async fn only_an_old_snapshot_beside_a_large_table_is_reported() {
    let session = Session::join("public").await;
    let tables = "CREATE TEMP TABLE hasp_lease AS SELECT 17 * 1048576 AS bytes;
        CREATE TEMP TABLE pg_stat_activity AS SELECT 42 AS pid, '' AS application_name, 'app' AS usename,
            to_timestamp(10) AS xact_start, '3'::xid AS backend_xmin";
    session.run(tables).await;
    let oldest = statement(include_str!("../../src/sql/oldest.sql"), &[]);
    let oldest = oldest.replace("pg_relation_size(tableoid)", "bytes");
    for (change, expected) in [
        ("", "42 app 00:01:30 17"),
        ("UPDATE pg_stat_activity SET backend_xmin = NULL", ""),
        ("UPDATE pg_stat_activity SET xact_start = to_timestamp(90)", ""),
        ("UPDATE hasp_lease SET bytes = 8192", ""),
    ] {
        assert_eq!(session.answer_after(change, &oldest).await, expected, "{change}");
    }
}
