//! The queue of a fair lock: who is served, when, and with how many requests.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Renew};
use lock_core::{Locks, Moment, Options, Release};
use lock_redis::{Fair, FairOptions, lab};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire_with_retries, eventually, fixed_claim, renewed_claim, soon};

use crate::fixture::{Fixture, millis, open, renewed, script};

const KEY: &str = "hasp:a";
const QUEUE: &str = "hasp-queue:{hasp:a}";

/// A client with its own proxy, so that a fault affects only this one.
struct Client {
    proxy: Proxy,
    backend: Arc<dyn Backend>,
}

impl Client {
    async fn new(fixture: &Fixture, heartbeat: Duration) -> Self {
        Self::with_limit(fixture, heartbeat, TEST_LIMIT).await
    }

    async fn with_limit(fixture: &Fixture, heartbeat: Duration, limit: Duration) -> Self {
        let proxy = Proxy::start(fixture.server.addr()).unwrap();
        let connection = open(&fixture.server.url_at(proxy.addr()), limit).await;
        let options = FairOptions::new().with_heartbeat(heartbeat);
        let backend = Fair::from_connection(connection, options).await.unwrap();
        Self { proxy, backend: Arc::new(backend) }
    }

    async fn hold(&self) -> Grant {
        acquire_with_retries(&*self.backend, &claim()).await
    }

    /// Waits in the queue when this returns.
    async fn wait(&self) -> Waiter {
        Waiter::start(Arc::clone(&self.backend), claim()).await
    }

    async fn release(&self, grant: &Grant) {
        assert_eq!(self.backend.release(grant).await.unwrap(), Release::Released);
    }

    async fn holds(&self, grant: &Grant) -> bool {
        self.backend.renew(&[Renew::new(grant, grant.claim.lease.ttl())]).await.remove(0).is_ok()
    }

    /// How many times it has run a script.
    fn scripts(&self) -> u64 {
        self.proxy.count("EVALSHA")
    }
}

/// The heartbeat of tests in which none is due.
const LONG: Duration = Duration::from_secs(600);

fn claim() -> Claim {
    renewed_claim("a", Duration::from_secs(60))
}

fn waiting(fixture: &Fixture) -> usize {
    fixture.server.command(&["ZCARD", QUEUE]).unwrap()
}

fn push() -> Request {
    Request::matching(|parts| parts.iter().any(|part| part.starts_with(b"hasp-granted:")))
}

#[tokio::test]
async fn a_free_lock_costs_one_request_and_so_does_its_release() {
    let fixture = Fixture::new();
    let client = Client::new(&fixture, LONG).await;
    let scripts = client.scripts();
    let grant = client.hold().await;
    client.release(&grant).await;
    assert_eq!(client.scripts() - scripts, 2);
    assert_eq!(fixture.keys(), ["hasp-fence:{hasp:a}"]);
    assert_eq!(client.proxy.count("SUBSCRIBE"), 1, "only the test of the rights");
}

#[tokio::test]
async fn a_hand_over_is_one_request_of_the_releaser_and_one_of_the_waiter() {
    let fixture = Fixture::new();
    let (holder, next) = (Client::new(&fixture, LONG).await, Client::new(&fixture, LONG).await);
    let held = holder.hold().await;
    let waiter = next.wait().await;
    let (released, waited) = (holder.scripts(), next.scripts());
    holder.release(&held).await;
    let granted = waiter.granted().await;
    assert_eq!((holder.scripts() - released, next.scripts() - waited), (1, 1));
    assert!(granted.fencing_token > held.fencing_token);
    assert!(next.holds(&granted).await);
    next.release(&granted).await;
    assert_eq!(fixture.keys(), ["hasp-fence:{hasp:a}"]);
}

