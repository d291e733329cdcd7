//! Readers and permits with ended leases, lost replies, late requests and failing members.

use std::sync::Arc;

use lock_core::backend::{Backend, Renew, Stop, Undone};
use lock_core::{Effect, ErrorKind, Mode, Release};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{Waiter, acquire, eventually, soon};

use super::{QUEUE, acquire_many, behind_proxy, claim, counts, permit, release};
use crate::fixture::{admin, etcd, etcd_at, keys, locks, one, revoke, secs, three, url};

fn transaction() -> Request {
    Request::command("Txn").with_part(QUEUE)
}

#[tokio::test]
async fn a_waiter_whose_key_or_session_has_ended_gets_no_hold() {
    let cluster = one();
    let (a, b, admin) = (etcd(&cluster).await, etcd(&cluster).await, admin(&cluster).await);
    for (holder, waiter) in [(Mode::Exclusive, Mode::Shared), (Mode::Exclusive, permit(2)), (permit(1), permit(1))] {
        for ends_session in [false, true] {
            let held = acquire(&a, &claim(holder)).await;
            let waiter = Waiter::start(Arc::clone(&b), claim(waiter)).await;
            let (key, session) = keys(&admin, QUEUE).await.remove(1);
            if ends_session {
                revoke(&admin, session).await;
            } else {
                admin.kv_client().delete(key, None).await.unwrap();
            }
            release(&a, &held).await;
            let error = waiter.ended().await.expect_err("its key is gone");
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
        }
    }
}

#[tokio::test]
async fn the_holds_of_a_session_end_alone_with_their_keys_and_together_with_it() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    let held = acquire_many(&etcd, permit(3), 3).await;
    let (key, session) = keys(&admin, QUEUE).await.remove(1);
    admin.kv_client().delete(key, None).await.unwrap();
    let batch: Vec<_> = held.iter().map(|grant| Renew::new(grant, secs(60))).collect();
    let errors: Vec<_> = etcd.renew(&batch).await.into_iter().map(|answer| Some(answer.err()?.kind())).collect();
    assert_eq!(errors, [None, Some(ErrorKind::Lost), None]);
    revoke(&admin, session).await;
    for grant in [&held[0], &held[2]] {
        soon(grant.loss.as_ref().unwrap().fired()).await;
    }
}

/// A smaller number becomes free before the repetition, which must still find the claim's own key.
#[tokio::test]
async fn a_hold_whose_reply_was_lost_counts_once() {
    let cluster = one();
    let (proxy, etcd) = behind_proxy(&cluster).await;
    for mode in [Mode::Shared, permit(2)] {
        let (first, second) = (acquire(&etcd, &claim(mode)).await, claim(mode));
        let lost = proxy.when(transaction()).lose_reply();
        let error = etcd.acquire(&second, &Stop::new()).await.expect_err("the reply is lost");
        assert_eq!(error.effect(), Effect::Unknown, "{error}");
        drop(lost);
        eventually("the first hold is released", async || etcd.release(&first).await.is_ok()).await;
        let second = acquire(&etcd, &second).await;
        assert_eq!(counts(&etcd).await, (Some(1), 0));
        release(&etcd, &second).await;
    }
}

#[tokio::test]
async fn late_requests_neither_revive_a_hold_nor_end_the_next_one_with_its_key() {
    let cluster = one();
    let ((proxy, etcd), admin) = (behind_proxy(&cluster).await, admin(&cluster).await);
    for mode in [Mode::Shared, permit(2)] {
        let abandoned = claim(mode);
        let late = proxy.when(transaction()).hold_request();
        let (entered, ()) = tokio::join!(etcd.try_acquire(&abandoned), async {
            late.seen().await;
            assert_eq!(etcd.abandon(&abandoned).await.unwrap(), Undone::Settled);
            late.release();
        });
        assert!(entered.is_err() && keys(&admin, QUEUE).await.is_empty());

        let first = acquire(&etcd, &claim(mode)).await;
        let used = keys(&admin, QUEUE).await;
        let late = proxy.when(transaction()).hold_request();
        let (released, next) = tokio::join!(etcd.release(&first), async {
            late.seen().await;
            release(&etcd, &first).await;
            let next = acquire(&etcd, &claim(mode)).await;
            late.release();
            next
        });
        assert_eq!((released.unwrap(), keys(&admin, QUEUE).await), (Release::NotHeld, used));
        release(&etcd, &next).await;
    }
}

