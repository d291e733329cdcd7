//! What the statements of a client add to the functions that the model describes.

use crate::session::{Session, statement};

/// The clock stands at 100.
const GROUP: &str = r"INSERT INTO hasp_lease
    VALUES ('b', '~r', 7, to_timestamp(200)), (E'b\1r', 'r', 7, to_timestamp(200));";

fn writer(seconds: u32) -> String {
    let ttl = format!("{seconds}000000");
    statement(include_str!("../../../src/sql/acquire.sql"), &["'b'", "'n'", &ttl, "NULL", "true", "5"])
}

fn permit(seconds: u32) -> String {
    let texts = [include_str!("../../../src/sql/hold/acquire.sql"), include_str!("../../../src/sql/hold/shorten.sql")];
    let ttl = format!("(ARRAY[{seconds}000000])");
    let values = ["'b'", "(ARRAY['n'])", &ttl, "(ARRAY[''])", "(ARRAY[true])", "(ARRAY[5])", "(ARRAY[1])"];
    statement(&texts.join(";"), &values)
}

#[tokio::test]
async fn an_entry_in_the_queue_lasts_for_its_own_lease_within_limits() {
    let session = Session::migrated("entries").await;
    let others = "('a', '~1.n', 8, to_timestamp(150)), ('b', 'x', 9, to_timestamp(150))";
    session.run(&format!("{GROUP} INSERT INTO hasp_waiter VALUES {others}")).await;
    let ends = "SELECT extract(epoch FROM until)::int FROM hasp_waiter ORDER BY ticket";
    for (ttl, expected) in [(1, 102), (7, 107), (60, 120)] {
        for request in [writer(ttl), permit(ttl)] {
            assert_eq!(session.answer_after(&request, ends).await, format!("{expected}, 150, 150"), "{request}");
        }
    }
}

#[tokio::test]
async fn a_waiter_asks_again_when_a_hold_or_an_earlier_entry_ends() {
    let session = Session::migrated("asking").await;
    session.run(GROUP).await;
    for (table, row, end, seconds) in [
        ("waiter", "'b', '~1.x', 1", 103, 3),
        ("waiter", "'b', '~1.x', 1", 99, 100),
        ("waiter", "'b', '~1.x', 9", 103, 100),
        ("waiter", "'a', '~1.x', 1", 103, 100),
        ("lease", r"E'b\1x', 'x', 7", 103, 3),
        ("lease", r"E'b\1x', 'x', 7", 99, 100),
        ("lease", "'a', 'x', 7", 103, 100),
        ("lease", "'c', 'x', 7", 103, 100),
    ] {
        let setup = format!("INSERT INTO hasp_{table} VALUES ({row}, to_timestamp({end}))");
        assert_eq!(
            session.answer_after(&setup, &writer(60)).await.split(' ').nth(2),
            Some(&*format!("{seconds}000000"))
        );
        assert!(session.answer_after(&setup, &permit(60)).await.ends_with(&format!(" {seconds}000000")), "{setup}");
    }
}

#[tokio::test]
async fn a_waiting_writer_leaves_a_free_lock_to_earlier_readers_and_permits() {
    let session = Session::migrated("yielding").await;
    session.run("INSERT INTO hasp_lease VALUES ('b', 'former', 7, to_timestamp(90))").await;
    for (entry, until, [claim, waits, ticket], expected) in [
        ("'b', '~0.r', 4", 103, ["'n'", "true", "5"], "behind"),
        ("'b', '~2.p', 4", 103, ["'n'", "true", "5"], "behind"),
        ("'b', '~0.r', 4", 103, ["'n'", "true", "0"], "behind"),
        ("'b', '~0.r', 5", 103, ["'n'", "true", "5"], "granted"), // this reader waits for the writer
        ("'b', '~0.r', 4", 99, ["'n'", "true", "5"], "granted"),
        ("'a', '~0.r', 4", 103, ["'n'", "true", "5"], "granted"),
        ("'b', 'w', 4", 103, ["'n'", "true", "5"], "granted"),
        ("'b', '~0.r', 4", 103, ["'n'", "false", "0"], "granted"),
        ("'b', '~0.r', 4", 103, ["'former'", "true", "5"], "granted"),
    ] {
        let setup = format!("INSERT INTO hasp_waiter VALUES ({entry}, to_timestamp({until}))");
        let values = ["'b'", claim, "1000000", "NULL", waits, ticket];
        let request = statement(include_str!("../../../src/sql/acquire.sql"), &values);
        let answer = session.answer_after(&setup, &request).await;
        assert!(answer.starts_with(expected), "{values:?} after {setup}: {answer}");
    }
}