#[tokio::test]
async fn every_process_is_served_once_before_any_is_served_again() {
    const CLIENTS: usize = 20;

    let fixture = Fixture::new();
    let first = Client::new(&fixture, LONG).await;
    let held = first.hold().await;
    let served = Arc::new(std::sync::Mutex::new(Vec::new()));
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        let client = Client::new(&fixture, LONG).await;
        let served = Arc::clone(&served);
        let lock = renewed(&client.backend, Duration::from_secs(30)).lock("a").unwrap();
        let served_ten_times = tokio::spawn(async move {
            for _ in 0..10 {
                let guard = lock.acquire().await.unwrap();
                served.lock().unwrap().push(number);
                guard.release().await.unwrap();
            }
        });
        clients.push((served_ten_times, client));
        eventually("the client waits", async || waiting(&fixture) == number + 1).await;
    }
    first.release(&held).await;
    for (served_ten_times, _client) in clients {
        soon(served_ten_times).await.unwrap();
    }
    let served = served.lock().unwrap();
    assert_eq!(served[..CLIENTS], (0..CLIENTS).collect::<Vec<_>>());
    // Later the order is that in which the clients join again after their releases, so a slow one can fall back a little.
    let mut times = [0; CLIENTS];
    for &number in served.iter() {
        times[number] += 1;
        let (fewest, most) = (times.iter().min().unwrap(), times.iter().max().unwrap());
        assert!(most - fewest <= 2, "{served:?}");
    }
    assert_eq!(waiting(&fixture), 0);
}

#[tokio::test]
async fn an_idle_waiter_sends_only_heartbeats_and_keeps_its_place() {
    let fixture = Fixture::new();
    let holder = Client::new(&fixture, LONG).await;
    let waiting_client = Client::new(&fixture, millis(400)).await;
    let held = holder.hold().await;
    let waiter = waiting_client.wait().await;
    let (before, began) = (waiting_client.scripts(), Moment::now());
    // Its life is a second, so it is dead without heartbeats.
    tokio::time::sleep(millis(3_000)).await;
    let passed = Moment::now().saturating_duration_since(began);
    let most = passed.as_millis().div_ceil(360) + 1;
    assert!(u128::from(waiting_client.scripts() - before) <= most);
    holder.release(&held).await;
    let granted = waiter.granted().await;
    assert!(waiting_client.holds(&granted).await);
}

#[tokio::test]
async fn a_waiter_whose_process_has_ended_costs_nothing() {
    let fixture = Fixture::new();
    let clients =
        [Client::new(&fixture, LONG).await, Client::new(&fixture, LONG).await, Client::new(&fixture, LONG).await];
    let held = clients[0].hold().await;
    let (dead, next) = (clients[1].wait().await, clients[2].wait().await);
    clients[1].proxy.refuse_connections();
    clients[1].proxy.cut_connections();
    eventually("the server has noticed it", async || {
        fixture.server.command::<Vec<String>>(&["PUBSUB", "CHANNELS", "hasp-granted:*"]).unwrap().len() == 1
    })
    .await;
    clients[0].release(&held).await;
    let granted = next.granted().await;
    // With the heartbeat of ten minutes, nothing but the release itself can have passed over the dead waiter.
    assert_eq!(waiting(&fixture), 0);
    clients[2].release(&granted).await;
    drop(dead);
}

#[tokio::test]
async fn a_waiter_that_cannot_be_reached_delays_the_next_by_a_heartbeat_at_most() {
    let fixture = Fixture::new();
    let heartbeat = millis(1_000);
    let (holder, next) = (Client::new(&fixture, LONG).await, Client::new(&fixture, heartbeat).await);
    let silent = Client::with_limit(&fixture, heartbeat, millis(500)).await;
    let held = holder.hold().await;
    let lock = renewed(&silent.backend, Duration::from_secs(60)).lock("a").unwrap();
    let first = tokio::spawn(async move { lock.acquire().await });
    eventually("the first waits", async || waiting(&fixture) == 1).await;
    let second = next.wait().await;
    silent.proxy.silence_connections();
    let released_at = Moment::now();
    // The holder's options decide about the ttl of the hand-over, so it uses the same heartbeat.
    let releaser = Client::new(&fixture, heartbeat).await;
    releaser.release(&held).await;
    let granted = second.granted().await;
    let took = Moment::now().saturating_duration_since(released_at);
    assert!(took < heartbeat * 3, "{took:?}");
    // The silent one notices that its connection is dead, joins again, and is served next.
    next.release(&granted).await;
    assert!(soon(first).await.unwrap().unwrap().is_held());
}

