//! Servers that are down, silent, full, or have lost data.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::{Backend, Renew};
use lock_core::{ErrorKind, Lease, Locks, LossReason, Moment, Options, Owner, Release};
use lock_redis::{Connection, Token, TokenOptions, Unlock};
use lock_testkit::fault::Request;
use lock_testkit::support::{TEST_LIMIT, acquire, acquire_with_retries, eventually, fixed_claim, soon};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{
    Fixture, LONG, SHORT_LIMIT, SHORT_TTL, connections, fixed, in_time, key_of, long_limit, manager, millis, pool,
    renewed, requests, token_at, with_each_strategy, without_lock_delay,
};

#[tokio::test]
async fn a_holder_behind_a_black_hole_is_lost_on_time() {
    with_each_strategy(TEST_LIMIT, async |fixture, backend| {
        let ttl = millis(800);
        let sent_before = Moment::now();
        let locks = renewed(&backend, ttl);
        let guard = soon(locks.lock("a").unwrap().acquire()).await.unwrap();
        let last_renewal_sent_by = Moment::now();
        assert!(guard.deadline() >= sent_before);
        fixture.proxy.black_hole();
        assert_eq!(soon(guard.lost()).await, LossReason::Expired);
        assert!(!guard.is_held());
        assert!(guard.deadline() <= last_renewal_sent_by.saturating_add(ttl));
        fixture.proxy.heal();
        eventually("the key is gone", async || !fixture.exists(&key_of(&*backend, "a"))).await;
    })
    .await;
}

#[tokio::test]
async fn the_work_of_run_is_cancelled_behind_a_black_hole() {
    let fixture = Fixture::new();
    let backend = fixture.token(TEST_LIMIT).await;
    let lock = renewed(&backend, millis(800)).lock("a").unwrap();
    let proxy = &fixture.proxy;
    let work = lock.run(async |_guard: &lock_core::LockGuard| {
        proxy.black_hole();
        std::future::pending::<()>().await;
    });
    assert_eq!(soon(work).await.unwrap_err().kind(), ErrorKind::Lost);
    fixture.proxy.heal();
}

#[tokio::test]
async fn a_restart_without_persistence_is_a_loss_at_the_next_renewal() {
    with_each_strategy(TEST_LIMIT, async |fixture, backend| {
        let guard = soon(renewed(&backend, SHORT_TTL * 2).lock("a").unwrap().acquire()).await.unwrap();
        fixture.server.restart().unwrap();
        assert_eq!(soon(guard.lost()).await, LossReason::NotHeld);
        let next = soon(renewed(&backend, SHORT_TTL * 2).lock("a").unwrap().acquire()).await.unwrap();
        assert_eq!(next.release().await.unwrap(), Release::Released);
    })
    .await;
}

