//! Locks in a Redis Cluster, while slots move and masters fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use lock_core::backend::{Backend, Renew, Stop, WakeUp};
use lock_core::{Effect, ErrorKind, Lease, Locks, LossReason, Options, Release};
use lock_redis::{Connection, Reentrant, ReentrantOptions, Token, TokenOptions, Unlock};
use lock_testkit::support::{Waiter, acquire, acquire_with_retries, eventually, fixed_claim, soon};
use lock_testkit::tier::quick_or_full;
use lock_testkit::{RedisCluster, RedisServer};

use crate::fixture::{
    LONG, SHORT_LIMIT, connections, key_of, long_limit, millis, start_cluster, token_at, without_lock_delay,
};
use crate::relay::after_outages;

async fn connect(cluster: &RedisCluster) -> Connection {
    Connection::connect_cluster(&cluster.urls(), long_limit()).await.unwrap()
}

pub(crate) async fn token(cluster: &RedisCluster) -> Arc<dyn Backend> {
    Arc::new(Token::from_connection(connect(cluster).await, TokenOptions::new()).await.unwrap())
}

/// A client whose requests to a silent node end soon.
async fn token_with_short_limit(cluster: &RedisCluster) -> Arc<dyn Backend> {
    let options = without_lock_delay().with_request_limit(SHORT_LIMIT);
    let connection = Connection::connect_cluster(&cluster.urls(), options).await.unwrap();
    Arc::new(Token::from_connection(connection, TokenOptions::new()).await.unwrap())
}

async fn both(cluster: &RedisCluster) -> [Arc<dyn Backend>; 2] {
    [
        token(cluster).await,
        Arc::new(Reentrant::from_connection(connect(cluster).await, ReentrantOptions::new()).await.unwrap()),
    ]
}

/// The index of the node that is the master of a lock.
fn master_of(cluster: &RedisCluster, backend: &dyn Backend, name: &str) -> usize {
    cluster.master_of(cluster.slot(&key_of(backend, name)).unwrap()).unwrap()
}

/// How many clients are subscribed to the channel of a token lock at this node.
fn subscribers(node: &RedisServer, name: &str) -> u64 {
    let channel = format!("hasp-released:{{hasp:{name}}}");
    node.command::<(String, u64)>(&["PUBSUB", "SHARDNUMSUB", &channel]).unwrap().1
}

/// Releases a lock. Retries while the cluster is being reconfigured, as the keeper does.
async fn release(backend: &dyn Backend, grant: &lock_core::backend::Grant) -> Release {
    let releasing = async {
        loop {
            match backend.release(grant).await {
                Ok(release) => break release,
                Err(error) => assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}"),
            }
        }
    };
    soon(releasing).await
}

#[tokio::test]
async fn a_batch_of_renewals_may_contain_locks_of_all_slots() {
    let (cluster, count) = (start_cluster(), quick_or_full(40, 300));
    for backend in both(&cluster).await {
        let mut grants = Vec::new();
        for number in 0..count {
            grants.push(acquire(&*backend, &fixed_claim(&number.to_string(), millis(60_000))).await);
        }
        let held = backend.list("").await.unwrap();
        assert_eq!(held.len(), count, "the list has the locks of all masters");
        assert_eq!(backend.release(&grants[7]).await.unwrap(), Release::Released);
        for node in cluster.iter() {
            node.command::<()>(&["SCRIPT", "FLUSH"]).unwrap();
        }
        let batch: Vec<_> = grants.iter().map(|grant| Renew::new(grant, LONG)).collect();
        for (number, answer) in backend.renew(&batch).await.into_iter().enumerate() {
            if number == 7 {
                assert_eq!(answer.unwrap_err().kind(), ErrorKind::Lost);
                continue;
            }
            answer.unwrap();
            let name = number.to_string();
            let node = &cluster[master_of(&cluster, &*backend, &name)];
            assert!(node.command::<i64>(&["PTTL", &key_of(&*backend, &name)]).unwrap() > 60_000, "{number}");
        }
        for (_, grant) in grants.iter().enumerate().filter(|(number, _)| *number != 7) {
            assert_eq!(backend.release(grant).await.unwrap(), Release::Released);
        }
        assert!(backend.list("").await.unwrap().is_empty());
    }
}

