//! Locks under Sentinel: failovers, and an old master that comes back.

use std::collections::HashMap;
use std::sync::Arc;

use lock_core::backend::{Backend, Stop};
use lock_core::{Effect, ErrorKind, LossReason, Release};
use lock_redis::{Connection, Reentrant, ReentrantOptions, Token, TokenOptions};
use lock_testkit::fault::Proxy;
use lock_testkit::support::{acquire, acquire_with_retries, eventually, fixed_claim, soon};
use lock_testkit::{RedisSentinel, RedisServer};

use crate::fixture::{
    LONG, SHORT_LIMIT, fixed, key_of, long_limit, millis, renewed, replace_master, start_sentinel, without_lock_delay,
};

async fn connect(redis: &RedisSentinel) -> Connection {
    let master = format!("redis://{}", RedisSentinel::NAME);
    Connection::connect_sentinel(&redis.urls(), &master, long_limit()).await.unwrap()
}

/// A connection that reaches its sentinel only through `proxy`.
async fn connect_through(proxy: &Proxy) -> Connection {
    let master = format!("redis://{}", RedisSentinel::NAME);
    Connection::connect_sentinel([format!("redis://{}", proxy.addr())], &master, long_limit()).await.unwrap()
}

async fn token(redis: &RedisSentinel) -> Arc<dyn Backend> {
    Arc::new(Token::from_connection(connect(redis).await, TokenOptions::new()).await.unwrap())
}

fn exists(server: &RedisServer, key: &str) -> bool {
    server.command(&["EXISTS", key]).unwrap()
}

/// Whether one waiter is subscribed. False while the server is being promoted, because it then closes all connections.
fn has_subscriber(server: &RedisServer, name: &str) -> bool {
    let channel = format!("hasp-released:{{hasp:{name}}}");
    server.command::<(String, u64)>(&["PUBSUB", "NUMSUB", &channel]).is_ok_and(|(_, listeners)| listeners == 1)
}

/// Whether the server is a replica. False while it is being demoted, for the same reason.
fn is_replica(server: &RedisServer) -> bool {
    server.command::<String>(&["INFO", "replication"]).is_ok_and(|info| info.contains("role:slave"))
}

