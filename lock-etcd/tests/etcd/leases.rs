//! Leases: which grants use them, what ends them, and how a loss is reported.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join_all, select_all};
use lock_core::backend::{Backend, Grant, Renew, Stop};
use lock_core::{Effect, ErrorKind, Lease, Locks, LossReason, Moment, Options, Release};
use lock_etcd::Etcd;
use lock_testkit::EtcdCluster;
use lock_testkit::fault::{Armed, Proxy, Request};
use lock_testkit::support::{
    TEST_LIMIT, Waiter, acquire, acquire_with_retries, block_until, eventually, fixed_claim, renewed_claim, soon,
};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{
    SHORT_TIMEOUT, admin, answered, etcd, etcd_at, keys, one, proxy, revoke, secs, steady, url, with_timeout,
};

/// S58: two claims under one lease.
#[tokio::test]
async fn two_tasks_of_one_client_exclude_each_other() {
    let cluster = one();
    let etcd = etcd(&cluster).await;
    let first = acquire(&etcd, &renewed_claim("a", secs(30))).await;
    assert!(etcd.try_acquire(&renewed_claim("a", secs(30))).await.unwrap().is_none());
    let waiter = Waiter::start(Arc::clone(&etcd), renewed_claim("a", secs(30))).await;
    let queue = keys(&admin(&cluster).await, "hasp/a/").await;
    assert_eq!((queue.len(), queue[0].1), (2, queue[1].1), "two entries under one lease: {queue:?}");
    assert!(!waiter.is_finished());
    assert_eq!(etcd.release(&first).await.unwrap(), Release::Released);
    let second = waiter.granted().await;
    assert_eq!(etcd.release(&second).await.unwrap(), Release::Released);
    assert_eq!(etcd.release(&first).await.unwrap(), Release::NotHeld);
}

/// S56: with a ttl of 600 s the first keep-alive is 200 s away, so only the watch can report the loss.
#[tokio::test]
async fn a_revoked_session_is_an_immediate_loss_of_all_its_locks() {
    let cluster = one();
    let locks = Locks::with_options(etcd(&cluster).await, Options::new().with_lease(Lease::renewed(secs(600))));
    let guards = [locks.lock("a").unwrap().acquire().await.unwrap(), locks.lock("b").unwrap().acquire().await.unwrap()];
    let admin = admin(&cluster).await;
    let session = keys(&admin, "hasp/a/").await[0].1;
    revoke(&admin, session).await;
    for guard in &guards {
        let reason = tokio::time::timeout(TEST_LIMIT, guard.lost()).await.expect("the watch reports the loss");
        assert_eq!(reason, LossReason::NotHeld);
    }
    // The next claim gets a new session.
    let again = locks.lock("a").unwrap();
    let guard = tokio::time::timeout(TEST_LIMIT, again.acquire()).await.unwrap().unwrap();
    assert_ne!(keys(&admin, "hasp/a/").await[0].1, session);
    assert_eq!(guard.release().await.unwrap(), Release::Released);
}

