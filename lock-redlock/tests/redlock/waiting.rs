//! How waiters are woken, and what they do when messages or permissions are missing.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::wait::FLOOR;
use lock_core::backend::{Backend, Stop, WakeUp};
use lock_core::{Moment, Release};
use lock_redlock::{Redlock, RedlockOptions};
use lock_testkit::RedisNodes;
use lock_testkit::fault::Request;
use lock_testkit::support::{Waiter, acquire, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, NEVER, about, millis, options};

const LONG: Duration = millis(300_000);

/// A waiter that is not woken never tries again sooner, and no option makes this longer. So one shorter wait proves the
/// wake-up. A longer one proves nothing, because the machine may be busy.
const SHORTEST_SLEEP: Duration = millis(FLOOR.as_millis() as u64 * 3 / 4);

/// With these options, a waiter that polls gets no lock within the timeout of a test.
fn without_polling() -> RedlockOptions {
    options(NEVER).with_retry_delay(millis(60_000), millis(90_000))
}

async fn connect(fixture: &Fixture, options: RedlockOptions) -> Arc<Redlock> {
    let urls: Vec<_> =
        fixture.nodes.iter().zip(&fixture.proxies).map(|(node, proxy)| node.url_at(proxy.addr())).collect();
    Arc::new(Redlock::connect_with(&urls, options).await.unwrap())
}

/// Whether each node has a subscriber to the releases of this lock.
fn subscribed(nodes: &RedisNodes, name: &str) -> Vec<bool> {
    let channel = format!("hasp-redlock-released:{{hasp:{name}}}");
    let count = |node: &lock_testkit::RedisServer| node.command::<(String, u64)>(&["PUBSUB", "NUMSUB", &channel]);
    nodes.iter().map(|node| count(node).is_ok_and(|(_, count)| count > 0)).collect()
}

async fn until_subscribed(nodes: &RedisNodes, name: &str, count: usize) {
    let is_subscribed = async || subscribed(nodes, name).into_iter().filter(|&one| one).count() >= count;
    eventually(&format!("the waiter is subscribed on {count} nodes"), is_subscribed).await;
    // In this time the waiter finishes its second attempt, and begins to sleep.
    tokio::time::sleep(millis(50)).await;
}

/// Hands the lock over until a wait is shorter than [`SHORTEST_SLEEP`]. The waiter subscribes on `count` nodes.
/// `before` is called before each release.
async fn hand_over(
    holder: &Redlock,
    waiting: &Arc<Redlock>,
    nodes: &RedisNodes,
    count: usize,
    mut before: impl FnMut(Vec<bool>),
) {
    eventually("the waiter is woken", async || {
        eventually("no subscription is left", async || !subscribed(nodes, "a").contains(&true)).await;
        let held = acquire(holder, &fixed_claim("a", LONG)).await;
        soon(holder.close()).await.unwrap();
        let floor = Moment::now().saturating_add(SHORTEST_SLEEP);
        let waiter = Waiter::start(Arc::clone(waiting), fixed_claim("a", LONG)).await;
        until_subscribed(nodes, "a", count).await;
        before(subscribed(nodes, "a"));
        assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
        let grant = waiter.granted().await;
        assert_eq!(waiting.release(&grant).await.unwrap(), Release::Released);
        soon(waiting.close()).await.unwrap();
        grant.sent_at < floor
    })
    .await;
}

#[tokio::test]
async fn a_release_wakes_the_waiter() {
    let fixture = Fixture::new(5);
    let (holder, waiting) = (fixture.redlock(NEVER).await, connect(&fixture, without_polling()).await);
    assert_eq!(waiting.guarantees().wake_up, WakeUp::Push);
    hand_over(&holder, &waiting, &fixture.nodes, 3, |_| {}).await;

    [0, 3].iter().for_each(|&node| fixture.nodes[node].kill().unwrap());
    hand_over(&holder, &waiting, &fixture.nodes, 3, |_| {}).await;
}

