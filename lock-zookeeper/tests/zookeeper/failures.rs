//! Servers that fail.

#![allow(clippy::unwrap_used, reason = "helpers of a test may panic")]

use std::sync::Arc;
use std::thread;

use lock_core::backend::Stop;
use lock_core::{ErrorKind, Lease, Moment, Options, Release};
use lock_testkit::ZooKeeperEnsemble;
use lock_testkit::support::{TEST_LIMIT, acquire_with_retries, eventually};
use tokio::time::timeout;
use zookeeper_client::{Acl, Acls, AuthId, CreateMode, Permission};

use crate::fixture::{Fixture, SHORT_TIMEOUT, builder, claim, connector, locks, millis, open, patient, short_session};

#[tokio::test(flavor = "multi_thread")]
async fn an_ensemble_serves_without_its_leader_but_not_without_a_majority() {
    let ensemble = builder(3).start().unwrap();
    a_lock_survives_a_killed_leader_or_is_lost_on_time(&ensemble).await;
    without_a_majority_nothing_is_granted_and_every_call_ends(&ensemble).await;
}

/// Each lock stays held or is lost, but no other client gets it before its holder's deadline.
async fn a_lock_survives_a_killed_leader_or_is_lost_on_time(ensemble: &ZooKeeperEnsemble) {
    let (ours, theirs) = (open(&ensemble.hosts(), patient()).await, open(&ensemble.hosts(), patient()).await);
    let locks = locks(&ours);
    let mut guards = Vec::new();
    for number in 0..10 {
        guards.push(locks.lock(format!("leader-{number}")).unwrap().acquire().await.unwrap());
    }
    ensemble.kill(ensemble.leader().unwrap()).unwrap();
    eventually("there is a leader again", async || ensemble.leader().is_some()).await;
    for guard in guards {
        let free = async || match theirs.try_acquire(&claim(guard.key().as_str())).await {
            Ok(Some(_)) => {
                assert!(Moment::now() >= guard.deadline(), "granted to another before the holder's deadline");
                true
            }
            Ok(None) => guard.is_held(),
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
                false
            }
        };
        eventually("the lock is held, or granted to another", free).await;
    }
    let grant = acquire_with_retries(&theirs, &claim("after")).await;
    assert_eq!(theirs.release(&grant).await.unwrap(), Release::Released);
}

/// One of the three members is already down.
async fn without_a_majority_nothing_is_granted_and_every_call_ends(ensemble: &ZooKeeperEnsemble) {
    let config = short_session().with_request_limit(millis(1_000)).with_connect_limit(SHORT_TIMEOUT);
    let ours = open(&ensemble.hosts(), config).await;
    let options = Options::new().with_unavailable_after(millis(2_000));
    let locks = lock_core::Locks::with_options(Arc::clone(&ours), options);
    let guard = locks.lock("held").unwrap().acquire_within(TEST_LIMIT).await.unwrap();
    ensemble.kill(ensemble.leader().unwrap()).unwrap();
    let bounded = async |what: &str, call: std::pin::Pin<Box<dyn Future<Output = lock_core::Result<()>> + Send>>| {
        let error = timeout(TEST_LIMIT, call).await.unwrap_or_else(|_| panic!("{what} has not ended")).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{what}: {error}");
    };
    let lock = locks.lock("new").unwrap();
    bounded("acquire", Box::pin(async move { lock.acquire().await.map(drop) })).await;
    timeout(TEST_LIMIT, guard.lost()).await.expect("the lock is lost on time");
    let key = guard.key().clone();
    bounded("release", Box::pin(async move { guard.release().await.map(drop) })).await;
    let calls = ["inspect", "list", "force_release", "abandon", "try_acquire", "wait"].map(|what| {
        let (ours, key) = (Arc::clone(&ours), key.clone());
        let call = async move {
            match what {
                "inspect" => ours.inspect(&key).await.map(drop),
                "list" => ours.list("").await.map(drop),
                "force_release" => ours.force_release(&key).await.map(drop),
                "abandon" => ours.abandon(&claim("gone")).await.map(drop),
                "try_acquire" => ours.try_acquire(&claim("gone")).await.map(drop),
                _ => ours.acquire(&claim("gone"), &Stop::new()).await.map(drop),
            }
        };
        bounded(what, Box::pin(call))
    });
    futures_util::future::join_all(calls).await;
    // Without a session there is nothing to close, so the result may be either.
    drop(timeout(TEST_LIMIT, ours.close()).await.expect("close ends"));
}

