//! Locks that share a statement. Of the calls that start together, the first goes alone and the others form batches.

use std::error::Error as _;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join, join_all};
use lock_core::backend::{Backend as _, Claim, Grant};
use lock_core::{Effect, Error, ErrorKind, Release, Result};
use lock_postgres::Lease;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{Waiter, acquire, renewed_claim, soon};
use sqlx::{Executor as _, PgPool};

use crate::fixture::{EXPIRE, Fixture, patient};

const LONG: Duration = Duration::from_secs(300);

fn claims(names: &[&str]) -> Vec<Claim> {
    names.iter().map(|name| renewed_claim(name, LONG)).collect()
}

/// Starts the other calls while the first is running. If the server answers that one within a single poll, the second
/// would be alone, too. So it is repeated then, and its first answer counts.
async fn together<'a, I: Sync, T: Send>(items: &'a [I], call: impl Fn(&'a I) -> BoxFuture<'a, T> + Send) -> Vec<T> {
    let mut early = None;
    let first = loop {
        let mut first = call(&items[0]);
        let Some(answer) = (&mut first).now_or_never() else { break first };
        early.get_or_insert(answer);
    };
    let (mut answers, first) = soon(join(join_all(items[1..].iter().map(call)), first)).await;
    answers.insert(0, early.unwrap_or(first));
    answers
}

async fn try_all(lease: &Lease, claims: &[Claim]) -> Vec<Result<Option<Grant>>> {
    together(claims, |claim| lease.try_acquire(claim)).await
}

async fn acquire_all(lease: &Lease, claims: &[Claim]) -> Vec<Grant> {
    try_all(lease, claims).await.into_iter().map(|answer| answer.unwrap().unwrap()).collect()
}

async fn release_all(lease: &Lease, grants: &[Grant]) -> Vec<Result<Release>> {
    together(grants, |grant| lease.release(grant)).await
}

#[tokio::test]
async fn up_to_64_locks_share_a_commit_over_each_kind_of_connection() {
    let fixture = Fixture::start().await;
    let pool = PgPool::connect(&fixture.server.url()).await.unwrap();
    let commits = || fixture.value("SELECT count(DISTINCT xmin::text) FROM hasp_lease").unwrap();
    let claim = |number| renewed_claim(&format!("it's \\{number}"), LONG).with_label(format!("$1 '{number}"));
    // Two batches at once could wait for each other to extend the table, and a batch does not wait for long.
    let options = || patient().with_connections(1);
    for lease in [
        fixture.lease_with(options()).await,
        fixture.lease_with(options().with_pooler(true)).await,
        Lease::from_pool(&pool, options()).await.unwrap(),
    ] {
        let grants = acquire_all(&lease, &Vec::from_iter((0..129).map(claim))).await;
        assert_eq!(commits(), "3");
        for grant in &grants {
            let found = lease.inspect(&grant.claim.key).await.unwrap();
            assert_eq!(
                (found.fencing_token, found.label.as_deref()),
                (grant.fencing_token, grant.claim.label.as_deref())
            );
        }
        assert!(release_all(&lease, &grants).await.iter().all(|answer| matches!(answer, Ok(Release::Released))));
        assert_eq!(commits(), "3");
    }
}

#[tokio::test]
async fn each_acquisition_has_its_own_answer_and_a_fenced_row_delays_no_other() {
    let fixture = Fixture::start().await;
    let (lease, mut holder) = (fixture.lease().await, fixture.connection().await);
    acquire(&lease, &renewed_claim("ended", LONG)).await;
    lease.release(&acquire(&lease, &renewed_claim("fenced", LONG)).await).await.unwrap();
    fixture.server.query(EXPIRE).unwrap();
    let repeated = acquire(&lease, &renewed_claim("repeated", LONG)).await;
    acquire(&lease, &renewed_claim("busy", LONG)).await;
    holder.execute("BEGIN; SELECT FROM hasp_lease WHERE name = 'fenced' FOR KEY SHARE").await.unwrap();
    let mut wanted = claims(&["first", "fenced", "busy", "twice", "twice", "ended", "new"]);
    wanted.push(repeated.claim.clone());
    let tokens = try_all(&lease, &wanted).await.into_iter().map(|answer| answer.unwrap()?.fencing_token);
    let [first, fenced, busy, one, other, ended, new, again] = Vec::from_iter(tokens)[..] else { unreachable!() };
    assert!(first.is_some() && ended.is_some() && new.is_some() && one.is_some() != other.is_some());
    assert_eq!((fenced, busy, again), (None, None, repeated.fencing_token));
}