#[tokio::test]
async fn a_lost_message_is_found_by_the_next_heartbeat() {
    let fixture = Fixture::new();
    let (holder, next) = (Client::new(&fixture, LONG).await, Client::new(&fixture, millis(1_000)).await);
    let held = holder.hold().await;
    let waiter = next.wait().await;
    let lost = next.proxy.when_pushed(push()).discard();
    holder.release(&held).await;
    soon(lost.seen()).await;
    let granted = waiter.granted().await;
    assert!(next.holds(&granted).await);
}

#[tokio::test]
async fn a_late_message_of_an_earlier_hand_over_is_confirmed_first() {
    let fixture = Fixture::new();
    let releasing = Client::new(&fixture, millis(400)).await;
    let (slow, other) = (Client::new(&fixture, millis(400)).await, Client::new(&fixture, millis(400)).await);
    let held = releasing.hold().await;
    let waiter = slow.wait().await;
    let late = slow.proxy.when_pushed(push()).hold();
    // The lock is handed over for 200 ms. The waiter does not learn of it, and its requests are held back, too.
    let requests = slow.proxy.when(script(lab::FAIR_SCRIPTS.acquire)).every_time().hold_request();
    releasing.release(&held).await;
    soon(late.seen()).await;
    let taken = other.wait().await.granted().await;
    // Both arrive now: the message of the hand-over that has ended, and the requests.
    requests.release();
    late.release();
    tokio::time::sleep(millis(300)).await;
    assert!(!waiter.is_finished(), "another client holds the lock");
    assert!(other.holds(&taken).await);
    other.release(&taken).await;
    let granted = waiter.granted().await;
    assert!(slow.holds(&granted).await);
}

#[tokio::test]
async fn a_cancelled_waiter_leaves_nothing_even_in_the_moment_of_the_hand_over() {
    let fixture = Fixture::new();
    let clients =
        [Client::new(&fixture, LONG).await, Client::new(&fixture, LONG).await, Client::new(&fixture, LONG).await];
    let mut held = clients[0].hold().await;
    for round in 0..200_u64 {
        let (cancelled, next) = (clients[1].wait().await, clients[0].wait().await);
        let releaser = Arc::clone(&clients[2].backend);
        let releasing = tokio::spawn(async move { releaser.release(&held).await });
        tokio::time::sleep(Duration::from_micros(round * 10)).await;
        cancelled.stop();
        soon(releasing).await.unwrap().unwrap();
        if let Some(grant) = cancelled.ended().await.unwrap() {
            clients[1].release(&grant).await;
        }
        held = next.granted().await;
        assert_eq!(waiting(&fixture), 0, "round {round}");
    }
}

#[tokio::test]
async fn waiters_that_time_out_leave_no_entries() {
    let fixture = Fixture::new();
    let (holder, client) = (Client::new(&fixture, LONG).await, Client::new(&fixture, LONG).await);
    let held = holder.hold().await;
    let waiters = (0..500).map(|_| {
        // Each has its own `Locks`, because the tasks of one queue in memory.
        let lock = Locks::with_options(Arc::clone(&client.backend), Options::new()).lock("a").unwrap();
        async move { lock.acquire_within(millis(300)).await.map(drop) }
    });
    let timed_out = soon(futures_util::future::join_all(waiters)).await;
    assert!(timed_out.iter().all(Result::is_err));
    holder.release(&held).await;
    // The last ones may still be about to join, and then leave at once.
    eventually("the lock is free", async || client.backend.try_acquire(&claim()).await.unwrap().is_some()).await;
    assert_eq!(waiting(&fixture), 0);
}

#[tokio::test]
async fn waiters_keep_their_order_when_the_server_loses_its_data() {
    let fixture = Fixture::new();
    let heartbeat = millis(500);
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(Client::new(&fixture, heartbeat).await);
    }
    let mut waiters = Vec::new();
    clients[0].hold().await;
    for client in &clients[1..] {
        waiters.push(client.wait().await);
    }
    // Another lock at once, so that nobody finds it free.
    fixture.server.command::<()>(&["FLUSHALL"]).unwrap();
    let mut held = acquire_with_retries(&*clients[0].backend, &fixed_claim("a", Duration::from_secs(60))).await;
    eventually("all wait again", async || waiting(&fixture) == 3).await;
    for (number, waiter) in waiters.into_iter().enumerate() {
        assert_eq!(clients[0].backend.release(&held).await.unwrap(), Release::Released);
        held = waiter.granted().await;
        assert_eq!(waiting(&fixture), 2 - number);
    }
}