#[tokio::test]
async fn a_revoked_lease_of_a_fixed_grant_is_an_immediate_loss() {
    let cluster = one();
    let locks = Locks::with_options(etcd(&cluster).await, Options::new().with_lease(Lease::fixed(secs(600))));
    let guard = locks.lock("a").unwrap().acquire().await.unwrap();
    let other = locks.lock("b").unwrap().acquire().await.unwrap();
    let admin = admin(&cluster).await;
    revoke(&admin, keys(&admin, "hasp/a/").await[0].1).await;
    let reason = tokio::time::timeout(TEST_LIMIT, guard.lost()).await.expect("the watch reports the loss");
    assert_eq!(reason, LossReason::NotHeld);
    assert!(other.is_held(), "another fixed grant has another lease");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_holder_that_blocks_its_worker_after_a_request_learns_of_a_revoke() {
    let cluster = one();
    let locks = Locks::with_options(etcd(&cluster).await, Options::new().with_lease(Lease::fixed(secs(600))));
    let (admin, (block, mut blocks)) = (admin(&cluster).await, tokio::sync::mpsc::unbounded_channel());
    let holder = tokio::spawn(async move {
        // Which task a request wakes last is a matter of chance.
        for _ in 0..5 {
            let guard = locks.lock("a").unwrap().acquire().await.unwrap();
            locks.lock("b").unwrap().run(async |_| ()).await.unwrap();
            block.send(()).unwrap();
            block_until("the watch reports the loss", || !guard.is_held());
        }
    });
    while blocks.recv().await.is_some() {
        revoke(&admin, keys(&admin, "hasp/a/").await[0].1).await;
    }
    holder.await.unwrap();
}

/// The lease is revoked while the watch has no connection.
#[tokio::test]
async fn a_revoke_that_the_watch_missed_is_found_after_the_reconnect() {
    let cluster = one();
    let proxy = Proxy::start_opaque(cluster.member(0).addr()).unwrap();
    let etcd = etcd_at(url(&proxy)).await;
    let held = acquire(&etcd, &renewed_claim("a", secs(60))).await;
    let admin = admin(&cluster).await;
    proxy.black_hole();
    revoke(&admin, keys(&admin, "hasp/a/").await[0].1).await;
    proxy.cut_connections();
    proxy.heal();
    eventually("the loss is reported", async || held.loss.as_ref().unwrap().is_fired()).await;
}

/// S31: the renewal neither creates the lock again nor reports it as held.
#[tokio::test]
async fn a_renewal_under_a_revoked_lease_reports_a_loss() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    for claim in [renewed_claim("a", secs(30)), fixed_claim("a", secs(30))] {
        let held = acquire(&etcd, &claim).await;
        revoke(&admin, keys(&admin, "hasp/a/").await[0].1).await;
        let error = etcd.renew(&[Renew::new(&held, held.ttl)]).await.remove(0).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
        assert!(keys(&admin, "hasp/a/").await.is_empty());
        // The same call replaces the session for the next claim.
        let next = acquire(&etcd, &claim_like(&claim)).await;
        assert_eq!(etcd.release(&next).await.unwrap(), Release::Released);
    }
}

fn claim_like(claim: &lock_core::backend::Claim) -> lock_core::backend::Claim {
    lock_core::backend::Claim::new(claim.key.clone(), lock_core::Owner::random(), claim.lease)
}

/// S03: the server grants at least one and a half election times.
#[tokio::test]
async fn a_ttl_below_the_servers_minimum_is_reported_as_granted() {
    let cluster = steady(1).start().unwrap();
    let etcd = etcd(&cluster).await;
    let held = acquire(&etcd, &fixed_claim("a", secs(1))).await;
    assert_eq!(held.ttl, secs(5));
    let shared = acquire(&etcd, &renewed_claim("b", secs(1))).await;
    assert_eq!(shared.ttl, secs(5));
    let renewal = etcd.renew(&[Renew::new(&held, Duration::from_secs(1))]).await.remove(0).unwrap();
    assert_eq!(renewal.ttl, secs(5));
    let fast = one();
    let etcd = crate::fixture::etcd(&fast).await;
    assert_eq!(acquire_with_retries(&etcd, &fixed_claim("a", secs(1))).await.ttl, Duration::from_secs(1));
}

/// The store must keep the key for as long as the grant says. So the grant counts from the last keep-alive and not from
/// the transaction. A session whose renewal is due is kept alive first.
#[tokio::test]
async fn a_grant_counts_from_the_request_that_restarted_the_ttl() {
    let cluster = one();
    let etcd = etcd(&cluster).await;
    let first = acquire(&etcd, &renewed_claim("a", secs(600))).await;
    let second = acquire(&etcd, &renewed_claim("b", secs(600))).await;
    assert_eq!(second.sent_at, first.sent_at, "the session was started by the first grant, and not again");
    let brief = acquire(&etcd, &renewed_claim("brief", secs(9))).await;
    tokio::time::sleep(brief.ttl / 3).await;
    let before = Moment::now();
    let third = acquire(&etcd, &renewed_claim("c", brief.ttl)).await;
    assert!(third.sent_at >= before, "a third of the ttl has passed, so it was kept alive first");
}

/// No lock is held, so nothing renews the session. The server ends it, and the next claim gets a new one.
#[tokio::test]
async fn an_idle_session_ends_and_is_replaced() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    let held = acquire_with_retries(&etcd, &renewed_claim("a", secs(1))).await;
    let _released_or_expired = etcd.release(&held).await.unwrap();
    eventually("the session has ended", async || admin.lease_client().leases().await.unwrap().leases().is_empty())
        .await;
    let ended = Moment::now();
    let next = acquire_with_retries(&etcd, &renewed_claim("a", secs(1))).await;
    assert!(next.sent_at >= ended);
}