#[tokio::test]
async fn a_label_that_the_server_refuses_fails_only_its_own_claim() {
    let fixture = Fixture::start().await;
    let mut wanted = claims(&["first", "a", "b"]);
    wanted.push(renewed_claim("c", LONG).with_label("\0"));
    let mut answers = try_all(&fixture.lease().await, &wanted).await;
    assert_eq!(answers.pop().unwrap().unwrap_err().kind(), ErrorKind::InvalidInput);
    assert!(answers.iter().all(|answer| matches!(answer, Ok(Some(_)))), "{answers:?}");
}

#[tokio::test]
async fn each_release_has_its_own_answer_and_wakes_its_waiter() {
    use Release::{NotHeld, Released};

    let fixture = Fixture::start().await;
    let lease = fixture.lease().await;
    let mut grants = acquire_all(&lease, &claims(&["first", "forced", "awaited", "twice"])).await;
    grants.push(grants[3].clone());
    lease.force_release(&grants[1].claim.key).await.unwrap();
    acquire(&lease, &grants[1].claim).await;
    let waiter = Waiter::start(fixture.lease().await, renewed_claim("awaited", LONG)).await;
    let answers = Vec::from_iter(release_all(&lease, &grants).await.into_iter().map(Result::unwrap));
    assert_eq!(answers, [Released, NotHeld, Released, Released, NotHeld]);
    waiter.granted().await;
    assert!(lease.inspect(&grants[1].claim.key).await.unwrap().held);
}

#[tokio::test]
async fn a_batch_whose_reply_is_lost_keeps_its_grants_and_calls_no_release_too_late() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    // Through a pooler the text of a request has the names.
    let options = patient().with_pooler(true).with_connections(1);
    let lease = Lease::connect_with(&fixture.server.url_at(proxy.addr()), options).await.unwrap();
    let wanted = claims(&["first", "a", "b"]);
    let the_batch = || proxy.when(Request::any().with_part("ARRAY['a','b']")).lose_reply();
    let lost = the_batch();
    let grants = acquire_all(&lease, &wanted).await;
    let lost_again = the_batch();
    for answer in release_all(&lease, &grants).await.into_iter().skip(1) {
        assert_eq!(answer.unwrap_err().effect(), Effect::Unknown);
    }
    assert_eq!((lost.times_seen(), lost_again.times_seen()), (1, 1));
    assert_eq!(lease.list("").await.unwrap(), []);
}

#[tokio::test]
async fn a_refusal_after_a_lost_connection_fails_only_its_own_claim() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let options = patient().with_pooler(true).with_connections(1);
    let lease = Lease::connect_with(&fixture.server.url_at(proxy.addr()), options).await.unwrap();
    fixture.server.query("ALTER TABLE hasp_lease ADD CHECK (name <> 'b')").unwrap();
    let cut = proxy.when(Request::any().with_part("ARRAY['a','b']")).cut();
    let answers = try_all(&lease, &claims(&["first", "a", "b"])).await;
    assert!(cut.times_seen() == 1 && matches!(answers[..], [Ok(Some(_)), Ok(Some(_)), Err(_)]), "{answers:?}");
}

#[tokio::test]
async fn each_error_of_a_shared_statement_or_login_has_the_source() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let options = patient().with_pooler(true).with_connections(4);
    let lease = Lease::connect_with(&fixture.server.url_at(proxy.addr()), options).await.unwrap();
    let has_source = |error: &Error| error.source().is_some_and(<dyn std::error::Error>::is::<sqlx::Error>);

    let wanted = claims(&["first", "a", "b"]);
    let held = proxy.when(Request::any().with_part("ARRAY['a','b']")).hold_request();
    let (answers, ()) = tokio::join!(try_all(&lease, &wanted), async {
        soon(held.seen()).await;
        proxy.refuse_connections();
        proxy.cut_connections();
    });
    assert!(answers[1..].iter().all(|answer| answer.as_ref().is_err_and(has_source)), "{answers:?}");

    let answers = soon(join_all((0..8).map(|_| lease.list("")))).await;
    assert!(answers.iter().all(|answer| answer.as_ref().is_err_and(has_source)), "{answers:?}");
}

#[tokio::test]
async fn no_plan_reads_the_whole_table_although_it_is_small() {
    const REFUSE_SCANS: &str = "CREATE FUNCTION refuse_scans() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            ASSERT pg_stat_get_xact_numscans('hasp_lease'::regclass) = 0, 'the whole table was read';
            RETURN NULL;
        END $$;
        CREATE TRIGGER refuse_scans AFTER UPDATE ON hasp_lease EXECUTE FUNCTION refuse_scans()";

    let (fixture, wanted) = (Fixture::start().await, claims(&["first", "a", "b"]));
    let lease = fixture.lease().await;
    release_all(&lease, &acquire_all(&lease, &wanted).await).await;
    fixture.server.query(&format!("ANALYZE hasp_lease; {REFUSE_SCANS}")).unwrap();
    let released = release_all(&lease, &acquire_all(&lease, &wanted).await).await;
    assert!(released.iter().all(Result::is_ok), "{released:?}");
}