/// Beside other holds, a try first counts them and then enters the queue.
#[tokio::test]
async fn a_try_that_loses_the_race_for_the_last_permit_leaves_nothing() {
    let cluster = one();
    let (others, (proxy, etcd)) = (etcd(&cluster).await, behind_proxy(&cluster).await);
    let (_first, slow) = (acquire(&others, &claim(permit(2))).await, claim(permit(2)));
    let counted = proxy.when(transaction()).hold_reply();
    let (refused, _second) = tokio::join!(etcd.try_acquire(&slow), async {
        counted.seen().await;
        let second = acquire(&others, &claim(permit(2))).await;
        counted.release();
        second
    });
    assert!(refused.unwrap().is_none());
    assert_eq!(counts(&others).await, (Some(2), 0));
}

/// No watch can report the deletion, because its revision is compacted while the waiter has no connection.
#[tokio::test]
async fn a_permit_notices_a_release_and_a_compaction_after_a_reconnect() {
    let cluster = one();
    let (others, admin) = (etcd(&cluster).await, admin(&cluster).await);
    let proxy = Proxy::start_opaque(cluster.member(0).addr()).unwrap();
    let locks = locks(etcd_at(url(&proxy)).await);
    let held = acquire_many(&others, permit(2), 2).await;
    let semaphore = locks.semaphore("a", 2).unwrap();
    let (guard, ()) = tokio::join!(soon(semaphore.acquire()), async {
        eventually("the claim waits", async || counts(&others).await == (Some(2), 1)).await;
        proxy.black_hole();
        release(&others, &held[0]).await;
        let revision = admin.kv_client().put("other", "", None).await.unwrap().header().unwrap().revision();
        admin.kv_client().compact(revision, None).await.unwrap();
        proxy.cut_connections();
        proxy.heal();
    });
    assert_eq!(counts(&others).await, (Some(2), 0));
    assert!(guard.unwrap().is_held());
}

#[tokio::test]
async fn a_group_and_its_waiter_survive_a_restart() {
    let cluster = one();
    let etcd = etcd(&cluster).await;
    let held = acquire_many(&etcd, permit(2), 2).await;
    let locks = locks(Arc::clone(&etcd));
    let semaphore = locks.semaphore("a", 2).unwrap();
    let waiting = tokio::spawn(async move { semaphore.acquire().await });
    eventually("the claim waits", async || counts(&etcd).await == (Some(2), 1)).await;
    cluster.member(0).kill().unwrap();
    cluster.member(0).restart().unwrap();
    let batch: Vec<_> = held.iter().map(|grant| Renew::new(grant, secs(60))).collect();
    eventually("the holds are renewed", async || etcd.renew(&batch).await.iter().all(Result::is_ok)).await;
    assert!(!waiting.is_finished());
    release(&etcd, &held[0]).await;
    assert!(soon(waiting).await.unwrap().unwrap().is_held());
}

/// The check of a reader is on its way when the leader stops. In that leader's data, the reader is admitted. The next
/// leader ends the reader's session, and grants the lock to a writer.
#[tokio::test]
async fn a_replaced_leader_admits_no_reader() {
    let cluster = three();
    let leader = cluster.leader().unwrap();
    let (old, next) = (cluster.member(leader), cluster.member((leader + 1) % 3));
    let proxy = Proxy::start_etcd(old.addr()).unwrap();
    let (readers, writers) = (etcd_at(url(&proxy)).await, etcd_at(next.url()).await);
    let admin = etcd_client::Client::connect([next.url()], None).await.unwrap();
    let held = acquire(&writers, &claim(Mode::Exclusive)).await;
    let reader = Waiter::start(readers, claim(Mode::Shared)).await;
    let session = keys(&admin, QUEUE).await[1].1;
    let check = proxy.when(transaction()).every_time().hold_request();
    release(&writers, &held).await;
    check.seen().await;
    old.stop().unwrap();
    eventually("the next leader has ended the session", async || {
        // A request that was forwarded to the stopped leader gets no answer.
        let answer = tokio::time::timeout(secs(1) / 4, admin.lease_client().revoke(session)).await;
        matches!(answer, Ok(Err(error)) if error.to_string().contains("lease not found"))
    })
    .await;
    let _writer = acquire(&writers, &claim(Mode::Exclusive)).await;
    check.release();
    old.cont().unwrap();
    reader.ended().await.expect_err("its key is gone");
}
