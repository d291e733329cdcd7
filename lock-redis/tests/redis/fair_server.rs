//! The queue of a fair lock in the server: repeated and late requests, dead waiters, a full server, foreign data and
//! missing permissions.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Renew, Stop, WakeUp};
use lock_core::{Effect, ErrorKind, Release};
use lock_redis::{Connection, Fair, FairOptions, lab};
use lock_testkit::RedisServer;
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, eventually, renewed_claim, soon};

use crate::fixture::{LONG, fair_at, long_limit, millis, pool};
use crate::idle::calls;
use crate::permissions::server_for;

const LOCK: &str = "hasp:a";
const FENCE: &str = "hasp-fence:{hasp:a}";
const QUEUE: &str = "hasp-queue:{hasp:a}";
const ALIVE: &str = "hasp-alive:{hasp:a}";

/// A claim of the lock `a` whose requests a test sends one at a time, as its client would.
struct Claim {
    id: String,
    entry: String,
    /// How long the claim counts as alive after a request, in milliseconds.
    life: u64,
}

impl Claim {
    /// A claim of a client that polls.
    fn polling(number: u64, life: u64) -> Self {
        Self::new(number, "poll", life)
    }

    fn new(number: u64, wake_up: &str, life: u64) -> Self {
        let id = format!("{number:032x}");
        Self { entry: format!("1:{wake_up}:{id}:{number:016x}:30000"), id, life }
    }

    /// Joins the queue, or acquires the lock. Returns the fencing token, or zero and the claim's place.
    fn join(&self, server: &RedisServer, ticket: i64) -> Vec<i64> {
        let more = ["30000", &self.life.to_string(), &ticket.to_string()];
        self.run(server, lab::FAIR_SCRIPTS.acquire, &more)
    }

    /// Releases the lock, or leaves the queue. Returns whether the lock was released, and what is left to do.
    fn release(&self, server: &RedisServer) -> Vec<i64> {
        self.run(server, lab::FAIR_SCRIPTS.release, &[])
    }

    fn run(&self, server: &RedisServer, script: &str, more: &[&str]) -> Vec<i64> {
        let keys = ["EVAL", script, "4", LOCK, FENCE, QUEUE, ALIVE];
        let args = [&*self.id, &self.entry, "86400000", "PUBLISH", "hasp-granted:", "30000"];
        server.command(&[&keys[..], &args, more].concat()).unwrap()
    }
}

async fn fair(server: &RedisServer, heartbeat: Duration) -> Arc<Fair> {
    let connection = Connection::connect_with(&server.url(), long_limit()).await.unwrap();
    Arc::new(Fair::from_connection(connection, FairOptions::new().with_heartbeat(heartbeat)).await.unwrap())
}

/// Makes each waiter ask again, as at its heartbeat. With a short heartbeat, a slow waiter would lose its turn.
fn wake_all(server: &RedisServer) {
    for channel in server.command::<Vec<String>>(&["PUBSUB", "CHANNELS", "hasp-granted:*"]).unwrap() {
        server.command::<()>(&["PUBLISH", &channel, "0"]).unwrap();
    }
}

fn waiting(server: &RedisServer) -> u64 {
    server.command(&["ZCARD", QUEUE]).unwrap()
}

/// Programs may have different options, for example while a new version is rolled out.
#[tokio::test]
async fn a_waiter_with_a_short_life_does_not_shorten_the_queue() {
    let server = RedisServer::start().unwrap();
    let fair = fair(&server, LONG).await;
    acquire(&*fair, &renewed_claim("a", millis(60_000))).await;
    let long = Claim::polling(1, 60_000);
    for claim in [&long, &Claim::polling(2, 100), &long, &Claim::polling(2, 100)] {
        assert_eq!(claim.join(&server, 0)[0], 0);
        for key in [QUEUE, ALIVE] {
            let left: u64 = server.command(&["PTTL", key]).unwrap();
            assert!(left > 100_000, "{key} ends after {left} ms");
        }
    }
}

