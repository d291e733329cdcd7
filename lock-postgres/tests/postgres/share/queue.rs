//! Which waiters a request wakes, and what stopped ones cost.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend as _, Stop};
use lock_core::{Effect, Mode};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{Waiter, acquire, renewed_claim, soon};
use sqlx::Executor as _;
use sqlx::postgres::PgListener;

use super::{id, is_granted, permit, reader, request, writer};
use crate::fixture::{Fixture, lease_at};

/// Replaces the queue of `a` by entries whose waiters never ask.
fn enter(fixture: &Fixture, entries: &str) {
    let sql = format!(
        "DELETE FROM hasp_waiter; INSERT INTO hasp_waiter SELECT 'a', claim, ticket, 'infinity' \
         FROM unnest(string_to_array('{entries}', ' ')) WITH ORDINALITY AS w (claim, ticket)"
    );
    fixture.server.query(&sql).unwrap();
}

/// The messages since the last call.
async fn messages(fixture: &Fixture, listener: &mut PgListener) -> Vec<String> {
    fixture.server.query("NOTIFY hasp_waiter, 'end'").unwrap();
    let mut messages = Vec::new();
    loop {
        match soon(listener.recv()).await.unwrap().payload() {
            "end" => return messages,
            message => messages.push(message.to_owned()),
        }
    }
}

#[tokio::test]
async fn a_release_wakes_those_that_fit_and_names_the_next() {
    let fixture = Fixture::start().await;
    let lease = fixture.lease().await;
    let mut listener = PgListener::connect(&fixture.server.url()).await.unwrap();
    listener.listen("hasp_waiter").await.unwrap();
    let cases: [(usize, &str, &[&str]); 7] = [
        (0, "w ~0.r", &["w,~0.r a"]),
        (1, "w ~2.p", &[]),
        (0, "~0.r ~0.s w ~0.t", &["~0.r,w a", "~0.s,w a"]),
        (0, "~2.p ~2.q ~2.r", &["~2.p,~2.r a", "~2.q,~2.r a"]),
        (1, "~2.p ~2.q", &["~2.p,~2.q a"]),
        (2, "~2.p ~4.q ~0.r", &[]),
        (1, "~4.p ~3.q ~10.r", &["~4.p,~10.r a", "~3.q,~10.r a"]),
    ];
    for (staying, entries, expected) in cases {
        fixture.server.query("DELETE FROM hasp_waiter; DELETE FROM hasp_lease").unwrap();
        let leaving = acquire(&lease, &reader("a")).await;
        for _ in 0..staying {
            acquire(&lease, &reader("a")).await;
        }
        enter(&fixture, entries);
        lease.release(&leaving).await.unwrap();
        assert_eq!(messages(&fixture, &mut listener).await, expected, "{staying} holds before {entries}");
    }

    // A writer's release wakes one reader, which wakes the others. Those wake nobody.
    fixture.server.query("DELETE FROM hasp_lease").unwrap();
    enter(&fixture, "~0.r ~0.s ~0.t");
    for (id, expected) in [("r", &["~0.s a", "~0.t a"][..]), ("s", &[])] {
        assert_eq!(fixture.value(&request(id, 0, true)).unwrap(), "granted");
        assert_eq!(messages(&fixture, &mut listener).await, expected);
    }

    let leaving = permit("a", 3);
    enter(&fixture, &format!("~3.{} ~3.q", id(&leaving)));
    lease.abandon(&leaving).await.unwrap();
    assert_eq!(messages(&fixture, &mut listener).await, ["~3.q a"]);
}

/// Their entries would never end by themselves.
#[tokio::test]
async fn waiters_that_have_stopped_keep_their_turn_only_for_a_moment() {
    let fixture = Fixture::start().await;
    let lease = Arc::new(fixture.lease().await);
    let wait = async |claim| Waiter::start(Arc::clone(&lease), claim).await.granted().await;
    enter(&fixture, "writer");
    wait(reader("a")).await;
    enter(&fixture, "~2.permit");
    wait(permit("a", 2)).await;
}

/// A writer skips a locked row, and a lock on a row must be written to the disk.
#[tokio::test]
async fn a_claim_behind_a_writer_and_a_poll_of_a_full_semaphore_leave_the_row_alone() {
    let fixture = Fixture::start().await;
    let (lease, mut connection) = (fixture.lease().await, fixture.connection().await);
    acquire(&lease, &permit("a", 1)).await;
    connection.execute("BEGIN; SELECT FROM hasp_lease FOR UPDATE").await.unwrap();
    assert!(!is_granted(&lease, permit("a", 1)).await);
    enter(&fixture, "writer");
    assert!(!is_granted(&lease, reader("a")).await && !is_granted(&lease, writer("a")).await);
}

#[tokio::test]
async fn a_dead_waiter_keeps_readers_out_only_for_its_lease() {
    let fixture = Fixture::start().await;
    let lease = Arc::new(fixture.lease().await);
    acquire(&lease, &reader("a")).await;
    for mode in [Mode::Exclusive, Mode::permit(1).unwrap()] {
        let claim = renewed_claim("a", Duration::from_secs(2)).with_mode(mode);
        Waiter::start(Arc::clone(&lease), claim).await.cancel();
    }
    let ending = "SELECT count(*) FROM hasp_waiter WHERE until <= clock_timestamp() + interval '2 s'";
    assert_eq!(fixture.value(ending).unwrap(), "2");
    soon(lease.acquire(&reader("a"), &Stop::new())).await.unwrap().unwrap();
}

/// The reader's entry would never end by itself.
#[tokio::test]
async fn a_writer_wakes_an_earlier_reader_and_takes_the_free_lock_only_after_its_turn() {
    let fixture = Fixture::start().await;
    let lease = fixture.lease().await;
    lease.release(&acquire(&lease, &writer("a")).await).await.unwrap();
    let mut listener = PgListener::connect(&fixture.server.url()).await.unwrap();
    listener.listen("hasp_waiter").await.unwrap();
    enter(&fixture, "~0.r");
    soon(lease.acquire(&writer("a"), &Stop::new())).await.unwrap().unwrap();
    assert_eq!(fixture.value("SELECT count(*) FROM hasp_waiter WHERE until > now()").unwrap(), "0");
    assert!(messages(&fixture, &mut listener).await[0].starts_with("~0.r"));
}

/// The first request may have come before the reader, and still wait for its commit. So `Locks` must undo the claim.
#[tokio::test]
async fn a_writer_behind_a_reader_does_not_exclude_a_grant_after_a_lost_reply() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let lease = lease_at(&fixture.server.url_at(proxy.addr())).await.unwrap();
    lease.release(&acquire(&lease, &writer("a")).await).await.unwrap();
    enter(&fixture, "~0.r");
    let _lost = proxy.when(Request::command("hasp acquire")).lose_reply();
    let stop = Stop::new();
    stop.fire();
    assert_eq!(lease.acquire(&writer("a"), &stop).await.unwrap_err().effect(), Effect::Unknown);
}