#[tokio::test]
async fn the_waiter_is_woken_although_the_message_of_a_node_is_lost() {
    for count in [3, 5] {
        let fixture = Fixture::new(count);
        let holder = fixture.redlock(NEVER).await;
        // With one message of two, the waiter pauses before it tries.
        let waiting = connect(&fixture, options(NEVER).with_retry_delay(millis(50), millis(100))).await;
        let mut lost = Vec::new();
        let lose = |subscribed: Vec<bool>| {
            let node = subscribed.iter().position(|&one| one).unwrap();
            let message = Request::any().with_part("hasp-redlock-released:{hasp:a}");
            lost.push(fixture.proxies[node].when_pushed(message).discard());
        };
        hand_over(&holder, &waiting, &fixture.nodes, count / 2 + 1, lose).await;
        soon(lost.last().unwrap().seen()).await;
    }
}

#[tokio::test]
async fn a_waiter_that_loses_a_subscription_subscribes_on_all_nodes() {
    let fixture = Fixture::new(5);
    let (holder, waiting) = (fixture.redlock(NEVER).await, connect(&fixture, without_polling()).await);
    let held = acquire(&holder, &fixed_claim("a", LONG)).await;
    let waiter = Waiter::start(Arc::clone(&waiting), fixed_claim("a", LONG)).await;
    until_subscribed(&fixture.nodes, "a", 3).await;
    let node = subscribed(&fixture.nodes, "a").iter().position(|&one| one).unwrap();
    fixture.nodes[node].kill().unwrap();
    until_subscribed(&fixture.nodes, "a", 4).await;
    fixture.nodes[node].restart().unwrap();
    until_subscribed(&fixture.nodes, "a", 5).await;
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    waiter.granted().await;
    eventually("no subscription is left", async || subscribed(&fixture.nodes, "a") == [false; 5]).await;
}

#[tokio::test]
async fn waiters_poll_if_a_majority_has_no_permissions_on_the_channels() {
    let fixture = Fixture::new(3);
    let revoke = |node: usize| fixture.nodes[node].command::<()>(&["ACL", "SETUSER", "default", "resetchannels"]);
    revoke(0).unwrap();
    let waiting = connect(&fixture, without_polling()).await;
    assert_eq!(waiting.guarantees().wake_up, WakeUp::Push);
    hand_over(&waiting, &waiting, &fixture.nodes, 2, |_| {}).await;

    revoke(1).unwrap();
    let polling = connect(&fixture, options(NEVER).with_retry_delay(millis(10), millis(20))).await;
    assert_eq!(polling.guarantees().wake_up, WakeUp::Poll);
    hand_over(&polling, &polling, &fixture.nodes, 0, |_| {}).await;
}

/// The permission is revoked while the lock is held. The message is only a hint.
#[tokio::test]
async fn a_release_without_the_permission_to_publish_deletes_the_lock() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(NEVER).await;
    let (held, forced) =
        (acquire(&redlock, &fixed_claim("a", LONG)).await, acquire(&redlock, &fixed_claim("b", LONG)).await);
    for node in fixture.nodes.iter() {
        node.command::<()>(&["ACL", "SETUSER", "default", "-publish"]).unwrap();
    }
    assert_eq!(redlock.release(&held).await.unwrap(), Release::Released);
    assert_eq!(redlock.force_release(&forced.claim.key).await.unwrap(), Release::Released);
    soon(redlock.close()).await.unwrap();
    assert_eq!((fixture.holding("a"), fixture.holding("b")), (0, 0));
}

/// A has a vote on every node, but their replies are late. B therefore sees A as the holder, and must not sleep on when
/// A's round has failed.
#[tokio::test]
async fn the_undo_of_a_round_that_looked_like_a_holder_wakes_the_waiter() {
    eventually("the waiter is woken", async || {
        let ours = Fixture::new(3);
        let theirs = Fixture::on(Arc::clone(&ours.nodes));
        let (a, b) = (connect(&ours, options(millis(100))).await, connect(&theirs, without_polling()).await);
        let late: Vec<_> = ours.proxies.iter().map(|proxy| proxy.when(about("a")).hold_reply()).collect();
        // A undoes each vote when its reply arrives.
        a.try_acquire(&fixed_claim("a", LONG)).await.unwrap_err();
        eventually("every node has voted for A", async || ours.holding("a") == 3).await;

        let floor = Moment::now().saturating_add(SHORTEST_SLEEP);
        let waiter = Waiter::start(b, fixed_claim("a", LONG)).await;
        until_subscribed(&ours.nodes, "a", 2).await;
        drop(late);
        waiter.granted().await.sent_at < floor
    })
    .await;
}

