//! A server that answers late.

use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::{Backend as _, Grant, Renew};
use lock_core::{ErrorKind, Mode, Moment, Release};
use lock_postgres::Lease;
use lock_testkit::fault::{Direction, Proxy, Request};
use lock_testkit::support::{acquire, acquire_with_retries, eventually, renewed_claim as claim, soon};

use crate::fixture::Fixture;

const LONG: Duration = Duration::from_secs(300);

async fn holder(url: &str) -> (Lease, Grant) {
    let mut lease = None;
    eventually("the client connects", async || {
        lease = Lease::connect(url).await.ok();
        lease.is_some()
    })
    .await;
    let lease = lease.unwrap();
    let held = acquire_with_retries(&lease, &claim("a", LONG)).await;
    (lease, held)
}

async fn until_renewed(lease: &Lease, held: &Grant) {
    eventually("a renewal is confirmed", async || lease.renew(&[Renew::new(held, LONG)]).await[0].is_ok()).await;
}

#[tokio::test]
async fn a_statement_may_run_for_longer_than_the_usual_timeout() {
    let fixture = Fixture::start().await;
    let (lease, held) = holder(&fixture.server.url()).await;
    let slow =
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(1.1); RETURN NEW; END';
        CREATE TRIGGER slow BEFORE UPDATE ON hasp_lease FOR EACH ROW EXECUTE FUNCTION slow()";
    fixture.server.query(slow).unwrap();
    until_renewed(&lease, &held).await;
}

#[tokio::test]
async fn a_renewal_leaves_the_queue_of_a_slow_server_when_it_would_be_too_late() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let (lease, held) = holder(&fixture.server.url_at(proxy.addr())).await;
    // A hold needs its own statement, so the last renewal waits for two.
    let hold = acquire_with_retries(&lease, &claim("b", LONG).with_mode(Mode::Shared)).await;
    let mut renewals = [&held, &hold, &held].map(|grant| [Renew::new(grant, LONG)]);
    renewals[2][0].deadline = Some(Moment::now());
    proxy.set_delay(Direction::ToClient, Duration::from_millis(1_100));
    until_renewed(&lease, &held).await;
    eventually("only the late renewal fails", async || {
        let answers = join_all(renewals.iter().map(|batch| lease.renew(batch))).await;
        answers.iter().map(|answers| answers[0].is_ok()).eq([true, true, false])
    })
    .await;
}

#[tokio::test]
async fn renewals_that_wait_for_their_connection_share_a_statement_unless_they_are_of_one_claim() {
    let fixture = Fixture::start().await;
    let lease = fixture.lease().await;
    for mode in [Mode::Exclusive, Mode::Shared] {
        let take = async |number| acquire(&lease, &claim(&format!("{mode}{number}"), LONG).with_mode(mode)).await;
        let held = join_all((0..4).map(take)).await;
        assert_eq!(lease.release(&held[3]).await.unwrap(), Release::Released);
        let renew = async |(number, ttl): (usize, _)| lease.renew(&[Renew::new(&held[number], ttl)]).await.remove(0);
        let answers = soon(join_all([(0, LONG), (1, LONG), (2, LONG * 3), (1, LONG * 3), (3, LONG)].map(renew))).await;

        let [first, second, third, copy] = [0, 1, 2, 3].map(|at| answers[at].as_ref().unwrap().sent_at);
        assert!(first < second && second == third && third < copy, "{mode}: {answers:?}");
        assert_eq!(answers[4].as_ref().unwrap_err().kind(), ErrorKind::Lost);
        for extended in &held[1..3] {
            assert!(lease.inspect(&extended.claim.key).await.unwrap().remaining > Some(LONG * 2), "{mode}");
        }
    }
}

/// Only the former primary has the lock.
#[tokio::test]
async fn a_connection_that_answers_late_is_not_used_once_a_login_has_found_another_primary() {
    let (former, new) = (Fixture::start().await, Fixture::start().await);
    let proxy = Proxy::start_postgres(former.server.addr()).unwrap();
    let (lease, held) = holder(&former.server.url_at(proxy.addr())).await;
    let late = proxy.when(Request::command("hasp inspect")).hold_reply();
    proxy.set_server(new.server.addr());
    let is_at_new = async || lease.inspect(&held.claim.key).await.is_ok_and(|lock| !lock.held);
    eventually("the client uses the new primary", is_at_new).await;
    late.release();
    until_left(&former).await;
}

#[tokio::test]
async fn nor_once_a_login_has_found_two_primaries() {
    let (former, new) = (Fixture::start().await, Fixture::start().await);
    let [to_former, to_new] = [&former, &new].map(|at| Proxy::start_postgres(at.server.addr()).unwrap());
    to_new.refuse_connections();
    let (lease, held) = holder(&format!("postgres://hasp@{},{}/hasp", to_former.addr(), to_new.addr())).await;
    let late = to_former.when(Request::command("hasp inspect")).every_time().hold_reply();
    to_new.accept_connections().unwrap();
    eventually("the client finds both primaries", async || {
        lease.inspect(&held.claim.key).await.unwrap_err().to_string().contains("two of the hosts are primaries")
    })
    .await;
    late.release();
    until_left(&former).await;
}

async fn until_left(former: &Fixture) {
    let sessions =
        "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";
    eventually("the client has left the former primary", async || former.value(sessions).unwrap() == "0").await;
}
