//! `min_replicas`: a grant or a renewal counts only when replicas have it.

use std::sync::Arc;

use lock_core::backend::{Backend, Claim, Renew};
use lock_core::{Effect, ErrorKind, Lease, LockKey, LossReason, Owner, Release};
use lock_redis::{Connection, Reentrant, ReentrantOptions, Token, TokenOptions};
use lock_testkit::RedisServer;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, acquire, acquire_with_retries, eventually, fixed_claim, soon};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{SHORT_LIMIT, key_of, long_limit, manager, millis, open, pool, reentrant_at, renewed, token_at};

/// A master that sends its data to a new replica without a delay.
fn master() -> RedisServer {
    RedisServer::builder().config("repl-diskless-sync-delay", "0").start().unwrap()
}

fn replica_of(master: &RedisServer) -> RedisServer {
    RedisServer::builder().config("replicaof", &format!("127.0.0.1 {}", master.port())).start().unwrap()
}

async fn until_replicated(master: &RedisServer, replicas: u64) {
    eventually("the replicas follow", async || {
        master.command::<u64>(&["WAIT", &replicas.to_string(), "1"]).unwrap() == replicas
    })
    .await;
}

/// Cuts a replica off, so that it gets no more writes from its master.
async fn cut_off(replica: &RedisServer) {
    // A master without a password refuses a replica that sends one.
    replica.command::<()>(&["CONFIG", "SET", "masterauth", "wrong"]).unwrap();
    replica.command::<u64>(&["CLIENT", "KILL", "TYPE", "master"]).unwrap();
    eventually("the replica has lost its master", async || {
        replica.command::<String>(&["INFO", "replication"]).unwrap().contains("master_link_status:down")
    })
    .await;
}

async fn token(server: &RedisServer, count: u32, limit: u64) -> Arc<dyn Backend> {
    token_over(open(&server.url(), TEST_LIMIT).await, count, limit).await
}

async fn token_over(connection: Connection, count: u32, limit: u64) -> Arc<dyn Backend> {
    let options = TokenOptions::new().with_min_replicas(count, millis(limit));
    Arc::new(Token::from_connection(connection, options).await.unwrap())
}

/// A `Token` and a `Reentrant`.
async fn both(server: &RedisServer, count: u32, limit: u64) -> [Arc<dyn Backend>; 2] {
    both_over(open(&server.url(), TEST_LIMIT).await, count, limit).await
}

async fn both_over(connection: Connection, count: u32, limit: u64) -> [Arc<dyn Backend>; 2] {
    let options = ReentrantOptions::new().with_min_replicas(count, millis(limit));
    let reentrant = Reentrant::from_connection(connection.clone(), options).await.unwrap();
    [token_over(connection, count, limit).await, Arc::new(reentrant)]
}

#[tokio::test]
async fn a_grant_and_a_renewal_are_on_the_replica() {
    let master = master();
    let replica = replica_of(&master);
    until_replicated(&master, 1).await;
    let manager = manager(&master.url()).await;
    let connections = [
        open(&master.url(), TEST_LIMIT).await,
        Connection::from_pool(pool(&master.url()), long_limit()).await.unwrap(),
        Connection::from_manager(manager, long_limit()).await.unwrap().with_pool(pool(&master.url())),
    ];
    for connection in connections {
        for backend in both_over(connection, 1, 10_000).await {
            let key = key_of(&*backend, "a");
            for _ in 0..quick_or_full(5, 20) {
                let grant = acquire(&*backend, &fixed_claim("a", millis(10_000))).await;
                assert!(replica.command::<bool>(&["EXISTS", &key]).unwrap());
                backend.renew(&[Renew::new(&grant, millis(90_000))]).await.remove(0).unwrap();
                assert!(replica.command::<i64>(&["PTTL", &key]).unwrap() > 10_000);
                assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
            }
        }
    }
}