#[tokio::test]
async fn forgotten_scripts_are_sent_again() {
    let fixture = Fixture::new();
    let flush = || fixture.server.command::<()>(&["SCRIPT", "FLUSH"]).unwrap();
    for backend in fixture.each(TEST_LIMIT).await {
        let locks = fixed(&backend, millis(30_000));
        flush();
        let guards =
            [locks.lock("a").unwrap().acquire().await.unwrap(), locks.lock("b").unwrap().acquire().await.unwrap()];
        flush();
        for guard in &guards {
            guard.extend(LONG).await.unwrap();
        }
        flush();
        for guard in guards {
            assert_eq!(guard.release().await.unwrap(), Release::Released);
        }
        acquire(&*backend, &fixed_claim("c", millis(30_000))).await;
        flush();
        assert_eq!(backend.force_release(locks.lock("c").unwrap().key()).await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn a_batch_of_renewals_survives_forgotten_scripts() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let mut grants = Vec::new();
        for number in 0..quick_or_full(70, 600) {
            grants.push(acquire(&*backend, &fixed_claim(&format!("{number}"), millis(30_000))).await);
        }
        assert_eq!(backend.release(&grants[7]).await.unwrap(), Release::Released);
        fixture.server.command::<()>(&["SCRIPT", "FLUSH"]).unwrap();
        let batch: Vec<_> = grants.iter().map(|grant| Renew::new(grant, LONG)).collect();
        for (number, answer) in backend.renew(&batch).await.into_iter().enumerate() {
            if number == 7 {
                assert_eq!(answer.unwrap_err().kind(), ErrorKind::Lost);
            } else {
                answer.unwrap();
                assert!(fixture.pttl(&key_of(&*backend, &number.to_string())) > 30_000);
            }
        }
    }
}

#[tokio::test]
async fn a_full_server_renews_and_releases_and_grants_nothing() {
    let fixture = Fixture::new();
    let [token, reentrant, fair] = fixture.each(TEST_LIMIT).await;
    for backend in [token, reentrant, fair, unlocking_by_watch(&fixture, TEST_LIMIT).await] {
        let owner = Owner::random();
        let locks = fixed(&backend, millis(30_000));
        let held = locks.lock("a").unwrap().acquire().await.unwrap();
        let mut nested = Vec::new();
        if backend.guarantees().reentrant {
            let lock = locks.lock("n").unwrap().with_owner(&owner);
            nested = vec![lock.acquire().await.unwrap(), lock.acquire().await.unwrap()];
        }
        fixture.server.command::<()>(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();

        let refused = backend.try_acquire(&fixed_claim("b", millis(30_000))).await.unwrap_err();
        assert_eq!((refused.kind(), refused.effect()), (ErrorKind::Rejected, lock_core::Effect::None));
        assert!(refused.to_string().contains("raise maxmemory"), "{refused}");
        held.extend(LONG).await.unwrap();
        assert!(fixture.pttl(&key_of(&*backend, "a")) > 30_000);
        assert_eq!(held.release().await.unwrap(), Release::Released);
        for guard in nested {
            assert_eq!(guard.release().await.unwrap(), Release::Released);
        }
        fixture.server.command::<()>(&["CONFIG", "SET", "maxmemory", "0"]).unwrap();
        for name in ["a", "b", "n"] {
            assert!(!fixture.exists(&key_of(&*backend, name)), "{name}");
        }
    }
}

/// The retry limit counts for the key. If it counted for each waiter, they would need longer than a test may.
#[tokio::test]
async fn all_waiters_fail_together_when_the_server_goes_down() {
    with_each_strategy(TEST_LIMIT, async |fixture, backend| {
        acquire(&*backend, &fixed_claim("a", millis(60_000))).await;
        let retry_limit = millis(1_000);
        let options = Options::new().with_unavailable_after(retry_limit);
        let locks = Locks::with_options(Arc::clone(&backend), options);
        let waiters: Vec<_> = (0..100)
            .map(|_| {
                let lock = locks.lock("a").unwrap();
                tokio::spawn(async move { lock.acquire().await.map(|_| ()) })
            })
            .collect();
        eventually("one waiter is subscribed", async || {
            fixture.server.command::<Vec<String>>(&["PUBSUB", "CHANNELS"]).unwrap().len() == 1
        })
        .await;
        fixture.proxy.refuse_connections();
        fixture.proxy.cut_connections();
        for ended in soon(join_all(waiters)).await {
            assert_eq!(ended.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
        }
    })
    .await;
}

#[tokio::test]
async fn a_silent_connection_is_replaced() {
    with_each_strategy(SHORT_LIMIT, async |fixture, backend| {
        let dead = fixture.proxy.when(Request::command("EVALSHA")).hold_request();
        let error = backend.try_acquire(&fixed_claim("a", millis(500))).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, lock_core::Effect::Unknown));
        soon(dead.seen()).await;
        // The proxy holds every later request on that connection too, so this grant needs another connection.
        let grant = acquire_with_retries(&*backend, &fixed_claim("b", millis(30_000))).await;
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    })
    .await;
}

#[tokio::test]
async fn the_client_reconnects_after_a_refused_password() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        fixture.server.command::<()>(&["CONFIG", "SET", "requirepass", "changed"]).unwrap();
        fixture.proxy.cut_connections();
        let refused = loop {
            let error = backend.try_acquire(&fixed_claim("a", millis(30_000))).await.unwrap_err();
            if error.kind() != ErrorKind::Unavailable {
                break error;
            }
        };
        assert_eq!(refused.kind(), ErrorKind::Rejected, "{refused}");
        fixture.server.command::<()>(&["CONFIG", "SET", "requirepass", ""]).unwrap();
        eventually("the client connects again", async || fixture.proxy.connections() > 1).await;
        let locks = Locks::with_options(Arc::clone(&backend), Options::new().with_lease(Lease::fixed(millis(5_000))));
        let guard = loop {
            if let Ok(guard) = locks.lock("a").unwrap().acquire().await {
                break guard;
            }
        };
        assert_eq!(guard.release().await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn refused_requests_share_one_connection() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        acquire(&*backend, &fixed_claim("a", millis(500))).await;
        fixture.server.command::<()>(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();
        // The first reply on the next connection is a refusal.
        fixture.proxy.cut_connections();
        let before = connections(&fixture.server);
        for _ in 0..50 {
            let _refused = backend.try_acquire(&fixed_claim("b", millis(500))).await.unwrap_err();
        }
        let made = connections(&fixture.server) - before - 1;
        // On a slow machine the refusals last long enough for another connection, after 1 s, 3 s and 7 s.
        assert!(made <= 4, "{made} for 50 requests");
        fixture.server.command::<()>(&["CONFIG", "SET", "maxmemory", "0"]).unwrap();
    }
}

/// Many requests at once without a connection share one attempt to connect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crowd_shares_one_connect() {
    let fixture = Fixture::new();
    let backend = fixture.token(TEST_LIMIT).await;
    let before = connections(&fixture.server);
    fixture.proxy.cut_connections();
    let crowd: Vec<_> = (0..200)
        .map(|name| {
            let backend = Arc::clone(&backend);
            let claim = fixed_claim(&name.to_string(), TEST_LIMIT);
            // All first requests may fail on the old connection, before the client has noticed the cut.
            tokio::spawn(async move { acquire_with_retries(&*backend, &claim).await })
        })
        .collect();
    for one in crowd {
        let _granted = one.await.unwrap();
    }
    assert_eq!(connections(&fixture.server) - before - 1, 1);
}