/// The server is down for longer than the ttl. After its restart, it gives the old session its full ttl again, with the
/// keys of locks that were lost in the meantime. Nothing may keep that session alive: the next claim gets a new session
/// and revokes the old one.
#[tokio::test]
async fn a_session_that_may_have_ended_is_not_kept_alive_again() {
    let cluster = one();
    let (ours, theirs) = (etcd(&cluster).await, etcd(&cluster).await);
    let lost = acquire(&ours, &renewed_claim("a", secs(5))).await;
    cluster.member(0).kill().unwrap();
    tokio::time::sleep(lost.sent_at.saturating_add(lost.ttl).remaining()).await;
    cluster.member(0).restart().unwrap();
    assert!(!keys(&admin(&cluster).await, "hasp/a/").await.is_empty(), "the server has the old key again");
    assert_eq!(ours.renew(&[Renew::new(&lost, lost.ttl)]).await.remove(0).unwrap_err().kind(), ErrorKind::Lost);
    let _other = acquire_with_retries(&ours, &renewed_claim("b", secs(5))).await;
    let next = acquire_with_retries(&theirs, &renewed_claim("a", secs(60))).await;
    assert_eq!(theirs.release(&next).await.unwrap(), Release::Released);
}

/// The key moves to a lease with the longer ttl and keeps its create revision. The end of the old lease does not affect
/// the lock.
#[tokio::test]
async fn an_extension_moves_the_key_to_another_lease() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    for claim in [renewed_claim("a", secs(60)), fixed_claim("a", secs(60))] {
        let held = acquire(&etcd, &claim).await;
        let before = keys(&admin, "hasp/a/").await;
        let longer = secs(600);
        let renewal = etcd.renew(&[Renew::new(&held, longer)]).await.remove(0).unwrap();
        assert_eq!(renewal.ttl, longer);
        let after = keys(&admin, "hasp/a/").await;
        assert_eq!(after[0].0, before[0].0);
        assert_ne!(after[0].1, before[0].1);
        assert_eq!(etcd.inspect(&claim.key).await.unwrap().fencing_token, held.fencing_token);
        assert!(etcd.inspect(&claim.key).await.unwrap().remaining.unwrap() > Duration::from_secs(60));
        if claim.lease.is_renewed() {
            revoke(&admin, before[0].1).await;
        }
        let renewal = etcd.renew(&[Renew::new(&held, longer)]).await.remove(0).unwrap();
        assert_eq!(renewal.ttl, longer);
        // The end of the new lease is a loss.
        revoke(&admin, after[0].1).await;
        eventually("the loss is reported", async || held.loss.as_ref().unwrap().is_fired()).await;
    }
}