#[tokio::test]
async fn a_reader_that_a_writer_wakes_keeps_its_entry_for_a_moment() {
    let session = Session::migrated("keeping").await;
    session.run("INSERT INTO hasp_lease VALUES ('b', 'w', 7, to_timestamp(200))").await;
    let release = statement(include_str!("../../../src/sql/release.sql"), &["'b'", "'w'", "7"]);
    let state = "TABLE message; SELECT extract(epoch FROM until)::float FROM hasp_waiter ORDER BY ticket";
    let leave = statement(include_str!("../../../src/sql/leave.sql"), &["'b'", "'w'"]);
    let leave = format!("DELETE FROM hasp_lease; {leave}");
    for (request, first, until, expected) in [
        (&release, "~0.r", 120.0, "~0.r,~0.s b, 100.7, 120, 120"),
        (&release, "~2.p", 100.5, "~2.p,~0.s b, 100.5, 120, 120"),
        (&release, "x", 120.0, "x,~0.s b, 120, 120"),
        (&leave, "~0.r", 120.0, "~0.r b, 100.7, 120, 120"),
        (&leave, "~2.p", 100.5, "~2.p b, 100.5, 120, 120"),
        (&leave, "x", 120.0, "x b, 120, 120"),
    ] {
        let setup = format!(
            "INSERT INTO hasp_waiter VALUES ('b', '{first}', 1, to_timestamp({until})),
                ('b', '~0.s', 2, to_timestamp(120)), ('a', '{first}', 3, to_timestamp(120)); {request}"
        );
        assert_eq!(session.answer_after(&setup, state).await, expected);
    }
}

#[tokio::test]
async fn arrivals_and_releases_need_the_turn_and_a_renewal_does_not() {
    let (session, other) = (Session::migrated("turns").await, Session::join("turns").await);
    let turn = statement(include_str!("../../../src/sql/hold/turn.sql"), &["'b'"]);
    let release = statement(include_str!("../../../src/sql/hold/release.sql"), &["'b'", "'r'", "7"]);
    let values = ["ARRAY['b']", "ARRAY['r']", "'{1}'", "'{f}'", "ARRAY[7]::bigint[]", "60000"];
    let renew = statement(include_str!("../../../src/sql/hold/renew.sql"), &values);
    session.run(GROUP).await;
    other.run(&format!("BEGIN; {turn}")).await;
    assert_eq!(session.answer(&format!("{}; {release}; {renew}", permit(60))).await, "r renewed");
    other.run("COMMIT").await;
    let flush = include_str!("../../../src/sql/hold/flush.sql");
    assert_eq!(session.answer(&format!("{turn}; {release}; {flush}; SELECT name FROM hasp_lease")).await, "t, b");
}

#[tokio::test]
async fn a_permit_behind_a_waiter_learns_whether_a_transaction_may_block_both() {
    let session = Session::migrated("doubts").await;
    for (end, released, locked, awaited, expected) in [
        (90, "NULL", "b", "b", "t"),
        (200, "now()", "b", "b", "t"),
        (200, "NULL", "b", "b", "f"),
        (90, "NULL", "a", "b", "f"),
        (90, "NULL", "b", "a", "f"),
    ] {
        let setup = format!(
            "INSERT INTO hasp_lease VALUES ('a', 'w', 7, 'epoch', NULL), ('b', 'w', 7, to_timestamp({end}), {released});
             INSERT INTO hasp_waiter VALUES ('{awaited}', 'x', 1, to_timestamp(110));
             SELECT FROM hasp_lease WHERE name = '{locked}' FOR UPDATE"
        );
        assert_eq!(session.answer_after(&setup, &permit(60)).await.split(' ').nth(5), Some(expected), "{setup}");
    }
}
