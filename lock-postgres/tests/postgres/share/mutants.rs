//! Each check passes with the functions, and fails with a copy that has one flaw.

use lock_core::backend::Backend as _;
use lock_postgres::Lease;
use lock_testkit::support::{acquire, eventually};
use sqlx::{Executor as _, Row as _};

use super::{LONG, is_granted, pass, permit, reader, renew, request, writer};
use crate::fixture::Fixture;

/// Runs `is_correct` without a flaw, and with `part` of the migration replaced by `flaw`.
async fn detects(fixture: &Fixture, part: &str, flaw: &str, is_correct: impl AsyncFn(&Lease) -> bool) {
    let lease = fixture.lease().await;
    // A woken waiter keeps its place, however slow the machine is.
    let migration = lease.migration().replace("'700 ms'", "'1 h'");
    assert_eq!(migration.matches(part).count(), 1, "{part}");
    for (sql, expected) in [(migration.clone(), true), (migration.replace(part, flaw), false)] {
        fixture.server.query(&format!("DELETE FROM hasp_lease; DELETE FROM hasp_waiter; {sql}")).unwrap();
        assert_eq!(is_correct(&lease).await, expected, "{part}");
    }
}

#[tokio::test]
async fn a_permit_counts_only_after_it_has_locked_the_row() {
    let fixture = Fixture::start().await;
    detects(&fixture, "\n        FOR NO KEY UPDATE;", ";", async |lease| {
        acquire(lease, &permit("a", 2)).await;
        let (mut second, mut third) = (fixture.connection().await, fixture.connection().await);
        second.execute(format!("BEGIN; {}", request("second", 2, false)).as_str()).await.unwrap();
        let sql = request("third", 2, false);
        let (answer, ()) = tokio::join!(third.fetch_one(sql.as_str()), async {
            let waits = "SELECT count(*) FROM pg_locks WHERE NOT granted";
            eventually("the third waits", async || fixture.value(waits).unwrap() == "1").await;
            second.execute("COMMIT").await.unwrap();
        });
        answer.unwrap().get::<&str, _>(0) == "held"
    })
    .await;
}

#[tokio::test]
async fn a_renewal_extends_the_group_and_no_ended_hold() {
    let fixture = Fixture::start().await;
    detects(&fixture, "greatest(expires_at, latest)", "expires_at", async |lease| {
        renew(lease, &acquire(lease, &reader("a")).await, LONG * 3).await.unwrap();
        pass(&fixture, LONG * 2);
        !is_granted(lease, writer("a")).await
    })
    .await;
    detects(&fixture, "is_ours AND expires_at > clock_timestamp()", "is_ours", async |lease| {
        let ended = acquire(lease, &reader("a")).await;
        renew(lease, &acquire(lease, &reader("a")).await, LONG * 3).await.unwrap();
        pass(&fixture, LONG * 2);
        renew(lease, &ended, LONG).await.is_err()
    })
    .await;
    // After a writer, a late copy of the first request is granted again.
    detects(&fixture, "SELECT token = g.token AND", "SELECT", async |lease| {
        let ended = acquire(lease, &reader("a")).await;
        pass(&fixture, LONG);
        lease.release(&acquire(lease, &writer("a")).await).await.unwrap();
        acquire(lease, &ended.claim).await;
        renew(lease, &ended, LONG).await.is_err()
    })
    .await;
}

#[tokio::test]
async fn late_requests_shorten_neither_a_hold_nor_its_group() {
    let fixture = Fixture::start().await;
    let flaws = [
        ("greatest(h.expires_at, ends)", "ends"),
        ("greatest(expires_at, ends)", "ends"),
        ("greatest(expires_at, latest)", "latest"),
        ("WHEN NOT are_last[i]", "WHEN false"),
    ];
    for (part, flaw) in flaws {
        detects(&fixture, part, flaw, async |lease| {
            let (hold, other) = (acquire(lease, &reader("a")).await, acquire(lease, &reader("a")).await);
            renew(lease, &hold, LONG * 3).await.unwrap();
            for grant in [&hold, &other] {
                renew(lease, grant, LONG).await.unwrap();
            }
            acquire(lease, &hold.claim).await;
            pass(&fixture, LONG * 2);
            renew(lease, &hold, LONG).await.is_ok()
        })
        .await;
    }
}

#[tokio::test]
async fn a_new_group_inherits_no_holds_and_waits_for_fences() {
    let fixture = Fixture::start().await;
    detects(&fixture, "; -- of an earlier group", " AND false;", async |lease| {
        acquire(lease, &permit("a", 2)).await;
        fixture.server.query("UPDATE hasp_lease SET claim = NULL, released_at = now() WHERE name = 'a'").unwrap();
        acquire(lease, &permit("a", 2)).await;
        is_granted(lease, permit("a", 2)).await
    })
    .await;
    detects(&fixture, "name = key FOR UPDATE SKIP LOCKED)", "name = key)", async |lease| {
        lease.release(&acquire(lease, &writer("a")).await).await.unwrap();
        let mut fenced = fixture.connection().await;
        fenced.execute("BEGIN; SELECT FROM hasp_lease FOR KEY SHARE").await.unwrap();
        let answer = fixture.server.query(&format!("SET LOCAL lock_timeout = 50; {}", request("r", 0, false)));
        fenced.execute("COMMIT").await.unwrap();
        answer.is_ok_and(|rows| rows[0][0].as_deref() == Some("locked"))
    })
    .await;
}

#[tokio::test]
async fn no_claim_overtakes_a_waiter_that_was_just_woken() {
    let fixture = Fixture::start().await;
    let deletes = ("UPDATE hasp_waiter SET until = least(until, soon)", "DELETE FROM hasp_waiter");
    let cases = [
        (deletes, "writer", 0),
        (deletes, "~1.permit", 1),
        (("coalesce(stricter <= place, false)", "false"), "writer", 0),
        (("size = 0 OR substring", "substring"), "~1.permit", 0),
        (("::int < size", "::int < 0"), "~1.permit", 2),
        (("holds + count(*) >= size", "holds + 0 * count(*) >= size"), "~1.permit", 1),
    ];
    for ((part, flaw), waiter, size) in cases {
        detects(&fixture, part, flaw, async |_| {
            let sql = format!(
                "DO $$ BEGIN {}; INSERT INTO hasp_waiter VALUES ('a', '{waiter}', 1, 'infinity');
                 PERFORM hasp_share_release(NULL, 'a', ARRAY['first'], 0); END $$; {}",
                request("first", size, false).replace("SELECT", "PERFORM"),
                request("next", size, false),
            );
            fixture.value(&sql).unwrap() == "held"
        })
        .await;
    }
}