#[tokio::test]
async fn dead_waiters_leave_the_queue_while_the_lock_is_held() {
    let server = RedisServer::start().unwrap();
    let fair = fair(&server, millis(200)).await;
    let held = acquire(&*fair, &renewed_claim("a", millis(60_000))).await;
    // The first one keeps the queue.
    for number in 0..100 {
        let life = if number == 0 { 60_000 } else { 1 };
        assert_eq!(Claim::polling(number, life).join(&server, 0)[0], 0);
    }
    let live = Waiter::start(Arc::clone(&fair), renewed_claim("a", millis(60_000))).await;
    eventually("only the live waiters are left", async || waiting(&server) == 2).await;
    Claim::polling(0, 0).release(&server);
    fair.release(&held).await.unwrap();
    live.granted().await;
}

/// Otherwise the claim would keep the lock and wait for it.
#[tokio::test]
async fn a_lock_that_is_handed_over_is_acquired_without_its_fence() {
    let server = RedisServer::start().unwrap();
    let fair = fair(&server, LONG).await;
    let held = acquire(&*fair, &renewed_claim("a", millis(60_000))).await;
    let next = Claim::polling(1, 60_000);
    assert_eq!(next.join(&server, 0)[0], 0);
    fair.release(&held).await.unwrap();
    server.command::<()>(&["DEL", FENCE]).unwrap();
    let answer = next.join(&server, 0);
    assert!(answer[0] > 0, "{answer:?}");
}

#[tokio::test]
async fn repeated_and_late_requests_count_once() {
    let server = RedisServer::start().unwrap();
    let (first, second) = (Claim::polling(1, 60_000), Claim::polling(2, 60_000));
    let token = first.join(&server, 0);
    assert!(token[0] > 0);
    assert_eq!(first.join(&server, 0), token, "the reply was lost");
    assert_eq!(second.join(&server, 0)[0], 0);

    assert_eq!(first.release(&server), [1, 0]);
    assert_eq!(first.release(&server), [0, 0], "the reply was lost");
    assert_eq!(server.command::<String>(&["GET", LOCK]).unwrap(), second.id);
    assert_eq!(first.join(&server, 0)[0], 0, "a copy of the first request is late");
    assert_eq!(first.release(&server), [0, 0]);
    assert_eq!(waiting(&server), 0);

    let next = second.join(&server, 0);
    assert!(next[0] > token[0]);
    assert_eq!(second.join(&server, 0), next);
    assert_eq!(second.release(&server), [1, 0]);
    let left: Vec<String> = server.command(&["KEYS", "*"]).unwrap();
    assert_eq!(left, [FENCE]);
}

