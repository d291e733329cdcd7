use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use lock_core::Release;
use lock_core::backend::Backend;
use lock_core::backend::wait::{FLOOR, PROOF_INTERVAL};
use lock_postgres::{Lease, lab};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, eventually, renewed_claim as claim, soon};
use sqlx::postgres::PgListener;
use sqlx::{Connection as _, Executor as _, Row as _};
use tokio::runtime::Handle;

use crate::fixture::{Fixture, lease_at, patient};

const LONG: Duration = Duration::from_secs(300);

/// The connections for messages. After a while, their last query is the empty one that proves them alive.
const LISTENERS: &str = "FROM pg_stat_activity WHERE query ~ '^(LISTEN|$)' AND query_start IS NOT NULL";

async fn client(fixture: &Fixture) -> Arc<dyn Backend> {
    Arc::new(fixture.lease().await)
}

/// Starts a waiter, and waits until its entry is in the queue and its client receives messages.
async fn waiter(fixture: &Fixture, client: &Arc<dyn Backend>, place: usize) -> Waiter {
    let waiter = Waiter::start(Arc::clone(client), claim("a", LONG)).await;
    let waiters = "SELECT count(*) FROM hasp_waiter WHERE until > now()";
    let listeners = &format!("SELECT count(*) {LISTENERS}");
    for sql in [waiters, listeners] {
        eventually(sql, async || fixture.value(sql) == Some(place.to_string())).await;
    }
    waiter
}

#[tokio::test]
async fn waiters_are_served_one_after_another_and_leave_the_queue() {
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
        assert_eq!(holding.1.release(&holding.0).await.unwrap(), Release::Released);
        let Some(next) = waiting.next().await else { break };
        holding = next;
    }
    assert_eq!(fixture.value("SELECT count(*) FROM hasp_waiter").as_deref(), Some("0"));
}

#[tokio::test]
async fn each_release_wakes_a_waiter() {
    let fixture = Fixture::start().await;
    is_woken_by_each_release(&fixture, client(&fixture).await).await;
}

#[tokio::test]
async fn each_release_wakes_a_waiter_with_the_options_of_a_pool() {
    let fixture = Fixture::start().await;
    let pool = sqlx::PgPool::connect_lazy(&fixture.server.url()).unwrap();
    is_woken_by_each_release(&fixture, Arc::new(Lease::from_pool(&pool, patient()).await.unwrap())).await;
}

/// The holder takes the lock again at once. By itself, the waiter would not try so often within the timeout.
async fn is_woken_by_each_release(fixture: &Fixture, client: Arc<dyn Backend>) {
    let mut holder = fixture.connection().await;
    let again = "SELECT hasp_release('a', 'holder'); SELECT hasp_acquire('a', 'holder', 300000000, NULL, false, 0)";
    holder.execute(again).await.unwrap();
    let _waiter = waiter(fixture, &client, 1).await;
    soon(async {
        for _ in 0..2 * TEST_LIMIT.as_millis() / FLOOR.as_millis() {
            holder.execute(again).await.unwrap();
            let has_entered = async || holder.fetch_all("TABLE hasp_waiter").await.unwrap().len() == 1;
            eventually("the waiter enters the queue again", has_entered).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_waiter_whose_messages_were_lost_tries_again_when_its_connection_is_back() {
    let fixture = Fixture::start().await;
    let (holder, next) = (client(&fixture).await, client(&fixture).await);
    let held = acquire(&holder, &claim("a", LONG)).await;
    let waiter = waiter(&fixture, &next, 1).await;
    // The release sends no message, and the connection for messages is lost.
    fixture.server.query("UPDATE hasp_lease SET claim = NULL, released_at = now()").unwrap();
    fixture.server.query(&format!("SELECT pg_terminate_backend(pid) {LISTENERS}")).unwrap();
    waiter.granted().await;
    assert_eq!(holder.release(&held).await.unwrap(), Release::NotHeld);
}

/// Each refused connection costs the server a process.
#[tokio::test]
async fn a_waiter_without_a_connection_for_messages_seldom_tries_to_get_one() {
    let fixture = Fixture::own().await;
    fixture.server.query("CREATE ROLE app LOGIN CONNECTION LIMIT 1").unwrap();
    fixture.server.query("GRANT SELECT, INSERT, UPDATE, DELETE ON hasp_lease, hasp_waiter TO app").unwrap();
    let client: Arc<dyn Backend> = Arc::new(lease_at(&fixture.server.url_as("app")).await.unwrap());
    let held = acquire(&client, &claim("a", LONG)).await;
    let waiter = Waiter::start(Arc::clone(&client), claim("a", LONG)).await;
    let refused = || fixture.server.log().unwrap().matches("too many connections for role").count();
    eventually("a connection is refused", async || refused() > 0).await;
    // A slow machine only makes fewer attempts in this time.
    tokio::time::sleep(PROOF_INTERVAL + Duration::from_secs(1)).await;
    assert!(refused() < 30, "{}", refused());
    // The waiter needs the only connection of this client.
    fixture.lease().await.release(&held).await.unwrap();
    waiter.granted().await;
}

#[tokio::test]
async fn a_client_that_is_gone_does_not_connect_any_more() {
    let fixture = Fixture::start().await;
    fixture.server.query("CREATE ROLE app LOGIN CONNECTION LIMIT 1").unwrap();
    fixture.server.query("GRANT SELECT, INSERT, UPDATE, DELETE ON hasp_lease, hasp_waiter TO app").unwrap();
    let client: Arc<dyn Backend> = Arc::new(lease_at(&fixture.server.url_as("app")).await.unwrap());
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
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let (holder, first) = (fixture.lease().await, lease_at(&fixture.server.url_at(proxy.addr())).await.unwrap());
    let held = acquire(&holder, &claim("a", LONG)).await;
    let leaving = Waiter::start(first, claim("a", LONG)).await;
    let leave = proxy.when(Request::command("hasp leave")).hold_request();
    leaving.stop();
    soon(leave.seen()).await;
    holder.release(&held).await.unwrap();
    fixture.server.query("INSERT INTO hasp_waiter VALUES ('a', 'next', 1, 'infinity')").unwrap();
    let mut listener = PgListener::connect(&fixture.server.url()).await.unwrap();
    listener.listen("hasp_waiter").await.unwrap();
    leave.release();
    assert!(leaving.ended().await.unwrap().is_none());
    assert_eq!(soon(listener.recv()).await.unwrap().payload(), "next a");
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
    let released = sqlx::query(lab::RELEASE).bind("a").bind("holder").bind(0_i64).fetch_one(holder).await.unwrap();
    trying.commit().await.unwrap();
    assert_eq!(released.get::<i64, _>("woken"), 1);
}