#[tokio::test]
async fn the_end_of_a_crashed_holders_lease_is_noticed() {
    let fixture = Fixture::new(3);
    let waiting = connect(&fixture, without_polling()).await;
    eventually("the waiter tries when the lease ends", async || {
        let floor = Moment::now().saturating_add(SHORTEST_SLEEP);
        for node in fixture.nodes.iter() {
            node.command::<()>(&["SET", "hasp:a", "the crashed holder", "PX", "200"]).unwrap();
        }
        soon(waiting.acquire(&fixed_claim("a", LONG), &Stop::new())).await.unwrap().unwrap().sent_at < floor
    })
    .await;
}

/// Each client has several waiters, which compete at the nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_of_many_waiters_get_the_lock() {
    let fixture = Fixture::new(5);
    let holder = fixture.redlock(NEVER).await;
    let held = acquire(&holder, &fixed_claim("a", LONG)).await;
    let mut waiters = Vec::new();
    for _ in 0..5 {
        let redlock = Arc::new(fixture.redlock(NEVER).await);
        for _ in 0..6 {
            let redlock = Arc::clone(&redlock);
            waiters.push(tokio::spawn(async move {
                let grant = redlock.acquire(&fixed_claim("a", LONG), &Stop::new()).await.unwrap().unwrap();
                redlock.release(&grant).await.unwrap()
            }));
        }
    }
    until_subscribed(&fixture.nodes, "a", 3).await;
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    for waiter in waiters {
        assert_eq!(soon(waiter).await.unwrap(), Release::Released);
    }
    eventually("no subscription is left", async || subscribed(&fixture.nodes, "a") == [false; 5]).await;
}

/// After a pause, a waiter reads the lock before its round.
#[tokio::test]
async fn the_holders_own_subscription_makes_no_waiter_pause() {
    let fixture = Fixture::new(1);
    let (holder, waiting) = (fixture.redlock(NEVER).await, connect(&fixture, without_polling()).await);
    let held = acquire(&holder, &fixed_claim("a", LONG)).await;
    let connection = lock_redis::Connection::connect(&fixture.nodes[0].url()).await.unwrap();
    let _lingering = connection.subscribe("hasp-redlock-released:{hasp:a}");
    until_subscribed(&fixture.nodes, "a", 1).await;
    let monitor = fixture.nodes[0].monitor().unwrap();
    let names = || Vec::from_iter(monitor.commands().unwrap().iter().map(|command| command.name().to_owned()));
    let waiter = Waiter::start(waiting, fixed_claim("a", LONG)).await;
    eventually("it has counted both", async || names().iter().filter(|name| *name == "PUBSUB").count() >= 2).await;
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    waiter.granted().await;
    let names = names();
    let mut after_release = names.iter().skip_while(|name| *name != "PUBLISH");
    assert_eq!(after_release.find(|name| ["GET", "SET"].contains(&name.as_str())).unwrap(), "SET", "{names:?}");
}

#[tokio::test]
async fn an_idle_waiter_sends_few_requests() {
    let fixture = Fixture::new(3);
    let holder = fixture.redlock(NEVER).await;
    acquire(&holder, &fixed_claim("a", LONG)).await;
    let waiting = connect(&fixture, without_polling()).await;
    soon(holder.close()).await.unwrap();
    let (began, monitor) = (Moment::now(), fixture.nodes[0].monitor().unwrap());
    let waiter = Waiter::start(waiting, fixed_claim("a", LONG)).await;
    // Two rounds come before the first sleep, and one after each. `lock-core` tests the whole schedule, in virtual
    // time.
    eventually("it has slept three times", async || {
        tokio::time::sleep(millis(100)).await;
        monitor.commands().unwrap().iter().filter(|command| command.name() == "SET").count() >= 2 + 3
    })
    .await;
    assert!(Moment::now() >= began.saturating_add(SHORTEST_SLEEP * (1 + 2 + 4)));
    waiter.stop();
    assert!(waiter.ended().await.unwrap().is_none());
    eventually("no subscription is left", async || subscribed(&fixture.nodes, "a") == [false; 3]).await;
}
