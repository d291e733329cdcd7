//! No caller waits for a silent node for longer than the node timeout. All other timeouts outlast these tests.

use std::sync::Arc;

use futures_util::future::join_all;
use lock_core::backend::{Backend, Renew};
use lock_core::{Lease, Locks, Release};
use lock_redlock::{Redlock, RedlockOptions};
use lock_testkit::fault::Request;
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, eventually, fixed_claim, soon};
use lock_testkit::{RedisNodes, RedisServer};

use crate::fixture::{Fixture, NEVER, SHORT_TIMEOUT, locks, millis, options, without_lock_delay};

async fn connect(nodes: &RedisNodes, options: RedlockOptions) -> Redlock {
    Redlock::connect_with(nodes.urls(), options).await.unwrap()
}

fn have_three_subscribers(node: &RedisServer, names: &[String]) -> bool {
    let channels: Vec<_> = names.iter().map(|name| format!("hasp-redlock-released:{{hasp:{name}}}")).collect();
    let command: Vec<_> = ["PUBSUB", "NUMSUB"].into_iter().chain(channels.iter().map(String::as_str)).collect();
    node.command::<Vec<(String, u64)>>(&command).unwrap().iter().all(|(_, count)| *count == 3)
}

#[tokio::test]
async fn every_operation_ends_although_a_node_is_silent() {
    let nodes = RedisNodes::start(3).unwrap();
    let redlock = connect(&nodes, options(SHORT_TIMEOUT)).await.fenced();
    nodes[2].stop().unwrap();
    let grant = acquire(&redlock, &fixed_claim("a", NEVER)).await;
    soon(redlock.renew(&[Renew::new(&grant, NEVER)])).await.remove(0).unwrap();
    let refused = fixed_claim("a", NEVER);
    assert!(soon(redlock.try_acquire(&refused)).await.unwrap().is_none());
    soon(redlock.abandon(&refused)).await.unwrap();
    let (key, grant) = (&grant.claim.key, acquire(&redlock, &fixed_claim("b", NEVER)).await);
    let forcing = redlock.force_release(&grant.claim.key);
    let (found, keys, forced) = soon(async { tokio::join!(redlock.inspect(key), redlock.list("a"), forcing) }).await;
    assert!(found.unwrap().held);
    assert_eq!(keys.unwrap().len(), 1);
    assert_eq!(forced.unwrap(), Release::Released);
    assert_eq!(soon(redlock.release(&grant)).await.unwrap(), Release::NotHeld);
    soon(redlock.close()).await.unwrap();
}

#[tokio::test]
async fn an_inspection_ends_when_a_majority_agrees() {
    let nodes = RedisNodes::start(3).unwrap();
    let redlock = connect(&nodes, options(NEVER)).await.fenced();
    nodes[2].stop().unwrap();
    let claim = fixed_claim("a", NEVER);
    assert!(!soon(redlock.inspect(&claim.key)).await.unwrap().held);
    let grant = acquire(&redlock, &claim).await;
    assert_eq!(soon(redlock.inspect(&claim.key)).await.unwrap().fencing_token, grant.fencing_token);
}

/// Each woken waiter asks a random node whether the lock is free. With so many locks, one of them asks the silent node.
#[tokio::test]
async fn waiters_that_ask_a_silent_node_get_the_lock() {
    let nodes = RedisNodes::start(3).unwrap();
    let client = async || locks(connect(&nodes, options(SHORT_TIMEOUT)).await, Lease::fixed(NEVER));
    let (holder, first, second, third) = (client().await, client().await, client().await, client().await);
    nodes[2].stop().unwrap();
    let names: Vec<_> = (0..24).map(|number| format!("{number}")).collect();
    let take = async |locks: &Locks, name: &str| locks.lock(name).unwrap().acquire_within(NEVER).await.unwrap();
    let held = soon(join_all(names.iter().map(|name| take(&holder, name)))).await;
    let wait = async |locks: &Locks| join_all(names.iter().map(async |name| drop(take(locks, name).await))).await;
    let release = async {
        eventually("all wait for each lock", async || have_three_subscribers(&nodes[0], &names)).await;
        // In this time the waiters learn of each other.
        tokio::time::sleep(millis(200)).await;
        drop(held);
    };
    soon(async { tokio::join!(wait(&first), wait(&second), wait(&third), release) }).await;
}

/// A rival's vote stays on one node, so each round of the waiter gets one vote.
#[tokio::test]
async fn a_waiter_gives_up_a_split_vote_without_waiting_for_a_node_that_is_down() {
    let fixture = Fixture::new(3);
    let waiting = Arc::new(connect(&fixture.nodes, options(SHORT_TIMEOUT)).await);
    fixture.all_vote(&waiting).await;
    fixture.nodes[0].command::<()>(&["SET", "hasp:a", "rival"]).unwrap();
    fixture.nodes[2].stop().unwrap();
    let monitor = fixture.nodes[1].monitor().unwrap();
    let waiter = Waiter::start(waiting, fixed_claim("a", NEVER)).await;
    let rounds = || monitor.commands().unwrap().iter().filter(|command| command.name() == "SET").count();
    let most_with_timeouts = (TEST_LIMIT.as_secs() / SHORT_TIMEOUT.as_secs()) as usize + 2;
    eventually("the rounds do not time out", async || rounds() > most_with_timeouts).await;
    fixture.delete(0, "a");
    waiter.granted().await;
}

#[tokio::test]
async fn a_slow_login_is_awaited_only_if_the_majority_needs_it() {
    let fixture = Fixture::new(3);
    let request_limit = SHORT_TIMEOUT;
    let connection = without_lock_delay().with_request_limit(request_limit).with_connect_limit(NEVER);
    let [needed, spare] = [1, 2].map(|node| fixture.proxies[node].when(Request::command("HELLO")).hold_reply());
    let urls = fixture.nodes.iter().zip(&fixture.proxies).map(|(node, proxy)| node.url_at(proxy.addr()));
    let slow_login = async {
        needed.seen().await;
        tokio::time::sleep(request_limit + millis(500)).await;
        needed.release();
    };
    let connecting = Redlock::connect_with(urls, options(request_limit).with_connection(connection));
    let redlock = soon(async { tokio::join!(connecting, slow_login) }).await.0.unwrap();
    acquire(&redlock, &fixed_claim("a", NEVER)).await;
    spare.release();
    fixture.all_vote(&redlock).await;
}