#[tokio::test]
async fn waiters_subscribe_only_at_the_node_of_their_slot_and_are_woken() {
    let cluster = start_cluster();
    let (holder, waiting) = (token(&cluster).await, token(&cluster).await);
    assert_eq!(waiting.guarantees().wake_up, WakeUp::Push);
    for name in ["a", "b", "c", "d"] {
        let grant = acquire(&*holder, &fixed_claim(name, millis(300_000))).await;
        let waiter = {
            let waiting = Arc::clone(&waiting);
            tokio::spawn(async move { waiting.acquire(&fixed_claim(name, millis(5_000)), &Stop::new()).await })
        };
        let at = master_of(&cluster, &*holder, name);
        eventually("the waiter is subscribed", async || subscribers(&cluster[at], name) == 1).await;
        assert_eq!(holder.inspect(&grant.claim.key).await.unwrap().waiters, Some(1));
        assert_eq!(release(&*holder, &grant).await, Release::Released);
        let grant = soon(waiter).await.unwrap().unwrap().expect("the wait was not stopped");
        assert_eq!(release(&*waiting, &grant).await, Release::Released);
        eventually("the subscription has ended", async || subscribers(&cluster[at], name) == 0).await;
    }
}

/// Without INFO the client cannot know that the servers support sharded channels. It then behaves as with servers
/// before 7.0.
#[tokio::test]
async fn waiters_are_woken_over_plain_channels_if_there_are_no_sharded_ones() {
    let cluster = start_cluster();
    for node in cluster.iter() {
        node.command::<()>(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-info"]).unwrap();
    }
    // One node is enough to find the others.
    let url = format!("redis://app:secret@{}", cluster[1].addr());
    let connection = Connection::connect_cluster(&[url], long_limit()).await.unwrap();
    let backend: Arc<dyn Backend> = Arc::new(Token::from_connection(connection, TokenOptions::new()).await.unwrap());
    for name in ["a", "b", "c", "d"] {
        let grant = acquire(&*backend, &fixed_claim(name, millis(300_000))).await;
        let waiter = {
            let backend = Arc::clone(&backend);
            tokio::spawn(async move { backend.acquire(&fixed_claim(name, millis(5_000)), &Stop::new()).await })
        };
        let node = &cluster[master_of(&cluster, &*backend, name)];
        let channel = format!("hasp-released:{{hasp:{name}}}");
        let plain = ["PUBSUB", "NUMSUB", &channel];
        eventually("the waiter is subscribed", async || node.command::<(String, u64)>(&plain).unwrap().1 == 1).await;
        assert_eq!(subscribers(node, name), 0);
        assert_eq!(backend.inspect(&grant.claim.key).await.unwrap().waiters, Some(1));
        assert_eq!(release(&*backend, &grant).await, Release::Released);
        let grant = soon(waiter).await.unwrap().unwrap().expect("the wait was not stopped");
        assert_eq!(release(&*backend, &grant).await, Release::Released);
    }
}

/// A subscription is ended in a transaction, which a full server refuses.
#[tokio::test]
async fn subscriptions_on_a_full_node_end_when_it_has_memory_again() {
    let cluster = start_cluster();
    let limit_memory = |bytes: &str| {
        for node in cluster.iter() {
            node.command::<()>(&["CONFIG", "SET", "maxmemory", bytes]).unwrap();
        }
    };
    let backend = token(&cluster).await;
    let _held = acquire(&*backend, &fixed_claim("a", Duration::from_secs(600))).await;
    let stop = Stop::new();
    let waiter = tokio::spawn({
        let (backend, stop) = (Arc::clone(&backend), stop.clone());
        async move { backend.acquire(&fixed_claim("a", millis(60_000)), &stop).await }
    });
    let node = &cluster[master_of(&cluster, &*backend, "a")];
    eventually("the waiter is subscribed", async || subscribers(node, "a") == 1).await;
    stop.fire();
    assert!(soon(waiter).await.unwrap().unwrap().is_none());
    // The client keeps the subscription for another second.
    limit_memory("1");
    // Valkey 9.1 accepts the transaction.
    eventually("the server has answered the request to unsubscribe", async || {
        node.command::<String>(&["INFO", "errorstats"]).unwrap().contains("OOM") || subscribers(node, "a") == 0
    })
    .await;
    limit_memory("0");
    eventually("there is no subscriber", async || subscribers(node, "a") == 0).await;
}

/// A replica redirects that transaction, although it keeps the subscription. So does a master whose slot is moving.
#[tokio::test]
async fn a_subscription_ends_although_its_node_redirects_the_request() {
    for fails_over in [true, false] {
        let cluster = start_cluster();
        let backend = token(&cluster).await;
        let _held = acquire(&*backend, &fixed_claim("a", Duration::from_secs(600))).await;
        let waiter = Waiter::start(Arc::clone(&backend), fixed_claim("a", millis(60_000))).await;
        let at = master_of(&cluster, &*backend, "a");
        eventually("the waiter is subscribed", async || subscribers(&cluster[at], "a") == 1).await;
        waiter.stop();
        assert!(waiter.ended().await.unwrap().is_none());
        // The client keeps the subscription for another second.
        if fails_over {
            cluster[at + 3].command::<()>(&["CLUSTER", "FAILOVER", "TAKEOVER"]).unwrap();
        } else {
            move_keys(&cluster, &key_of(&*backend, "a"));
        }
        eventually("there is no subscriber", async || subscribers(&cluster[at], "a") == 0).await;
    }
}

/// A subscription is ended in a transaction, so a user without that permission does not subscribe.
#[tokio::test]
async fn without_the_permission_for_transactions_waiters_poll() {
    let cluster = start_cluster();
    for (refused, wake_up) in [("+multi", WakeUp::Push), ("-multi", WakeUp::Poll), ("-exec", WakeUp::Poll)] {
        for node in cluster.iter() {
            let permissions = ["ACL", "SETUSER", "app", "reset", "on", ">secret", "~*", "&*", "+@all", refused];
            node.command::<()>(&permissions).unwrap();
        }
        let url = format!("redis://app:secret@{}", cluster[0].addr());
        let options = long_limit();
        let connection = Connection::connect_cluster(&[url], options).await.unwrap();
        // The second strategy uses the same connection after the test of the first.
        for _ in 0..2 {
            let token = Token::from_connection(connection.clone(), TokenOptions::new()).await.unwrap();
            assert_eq!(token.guarantees().wake_up, wake_up, "{refused}");
        }
    }
}

/// SUNSUBSCRIBE then runs alone, and the client misses one reply.
#[tokio::test]
async fn subscriptions_work_again_after_a_refused_transaction() {
    let cluster = start_cluster();
    let node = &cluster[cluster.master_of(cluster.slot("hasp:a").unwrap()).unwrap()];
    let options = without_lock_delay().with_request_limit(SHORT_LIMIT);
    let connect = async || Connection::connect_cluster(&cluster.urls(), options.clone()).await;
    let connection = soon(after_outages(connect)).await;
    let listener = connection.subscribe("hasp-released:{hasp:a}").unwrap();
    eventually("it is subscribed", async || subscribers(node, "a") == 1).await;
    node.command::<()>(&["ACL", "SETUSER", "default", "-multi"]).unwrap();
    drop(listener);
    eventually("it is unsubscribed", async || subscribers(node, "a") == 0).await;
    node.command::<()>(&["ACL", "SETUSER", "default", "+multi"]).unwrap();
    assert!(soon(after_outages(async || connection.test_channel("{hasp:a}").await)).await.pushes());
}

#[test]
fn the_connections_work_after_their_runtime_has_ended() {
    let runtime = || tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let cluster = start_cluster();
    let (first, second) = (runtime(), runtime());
    let backend = first.block_on(token(&cluster));
    let grant = first.block_on(acquire(&*backend, &fixed_claim("a", millis(300_000))));
    first.block_on(async {
        let (claim, stop) = (fixed_claim("a", millis(5_000)), Stop::new());
        assert!(tokio::time::timeout(millis(100), backend.acquire(&claim, &stop)).await.is_err());
    });
    drop(first);
    second.block_on(async {
        let waiting = Arc::clone(&backend);
        let waiter = tokio::spawn(async move { waiting.acquire(&fixed_claim("a", millis(5_000)), &Stop::new()).await });
        let node = &cluster[master_of(&cluster, &*backend, "a")];
        eventually("the waiter is subscribed", async || subscribers(node, "a") == 1).await;
        assert_eq!(release(&*backend, &grant).await, Release::Released);
        assert!(soon(waiter).await.unwrap().unwrap().is_some());
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_subscribes_at_the_new_node_when_its_slot_moves() {
    let cluster = start_cluster();
    let (holder, waiting) = (token(&cluster).await, token(&cluster).await);
    let grant = acquire(&*holder, &fixed_claim("a", millis(300_000))).await;
    let waiter = {
        let waiting = Arc::clone(&waiting);
        tokio::spawn(async move {
            loop {
                // `Locks` also tries again.
                if let Ok(Some(grant)) = waiting.acquire(&fixed_claim("a", millis(5_000)), &Stop::new()).await {
                    break grant;
                }
            }
        })
    };
    let from = master_of(&cluster, &*holder, "a");
    eventually("the waiter is subscribed", async || subscribers(&cluster[from], "a") == 1).await;
    let to = (from + 1) % 3;
    cluster.move_slot(cluster.slot("hasp:a").unwrap(), to).unwrap();
    eventually("the waiter is subscribed at the new node", async || subscribers(&cluster[to], "a") == 1).await;
    assert_eq!(release(&*holder, &grant).await, Release::Released);
    soon(waiter).await.unwrap();
}

/// Moves the keys in the slot of `key`, but not yet the slot. Returns the slot, and its old and its new node.
pub(crate) fn move_keys(cluster: &RedisCluster, key: &str) -> (String, usize, usize) {
    let slot = cluster.slot(key).unwrap();
    let from = cluster.master_of(slot).unwrap();
    let to = (from + 1) % 3;
    let id = |node: usize| cluster[node].command::<String>(&["CLUSTER", "MYID"]).unwrap();
    let (slot_text, port) = (slot.to_string(), cluster[to].port().to_string());
    cluster[to].command::<()>(&["CLUSTER", "SETSLOT", &slot_text, "IMPORTING", &id(from)]).unwrap();
    cluster[from].command::<()>(&["CLUSTER", "SETSLOT", &slot_text, "MIGRATING", &id(to)]).unwrap();
    let keys: Vec<String> = cluster[from].command(&["CLUSTER", "GETKEYSINSLOT", &slot_text, "10"]).unwrap();
    let mut migrate = vec!["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"];
    migrate.extend(keys.iter().map(String::as_str));
    cluster[from].command::<()>(&migrate).unwrap();
    (slot_text, from, to)
}

/// The keys of a lock may move one by one. Meanwhile its requests go to the new node, or are refused for now.
#[tokio::test]
async fn a_lock_is_found_while_its_slot_moves() {
    let cluster = start_cluster();
    for backend in both(&cluster).await {
        let grant = acquire(&*backend, &fixed_claim("a", millis(60_000))).await;
        let (slot_text, from, to) = move_keys(&cluster, &key_of(&*backend, "a"));
        let id = |node: usize| cluster[node].command::<String>(&["CLUSTER", "MYID"]).unwrap();

        assert!(backend.try_acquire(&fixed_claim("a", millis(5_000))).await.unwrap().is_none());
        backend.renew(&[Renew::new(&grant, LONG)]).await.remove(0).unwrap();
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
        // Only some of the keys for a new lock exist on the node. Redis refuses the script until the slot has moved.
        let error = backend.try_acquire(&fixed_claim("a", millis(5_000))).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
        for node in [to, from] {
            cluster[node].command::<()>(&["CLUSTER", "SETSLOT", &slot_text, "NODE", &id(to)]).unwrap();
        }
        let grant = acquire(&*backend, &fixed_claim("a", millis(60_000))).await;
        assert!(backend.try_acquire(&fixed_claim("a", millis(5_000))).await.unwrap().is_none());
        assert_eq!(release(&*backend, &grant).await, Release::Released);
    }
}

/// 50 locks are acquired, held, renewed and released during the changes. Each hold ends with a release or with a loss
/// that is reported in time. At the end every lock can be acquired.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_locks_stay_usable_while_slots_move_and_a_master_fails() {
    let cluster = start_cluster();
    let ttl = millis(4_000);
    let options = Options::new().with_lease(Lease::renewed(ttl)).with_unavailable_after(millis(60_000));
    // A request that is sent while its master dies may end only by its timeout, and must leave time for a retry.
    let locks = Locks::with_options(token_with_short_limit(&cluster).await, options);
    let stop = Arc::new(AtomicBool::new(false));
    let held = Arc::new(AtomicUsize::new(0));
    let workers: Vec<_> = (0..50)
        .map(|number| {
            let (locks, stop, held) = (locks.clone(), Arc::clone(&stop), Arc::clone(&held));
            tokio::spawn(async move {
                let lock = locks.lock(format!("lock {number}")).unwrap();
                while !stop.load(Ordering::Relaxed) {
                    let guard = lock.acquire().await.unwrap();
                    tokio::select! {
                        reason = guard.lost() => {
                            assert!(reason == LossReason::NotHeld || guard.remaining().is_zero(), "{reason:?}");
                        }
                        () = tokio::time::sleep(millis(300)) => {
                            held.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                    // Each result is fine: released, no longer held, or an error after which the keeper goes on.
                    let _result = guard.release().await;
                }
            })
        })
        .collect();
    eventually("each lock has been held", async || held.load(Ordering::Relaxed) >= 50).await;
    for number in 0..6 {
        let slot = cluster.slot(&format!("hasp:lock {number}")).unwrap();
        let to = (cluster.master_of(slot).unwrap() + 1) % 3;
        cluster.move_slot(slot, to).unwrap();
    }
    let before = held.load(Ordering::Relaxed);
    eventually("the workers go on", async || held.load(Ordering::Relaxed) >= before + 100).await;
    cluster[1].kill().unwrap();
    cluster.set_automatic_failover(true).unwrap();
    eventually("its replica is the master", async || {
        cluster[4].command::<Vec<redis::Value>>(&["ROLE"]).is_ok_and(|role| format!("{role:?}").contains("master"))
    })
    .await;
    cluster.set_automatic_failover(false).unwrap();
    let before = held.load(Ordering::Relaxed);
    eventually("the workers go on", async || held.load(Ordering::Relaxed) >= before + 200).await;
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        soon(worker).await.unwrap();
    }
    // Another client can acquire every lock, at the latest when its old lease has ended.
    let other = Locks::with_options(token(&cluster).await, Options::new().with_unavailable_after(millis(60_000)));
    for number in 0..50 {
        let guard = soon(other.lock(format!("lock {number}")).unwrap().acquire()).await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Release::Released);
    }
    soon(locks.shutdown()).await.unwrap();
}

/// The permissions of a user may differ from node to node, and so may the server version during an upgrade.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_refuses_subscriptions_does_not_affect_waiters_at_other_nodes() {
    let cluster = start_cluster();
    let backend = token(&cluster).await;
    let [bad, good] = [1, 2]
        .map(|node| (0..).map(|n| format!("{n}")).find(|name| master_of(&cluster, &*backend, name) == node).unwrap());
    cluster[1].command::<()>(&["ACL", "SETUSER", "default", "-ssubscribe"]).unwrap();
    let mut waiters = Vec::new();
    for name in [&bad, &good] {
        acquire(&*backend, &fixed_claim(name, millis(600_000))).await;
        waiters.push(Waiter::start(Arc::clone(&backend), fixed_claim(name, millis(5_000))).await);
    }
    eventually("the other waiter is subscribed", async || subscribers(&cluster[2], &good) == 1).await;
    let refused = |node: &RedisServer| {
        let info: String = node.command(&["INFO", "commandstats"]).unwrap();
        let calls = info.lines().find_map(|line| line.strip_prefix("cmdstat_ssubscribe:"));
        calls.map_or(0, |line| {
            let rejected = line.split(',').find_map(|field| field.strip_prefix("rejected_calls="));
            rejected.unwrap().parse::<u64>().unwrap()
        })
    };
    let (began, before) = (std::time::Instant::now(), refused(&cluster[1]));
    tokio::time::sleep(Duration::from_secs(2)).await;
    // The pause doubles from 100 ms to 3 s.
    assert!(
        refused(&cluster[1]) - before <= 5 + began.elapsed().as_secs() / 3,
        "the node gets too many subscription requests"
    );
    assert_eq!(subscribers(&cluster[2], &good), 1);
    for waiter in waiters {
        waiter.stop();
        assert!(waiter.ended().await.unwrap().is_none());
    }
}

/// The client also asks the masters that it knows only from the slots, and has never sent a request to.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_slots_are_found_after_the_only_seed_has_failed() {
    let cluster = start_cluster();
    let config = long_limit();
    let connection = Connection::connect_cluster(&cluster.urls()[..1], config).await.unwrap();
    let backend: Arc<dyn Backend> = Arc::new(Token::from_connection(connection, TokenOptions::new()).await.unwrap());
    let name = (0..).map(|n| format!("{n}")).find(|name| master_of(&cluster, &*backend, name) == 0).unwrap();
    acquire_with_retries(&*backend, &fixed_claim(&name, millis(500))).await;
    cluster[0].kill().unwrap();
    cluster[3].command::<()>(&["CLUSTER", "FAILOVER", "TAKEOVER"]).unwrap();
    acquire_with_retries(&*backend, &fixed_claim(&format!("{name}{{{name}}}"), millis(500))).await;
}

/// Without a waiter there is no subscription to restore, even if its server is down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_without_waiters_does_not_reconnect_to_a_dead_master() {
    let cluster = start_cluster();
    let backend = token(&cluster).await;
    let name = (0..).map(|n| format!("{n}")).find(|name| master_of(&cluster, &*backend, name) == 0).unwrap();
    acquire(&*backend, &fixed_claim(&name, millis(600_000))).await;
    let claim = fixed_claim(&name, millis(5_000));
    let waiting = Arc::clone(&backend);
    let waiter = tokio::spawn(async move { waiting.acquire(&claim, &Stop::new()).await });
    eventually("the waiter is subscribed", async || subscribers(&cluster[0], &name) == 1).await;
    cluster[0].kill().unwrap();
    assert!(soon(waiter).await.unwrap().is_err());
    // A request may still be under way.
    eventually("the client stays quiet", async || {
        let before = connections(&cluster[1]);
        // Longer than the longest pause between two attempts to subscribe.
        tokio::time::sleep(millis(3_500)).await;
        // The query itself opens a connection.
        connections(&cluster[1]) - before == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_master_delays_only_its_own_locks_and_is_replaced() {
    let cluster = start_cluster();
    let backend = token_with_short_limit(&cluster).await;
    let name_at = |node: usize| (0..).map(|n| format!("{n}")).find(|name| master_of(&cluster, &*backend, name) == node);
    let [here, there] = [0, 1].map(|node| name_at(node).unwrap());
    let grant = acquire(&*backend, &fixed_claim(&here, millis(60_000))).await;
    eventually("the replica has the lock", async || {
        !cluster[3].command::<Vec<String>>(&["KEYS", &key_of(&*backend, &here)]).unwrap().is_empty()
    })
    .await;
    cluster[0].stop().unwrap();
    let error = backend.try_acquire(&fixed_claim(&here, millis(5_000))).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown), "{error}");
    for _ in 0..20 {
        let grant = acquire(&*backend, &fixed_claim(&there, millis(60_000))).await;
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    }
    cluster[3].command::<()>(&["CLUSTER", "FAILOVER", "TAKEOVER"]).unwrap();
    // The replica has the lock, and gets the request as soon as it is the master.
    assert_eq!(release(&*backend, &grant).await, Release::Released);
    cluster[0].cont().unwrap();
}

/// A master that does not answer is suspected at once, so the next request first asks the other nodes for the slots.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_request_without_a_reply_is_enough_to_look_for_the_new_master() {
    let cluster = start_cluster();
    let backend = token_with_short_limit(&cluster).await;
    let name = (0..).map(|n| format!("{n}")).find(|name| master_of(&cluster, &*backend, name) == 0).unwrap();
    let grant = acquire(&*backend, &fixed_claim(&name, millis(60_000))).await;
    assert_eq!(release(&*backend, &grant).await, Release::Released);
    cluster[0].stop().unwrap();
    cluster[3].command::<()>(&["CLUSTER", "FAILOVER", "TAKEOVER"]).unwrap();
    let slot = cluster.slot(&format!("hasp:{name}")).unwrap();
    let knows = |node: &RedisServer| {
        // Each range has its first slot, its last slot, its master, and its replicas if there are any.
        let slots = node.command::<Vec<Vec<redis::Value>>>(&["CLUSTER", "SLOTS"]).unwrap();
        let number = |value: &redis::Value| redis::from_redis_value::<u16>(value.clone()).unwrap();
        let here = slots.iter().find(|range| (number(&range[0])..=number(&range[1])).contains(&slot));
        let port = here.map(|range| redis::from_redis_value::<Vec<redis::Value>>(range[2].clone()).unwrap()[1].clone());
        port == Some(redis::Value::Int(cluster[3].port().into()))
    };
    eventually("the other nodes know the new master", async || cluster[1..].iter().all(knows)).await;
    let claim = fixed_claim(&name, millis(60_000));
    // The client may have found the new master by itself.
    if let Err(error) = backend.try_acquire(&claim).await {
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown), "{error}");
        assert!(error.to_string().contains("not answer within 3s"), "{error}");
    }
    assert!(backend.try_acquire(&claim).await.unwrap().is_some());
    cluster[0].cont().unwrap();
}