/// The key has moved to the longer lease, but the reply is lost, so the holder counts by the shorter one. No other
/// client may get the lock before the holder's deadline, even if the backend is closed, which revokes unused sessions.
#[tokio::test]
async fn an_extension_with_a_lost_reply_does_not_shorten_the_lock() {
    let cluster = one();
    let proxy = Proxy::start_etcd(cluster.member(0).addr()).unwrap();
    let ours = etcd_at(url(&proxy)).await;
    let others = etcd(&cluster).await;
    // The session with the longer ttl is older and would end first.
    let longer = secs(7);
    assert_eq!(ours.release(&acquire(&ours, &renewed_claim("b", longer)).await).await.unwrap(), Release::Released);
    tokio::time::sleep(Duration::from_millis(2_000)).await;
    let held = acquire(&ours, &renewed_claim("a", secs(6))).await;
    let lost = proxy.when(Request::command("Txn").with_part("hasp/a/")).lose_reply();
    ours.renew(&[Renew::new(&held, longer)]).await.remove(0).expect_err("its reply is lost");
    drop(lost);
    ours.close().await.unwrap();
    let deadline = held.sent_at.saturating_add(held.ttl);
    loop {
        let is_granted = others.try_acquire(&renewed_claim("a", secs(60))).await.unwrap().is_some();
        let is_lost = held.loss.as_ref().unwrap().is_fired();
        // The clock is read last, so an answer that comes after the deadline does not count.
        if deadline.remaining().is_zero() {
            break;
        }
        assert_eq!((is_granted, is_lost), (false, false), "{:?} too early", deadline.remaining());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// A keeper that has stalled is replaced, and later finishes the renewal that it has begun.
#[tokio::test]
async fn an_overtaken_extension_leaves_the_key_on_the_newer_lease() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    // Otherwise the stalled call would begin to create this session, and the other call would wait for it.
    let _session = acquire(&etcd, &renewed_claim("other", secs(1_200))).await;
    let cases = [
        (renewed_claim("a", secs(600)), Renew::new as fn(_, _) -> _, 3_600),
        (fixed_claim("b", secs(600)), Renew::new, 3_600),
        (renewed_claim("c", secs(600)), Renew::last, 900),
        (fixed_claim("d", secs(600)), Renew::last, 600),
    ];
    let grants = join_all(cases.iter().map(|(claim, ..)| acquire(&etcd, claim))).await;
    for (held, (claim, newer, seconds)) in grants.iter().zip(&cases) {
        let extension = [Renew::new(held, secs(1_200))];
        let mut stalled = etcd.renew(&extension);
        assert!((&mut stalled).now_or_never().is_none());
        etcd.renew(&[newer(held, secs(*seconds))]).await.remove(0).unwrap();
        let prefix = format!("hasp/{}/", claim.key);
        let before = keys(&admin, &prefix).await;

        let answer = stalled.await.remove(0);
        assert_eq!(keys(&admin, &prefix).await, before, "{answer:?}");
        assert_eq!(answer.unwrap_err().kind(), ErrorKind::Unavailable);
    }
}

/// The extension revokes the lease that the stalled call is about to keep alive.
#[tokio::test]
async fn an_overtaken_renewal_reports_no_loss() {
    let cluster = one();
    let proxy = Proxy::start_etcd(cluster.member(0).addr()).unwrap();
    let etcd = etcd_at(url(&proxy)).await;
    let held = acquire(&etcd, &fixed_claim("a", secs(600))).await;
    let late = proxy.when(Request::command("LeaseKeepAlive")).hold_request();
    let (renewal, extension) = ([Renew::new(&held, held.ttl)], [Renew::new(&held, secs(1_200))]);
    let (mut overtaken, ()) = tokio::join!(etcd.renew(&renewal), async {
        soon(late.seen()).await;
        etcd.renew(&extension).await.remove(0).unwrap();
        late.release();
    });
    assert_eq!(overtaken.remove(0).unwrap_err().kind(), ErrorKind::Unavailable);
    assert!(!held.loss.as_ref().unwrap().is_fired());
}

/// The extension is applied without an answer, or arrives after the delayed release.
#[tokio::test]
async fn a_delayed_release_undoes_an_extension_of_unknown_outcome() {
    let play = async |cluster: EtcdCluster, is_late| {
        let (proxy, admin) = (proxy(&cluster), admin(&cluster).await);
        let etcd = with_timeout(&[url(&proxy)], SHORT_TIMEOUT).await;
        let held = acquire_with_retries(&etcd, &fixed_claim("a", secs(600))).await;
        let before = keys(&admin, "hasp/a/").await;
        let moving = proxy.when(Request::command("Txn").with_part("hasp/a/"));
        let fault = if is_late { moving.hold_request() } else { moving.lose_reply() };
        while fault.times_seen() == 0 {
            etcd.renew(&[Renew::new(&held, secs(1_200))]).await.remove(0).unwrap_err();
        }
        answered(|| async { etcd.renew(&[Renew::last(&held, held.ttl)]).await.remove(0) }).await;
        if is_late {
            deliver(&cluster, &fault).await;
        }
        assert_eq!(keys(&admin, "hasp/a/").await, before, "is late: {is_late}");
    };
    tokio::join!(play(one(), false), play(one(), true));
}

/// The lease of the second grant has the same id as that of the first.
#[tokio::test]
async fn a_second_release_spares_the_next_grant_of_its_claim() {
    let cluster = one();
    let (etcd, claim) = (etcd(&cluster).await, fixed_claim("a", secs(600)));
    let first = acquire(&etcd, &claim).await;
    assert_eq!(etcd.release(&first).await.unwrap(), Release::Released);
    let second = acquire(&etcd, &claim).await;
    assert_eq!(etcd.release(&first).await.unwrap(), Release::NotHeld);
    assert_eq!(etcd.release(&second).await.unwrap(), Release::Released);
}

/// The extension revokes the first lease, and the delayed release needs a lease with the first ttl again.
#[tokio::test]
async fn a_late_revoke_does_not_end_a_delayed_release() {
    late_revoke_spares_the_lock(async |etcd, held| {
        answered(|| async { etcd.renew(&[Renew::new(held, secs(1_200))]).await.remove(0) }).await;
        answered(|| async { etcd.renew(&[Renew::last(held, held.ttl)]).await.remove(0) }).await;
    })
    .await;
}

#[tokio::test]
async fn a_late_revoke_does_not_end_the_lock_of_a_repeated_claim() {
    late_revoke_spares_the_lock(async |etcd, held| {
        answered(|| etcd.release(held)).await;
        acquire_with_retries(etcd, &held.claim).await;
    })
    .await;
}

/// Holds back the first revoke of a fixed lock until `steps` have ended. With one endpoint the revoke times out. With
/// two, a copy of it succeeds.
#[allow(clippy::future_not_send, reason = "the test awaits it on its own thread")]
async fn late_revoke_spares_the_lock(steps: impl AsyncFn(&Etcd, &Grant)) {
    let play = async |cluster: EtcdCluster, endpoints| {
        let proxies: Vec<_> = (0..endpoints).map(|_| proxy(&cluster)).collect();
        let etcd = with_timeout(&proxies.iter().map(url).collect::<Vec<_>>(), SHORT_TIMEOUT).await;
        let held = acquire_with_retries(&etcd, &fixed_claim("a", secs(600))).await;
        let faults: Vec<_> =
            proxies.iter().map(|proxy| proxy.when(Request::command("LeaseRevoke")).hold_request()).collect();
        let (_, late) = tokio::join!(steps(&etcd, &held), async {
            let ((), late, _) = soon(select_all(faults.iter().map(|fault| Box::pin(fault.seen())))).await;
            faults.iter().enumerate().filter(|(index, _)| *index != late).for_each(|(_, fault)| fault.release());
            &faults[late]
        });
        let admin = admin(&cluster).await;
        let before = keys(&admin, "hasp/a/").await;
        assert_eq!(before.len(), 1);
        deliver(&cluster, late).await;
        assert_eq!(keys(&admin, "hasp/a/").await, before, "with {endpoints} endpoints");
    };
    tokio::join!(play(one(), 1), play(one(), 2));
}

/// Lets a write through that was held back, and waits until the server has applied it.
async fn deliver(cluster: &EtcdCluster, late: &Armed) {
    let applied = || cluster.member(0).metric("etcd_server_proposals_applied_total").unwrap();
    let earlier = applied();
    late.release();
    eventually("the late request has arrived", async || applied() > earlier).await;
}

/// Each check proves its own keep-alive. A keep-alive of another renewal that is in flight does not make it fail.
#[tokio::test]
async fn concurrent_renewals_do_not_disturb_each_other() {
    let cluster = one();
    let etcd = etcd(&cluster).await;
    let held = acquire(&etcd, &renewed_claim("a", secs(30))).await;
    let renewals = (0..10).map(async |number| {
        for _ in 0..quick_or_full(5, 20) {
            etcd.renew(&[Renew::new(&held, held.ttl)]).await.remove(0).unwrap();
            tokio::time::sleep(Duration::from_millis(number)).await;
        }
    });
    join_all(renewals).await;
}

/// The lease was created, but the reply was lost. The claim comes again with a lease of the same id.
#[tokio::test]
async fn a_lease_is_found_again_after_a_lost_reply() {
    let cluster = one();
    let proxy = proxy(&cluster);
    let etcd = etcd_at(url(&proxy)).await;
    let admin = admin(&cluster).await;
    let claim = fixed_claim("a", secs(30));
    assert!(!etcd.inspect(&claim.key).await.unwrap().held);
    let _lost = proxy.when(Request::command("LeaseGrant")).lose_reply();
    let error = etcd.acquire(&claim, &Stop::new()).await.expect_err("the reply is lost");
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
    assert_eq!(admin.lease_client().leases().await.unwrap().leases().len(), 1);
    let held = acquire_with_retries(&etcd, &claim).await;
    assert_eq!(held.ttl, Duration::from_secs(30));
    assert_eq!(admin.lease_client().leases().await.unwrap().leases().len(), 1);
    assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
}

/// etcd passes over every deleted key until a compaction, so a lock that changes hands often must not leave a new one
/// each time.
#[tokio::test]
async fn sequential_claims_use_one_key() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    let mut used = std::collections::HashSet::new();
    for round in 0..4 {
        let claim = if round % 2 == 0 { renewed_claim("a", secs(30)) } else { fixed_claim("a", secs(30)) };
        let held = acquire(&etcd, &claim).await;
        // A concurrent waiter has a separate key.
        let waiter = Waiter::start(Arc::clone(&etcd), renewed_claim("a", secs(30))).await;
        used.insert(keys(&admin, "hasp/a/").await[0].0.clone());
        assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
        let held = waiter.granted().await;
        assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
    }
    assert_eq!(used.len(), 1, "{used:?}");
}

