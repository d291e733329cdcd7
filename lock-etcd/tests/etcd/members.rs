//! Members that are killed, silent or without a leader.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::ConnectOptions;
use futures_util::future::join_all;
use futures_util::{FutureExt, TryFutureExt};
use lock_core::backend::{Backend, Stop};
use lock_core::{Effect, ErrorKind, Moment, Release};
use lock_etcd::{Etcd, EtcdOptions};
use lock_testkit::EtcdCluster;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{
    TEST_LIMIT, Waiter, acquire, acquire_with_retries, eventually, fixed_claim, renewed_claim, soon,
};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{
    SHORT_TIMEOUT, admin, answered, etcd, etcd_at, keys, locks, one, patient, renew, revoke, secs, three, url,
    with_timeout,
};

#[tokio::test]
async fn a_lock_outlives_a_killed_leader() {
    a_lock_outlives_its_leader(MemberFault::Kill).await;
}

#[tokio::test]
async fn a_lock_outlives_a_stopped_leader() {
    a_lock_outlives_its_leader(MemberFault::Stop).await;
}

/// The next leader refuses a rival, and renews the lock. In the full tier, this goes on beyond the first ttl.
async fn a_lock_outlives_its_leader(fault: MemberFault) {
    let (ttl, observed) = quick_or_full((secs(600), Duration::ZERO), (secs(30), secs(45)));
    let cluster = three();
    let (ours, theirs) = (with_timeout(&cluster.urls(), secs(1)).await, with_timeout(&cluster.urls(), secs(1)).await);
    let (held, rival) = (acquire_with_retries(&ours, &renewed_claim("a", ttl)).await, renewed_claim("a", secs(600)));
    fault.begin(&cluster, cluster.leader().unwrap());
    let end = Moment::now().saturating_add(observed);
    loop {
        assert!(answered(|| theirs.try_acquire(&rival)).await.is_none(), "granted to another while it is held");
        if answered(|| renew(&ours, &held)).await.sent_at >= end {
            break;
        }
        tokio::time::sleep(secs(1)).await;
    }
    assert!(!held.loss.as_ref().unwrap().is_fired());
    // A repetition finds the lock released.
    let _released_or_gone = answered(|| ours.release(&held)).await;
    assert!(acquire_with_retries(&theirs, &rival).await.fencing_token > held.fencing_token);
}

#[derive(Clone, Copy, Debug)]
enum MemberFault {
    Kill,
    Stop,
}

impl MemberFault {
    fn begin(self, cluster: &EtcdCluster, place: usize) {
        match self {
            Self::Kill => cluster.member(place).kill().unwrap(),
            Self::Stop => cluster.member(place).stop().unwrap(),
        }
    }

    fn end(self, cluster: &EtcdCluster, place: usize) {
        match self {
            Self::Kill => cluster.member(place).restart().unwrap(),
            Self::Stop => cluster.member(place).cont().unwrap(),
        }
    }
}

/// A follower is killed or silent, and a new client may start with that follower. Its first call must succeed.
#[tokio::test]
async fn one_bad_endpoint_makes_no_call_fail() {
    let cluster = three();
    for fault in [MemberFault::Kill, MemberFault::Stop] {
        let leader = cluster.leader().unwrap();
        let (bad, good) = ((leader + 1) % 3, leader);
        fault.begin(&cluster, bad);
        let clients = (0..8).map(async |round| {
            let (urls, name) = ([cluster.member(bad).url(), cluster.member(good).url()], format!("a-{round}"));
            let etcd = Etcd::connect_with(urls, EtcdOptions::new().with_request_limit(SHORT_TIMEOUT)).await.unwrap();
            for lease in [renewed_claim(&name, secs(30)), fixed_claim(&name, secs(30))] {
                let held = etcd.try_acquire(&lease).await.unwrap_or_else(|error| panic!("{fault:?}, {round}: {error}"));
                assert_eq!(etcd.release(&held.unwrap()).await.unwrap(), Release::Released);
            }
        });
        join_all(clients).await;
        fault.end(&cluster, bad);
    }
}