/// Connections to a node without slots are closed. Otherwise they would accumulate with every failover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_to_a_former_master_are_closed() {
    let cluster = start_cluster();
    // Only node 1 is a seed, and connections to seeds stay open.
    let config = long_limit();
    let connection = Connection::connect_cluster(&[cluster[1].url()], config).await.unwrap();
    let backend = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
    let name = (0..).map(|n| format!("{n}")).find(|name| master_of(&cluster, &backend, name) == 0).unwrap();
    let use_lock = async || {
        let grant = acquire_with_retries(&backend, &fixed_claim(&name, millis(60_000))).await;
        assert_eq!(release(&backend, &grant).await, Release::Released);
    };
    let connected = |node: usize| {
        let clients = cluster[node].command::<String>(&["CLIENT", "LIST", "TYPE", "normal"]).unwrap();
        clients.contains(&format!("laddr={} ", cluster[node].addr()))
    };
    use_lock().await;
    assert!(connected(0) && !connected(3));
    cluster[3].command::<()>(&["CLUSTER", "FAILOVER"]).unwrap();
    eventually("its replica is the master", async || master_of(&cluster, &backend, &name) == 3).await;
    // The old master redirects each request with MOVED, until the client has read the slots again.
    let moved = async {
        while !connected(3) || connected(0) {
            use_lock().await;
        }
    };
    soon(moved).await;
}