/// A manager without pushes notices only at the next request that the server has closed an idle connection.
#[tokio::test]
async fn an_acquisition_over_a_manager_succeeds_after_its_idle_connection_was_closed() {
    let server = lock_testkit::RedisServer::start().unwrap();
    let manager = manager(&server.url()).await;
    let connection = Connection::from_manager(manager, long_limit()).await.unwrap();
    let backend = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
    for name in 0..20 {
        server.command::<u64>(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]).unwrap();
        let granted = backend.try_acquire(&fixed_claim(&name.to_string(), millis(30_000))).await;
        assert!(granted.unwrap().is_some());
    }
}

#[tokio::test]
async fn a_server_at_its_connection_limit_is_reported() {
    let server = lock_testkit::RedisServer::builder().config("maxclients", "1").start().unwrap();
    let client = redis::Client::open(server.url()).unwrap();
    // The testkit has checked whether the server is up, and may still be connected.
    let only = async {
        loop {
            if let Ok(mut connection) = client.get_multiplexed_async_connection().await
                && redis::cmd("PING").exec_async(&mut connection).await.is_ok()
            {
                return connection;
            }
        }
    };
    let _only = soon(only).await;
    for _ in 0..40 {
        let error = token_at(&server.url()).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, lock_core::Effect::None));
        assert!(error.to_string().contains("max number of clients reached; it accepts no more"), "{error}");
    }
}

#[tokio::test]
async fn the_first_request_after_an_outage_succeeds() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        fixture.proxy.refuse_connections();
        fixture.proxy.cut_connections();
        let mut seen_refused = false;
        while !seen_refused {
            let error = backend.try_acquire(&fixed_claim("a", millis(500))).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable);
            seen_refused = error.effect() == lock_core::Effect::None;
        }
        // The client tries once more by itself, and is refused again.
        tokio::time::sleep(millis(200)).await;
        fixture.proxy.accept_connections().unwrap();
        // The last attempt to connect was refused. The next request must connect again and succeed.
        let grant = acquire(&*backend, &fixed_claim("b", millis(5_000))).await;
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn a_request_on_a_connection_that_is_cut_has_an_unknown_effect() {
    let fixture = Fixture::new();
    let requests = requests(&*fixture.token(TEST_LIMIT).await);
    let backend = fixture.token(TEST_LIMIT).await;
    let cut = fixture.proxy.when(requests.acquire).cut();
    let error = backend.try_acquire(&fixed_claim("a", millis(500))).await.unwrap_err();
    // The request may have reached the server before the connection was lost.
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, lock_core::Effect::Unknown));
    assert_eq!(cut.times_seen(), 1);
}

/// A `Token` that releases by WATCH, over a pool.
async fn unlocking_by_watch(fixture: &Fixture, limit: Duration) -> Arc<dyn Backend> {
    let connect = async || {
        let options = without_lock_delay().with_request_limit(limit);
        let pooled = Connection::from_pool(pool(&fixture.proxy_url()), options).await?;
        Token::from_connection(pooled, TokenOptions::new().with_unlock(Unlock::Watch)).await
    };
    Arc::new(in_time(connect).await)
}