/// The holder's grant was dropped without a release, so its key is still there. The next claim uses a separate key and
/// waits behind it.
#[tokio::test]
async fn a_key_that_was_left_behind_blocks_the_next_claim() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    drop(acquire(&etcd, &renewed_claim("a", secs(30))).await);
    assert!(etcd.try_acquire(&renewed_claim("a", secs(30))).await.unwrap().is_none());
    let waiter = Waiter::start(Arc::clone(&etcd), renewed_claim("a", secs(30))).await;
    assert_eq!(keys(&admin, "hasp/a/").await.len(), 2);
    assert_eq!(etcd.force_release(&renewed_claim("a", secs(30)).key).await.unwrap(), Release::Released);
    let held = waiter.granted().await;
    assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn a_release_revokes_the_lease_of_a_fixed_grant_and_close_ends_the_session() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    let held = acquire(&etcd, &renewed_claim("held", secs(30))).await;
    for _ in 0..3 {
        let grant = acquire(&etcd, &fixed_claim("a", secs(30))).await;
        assert!(etcd.try_acquire(&fixed_claim("a", secs(30))).await.unwrap().is_none());
        assert_eq!(etcd.release(&grant).await.unwrap(), Release::Released);
    }
    assert_eq!(admin.lease_client().leases().await.unwrap().leases().len(), 1, "only the session");
    assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
    etcd.close().await.unwrap();
    assert!(keys(&admin, "").await.is_empty() && admin.lease_client().leases().await.unwrap().leases().is_empty());
}

