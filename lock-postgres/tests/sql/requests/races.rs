//! Requests that meet another transaction, or rows that the model does not reach.

use lock_testkit::support::eventually;

use crate::session::{Session, statement};

const EMPTY: &str = "DELETE FROM hasp_lease; DELETE FROM hasp_waiter; DELETE FROM message;";
const WRITER: &str = "INSERT INTO hasp_lease VALUES ('a', 'w', 7, to_timestamp(200));";
const GROUP: &str = r"INSERT INTO hasp_lease
    VALUES ('a', '~r', 7, to_timestamp(200)), (E'a\1r', 'r', 7, to_timestamp(200));";
const OTHER_GROUP: &str = r"INSERT INTO hasp_lease
    VALUES ('b', '~s', 7, to_timestamp(200)), (E'b\1s', 's', 7, to_timestamp(200));";
const ENDED_HOLD: &str = r"INSERT INTO hasp_lease VALUES (E'a\1n', 'n', 7, to_timestamp(10));";
const WAITER: &str = "INSERT INTO hasp_waiter VALUES ('a', 'x', 1, to_timestamp(200));";
const END: &str = "UPDATE hasp_lease SET expires_at = to_timestamp(10) WHERE name = 'a';";
const RELEASE: &str = "UPDATE hasp_lease SET claim = NULL, released_at = to_timestamp(10) WHERE name = 'a';";
const FENCE: &str = "SELECT FROM hasp_lease WHERE name = 'a' FOR KEY SHARE;";
const UPDATE: &str = "UPDATE hasp_lease SET label = 'new' WHERE name = 'a';";

const WRITE: &str = "SELECT answer, is_first FROM hasp_acquire_v2('a', 'x', 1000000, NULL, true, 0)";
const READ: &str = "SELECT answer, is_first FROM hasp_share_acquire(NULL, 'a', 'n', 1000000, NULL, true, 0, 0)";

fn renew(keys: &str, token: u8) -> String {
    let (keys, tokens) = (format!("'{{{keys}}}'::text[]"), format!("ARRAY[{token}, 7]"));
    let values = [&keys, "ARRAY['w', '~s']", "ARRAY[1, 1]", "ARRAY[false, false]", &tokens];
    statement(include_str!("../../../src/sql/renew.sql"), &values)
}

fn try_hold(size: u8) -> String {
    format!("SELECT answer FROM hasp_share_acquire(NULL, 'a', 'n', 1000000, NULL, false, 0, {size})")
}

fn renew_hold(patience: u32) -> String {
    format!("SELECT answer FROM hasp_share_renew(NULL, '{{a}}', '{{r}}', '{{1}}', '{{f}}', '{{7}}', {patience})")
}