#[tokio::test]
async fn min_replicas_work_in_a_cluster() {
    let cluster = start_cluster();
    let reentrant = ReentrantOptions::new().with_min_replicas(1, millis(10_000));
    let backends: [Arc<dyn Backend>; 2] = [
        Arc::new(
            Token::from_connection(connect(&cluster).await, TokenOptions::new().with_min_replicas(1, millis(10_000)))
                .await
                .unwrap(),
        ),
        Arc::new(Reentrant::from_connection(connect(&cluster).await, reentrant).await.unwrap()),
    ];
    for backend in &backends {
        let mut grants = Vec::new();
        for number in 0..30 {
            grants.push(acquire(&**backend, &fixed_claim(&number.to_string(), millis(60_000))).await);
        }
        let batch: Vec<_> = grants.iter().map(|grant| Renew::new(grant, LONG)).collect();
        for answer in backend.renew(&batch).await {
            answer.unwrap();
        }
        let slot = cluster.slot(&key_of(&**backend, "1")).unwrap();
        cluster.move_slot(slot, (master_of(&cluster, &**backend, "1") + 1) % 3).unwrap();
        let renewing = async {
            while let Err(error) = backend.renew(&[Renew::new(&grants[1], LONG)]).await.remove(0) {
                assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
            }
        };
        soon(renewing).await;
    }
}

#[tokio::test]
async fn options_that_do_not_work_with_a_cluster_are_refused_at_connect() {
    let none: [&str; 0] = [];
    let error = Connection::connect_cluster(&none, long_limit()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None));
    let error = Connection::connect_cluster(&["redis+unix:///a"], long_limit()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None));
    let single = RedisServer::start().unwrap();
    let error = Connection::connect_cluster(&[single.url()], long_limit()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unsupported, Effect::None), "{error}");

    let cluster = start_cluster();
    let watch = TokenOptions::new().with_unlock(Unlock::Watch);
    let error = Token::from_connection(connect(&cluster).await, watch).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unsupported, Effect::None));
    // A connection to one node, as to a single server, fails with advice.
    let alone = token_at(&cluster[0].url()).await;
    let error = match alone {
        Err(error) => error,
        Ok(token) => {
            let mut errors = Vec::new();
            for name in ["a", "b", "c", "d", "e", "f"] {
                errors.extend(token.try_acquire(&fixed_claim(name, millis(5_000))).await.err());
            }
            errors.remove(0)
        }
    };
    assert_eq!(error.kind(), ErrorKind::Unsupported);
    assert!(error.to_string().contains("Connection::connect_cluster"), "{error}");
}
