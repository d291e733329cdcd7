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