#[tokio::test]
async fn these_requests_do_not_wait_for_an_open_transaction() {
    let (session, other) = (Session::migrated("beside").await, Session::join("beside").await);
    let inspect = statement(include_str!("../../../src/sql/inspect.sql"), &["'a'"]);
    let may_be_blocked = format!("SELECT may_be_blocked FROM ({inspect}) AS found");
    let holds = statement(include_str!("../../../src/sql/share/holds.sql"), &["'a'", "7"]);
    let wake = "SELECT FROM hasp_share_leave(NULL, 'a', '~0.n') OFFSET 1; SELECT payload FROM message";
    let lock_b = "SELECT FROM hasp_lease WHERE name = 'b' FOR UPDATE";
    let lock_entry = "SELECT FROM hasp_waiter WHERE name = 'a' FOR UPDATE";
    // The rows, what the open transaction has done, the request, and its answer.
    let cases: &[(&[&str], &str, &str, &str)] = &[
        (&[WRITER], UPDATE, WRITE, "held t"),
        (&[WRITER, END], FENCE, WRITE, "locked t"),
        (&[WRITER, RELEASE], FENCE, WRITE, "locked t"),
        (&[WRITER, OTHER_GROUP], UPDATE, &renew("a,b", 7), "~s renewed, w locked"),
        (&[WRITER, END], UPDATE, &renew("a,b", 7), ""),
        (&[WRITER], "", &renew("b,a", 7), ""),
        // The claim has the lock again, and these requests name its earlier grant.
        (&[WRITER], "", &renew("a,b", 6), ""),
        (&[WRITER], "", "SELECT * FROM hasp_release_v2('a', 'w', 6)", ""),
        (&[WRITER], FENCE, &may_be_blocked, "f"),
        (&[WRITER, END], FENCE, &may_be_blocked, "t"),
        (&[WRITER, END, OTHER_GROUP], lock_b, &may_be_blocked, "f"),
        (&[WRITER], UPDATE, &try_hold(0), "held"),
        (&[WRITER, END], FENCE, &try_hold(0), "locked"),
        (&[GROUP], UPDATE, &try_hold(1), "held"),
        (&[GROUP, ENDED_HOLD, WAITER], UPDATE, &try_hold(0), "held"),
        (&[GROUP], UPDATE, &renew_hold(0), "locked"),
        (&[WRITER], UPDATE, &renew_hold(60_000), ""),
        (&[GROUP, OTHER_GROUP], lock_b, &renew_hold(60_000), "renewed"),
        (&[WAITER, &WAITER.replace("'a'", "'b'")], lock_entry, wake, "x a"),
        // The claim has a hold again, and these requests name its earlier group.
        (&[GROUP], "", &renew_hold(0).replace('7', "6"), ""),
        (&[GROUP], "", "SELECT * FROM hasp_share_release(NULL, 'a', '{r}', 6)", ""),
        // A sweep has deleted the row of a group before its holds.
        (&[&ENDED_HOLD.replace('n', "m")], "", &(try_hold(0) + "; SELECT count(*) FROM hasp_lease"), "granted, 2"),
        // Two groups may have the same token.
        (&[GROUP, OTHER_GROUP], "", &holds, "r"),
        // A writer may take a lock whose row has ended, whatever the holds say.
        (&[GROUP, END], "", &renew_hold(0), ""),
        (&[], "", "SELECT hasp_share_leave('message', 'a', '~0.n')", "42883"),
    ];
    let waits = waits(&session).await;
    for (rows, open, request, expected) in cases {
        other.run(&format!("BEGIN; {EMPTY} {} COMMIT; BEGIN; {open}", rows.concat())).await;
        tokio::select! {
            answer = session.answer(request) => assert_eq!(answer, *expected, "{request} with {rows:?} beside {open}"),
            () = eventually("it answers", async || other.answer(&waits).await == "t") => panic!("{request} waits"),
        }
        other.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn these_requests_wait_for_an_open_transaction_and_see_its_result() {
    let (session, other) = (Session::migrated("behind").await, Session::join("behind").await);
    let cases: &[(&[&str], &str, &str, &str)] = &[
        (&[WAITER], WRITER, &format!("{WRITE}; SELECT ticket FROM hasp_waiter"), "1"),
        (&[WRITER, &WAITER.replace('x', "~0.n")], "DELETE FROM hasp_waiter", READ, "held t"),
        (&[WRITER, WAITER], "DELETE FROM hasp_waiter", WRITE, "held t"),
        (&[], WRITER, &try_hold(0), "held"),
        (&[], GROUP, &try_hold(0), ""),
        (&[GROUP], &try_hold(2).replace("'n'", "'m'"), &try_hold(2), "held"),
        (&[GROUP], UPDATE, &renew_hold(60_000), "renewed"),
        (&[GROUP], RELEASE, &renew_hold(60_000), ""),
    ];
    let waits = waits(&session).await;
    for (rows, open, request, expected) in cases {
        other.run(&format!("BEGIN; {EMPTY} {} COMMIT; BEGIN; {open}", rows.concat())).await;
        let mut answer = Box::pin(session.answer(request));
        tokio::select! {
            answer = &mut answer => panic!("{request} answers `{answer}` beside {open}"),
            () = eventually("it waits", async || other.answer(&waits).await == "t") => {}
        }
        other.run("COMMIT").await;
        assert_eq!(answer.await, *expected, "{request} with {rows:?} after {open}");
    }
}

#[tokio::test]
async fn only_a_forced_hold_stays_lost_when_its_claim_is_back_in_the_group() {
    let (session, joins) = (Session::migrated("marks").await, try_hold(0));
    let force = statement(include_str!("../../../src/sql/hold/force.sql"), &["'a'", "ARRAY['n']", "7"]);
    session.run(&format!("{GROUP} {joins}; {force}; {joins}; {force}; {joins}")).await;
    let values = ["ARRAY['a', 'a']", "ARRAY['n', 'r']", "'{1,1}'", "'{f,f}'", "ARRAY[7, 7]::bigint[]", "0"];
    assert_eq!(session.answer(&statement(include_str!("../../../src/sql/hold/renew.sql"), &values)).await, "r renewed");
    for (change, claim, expected) in [("", "'n'", "f"), ("", "'r'", "t"), ("SET test.now = '300 s'", "'r'", "f")] {
        let release = statement(include_str!("../../../src/sql/hold/release.sql"), &["'a'", claim, "7"]);
        assert_eq!(session.answer_after(change, &release).await, expected, "{claim} after {change}");
    }
}

/// A transaction gets its id when it locks a row. At that moment this clock goes back into the writer's lease.
#[tokio::test]
async fn no_claim_joins_or_inherits_a_writers_lease_if_the_clock_goes_back_during_its_request() {
    let clock = "to_timestamp(CASE WHEN pg_current_xact_id_if_assigned() IS NULL THEN 300 ELSE 100 END)";
    let session = Session::migrated_with("clock", &[("clock_timestamp()", clock)]).await;
    session.run(WRITER).await;
    assert_eq!(session.answer(&try_hold(0)).await, "held");
    let ends = format!("{WRITE}; SELECT extract(epoch FROM expires_at)::int FROM hasp_lease");
    assert_eq!(session.answer(&ends).await, "granted f, 101");
}

/// The query with which another session learns whether `session` waits for it.
pub(super) async fn waits(session: &Session) -> String {
    format!("SELECT pg_backend_pid() = ANY (pg_blocking_pids({}))", session.answer("SELECT pg_backend_pid()").await)
}