#[tokio::test]
async fn a_lease_that_is_handed_over_has_its_whole_ttl() {
    let fixture = Fixture::new();
    let (holder, next) = (Client::new(&fixture, millis(6_000)).await, Client::new(&fixture, LONG).await);
    for claim in [fixed_claim("a", millis(60_000)), claim()] {
        let held = holder.hold().await;
        let waiter = Waiter::start(Arc::clone(&next.backend), claim).await;
        holder.release(&held).await;
        let granted = waiter.granted().await;
        assert_eq!(granted.ttl, millis(60_000));
        assert!(fixture.pttl(KEY) > 30_000);
        next.release(&granted).await;
    }
}

#[tokio::test]
async fn a_waiter_is_served_after_its_connection_was_killed() {
    let fixture = Fixture::new();
    let (holder, next) = (Client::new(&fixture, LONG).await, Client::new(&fixture, LONG).await);
    let held = holder.hold().await;
    let waiter = next.wait().await;
    let before = next.scripts();
    next.proxy.cut_connections();
    eventually("it has asked again", async || next.scripts() > before && waiting(&fixture) == 1).await;
    holder.release(&held).await;
    let granted = waiter.granted().await;
    assert!(next.holds(&granted).await);
}

#[tokio::test]
async fn waiters_that_poll_are_served_in_order_with_those_that_listen() {
    let fixture = Fixture::new();
    let pool = deadpool_redis::Config::from_url(fixture.server.url());
    let pool = pool.create_pool(Some(deadpool_redis::Runtime::Tokio1)).unwrap();
    let options = lock_redis::ConnectionOptions::new().with_poll_interval(millis(50));
    let connection = lock_redis::Connection::from_pool(pool, options).await.unwrap();
    let polling: Arc<dyn Backend> = Arc::new(Fair::from_connection(connection, FairOptions::new()).await.unwrap());
    let listening = Client::new(&fixture, LONG).await;
    let mut held = listening.hold().await;
    let mut waiters = Vec::new();
    for number in 0..6 {
        let backend = if number % 2 == 0 { &polling } else { &listening.backend };
        waiters.push(Waiter::start(Arc::clone(backend), claim()).await);
    }
    for waiter in waiters {
        assert_eq!(polling.release(&held).await.unwrap(), Release::Released);
        held = waiter.granted().await;
    }
}

#[tokio::test]
async fn a_forced_release_hands_the_lock_over() {
    let fixture = Fixture::new();
    let (holder, next) = (Client::new(&fixture, LONG).await, Client::new(&fixture, LONG).await);
    let held = holder.hold().await;
    let waiter = next.wait().await;
    let key = &held.claim.key;
    assert_eq!(holder.backend.inspect(key).await.unwrap().waiters, Some(1));
    assert_eq!(holder.backend.force_release(key).await.unwrap(), Release::Released);
    let granted = waiter.granted().await;
    assert!(!holder.holds(&held).await && next.holds(&granted).await);
    assert_eq!(holder.backend.inspect(key).await.unwrap().waiters, Some(0));
}

#[tokio::test]
async fn a_token_lock_of_the_same_name_excludes_a_fair_one() {
    let fixture = Fixture::new();
    let token = fixture.direct().await;
    let fair = Client::new(&fixture, millis(500)).await;
    let held = acquire_with_retries(&*token, &claim()).await;
    assert!(fair.backend.try_acquire(&claim()).await.unwrap().is_none());
    let waiter = fair.wait().await;
    assert_eq!(token.release(&held).await.unwrap(), Release::Released);
    let granted = waiter.granted().await;
    assert!(token.try_acquire(&claim()).await.unwrap().is_none());
    fair.release(&granted).await;
    assert!(token.try_acquire(&claim()).await.unwrap().is_some());
}