#[tokio::test]
async fn a_full_server_hands_the_lock_over_and_refuses_new_waiters() {
    let server = RedisServer::start().unwrap();
    let fair = fair(&server, LONG).await;
    let held = acquire(&*fair, &renewed_claim("a", millis(60_000))).await;
    let waiters = [(); 3].map(|()| Waiter::start(Arc::clone(&fair), renewed_claim("a", millis(60_000))));
    let [second, third, fourth] = waiters;
    let (second, third, fourth) = (second.await, third.await, fourth.await);
    server.command::<()>(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();

    let joining = fair.acquire(&renewed_claim("a", millis(60_000)), &Stop::new()).await.unwrap_err();
    let free = fair.try_acquire(&renewed_claim("b", millis(60_000))).await.unwrap_err();
    for error in [joining, free] {
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        assert!(error.to_string().contains("its memory is full"), "{error}");
    }
    assert!(fair.renew(&[Renew::new(&held, millis(60_000))]).await[0].is_ok());
    assert_eq!(fair.release(&held).await.unwrap(), Release::Released);
    let second = second.granted().await;
    assert_eq!(fair.force_release(&second.claim.key).await.unwrap(), Release::Released);
    let third = third.granted().await;
    // The holder disappears, so the next waiter finds the free lock with its own request.
    server.command::<()>(&["DEL", LOCK]).unwrap();
    wake_all(&server);
    let fourth = fourth.granted().await;
    assert!(fourth.fencing_token > third.fencing_token);
    assert_eq!(fair.release(&fourth).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn data_of_another_program_is_named_and_does_not_prevent_the_release() {
    for key in [LOCK, FENCE, QUEUE, ALIVE] {
        let server = RedisServer::start().unwrap();
        let fair = fair(&server, LONG).await;
        let held = acquire(&*fair, &renewed_claim("a", millis(60_000))).await;
        Claim::polling(1, 60_000).join(&server, 0);
        server.command::<()>(&["DEL", key]).unwrap();
        server.command::<()>(&["RPUSH", key, "x"]).unwrap();
        for is_held in [true, false] {
            // Only a grant reads the fence.
            if key != FENCE || !is_held {
                let error = fair.acquire(&renewed_claim("a", millis(60_000)), &Stop::new()).await.unwrap_err();
                assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
                assert!(error.to_string().contains(key), "{key} is missing: {error}");
            }
            if key != QUEUE {
                let error = fair.inspect(&held.claim.key).await.unwrap_err();
                assert!(error.to_string().contains(key), "{key} is missing: {error}");
            }
            if is_held {
                let released = if key == LOCK { Release::NotHeld } else { Release::Released };
                assert_eq!(fair.release(&held).await.unwrap(), released, "{key}");
                assert_eq!(server.command::<bool>(&["EXISTS", LOCK]).unwrap(), key == LOCK, "{key}");
            }
        }
        assert_eq!(server.command::<String>(&["TYPE", key]).unwrap(), "list");
    }
}

#[tokio::test]
async fn waiters_keep_their_order_when_the_server_loses_its_data() {
    let server = RedisServer::start().unwrap();
    let fair = fair(&server, LONG).await;
    acquire(&*fair, &renewed_claim("a", millis(60_000))).await;
    let mut waiters = Vec::new();
    for _ in 0..5 {
        waiters.push(Waiter::start(Arc::clone(&fair), renewed_claim("a", millis(60_000))).await);
    }
    let order = || server.command::<Vec<(String, String)>>(&["ZRANGE", QUEUE, "0", "-1", "WITHSCORES"]).unwrap();
    let before = order();
    assert_eq!(before.len(), 5);
    // The lock stays held, so that the waiters can join again before one of them gets it.
    let held = format!("redis.call('SET', '{LOCK}', 'another', 'PX', 60000)");
    for loss in
        ["redis.call('FLUSHALL')", &format!("redis.call('DEL', '{QUEUE}')"), &format!("redis.call('DEL', '{ALIVE}')")]
    {
        server.command::<()>(&["EVAL", &format!("{loss} {held}"), "0"]).unwrap();
        wake_all(&server);
        let has_all = || server.command::<u64>(&["ZCARD", ALIVE]).unwrap() == 5 && order().len() == 5;
        eventually("all waiters have joined again", async || has_all()).await;
        assert_eq!(order(), before, "{loss}");
    }
    server.command::<()>(&["DEL", LOCK]).unwrap();
    wake_all(&server);
    let mut last = None;
    for waiter in waiters {
        let granted = waiter.granted().await;
        assert!(granted.fencing_token > last);
        last = granted.fencing_token;
        fair.release(&granted).await.unwrap();
    }
}

#[tokio::test]
async fn any_label_can_wait() {
    let server = RedisServer::start().unwrap();
    let fair = fair(&server, LONG).await;
    for label in ["", ":", "7", ":7:", "a\nb\r\n", "%d%", "host name:7", "schlüssel 🔒", "\0", "\0a"] {
        let held = acquire(&*fair, &renewed_claim("a", millis(60_000))).await;
        let claim = renewed_claim("a", millis(60_000)).with_label(label);
        let waiter = Waiter::start(Arc::clone(&fair), claim.clone()).await;
        fair.release(&held).await.unwrap();
        let granted = waiter.granted().await;
        assert_eq!(fair.inspect(&claim.key).await.unwrap().label.as_deref(), Some(label));
        assert_eq!(fair.release(&granted).await.unwrap(), Release::Released, "{label:?}");
    }
}

#[tokio::test]
async fn each_missing_command_is_named_at_connect() {
    let of_token = ["eval", "get", "set", "del", "pttl", "pexpire", "time"];
    let of_queue = ["exists", "zadd", "zrem", "zscore", "zrange", "zrevrange", "zrangebyscore", "zrank"];
    for command in of_token.into_iter().chain(of_queue) {
        let (_server, url) = server_for(&format!("~* &* +@all -{command}"));
        let error = fair_at(&url).await.expect_err(command);
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        assert!(error.to_string().to_lowercase().contains(command), "{command} is missing: {error}");
    }
    // Only `inspect` counts the waiters.
    let (_server, url) = server_for("~* &* +@all -zcount");
    let error = fair_at(&url).await.unwrap().inspect(&renewed_claim("a", millis(500)).key).await.unwrap_err();
    assert!(error.to_string().contains("(ZCOUNT on the key `hasp-alive:"), "{error}");
    for key in ["hasp-queue", "hasp-alive"] {
        let keys = ["hasp", "hasp-fence", "hasp-queue", "hasp-alive"].into_iter().filter(|other| *other != key);
        let keys: String = keys.map(|key| format!("~{key}:* ")).collect();
        let (_server, url) = server_for(&format!("{keys} &* +@all"));
        let error = fair_at(&url).await.expect_err(key);
        assert!(error.to_string().contains(&format!("the key `{key}:")), "{error}");
    }
}

#[tokio::test]
async fn a_user_with_the_documented_permissions_can_wait() {
    // These are exactly the permissions that the docs of `Fair` list, with those of `Token`.
    let permissions = "+evalsha +eval +set +get +del +pttl +pexpire +time +ping +publish +subscribe +unsubscribe \
                       +exists +zadd +zrem +zscore +zrange +zrevrange +zrangebyscore +zrank +zcount \
                       +hello +select +info +client";
    let keys = "~hasp:* ~hasp-fence:* ~hasp-queue:* ~hasp-alive:* resetchannels &hasp-granted:*";
    let (_server, url) = server_for(&format!("{keys} {permissions}"));
    let fair = Arc::new(fair_at(&url).await.unwrap());
    assert_eq!(fair.guarantees().wake_up, WakeUp::Queue);
    let held = acquire(&*fair, &renewed_claim("a", millis(60_000))).await;
    let waiter = Waiter::start(Arc::clone(&fair), renewed_claim("a", millis(60_000))).await;
    assert_eq!(fair.inspect(&held.claim.key).await.unwrap().waiters, Some(1));
    fair.release(&held).await.unwrap();
    waiter.granted().await;
}

/// The lock is kept for a waiter only for a short time.
#[tokio::test]
async fn a_waiter_that_polls_asks_in_time() {
    let server = RedisServer::start().unwrap();
    let pool = pool(&server.url());
    let options = long_limit().with_poll_interval(TEST_LIMIT * 2);
    let connection = Connection::from_pool(pool, options).await.unwrap();
    let options = FairOptions::new().with_heartbeat(millis(400));
    let fair = Arc::new(Fair::from_connection(connection, options).await.unwrap());
    let held = acquire(&*fair, &renewed_claim("a", millis(60_000))).await;
    let waiter = Waiter::start(Arc::clone(&fair), renewed_claim("a", millis(60_000))).await;
    fair.release(&held).await.unwrap();
    waiter.granted().await;
}

/// Other clients cannot use the server while a script runs. So the number of commands in one script is limited, and a
/// client that finds more dead waiters sends another request.
#[tokio::test]
async fn a_thousand_dead_waiters_need_no_long_script() {
    const MOST: u64 = 250;

    let server = RedisServer::start().unwrap();
    let fair = fair(&server, LONG).await;
    for is_silent in [true, false] {
        let held = acquire(&*fair, &renewed_claim("a", LONG)).await;
        add_closed_waiters(&server, 1_000, is_silent);
        server.command::<()>(&["CONFIG", "RESETSTAT"]).unwrap();
        let live = Waiter::start(Arc::clone(&fair), renewed_claim("a", LONG)).await;
        fair.release(&held).await.unwrap();
        let granted = live.granted().await;
        assert_eq!(waiting(&server), 0);
        let (scripts, commands) = (calls(&server, "evalsha"), total_calls(&server));
        assert!(commands / scripts < MOST, "{commands} commands in {scripts} scripts");
        fair.release(&granted).await.unwrap();
    }
}

/// One request looks at some of the dead waiters. The next one must not wait until the client polls again.
#[tokio::test]
async fn a_client_that_polls_passes_over_all_dead_waiters_at_once() {
    let server = RedisServer::start().unwrap();
    let pool = pool(&server.url());
    let rarely = long_limit().with_poll_interval(TEST_LIMIT * 5);
    let connection = Connection::from_pool(pool, rarely).await.unwrap();
    let options = FairOptions::new().with_heartbeat(TEST_LIMIT * 20);
    let polling = Fair::from_connection(connection, options).await.unwrap();
    acquire(&polling, &renewed_claim("a", millis(60_000))).await;
    add_closed_waiters(&server, 200, false);
    server.command::<()>(&["DEL", LOCK]).unwrap();
    let granted = soon(polling.acquire(&renewed_claim("a", millis(60_000)), &Stop::new())).await.unwrap();
    assert!(granted.is_some());
}

/// Adds waiters to whose channels no client has subscribed. The life of silent ones has also ended.
fn add_closed_waiters(server: &RedisServer, count: u64, are_silent: bool) {
    let entries: Vec<_> = (0..count).map(|number| Claim::new(number, "push", 0).entry).collect();
    for (key, score) in [(QUEUE, "1"), (ALIVE, if are_silent { "1" } else { "1e15" })] {
        let mut add = vec!["ZADD", key];
        add.extend(entries.iter().flat_map(|entry| [score, entry.as_str()]));
        server.command::<()>(&add).unwrap();
    }
}

/// The number of commands that the server has run, with those inside scripts.
fn total_calls(server: &RedisServer) -> u64 {
    let info: String = server.command(&["INFO", "stats"]).unwrap();
    let total = info.lines().find_map(|line| line.strip_prefix("total_commands_processed:"));
    total.unwrap().trim().parse().unwrap()
}

#[tokio::test]
async fn a_revoked_permission_leaves_nothing_without_a_ttl() {
    let commands = ["get", "set", "del", "pttl", "pexpire", "exists", "zadd", "zrem", "zscore", "zrange", "zrank"];
    for command in commands {
        let (server, url) = server_for("~* &* +@all");
        let fair = Arc::new(fair_at(&url).await.unwrap());
        let held = acquire(&*fair, &renewed_claim("a", millis(60_000))).await;
        server.command::<()>(&["ACL", "SETUSER", "app", &format!("-{command}")]).unwrap();
        let stop = Stop::new();
        let waiting = tokio::spawn({
            let (fair, stop) = (Arc::clone(&fair), stop.clone());
            async move { fair.acquire(&renewed_claim("a", millis(60_000)), &stop).await }
        });
        eventually("the claim waits or is refused", async || stop.is_waiting() || waiting.is_finished()).await;
        stop.fire();
        for error in [soon(waiting).await.unwrap().err(), fair.release(&held).await.err()].into_iter().flatten() {
            assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
            assert!(error.to_string().to_lowercase().contains(command), "{command} is missing: {error}");
        }
        for key in server.command::<Vec<String>>(&["KEYS", "*"]).unwrap() {
            assert_ne!(server.command::<i64>(&["PTTL", &key]).unwrap(), -1, "{key} has no ttl without {command}");
        }
    }
}
