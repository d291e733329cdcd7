//! The queue of a fair lock: who is served, when, and with how many requests.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Renew, Stop};
use lock_core::{Locks, Moment, Options, Release};
use lock_redis::{Fair, FairOptions, lab};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, eventually, fixed_claim, renewed_claim, soon};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{Fixture, LONG, SHORT_LIMIT, long_limit, millis, open, pool, renewed, script};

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
        acquire(&*self.backend, &claim()).await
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

fn claim() -> Claim {
    renewed_claim("a", LONG)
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
    assert_eq!(client.proxy.count("SUBSCRIBE"), 1, "only the test of the permissions");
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
    let (fixture, count) = (Fixture::new(), quick_or_full(5, 20));
    let mut holder = Client::new(&fixture, LONG).await;
    let mut held = holder.hold().await;
    let mut queue = VecDeque::new();
    for _ in 1..count {
        let client = Client::new(&fixture, LONG).await;
        queue.push_back((client.wait().await, client));
    }
    for _ in 0..count * 10 {
        holder.release(&held).await;
        queue.push_back((holder.wait().await, holder));
        // If another client had got the lock, this one would wait for ever.
        let (waiter, next) = queue.pop_front().unwrap();
        (held, holder) = (waiter.granted().await, next);
        assert_eq!(waiting(&fixture), count - 1);
    }
}

#[tokio::test]
async fn an_idle_waiter_sends_only_heartbeats_and_keeps_its_place() {
    let fixture = Fixture::new();
    let holder = Client::new(&fixture, LONG).await;
    let waiting_client = Client::new(&fixture, millis(400)).await;
    let held = holder.hold().await;
    let waiter = waiting_client.wait().await;
    let (began, before) = (Moment::now(), waiting_client.scripts());
    // Its life is a second, so it is dead without heartbeats.
    tokio::time::sleep(millis(1_500)).await;
    let sent = waiting_client.scripts() - before;
    let passed = Moment::now().saturating_duration_since(began);
    let most = passed.as_millis().div_ceil(360) + 1;
    assert!(u128::from(sent) <= most);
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
    let silent = Client::with_limit(&fixture, LONG, SHORT_LIMIT).await;
    let held = holder.hold().await;
    let lock = renewed(&silent.backend, LONG).lock("a").unwrap();
    let first = tokio::spawn(async move { lock.acquire_within(LONG).await });
    eventually("the first waits", async || waiting(&fixture) == 1).await;
    let second = next.wait().await;
    silent.proxy.refuse_connections();
    silent.proxy.silence_connections();
    let monitor = fixture.server.monitor().unwrap();
    // The holder's options decide about the ttl of the hand-over, so it uses the same heartbeat.
    let releaser = Client::new(&fixture, heartbeat).await;
    releaser.release(&held).await;
    let granted = second.granted().await;
    let mut commands = monitor.commands().unwrap().into_iter().map(|command| command.arguments.join(" "));
    let kept = commands.find(|command| command.starts_with("SET hasp:a ")).unwrap();
    assert!(kept.ends_with(" PX 500"), "the lock is kept for half a heartbeat: {kept}");
    silent.proxy.accept_connections().unwrap();
    // The silent one notices that its connection is dead, joins again, and is served next.
    next.release(&granted).await;
    assert!(soon(first).await.unwrap().unwrap().is_held());
}

#[tokio::test]
async fn a_lost_message_is_found_by_the_next_heartbeat() {
    let fixture = Fixture::new();
    let (holder, next) = (Client::new(&fixture, LONG).await, Client::new(&fixture, millis(2_000)).await);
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
    let (slow, other) = (Client::new(&fixture, LONG).await, Client::new(&fixture, millis(400)).await);
    let held = releasing.hold().await;
    let waiter = slow.wait().await;
    let late = slow.proxy.when_pushed(push()).hold();
    // The lock is handed over for 200 ms. The waiter does not learn of it, and its requests are held back, too.
    let requests = slow.proxy.when(script(lab::FAIR_SCRIPTS.acquire)).every_time().hold_request();
    releasing.release(&held).await;
    soon(late.seen()).await;
    let taken = soon(other.backend.acquire(&claim(), &Stop::new())).await.unwrap().unwrap();
    // Both arrive now: the message of the hand-over that has ended, and the requests.
    requests.release();
    late.release();
    eventually("it has joined again", async || waiting(&fixture) == 1 || waiter.is_finished()).await;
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
    for round in (0..200_u64).step_by(quick_or_full(5, 1)) {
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
    let waiters = (0..quick_or_full(100, 500)).map(|_| {
        // Each has its own `Locks`, because the tasks of one queue in memory.
        let lock = Locks::with_options(Arc::clone(&client.backend), Options::new()).lock("a").unwrap();
        async move { lock.acquire_within(millis(300)).await.map(drop) }
    });
    let timed_out = soon(futures_util::future::join_all(waiters)).await;
    assert!(timed_out.iter().all(Result::is_err));
    holder.release(&held).await;
    // The last ones may still be about to join, and then leave at once.
    eventually("the lock is free", async || client.backend.try_acquire(&claim()).await.unwrap().is_some()).await;
    eventually("no waiter is left", async || waiting(&fixture) == 0).await;
}

#[tokio::test]
async fn a_lease_that_is_handed_over_has_its_whole_ttl() {
    let fixture = Fixture::new();
    let (holder, next) = (Client::new(&fixture, millis(6_000)).await, Client::new(&fixture, LONG).await);
    for claim in [fixed_claim("a", millis(60_000)), renewed_claim("a", millis(60_000))] {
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
    let pool = pool(&fixture.server.url());
    let options = long_limit().with_poll_interval(millis(50));
    let connection = lock_redis::Connection::from_pool(pool, options).await.unwrap();
    let polling: Arc<dyn Backend> =
        Arc::new(Fair::from_connection(connection, FairOptions::new().with_heartbeat(LONG)).await.unwrap());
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
    let held = acquire(&*token, &claim()).await;
    assert!(fair.backend.try_acquire(&claim()).await.unwrap().is_none());
    let waiter = fair.wait().await;
    assert_eq!(token.release(&held).await.unwrap(), Release::Released);
    let granted = waiter.granted().await;
    assert!(token.try_acquire(&claim()).await.unwrap().is_none());
    fair.release(&granted).await;
    assert!(token.try_acquire(&claim()).await.unwrap().is_some());
}