/// Another user of the backend closes it. The session ends after its last use: a grant, a waiter, and then the grant of
/// that waiter.
#[tokio::test]
async fn a_session_that_is_in_use_when_the_backend_is_closed_ends_with_its_last_use() {
    let cluster = one();
    let (ours, theirs, admin) = (etcd(&cluster).await, etcd(&cluster).await, admin(&cluster).await);
    let leases = async || admin.lease_client().leases().await.unwrap().leases().len();
    let held = acquire(&ours, &renewed_claim("held", secs(30))).await;
    let fixed = acquire(&ours, &fixed_claim("fixed", secs(30))).await;
    let wanted = acquire(&theirs, &renewed_claim("wanted", secs(60))).await;
    let waiter = Waiter::start(Arc::clone(&ours), renewed_claim("wanted", secs(30))).await;
    let session = keys(&admin, "hasp/held/").await[0].1;
    ours.close().await.unwrap();
    assert_eq!(leases().await, 3, "our session, the fixed grant's, and theirs");
    assert!(ours.renew(&[Renew::new(&held, held.ttl)]).await[0].is_ok() && !held.loss.as_ref().unwrap().is_fired());
    assert_eq!(ours.release(&fixed).await.unwrap(), Release::Released);
    assert_eq!(ours.release(&held).await.unwrap(), Release::Released);
    assert_eq!(leases().await, 2, "a waiter uses the session");
    assert_eq!(theirs.release(&wanted).await.unwrap(), Release::Released);
    let next = waiter.granted().await;
    // A new claim gets a new session, which ends when the backend is closed again.
    let again = acquire(&ours, &renewed_claim("again", secs(30))).await;
    assert_ne!(keys(&admin, "hasp/again/").await[0].1, session);
    assert_eq!(keys(&admin, "hasp/wanted/").await[0].1, session);
    assert_eq!(ours.release(&next).await.unwrap(), Release::Released);
    assert_eq!(ours.release(&again).await.unwrap(), Release::Released);
    assert_eq!(leases().await, 2, "the new session, and theirs");
    ours.close().await.unwrap();
    theirs.close().await.unwrap();
    assert!(leases().await == 0 && keys(&admin, "").await.is_empty());
}

/// The watch still covers a retired session, so its loss is reported at once.
#[tokio::test]
async fn a_closed_backend_still_reports_the_loss_of_a_session_in_use() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    let held = acquire(&etcd, &renewed_claim("a", secs(60))).await;
    etcd.close().await.unwrap();
    revoke(&admin, keys(&admin, "hasp/a/").await[0].1).await;
    eventually("the loss is reported", async || held.loss.as_ref().unwrap().is_fired()).await;
}