#[tokio::test]
async fn without_replicas_an_acquisition_fails_and_leaves_no_lock() {
    let master = master();
    for backend in both(&master, 1, 20).await {
        let error = backend.try_acquire(&fixed_claim("a", millis(30_000))).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
        assert!(error.to_string().contains(" (0 of 1 had the lock within 20ms)"), "{error}");
        assert!(!master.command::<bool>(&["EXISTS", &key_of(&*backend, "a")]).unwrap());
    }

    // A lock of another holder is still contention, and not a failure.
    let token = token(&master, 1, 20).await;
    let other = token_at(&master.url()).await.unwrap();
    let _theirs = acquire(&other, &fixed_claim("b", millis(30_000))).await;
    assert!(token.try_acquire(&fixed_claim("b", millis(30_000))).await.unwrap().is_none());
}

#[tokio::test]
async fn a_re_entry_that_is_undone_leaves_the_other_holds() {
    let master = master();
    let [_, with_replicas] = both(&master, 1, 20).await;
    let plain = reentrant_at(&master.url()).await.unwrap();
    let owner = Owner::random();
    let hold = || Claim::new(LockKey::new("a").unwrap(), owner, Lease::fixed(millis(60_000)));
    let outer = plain.try_acquire(&hold()).await.unwrap().expect("the lock is free");
    let error = with_replicas.try_acquire(&hold()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
    assert_eq!(master.holds("a").unwrap(), [1]);
    assert_eq!(master.command::<u64>(&["HLEN", "a"]).unwrap(), 2, "the owner and one claim");
    // Repeating the request for the first hold is undone as well, because its caller gets an error. This ends that
    // hold.
    let error = with_replicas.try_acquire(&outer.claim).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
    assert!(!master.command::<bool>(&["EXISTS", "a"]).unwrap());
}

#[tokio::test]
async fn a_renewal_that_no_replica_has_does_not_move_the_deadline() {
    let master = master();
    let replica = replica_of(&master);
    until_replicated(&master, 1).await;
    let backends = both(&master, 1, 200).await;
    let mut held = Vec::new();
    for backend in &backends {
        let guard = renewed(backend, millis(3_000)).lock("a").unwrap().acquire().await.unwrap();
        let (grant, gone) = (
            acquire_with_retries(&**backend, &fixed_claim("b", millis(30_000))).await,
            acquire_with_retries(&**backend, &fixed_claim("c", millis(30_000))).await,
        );
        assert_eq!(backend.release(&gone).await.unwrap(), Release::Released);
        held.push((backend, guard, grant, gone));
    }
    cut_off(&replica).await;
    for (backend, guard, grant, gone) in held {
        let batch = [Renew::new(&grant, millis(90_000)), Renew::new(&gone, millis(90_000))];
        let [kept, lost] = backend.renew(&batch).await.try_into().unwrap();
        let error = kept.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown), "{error}");
        assert_eq!(lost.unwrap_err().kind(), ErrorKind::Lost);
        // The master has the renewals, but they do not count for the holder.
        assert_eq!(soon(guard.lost()).await, LossReason::Expired);
    }
}