/// The network drops a connection silently, but new connections work. The options turn pings off.
#[tokio::test]
async fn a_silently_dropped_connection_is_replaced() {
    let cluster = one();
    let proxy = Proxy::start_opaque(cluster.member(0).addr()).unwrap();
    let config = patient().with_request_limit(SHORT_TIMEOUT).with_client(ConnectOptions::new());
    let url = url(&proxy);
    let etcd = Arc::new(Etcd::connect_with([url], config).await.unwrap());
    let others = crate::fixture::etcd(&cluster).await;
    let held = acquire(&etcd, &renewed_claim("held", secs(600))).await;
    let wanted = acquire(&others, &renewed_claim("wanted", secs(600))).await;
    let waiting = tokio::spawn({
        let lock = locks(Arc::clone(&etcd)).lock("wanted").unwrap();
        async move { lock.acquire().await }
    });
    let admin = admin(&cluster).await;
    eventually("the claim waits", async || keys(&admin, "hasp/wanted/").await.len() == 2).await;

    proxy.silence_connections();
    etcd.inspect(&held.claim.key).await.expect_err("the connection is silent");
    let renewal = [lock_core::backend::Renew::new(&held, held.ttl)];
    etcd.renew(&renewal).await.remove(0).unwrap();
    assert_eq!(others.release(&wanted).await.unwrap(), Release::Released);
    let next = tokio::time::timeout(TEST_LIMIT, waiting).await.expect("its watch was replaced too").unwrap().unwrap();
    assert_eq!(next.release().await.unwrap(), Release::Released);
    // The watch that reports the loss of a lease was replaced too.
    revoke(&admin, keys(&admin, "hasp/held/").await[0].1).await;
    tokio::time::timeout(TEST_LIMIT, held.loss.as_ref().unwrap().fired()).await.expect("the loss is noticed");
}

/// The second endpoint answers in place of the first. The connection to the first must still be replaced, because it
/// carried the watch on the leases.
#[tokio::test]
async fn a_silent_connection_is_replaced_where_another_endpoint_answers() {
    let cluster = one();
    let proxies = [(); 2].map(|()| Proxy::start_opaque(cluster.member(0).addr()).unwrap());
    let urls = proxies.each_ref().map(url);
    // Each endpoint gets half of the timeout. Pings are off, because they would replace the connection too.
    let config = patient().with_request_limit(SHORT_TIMEOUT * 2).with_client(ConnectOptions::new());
    let etcd = Etcd::connect_with(urls, config).await.unwrap();
    let held = acquire(&etcd, &renewed_claim("held", secs(600))).await;
    let watches = || cluster.member(0).metric("etcd_debugging_mvcc_watcher_total").unwrap();
    eventually("the leases are watched", async || watches() > 0.0).await;
    proxies.iter().for_each(Proxy::silence_connections);
    etcd.renew(&[lock_core::backend::Renew::new(&held, held.ttl)]).await.remove(0).unwrap();
    let admin = admin(&cluster).await;
    revoke(&admin, keys(&admin, "hasp/held/").await[0].1).await;
    tokio::time::timeout(TEST_LIMIT, held.loss.as_ref().unwrap().fired()).await.expect("the loss is noticed");
}

/// A thread starts to lock and then never runs its runtime again. No other thread may wait for it.
#[test]
fn a_stalled_runtime_does_not_block_others() {
    let cluster = one();
    let proxy = Proxy::start_etcd(cluster.member(0).addr()).unwrap();
    let config = EtcdOptions::new().with_request_limit(SHORT_TIMEOUT);
    let url = url(&proxy);
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let etcd = runtime().block_on(Etcd::connect_with([url], config)).unwrap();
    let (claim, stalled) = (renewed_claim("a", secs(30)), runtime());
    let mut call = etcd.try_acquire(&claim);
    let asked = proxy.when(Request::command("LeaseGrant")).hold_request();
    stalled.block_on(async {
        tokio::select! {
            _answer = &mut call => panic!("the lease request is held by the proxy"),
            () = asked.seen() => {}
        }
    });
    asked.release();
    runtime().block_on(acquire_with_retries(&etcd, &renewed_claim("b", secs(30))));
}

/// Two threads lock in turn, each on a runtime that runs only during its own call. Neither may need the other's
/// connection.
#[test]
fn runtimes_that_run_in_turn_can_share_a_backend() {
    let cluster = one();
    let runtimes = [(); 2].map(|()| tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap());
    let etcd = runtimes[0].block_on(etcd(&cluster));
    for round in 0..6 {
        let held = runtimes[round % 2].block_on(etcd.try_acquire(&renewed_claim("a", secs(30))));
        let held = held.unwrap_or_else(|error| panic!("round {round}: {error}")).unwrap();
        assert_eq!(runtimes[round % 2].block_on(etcd.release(&held)).unwrap(), Release::Released);
    }
}

/// Without a majority, every call and `close` fail in bounded time.
#[tokio::test]
async fn without_a_majority_every_call_ends() {
    let cluster = three();
    let etcd = with_timeout(&cluster.urls(), secs(1)).await;
    let held = acquire_with_retries(&etcd, &renewed_claim("a", secs(600))).await;
    let leader = cluster.leader().unwrap();
    for (place, fault) in [((leader + 1) % 3, MemberFault::Kill), ((leader + 2) % 3, MemberFault::Stop)] {
        fault.begin(&cluster, place);
    }
    let claim = renewed_claim("b", secs(600));
    let stop = Stop::new();
    let every_call_fails = async || {
        let calls = [
            etcd.try_acquire(&claim).map_ok(drop).boxed(),
            etcd.acquire(&claim, &stop).map_ok(drop).boxed(),
            renew(&etcd, &held).map_ok(drop).boxed(),
            etcd.release(&held).map_ok(drop).boxed(),
            etcd.abandon(&claim).map_ok(drop).boxed(),
            etcd.inspect(&claim.key).map_ok(drop).boxed(),
        ];
        for error in soon(join_all(calls)).await.into_iter().map(Result::unwrap_err) {
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        }
    };
    every_call_fails().await;
    // The member fails in another way when it has stepped down.
    eventually("there is no leader", async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        cluster.member(leader).metric("etcd_server_has_leader").unwrap() < 1.0
    })
    .await;
    every_call_fails().await;
    assert_eq!(soon(etcd.close()).await.unwrap_err().kind(), ErrorKind::Unavailable);
}