/// The follower still answers the holder's reads after the leader has ended the session. Only a write shows the end.
#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_follower_does_not_keep_a_lock_alive() {
    let ensemble = builder(3).config("syncLimit", "1000").links().start().unwrap();
    let leader = ensemble.leader().unwrap();
    let follower = (leader + 1) % 3;
    let ours = open(&ensemble.addr(follower).to_string(), short_session()).await;
    let theirs = open(&ensemble.addr(leader).to_string(), patient()).await;
    let guard = locks(&ours).lock("cut-off").unwrap().acquire().await.unwrap();
    let renewed = guard.deadline();
    eventually("the lock is renewed", async || guard.deadline() > renewed).await;

    ensemble.isolate(follower);
    let grant = timeout(TEST_LIMIT, theirs.acquire(&claim("cut-off"), &Stop::new())).await.expect("the session ends");
    let granted = Moment::now();
    assert!(granted >= guard.deadline(), "granted to another before the holder's deadline");
    assert!(!guard.is_held());
    assert!(grant.unwrap().unwrap().fencing_token > guard.fencing_token());
    ensemble.rejoin(follower);
}

/// The leader answers reads and `sync` until it misses its followers, which have a new leader by then. The second
/// holder may not read its root, so the write that renews its lock is refused.
#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_leader_does_not_keep_a_lock_alive() {
    let ensemble = builder(3).config("syncLimit", "1000").links().start().unwrap();
    let leader = ensemble.leader().unwrap();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    let admin = connector().connect(&ensemble.addr(leader).to_string()).await.unwrap();
    let only_create = [Acl::new(Permission::CREATE, AuthId::anyone())];
    admin.create("/unreadable", b"", &CreateMode::Persistent.with_acls(Acls::new(&only_create))).await.unwrap();
    let mut holders = Vec::new();
    for root in ["", "/unreadable"] {
        let locks = locks(&open(&format!("{}{root}", ensemble.addr(leader)), short_session()).await);
        let guard = locks.lock("cut-off").unwrap().acquire().await.unwrap();
        let first = guard.deadline();
        eventually("the lock is renewed", async || guard.deadline() > first).await;
        holders.push((root, locks, guard));
    }

    // A restart makes the followers give up their leader long before it gives them up.
    ensemble.isolate(leader);
    for follower in followers {
        ensemble.kill(follower).unwrap();
    }
    thread::scope(|scope| {
        for follower in followers {
            let ensemble = &ensemble;
            scope.spawn(move || ensemble.restart(follower).unwrap());
        }
    });
    for (root, _locks, guard) in &holders {
        let theirs = open(&format!("{}{root}", ensemble.addr(followers[0])), patient()).await;
        let granted = timeout(TEST_LIMIT, theirs.acquire(&claim("cut-off"), &Stop::new())).await;
        assert!(granted.expect("the session ends").unwrap().is_some());
        assert!(!guard.is_held(), "two holders below `{root}`");
    }
    assert!(ensemble.command(leader, "srvr").unwrap().contains("Mode: leader"));
}

/// The server is stopped for longer than the lease and shorter than the session's timeout.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_server_causes_a_loss_on_time() {
    let fixture = Fixture::private(1);
    let ours = fixture.direct().await;
    let lock = locks(&ours).lock("still").unwrap().with_lease(Lease::renewed(millis(1_000)));
    let guard = lock.acquire().await.unwrap();
    fixture.ensemble.stop(0).unwrap();
    timeout(TEST_LIMIT, guard.lost()).await.expect("the lock is lost on time");
    assert!(Moment::now() >= guard.deadline());
    fixture.ensemble.cont(0).unwrap();
    let again = timeout(TEST_LIMIT, lock.with_lease(Lease::default()).acquire()).await.unwrap().unwrap();
    assert_eq!(again.release().await.unwrap(), Release::Released);
}