#[tokio::test]
async fn forgotten_scripts_are_sent_again() {
    let master = master();
    let _replica = replica_of(&master);
    until_replicated(&master, 1).await;
    for backend in both(&master, 1, 10_000).await {
        master.command::<()>(&["SCRIPT", "FLUSH"]).unwrap();
        let grant = acquire(&*backend, &fixed_claim("a", millis(10_000))).await;
        master.command::<()>(&["SCRIPT", "FLUSH"]).unwrap();
        backend.renew(&[Renew::new(&grant, millis(90_000))]).await.remove(0).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_for_replicas_does_not_delay_other_requests() {
    let master = master();
    let connection = open(&master.url(), TEST_LIMIT).await;
    let with_replicas = token_over(connection.clone(), 1, 600_000).await;
    let plain = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
    let waiting = tokio::spawn(async move { with_replicas.try_acquire(&fixed_claim("a", millis(5_000))).await });
    eventually("the acquisition waits for replicas", async || {
        master.command::<String>(&["INFO", "clients"]).unwrap().contains("blocked_clients:1")
    })
    .await;
    let grant = acquire(&plain, &fixed_claim("b", millis(30_000))).await;
    assert_eq!(plain.release(&grant).await.unwrap(), Release::Released);
    assert!(!waiting.is_finished());
    waiting.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_is_sent_while_acquisitions_use_every_dedicated_connection() {
    let master = master();
    let replica = replica_of(&master);
    until_replicated(&master, 1).await;
    let config = long_limit().with_pinned_connections(1);
    let backend = token_over(Connection::connect_with(&master.url(), config).await.unwrap(), 1, 600_000).await;
    let grant = acquire(&*backend, &fixed_claim("a", millis(30_000))).await;
    cut_off(&replica).await;
    let acquiring = tokio::spawn({
        let backend = Arc::clone(&backend);
        async move { backend.try_acquire(&fixed_claim("b", millis(30_000))).await }
    });
    eventually("the acquisition waits for replicas", async || {
        master.command::<String>(&["INFO", "clients"]).unwrap().contains("blocked_clients:1")
    })
    .await;
    let renewing = tokio::spawn(async move { backend.renew(&[Renew::new(&grant, millis(90_000))]).await });
    eventually("the master has the renewal", async || master.command::<i64>(&["PTTL", "hasp:a"]).unwrap() > 30_000)
        .await;
    acquiring.abort();
    renewing.abort();
}

/// Replies on the connections that wait for replicas say nothing about the shared connection, which releases use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_shared_connection_is_replaced_while_dedicated_ones_answer() {
    let master = master();
    let _replica = replica_of(&master);
    until_replicated(&master, 1).await;
    let proxy = Proxy::start(master.addr()).unwrap();
    let connection = open(&format!("redis://{}", proxy.addr()), SHORT_LIMIT).await;
    let backend = token_over(connection, 1, 10_000).await;
    let grant = acquire_with_retries(&*backend, &fixed_claim("a", millis(60_000))).await;
    let silent = proxy.when(Request::command("EVALSHA").with_argument("hasp-released:{hasp:a}")).hold_request();
    let renewing = tokio::spawn({
        let (backend, grant) = (Arc::clone(&backend), grant.clone());
        async move {
            loop {
                drop(backend.renew(&[Renew::new(&grant, millis(60_000))]).await);
                tokio::time::sleep(millis(50)).await;
            }
        }
    });
    assert!(backend.release(&grant).await.is_err());
    soon(silent.seen()).await;
    // The release succeeds only over another connection.
    let released = async { while backend.release(&grant).await.is_err() {} };
    soon(released).await;
    renewing.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crowd_shares_a_bounded_number_of_connections() {
    let master = master();
    let _replica = replica_of(&master);
    until_replicated(&master, 1).await;
    let backend = token(&master, 1, 10_000).await;
    let crowd: Vec<_> = (0..200)
        .map(|number| {
            let backend = Arc::clone(&backend);
            tokio::spawn(async move {
                let grant = acquire(&*backend, &fixed_claim(&number.to_string(), millis(60_000))).await;
                assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
            })
        })
        .collect();
    for one in crowd {
        soon(one).await.unwrap();
    }
    let connections = master.command::<String>(&["CLIENT", "LIST", "TYPE", "normal"]).unwrap().lines().count();
    // The 32 dedicated ones, the multiplexed one, and that of the testkit.
    assert!(connections <= 34, "{connections}");
}

#[tokio::test]
async fn connections_that_were_closed_while_idle_are_replaced() {
    let master = master();
    let _replica = replica_of(&master);
    until_replicated(&master, 1).await;
    let backend = token(&master, 1, 10_000).await;
    let grant = acquire(&*backend, &fixed_claim("a", millis(60_000))).await;
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    master.command::<u64>(&["CLIENT", "KILL", "TYPE", "normal"]).unwrap();
    // The client may learn of it only from one request that fails.
    let claim = fixed_claim("a", millis(60_000));
    if let Err(error) = backend.try_acquire(&claim).await {
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    }
    let grant = acquire(&*backend, &claim).await;
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
}

/// S34: WAIT counts the replicas that have the writes of its own connection. On another connection it returns 1 for a
/// write that no replica has.
#[tokio::test]
async fn wait_is_sent_on_the_connection_of_the_write() {
    let master = master();
    let replica = replica_of(&master);
    let client = redis::Client::open(master.url()).unwrap();
    let [mut writer, mut another] = [client.get_connection().unwrap(), client.get_connection().unwrap()];
    // After both connections have sent their handshake, so that the replica has all earlier writes.
    until_replicated(&master, 1).await;
    let from_pool = Connection::from_pool(pool(&master.url()), long_limit()).await.unwrap();
    let backends = [both(&master, 1, 100).await, both_over(from_pool, 1, 100).await];
    // Uses the dedicated connections once before the fault, as in a running program.
    for backend in backends.iter().flatten() {
        let grant = acquire_with_retries(&**backend, &fixed_claim("before", millis(30_000))).await;
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    }

    // The replica stays connected, but receives nothing.
    replica.stop().unwrap();
    let wait = || redis::cmd("WAIT").arg(1).arg(100).to_owned();
    redis::cmd("SET").arg("written").arg(1).exec(&mut writer).unwrap();
    assert_eq!(wait().query::<u64>(&mut another).unwrap(), 1, "WAIT on another connection returns 1, as S34 describes");
    assert_eq!(wait().query::<u64>(&mut writer).unwrap(), 0);
    for backend in backends.iter().flatten() {
        let error = backend.try_acquire(&fixed_claim("a", millis(30_000))).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
        assert!(error.to_string().contains(" (0 of 1"), "{error}");
        assert!(!master.command::<bool>(&["EXISTS", &key_of(&**backend, "a")]).unwrap());
    }
}

/// S34: with `count` set to the number of all replicas, every replica that may be promoted has the lock. One replica
/// that is down then stops all grants.
#[tokio::test]
async fn with_all_replicas_required_a_lock_survives_the_promotion_of_any() {
    for promoted in [0, 1] {
        let master = master();
        let replicas = [replica_of(&master), replica_of(&master)];
        until_replicated(&master, 2).await;
        let backend = token(&master, 2, 10_000).await;
        let grant = acquire(&*backend, &fixed_claim("a", millis(120_000))).await;
        let with_short_limit = token(&master, 2, 100).await;
        cut_off(&replicas[1 - promoted]).await;
        eventually("one replica has answered in time", async || {
            let error = with_short_limit.try_acquire(&fixed_claim("b", millis(30_000))).await.unwrap_err();
            error.to_string().contains(" (1 of 2")
        })
        .await;
        master.kill().unwrap();
        replicas[promoted].command::<()>(&["REPLICAOF", "NO", "ONE"]).unwrap();
        let after = token_at(&replicas[promoted].url()).await.unwrap();
        assert!(after.try_acquire(&fixed_claim("a", millis(30_000))).await.unwrap().is_none());
        assert_eq!(after.release(&grant).await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn invalid_settings_are_refused_at_connect() {
    let master = master();
    let connection = open(&master.url(), TEST_LIMIT).await;
    for (count, limit) in [(0, 1_000), (1, 0)] {
        let options = TokenOptions::new().with_min_replicas(count, millis(limit));
        let error = Token::from_connection(connection.clone(), options).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None));
        assert!(error.to_string().contains("needs a count of at least 1, and a timeout"), "{error}");
        let options = ReentrantOptions::new().with_min_replicas(count, millis(limit));
        let error = Reentrant::from_connection(connection.clone(), options).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None));
    }
    let manager = manager(&master.url()).await;
    let connection = Connection::from_manager(manager, long_limit()).await.unwrap();
    let options = TokenOptions::new().with_min_replicas(1, millis(100));
    let error = Token::from_connection(connection, options.clone()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unsupported, Effect::None));
    assert!(error.to_string().contains("add a pool"), "{error}");

    let rules = "app on >secret ~* &* +@all -wait";
    let master = RedisServer::builder().config("user", rules).start().unwrap();
    let url = format!("redis://app:secret@{}", master.addr());
    let error = Token::from_connection(open(&url, TEST_LIMIT).await, options).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
}
