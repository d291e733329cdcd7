//! The statements for several writers. The clock stands at 100.

use lock_testkit::support::{eventually, soon};

use super::races::waits;
use crate::session::{Session, statement};

const ROWS: &str = "SELECT name, claim, label, token, extract(epoch FROM expires_at)::int, released_at IS NOT NULL
    FROM hasp_lease ORDER BY name";

/// Acquires the locks with these one-letter names for 5 s. Each claim and label is the name in capitals.
fn acquire(names: &str) -> String {
    let list = |names: &str| format!("string_to_array('{names}', ' ')");
    let (capitals, ttls) =
        (list(&names.to_uppercase()), format!("array_fill(5000000, ARRAY[{}])", names.len() / 2 + 1));
    statement(include_str!("../../../src/sql/batch/acquire.sql"), &[&list(names), &capitals, &ttls, &capitals])
}

fn release(names: &str, claims: &str, tokens: &str) -> String {
    let list = |words: &str, kind: &str| format!("'{{{words}}}'::{kind}[]");
    let values = [list(names, "text"), list(claims, "text"), list(tokens, "bigint")];
    statement(include_str!("../../../src/sql/batch/release.sql"), &values.each_ref().map(String::as_str))
}

async fn sorted(session: &Session, sql: &str) -> String {
    let mut rows = session.run(sql).await;
    rows.sort();
    rows.join(", ")
}

#[tokio::test]
async fn a_batch_grants_only_new_and_released_locks_for_which_nobody_waits() {
    let (session, other) = (Session::migrated("granting").await, Session::join("granting").await);
    let setup = "INSERT INTO hasp_lease VALUES ('b', NULL, 7, to_timestamp(200), to_timestamp(90), 'old'),
            ('c', NULL, 900000000, to_timestamp(200), to_timestamp(90), NULL),
            ('d', 'x', 7, to_timestamp(200), NULL, NULL),
            ('e', NULL, 7, to_timestamp(200), to_timestamp(90), NULL),
            ('f', NULL, 7, to_timestamp(200), to_timestamp(90), NULL),
            ('z', NULL, 7, to_timestamp(200), to_timestamp(90), NULL);
        INSERT INTO hasp_waiter VALUES ('b', 'gone', 1, to_timestamp(99)), ('e', '~0.r', 1, to_timestamp(101))";
    session.run(&format!("{setup}; SET lock_timeout = '10 s'")).await;
    let fence = "SELECT FROM hasp_lease WHERE name = 'f' FOR KEY SHARE";
    other.run(&format!("BEGIN; {fence}; UPDATE hasp_lease SET label = 'new' WHERE name = 'd'")).await;
    assert_eq!(
        sorted(&session, &acquire("f e d c b b a a")).await,
        "granted a A 100000000, granted b B 100000000, granted c C 900000001"
    );
    assert_eq!(
        session.answer(ROWS).await,
        "a A A 100000000 105 f, b B B 100000000 105 f, c C C 900000001 105 f, \
         d x - 7 200 f, e - - 7 200 t, f - - 7 200 t, z - - 7 200 t"
    );
}

#[tokio::test]
async fn a_batch_releases_only_its_own_grants_for_which_nobody_waits() {
    let (session, other) = (Session::migrated("releasing").await, Session::join("releasing").await);
    let setup = "INSERT INTO hasp_lease SELECT name, 'w', 7, to_timestamp(CASE name WHEN 'b' THEN 99 ELSE 200 END)
            FROM unnest('{a,b,c,d,e,f,z}'::text[]) AS name;
        INSERT INTO hasp_waiter VALUES ('a', 'gone', 1, to_timestamp(99)), ('e', 'x', 1, to_timestamp(101))";
    session.run(&format!("{setup}; SET lock_timeout = '10 s'")).await;
    let fence = "SELECT FROM hasp_lease WHERE name = 'a' FOR KEY SHARE";
    other.run(&format!("BEGIN; {fence}; UPDATE hasp_lease SET label = 'new' WHERE name = 'f'")).await;
    assert_eq!(sorted(&session, &release("a,b,c,d,e,f,g", "w,w,x,w,w,w,w", "7,7,7,6,7,7,7")).await, "a w t, b w f");
    assert_eq!(
        session.answer(ROWS).await,
        "a - - 7 200 t, b - - 7 99 t, c w - 7 200 f, d w - 7 200 f, e w - 7 200 f, f w - 7 200 f, z w - 7 200 f"
    );
}

/// If the waiting batch had locked `a` or inserted `c`, the other one would skip `a`, or wait for it in a circle.
#[tokio::test]
async fn a_batch_that_waits_for_a_new_row_has_locked_only_new_rows_with_smaller_names() {
    let (session, other) = (Session::migrated("ordered").await, Session::join("ordered").await);
    session.run("INSERT INTO hasp_lease VALUES ('a', NULL, 7, to_timestamp(200), to_timestamp(90))").await;
    let (waits, request) = (waits(&session).await, acquire("d c b a").replace("'50'", "'0'"));
    other.run(&format!("BEGIN; {}", acquire("b"))).await;
    assert_eq!(soon(session.answer(&acquire("c b"))).await, "55P03", "the real batch gives up");
    let (first, second) = tokio::join!(sorted(&session, &request), async {
        eventually("it waits", async || other.answer(&waits).await == "t").await;
        sorted(&other, &format!("{}; COMMIT", acquire("a c"))).await
    });
    assert_eq!((&*first, &*second), ("granted d D 100000000", "granted a A 100000000, granted c C 100000000"));
}
