use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use lock_core::backend::Backend;
use lock_core::backend::wait::{FLOOR, PROOF_INTERVAL};
use lock_core::{Moment, Release};
use lock_postgres::{Lease, lab};
use lock_testkit::support::{Waiter, acquire, eventually, renewed_claim as claim};
use sqlx::{Connection as _, Row as _};
use tokio::runtime::Handle;

use crate::fixture::Fixture;

const LONG: Duration = Duration::from_secs(30);

async fn client(fixture: &Fixture) -> Arc<dyn Backend> {
    Arc::new(fixture.lease().await)
}

/// Starts a waiter, and waits until its entry is in the queue and its client receives messages.
async fn waiter(fixture: &Fixture, client: &Arc<dyn Backend>, place: usize) -> Waiter {
    let waiter = Waiter::start(Arc::clone(client), claim("a", LONG)).await;
    let waiters = "SELECT count(*) FROM hasp_waiter WHERE until > now()";
    let listeners = "SELECT count(*) FROM pg_stat_activity WHERE query ILIKE 'LISTEN%'";
    for sql in [waiters, listeners] {
        eventually(sql, async || fixture.value(sql) == Some(place.to_string())).await;
    }
    waiter
}

#[tokio::test]
async fn each_release_wakes_a_waiter() {
    let fixture = Fixture::start().await;
    let holder = client(&fixture).await;
    let held = acquire(&holder, &claim("a", LONG)).await;
    let mut waiting = FuturesUnordered::new();
    for place in 1..=3 {
        let client = client(&fixture).await;
        let waiter = waiter(&fixture, &client, place).await;
        waiting.push(async move { (waiter.granted().await, client) });
    }
    let mut holding = (held, holder);
    loop {
        let released_at = Moment::now();
        assert_eq!(holding.1.release(&holding.0).await.unwrap(), Release::Released);
        let Some(next) = waiting.next().await else { break };
        let took = Moment::now().saturating_duration_since(released_at);
        assert!(took < FLOOR / 2, "the waiter was not woken, but tried again by itself after {took:?}");
        holding = next;
    }
    assert_eq!(fixture.value("SELECT count(*) FROM hasp_waiter").as_deref(), Some("0"));
}

/// The first waiter is in the queue, but its process has stopped.
#[tokio::test]
async fn a_waiter_that_has_stopped_delays_the_next_one_for_a_moment() {
    let fixture = Fixture::start().await;
    let (holder, next) = (client(&fixture).await, client(&fixture).await);
    let held = acquire(&holder, &claim("a", LONG)).await;
    let waiter = waiter(&fixture, &next, 1).await;
    fixture.server.query("INSERT INTO hasp_waiter VALUES ('a', 'stopped', 1, now() + interval '1 h')").unwrap();
    let released_at = Moment::now();
    holder.release(&held).await.unwrap();
    waiter.granted().await;
    let took = Moment::now().saturating_duration_since(released_at);
    assert!(took < FLOOR * 3, "{took:?}");
}

#[tokio::test]
async fn a_waiter_whose_messages_were_lost_tries_again_when_its_connection_is_back() {
    let fixture = Fixture::start().await;
    let (holder, next) = (client(&fixture).await, client(&fixture).await);
    let held = acquire(&holder, &claim("a", LONG)).await;
    let waiter = waiter(&fixture, &next, 1).await;
    // The release sends no message, and the connection for messages is lost.
    fixture.server.query("UPDATE hasp_lease SET claim = NULL, released_at = now()").unwrap();
    fixture.server.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query ILIKE 'LISTEN%'").unwrap();
    waiter.granted().await;
    assert_eq!(holder.release(&held).await.unwrap(), Release::NotHeld);
}