/// Cuts the replica off from its master. It stays a replica, and gets no more writes.
pub(crate) fn cut_off(replica: &RedisServer) {
    // A master without a password refuses a replica that sends one.
    replica.command::<()>(&["CONFIG", "SET", "masterauth", "wrong"]).unwrap();
    replica.command::<u64>(&["CLIENT", "KILL", "TYPE", "master"]).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_survives_a_failover_to_a_replica_that_has_it() {
    let redis = start_sentinel();
    let [first, second] = redis.servers() else { panic!("there are two") };
    let (token, reentrant) = (
        token(&redis).await,
        Arc::new(Reentrant::from_connection(connect(&redis).await, ReentrantOptions::new()).await.unwrap()),
    );
    let backends: [Arc<dyn Backend>; 2] = [Arc::clone(&token), reentrant];
    let mut guards = Vec::new();
    for backend in &backends {
        guards.push(renewed(backend, LONG).lock("a").unwrap().acquire().await.unwrap());
    }
    eventually("the replica has both locks", async || exists(second, "hasp:a") && exists(second, "a")).await;
    redis.fail_over().unwrap();
    eventually("the replica is the master", async || redis.master().unwrap().addr() == second.addr()).await;
    eventually("the old master is a replica", async || is_replica(first)).await;

    for (backend, guard) in backends.iter().zip(guards) {
        let extending = async {
            while let Err(error) = guard.extend(LONG * 2).await {
                assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            }
        };
        soon(extending).await;
        let key = if backend.name() == "redis-reentrant" { "a" } else { "hasp:a" };
        assert!(second.command::<i64>(&["PTTL", key]).unwrap() > 600_000, "the new master has the renewal");
        assert!(backend.try_acquire(&fixed_claim("a", millis(5_000))).await.unwrap().is_none());
        assert!(guard.is_held());
        assert_eq!(guard.release().await.unwrap(), Release::Released);
        assert!(!exists(second, key));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_to_a_replica_without_the_lock_grants_it_to_a_second_holder() {
    let redis = start_sentinel();
    let [first, second] = redis.servers() else { panic!("there are two") };
    let (a, b) = (token(&redis).await, token(&redis).await);
    cut_off(second);
    let fixed = fixed(&a, LONG).lock("fixed").unwrap().acquire().await.unwrap();
    let kept_alive = renewed(&a, LONG).lock("renewed").unwrap().acquire().await.unwrap();
    assert!(b.try_acquire(&fixed_claim("fixed", LONG)).await.unwrap().is_none());
    first.kill().unwrap();
    replace_master(&redis).await;

    let theirs = acquire_with_retries(&*b, &fixed_claim("fixed", LONG)).await;
    // Until the first holder has asked the new master, two clients hold the lock, as S33 describes.
    assert_eq!(soon(fixed.lost()).await, LossReason::NotHeld);
    assert_eq!(soon(kept_alive.lost()).await, LossReason::NotHeld);
    assert_eq!(b.release(&theirs).await.unwrap(), Release::Released);
    assert_eq!(fixed.release().await.unwrap(), Release::NotHeld);

    // The old client uses the new master.
    let grant = acquire_with_retries(&*a, &fixed_claim("next", LONG)).await;
    assert!(exists(second, "hasp:next"));
    assert_eq!(a.release(&grant).await.unwrap(), Release::Released);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_is_subscribed_again_at_the_new_master() {
    let redis = start_sentinel();
    let [first, second] = redis.servers() else { panic!("there are two") };
    let (holder, waiting) = (token(&redis).await, token(&redis).await);
    let grant = acquire(&*holder, &fixed_claim("a", millis(120_000))).await;
    eventually("the replica has the lock", async || exists(second, "hasp:a")).await;
    let waiter = {
        let waiting = Arc::clone(&waiting);
        tokio::spawn(async move {
            let claim = fixed_claim("a", millis(5_000));
            loop {
                // `Locks` also tries again.
                if let Ok(Some(grant)) = waiting.acquire(&claim, &Stop::new()).await {
                    break grant;
                }
                tokio::time::sleep(millis(50)).await;
            }
        })
    };
    eventually("the waiter is subscribed at the master", async || has_subscriber(first, "a")).await;
    first.kill().unwrap();
    replace_master(&redis).await;
    eventually("the waiter is subscribed at the new master", async || has_subscriber(second, "a")).await;
    let released = async {
        loop {
            match holder.release(&grant).await {
                Ok(release) => break release,
                Err(error) => assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}"),
            }
        }
    };
    assert_eq!(soon(released).await, Release::Released);
    soon(waiter).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_old_master_grants_a_held_lock_to_a_client_that_reaches_no_sentinel() {
    let redis = start_sentinel();
    let [first, _] = redis.servers() else { panic!("there are two") };
    let proxy = Proxy::start(redis.sentinels()[0].addr()).unwrap();
    let stale = Token::from_connection(connect_through(&proxy).await, TokenOptions::new()).await.unwrap();
    proxy.black_hole();
    first.stop().unwrap();
    replace_master(&redis).await;
    let held = fixed(&token(&redis).await, millis(60_000)).lock("a").unwrap().acquire().await.unwrap();
    // The sentinels would demote the old master some seconds after it is back. They are stopped, so that the stale
    // client is always faster.
    for sentinel in redis.sentinels() {
        sentinel.stop().unwrap();
    }
    first.cont().unwrap();
    let grant = stale.try_acquire(&fixed_claim("a", millis(5_000))).await.unwrap();
    assert!(grant.is_some() && held.is_held(), "two clients hold the lock, as S35 describes");

    // When the sentinels are back, the stale client finds the new master.
    proxy.heal();
    for sentinel in redis.sentinels() {
        sentinel.cont().unwrap();
    }
    eventually("the old master is a replica", async || is_replica(first)).await;
    let asking = async {
        loop {
            match stale.try_acquire(&fixed_claim("a", millis(5_000))).await {
                Ok(grant) => break grant,
                Err(error) => assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}"),
            }
        }
    };
    assert!(soon(asking).await.is_none());
    assert_eq!(held.release().await.unwrap(), Release::Released);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_min_replicas_a_resumed_old_master_grants_nothing() {
    let redis = start_sentinel();
    let [first, _] = redis.servers() else { panic!("there are two") };
    let proxy = Proxy::start(redis.sentinels()[0].addr()).unwrap();
    let stale: [Arc<dyn Backend>; 2] = [
        Arc::new(
            Token::from_connection(
                connect_through(&proxy).await,
                TokenOptions::new().with_min_replicas(1, millis(300)),
            )
            .await
            .unwrap(),
        ),
        Arc::new({
            let options = ReentrantOptions::new().with_min_replicas(1, millis(300));
            Reentrant::from_connection(connect_through(&proxy).await, options).await.unwrap()
        }),
    ];
    for stale in &stale {
        let grant = acquire_with_retries(&**stale, &fixed_claim("a", millis(30_000))).await;
        assert_eq!(stale.release(&grant).await.unwrap(), Release::Released);
    }
    proxy.black_hole();
    first.stop().unwrap();
    replace_master(&redis).await;
    let held = fixed(&token(&redis).await, millis(60_000)).lock("a").unwrap().acquire().await.unwrap();
    for sentinel in redis.sentinels() {
        sentinel.stop().unwrap();
    }
    first.cont().unwrap();
    for stale in &stale {
        // The first request may fail on a connection that died while it was idle. No request gets the lock.
        for _ in 0..3 {
            let error = stale.try_acquire(&fixed_claim("a", millis(5_000))).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            assert!(error.to_string().contains("too few replicas"), "{error}");
            assert_eq!(error.effect(), Effect::None, "the grant has been undone");
        }
        assert!(!exists(first, &key_of(&**stale, "a")));
    }
    assert!(held.is_held());
    for sentinel in redis.sentinels() {
        sentinel.cont().unwrap();
    }
}

#[tokio::test]
async fn silent_sentinels_and_one_with_a_wrong_answer_do_not_matter() {
    let redis = start_sentinel();
    let [_, second] = redis.servers() else { panic!("there are two") };
    let assert_lock_works = async || {
        let master = format!("redis://{}", RedisSentinel::NAME);
        // Without a majority, the client waits half of this timeout for silent sentinels.
        let options = without_lock_delay().with_request_limit(SHORT_LIMIT * 2);
        let connection = Connection::connect_sentinel(&redis.urls(), &master, options).await.unwrap();
        let backend = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
        let grant = acquire(&backend, &fixed_claim("a", millis(5_000))).await;
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    };
    redis.sentinels()[0].command::<()>(&["SENTINEL", "REMOVE", RedisSentinel::NAME]).unwrap();
    let port = second.port().to_string();
    let wrong = ["SENTINEL", "MONITOR", RedisSentinel::NAME, "127.0.0.1", &port, "2"];
    redis.sentinels()[0].command::<()>(&wrong).unwrap();
    // The wrong answer is often the first.
    for _ in 0..20 {
        assert_lock_works().await;
    }
    redis.sentinels()[0].stop().unwrap();
    assert_lock_works().await;
    // The last sentinel still counts the others as reachable.
    redis.sentinels()[1].stop().unwrap();
    assert_lock_works().await;
}

#[tokio::test]
async fn a_sentinel_that_is_cut_off_or_contradicted_does_not_choose_the_master() {
    let redis = start_sentinel();
    let (sentinels, urls, name) = (redis.sentinels(), redis.urls(), RedisSentinel::NAME);
    let connect = async |named: &[usize]| {
        Connection::connect_sentinel(named.iter().map(|&at| &urls[at]), &format!("redis://{name}"), long_limit()).await
    };
    let assert_refused = async |named: &[usize], reason| {
        let error = connect(named).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
        assert!(error.to_string().contains(reason), "{error}");
    };
    sentinels[2].kill().unwrap();
    connect(&[0, 2]).await.unwrap();

    let other = RedisServer::start().unwrap();
    sentinels[1].command::<()>(&["SENTINEL", "REMOVE", name]).unwrap();
    sentinels[1].command::<()>(&["SENTINEL", "MONITOR", name, "127.0.0.1", &other.port().to_string(), "2"]).unwrap();
    assert_refused(&[0, 1, 2], "they name both").await;

    sentinels[1].kill().unwrap();
    sentinels[0].command::<()>(&["SENTINEL", "SET", name, "down-after-milliseconds", "100"]).unwrap();
    // The first ping to a dead peer restarts its timer, so the peer may briefly count as up again.
    eventually("its pings are overdue", async || {
        let peers: Vec<HashMap<String, String>> = sentinels[0].command(&["SENTINEL", "SENTINELS", name]).unwrap();
        peers.iter().all(|peer| peer["last-ping-sent"].parse::<u64>().unwrap() > 100)
    })
    .await;
    eventually("the sentinel is alone", async || sentinels[0].command::<()>(&["SENTINEL", "CKQUORUM", name]).is_err())
        .await;
    assert_refused(&[0, 1, 2], "NOQUORUM").await;
    assert_refused(&[0, 0, 1], "NOQUORUM").await;
    connect(&[0]).await.unwrap();
}

#[tokio::test]
async fn a_replica_is_not_taken_for_the_master() {
    let redis = start_sentinel();
    let [first, second] = redis.servers() else { panic!("there are two") };
    // With a long interval, the sentinels do not notice the change. They still name this server, which is a replica
    // now.
    for sentinel in redis.sentinels() {
        sentinel.command::<()>(&["SENTINEL", "DEBUG", "INFO-PERIOD", "600000"]).unwrap();
    }
    let backend = token(&redis).await;
    first.command::<()>(&["REPLICAOF", "127.0.0.1", &second.port().to_string()]).unwrap();
    let errors = [
        backend.try_acquire(&fixed_claim("a", millis(5_000))).await.unwrap_err(),
        backend.try_acquire(&fixed_claim("a", millis(5_000))).await.unwrap_err(),
    ];
    for (error, message) in errors.iter().zip(["READONLY", "is a replica"]) {
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[tokio::test]
async fn an_unknown_master_and_unreachable_sentinels_are_reported() {
    let redis = start_sentinel();
    let error = Connection::connect_sentinel(&redis.urls(), "redis://nobody", long_limit()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
    assert!(error.to_string().contains("the sentinels know no master named `nobody`"), "{error}");
    let error = Connection::connect_sentinel(&redis.urls(), "redis+unix:///a", long_limit()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None));
    let urls = redis.urls();
    for sentinel in redis.sentinels() {
        sentinel.kill().unwrap();
    }
    let master = format!("redis://{}", RedisSentinel::NAME);
    let error = Connection::connect_sentinel(&urls, &master, long_limit()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
    assert!(error.to_string().contains("refused the connection"), "{error}");
}