/// With one silent server, a hundred concurrent callers do not wait for each other.
#[tokio::test]
async fn callers_of_a_silent_server_do_not_wait_for_each_other() {
    let cluster = one();
    // One after another, the calls would take longer than the test may.
    let etcd = with_timeout(&cluster.urls(), TEST_LIMIT / 30).await;
    cluster.member(0).stop().unwrap();
    let calls: Vec<_> = (0..100)
        .map(|number| {
            let etcd = Arc::clone(&etcd);
            tokio::spawn(async move { etcd.try_acquire(&renewed_claim(&format!("a-{number}"), secs(30))).await })
        })
        .collect();
    for answer in soon(join_all(calls)).await {
        let error = answer.unwrap().expect_err("the server is silent");
        // Not even the lease was created, so the claim had no effect.
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
    }
    cluster.member(0).cont().unwrap();
}

/// A member is killed while a waiter watches through it. The waiter keeps its queue entry and continues at another
/// member.
#[tokio::test]
async fn a_waiter_continues_at_another_member() {
    let cluster = three();
    let leader = cluster.leader().unwrap();
    let follower = (leader + 1) % 3;
    let a = etcd_at(cluster.member(leader).url()).await;
    let urls = [cluster.member(follower).url(), cluster.member(leader).url()];
    let locks = locks(with_timeout(&urls, TEST_LIMIT).await);
    let held = acquire(&a, &renewed_claim("a", secs(600))).await;
    let waiting = tokio::spawn({
        let lock = locks.lock("a").unwrap();
        async move { lock.acquire().await }
    });
    let admin = admin(&cluster).await;
    eventually("the claim waits", async || keys(&admin, "hasp/a/").await.len() == 2).await;
    let place = keys(&admin, "hasp/a/").await.remove(1);
    tokio::time::sleep(Duration::from_millis(200)).await;
    cluster.member(follower).kill().unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(!waiting.is_finished());
    let mut kv = etcd_client::Client::connect([cluster.member(leader).url()], None).await.unwrap().kv_client();
    let there = kv.get(place.0, None).await.unwrap();
    assert_eq!(there.kvs().len(), 1, "the queue entry was lost");
    assert_eq!(a.release(&held).await.unwrap(), Release::Released);
    let guard = tokio::time::timeout(TEST_LIMIT, waiting).await.unwrap().unwrap().unwrap();
    assert_eq!(guard.release().await.unwrap(), Release::Released);
}

/// A member that restarts with its data still has the lock. The watches on it have ended and are started again.
#[tokio::test]
async fn a_lock_and_its_waiter_survive_a_restart_of_the_only_member() {
    let cluster = one();
    let (a, b) = (etcd(&cluster).await, etcd(&cluster).await);
    let held = acquire(&a, &renewed_claim("a", secs(600))).await;
    let locks = locks(b);
    let waiting = tokio::spawn({
        let lock = locks.lock("a").unwrap();
        async move { lock.acquire().await }
    });
    let admin = admin(&cluster).await;
    eventually("the claim waits", async || keys(&admin, "hasp/a/").await.len() == 2).await;
    cluster.member(0).restart().unwrap();
    assert!(!waiting.is_finished());
    let answer = a.renew(&[lock_core::backend::Renew::new(&held, held.ttl)]).await.remove(0);
    println!("first renewal after the restart: {answer:?}");
    eventually("released", async || matches!(a.release(&held).await, Ok(Release::Released))).await;
    let guard = tokio::time::timeout(TEST_LIMIT, waiting).await.unwrap().unwrap().unwrap();
    assert_eq!(guard.release().await.unwrap(), Release::Released);
}

#[tokio::test]
async fn the_next_leader_serves_the_waiters_of_a_killed_one() {
    let cluster = three();
    let (a, b) = (with_timeout(&cluster.urls(), secs(1)).await, etcd(&cluster).await);
    let held = acquire_with_retries(&a, &renewed_claim("a", secs(600))).await;
    let waiter = Waiter::start(Arc::clone(&b), renewed_claim("a", secs(600))).await;
    let leader = cluster.leader().unwrap();
    cluster.member(leader).kill().unwrap();
    eventually("released", async || a.release(&held).await.is_ok()).await;
    match waiter.ended().await {
        Ok(grant) => assert!(grant.is_some()),
        // `Locks` repeats the same claim, which finds its queue entry again.
        Err(error) => assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown), "{error}"),
    }
}