/// Each refused connection costs the server a process.
#[tokio::test]
async fn a_waiter_without_a_connection_for_messages_seldom_tries_to_get_one() {
    let fixture = Fixture::start().await;
    fixture.server.query("CREATE ROLE app LOGIN CONNECTION LIMIT 1").unwrap();
    fixture.server.query("GRANT SELECT, INSERT, UPDATE, DELETE ON hasp_lease, hasp_waiter TO app").unwrap();
    let client: Arc<dyn Backend> = Arc::new(Lease::connect(&fixture.server.url_as("app")).await.unwrap());
    let held = acquire(&client, &claim("a", LONG)).await;
    let (waiter, began) = (Waiter::start(Arc::clone(&client), claim("a", LONG)).await, Moment::now());
    let refused = "SELECT count(*) >= 30 FROM regexp_matches(
        pg_read_file(current_setting('data_directory') || '/../postgres.log'), 'too many connections for role', 'g')";
    eventually("30 connections are refused", async || fixture.value(refused).as_deref() == Some("t")).await;
    let took = Moment::now().saturating_duration_since(began);
    assert!(took > PROOF_INTERVAL + Duration::from_secs(1), "{took:?}");
    // The waiter needs the only connection of this client.
    fixture.lease().await.release(&held).await.unwrap();
    waiter.granted().await;
}

#[tokio::test]
async fn a_client_that_is_gone_does_not_connect_any_more() {
    let fixture = Fixture::start().await;
    fixture.server.query("CREATE ROLE app LOGIN CONNECTION LIMIT 1").unwrap();
    fixture.server.query("GRANT SELECT, INSERT, UPDATE, DELETE ON hasp_lease, hasp_waiter TO app").unwrap();
    let client: Arc<dyn Backend> = Arc::new(Lease::connect(&fixture.server.url_as("app")).await.unwrap());
    acquire(&client, &claim("a", LONG)).await;
    let waiter = Waiter::start(Arc::clone(&client), claim("a", LONG)).await;
    let waiters = "SELECT count(*) FROM hasp_waiter";
    eventually("it waits", async || fixture.value(waiters).as_deref() == Some("1")).await;
    waiter.stop();
    assert!(waiter.ended().await.unwrap().is_none());
    fixture.server.query("ALTER ROLE app NOLOGIN").unwrap();
    drop(client);
    let runtime = Handle::current().metrics();
    eventually("all tasks have ended", async || runtime.num_alive_tasks() == 0).await;
}

/// The message reached a waiter that stops waiting at the same moment.
#[tokio::test]
async fn a_waiter_that_leaves_passes_the_message_on() {
    let fixture = Fixture::start().await;
    let (holder, first, second) = (client(&fixture).await, client(&fixture).await, client(&fixture).await);
    let held = acquire(&holder, &claim("a", LONG)).await;
    let leaving = waiter(&fixture, &first, 1).await;
    let staying = waiter(&fixture, &second, 2).await;
    fixture.server.query("DELETE FROM hasp_waiter WHERE ticket = (SELECT min(ticket) FROM hasp_waiter)").unwrap();
    fixture.server.query("UPDATE hasp_lease SET claim = NULL, released_at = now()").unwrap();
    leaving.stop();
    let stopped_at = Moment::now();
    assert!(leaving.ended().await.unwrap().is_none());
    staying.granted().await;
    assert!(Moment::now().saturating_duration_since(stopped_at) < FLOOR / 2);
    drop(held);
}

/// The waiter's attempt has locked its entry in the queue, and read that the lock is held. It ends after the release.
#[tokio::test]
async fn a_release_wakes_a_waiter_that_tries_at_the_same_moment() {
    let fixture = Fixture::start().await;
    let mut connections = [fixture.connection().await, fixture.connection().await];
    let [holder, waiter] = &mut connections;
    let attempt = |claim, enter: bool| {
        let query = sqlx::query(lab::ACQUIRE).bind("a").bind(claim).bind(30_000_000_i64);
        query.bind(None::<&str>).bind(enter).bind(0_i64)
    };
    attempt("holder", false).fetch_one(&mut *holder).await.unwrap();
    attempt("waiter", true).fetch_one(&mut *waiter).await.unwrap();
    let mut trying = waiter.begin().await.unwrap();
    let answer = attempt("waiter", true).fetch_one(&mut *trying).await.unwrap();
    assert_eq!((answer.get("answer"), answer.get("is_first")), ("held", false));
    let released = sqlx::query(lab::RELEASE).bind("a").bind("holder").fetch_one(holder).await.unwrap();
    trying.commit().await.unwrap();
    assert_eq!(released.get::<i64, _>("woken"), 1);
}
