//! Limits that an operator has lowered, full servers, and many calls at once.

use std::sync::Arc;

use etcd_client::{AlarmAction, AlarmOptions, AlarmType, ConnectOptions};
use futures_util::future::join_all;
use lock_core::backend::{Backend, Renew, Stop};
use lock_core::{Effect, ErrorKind, Mode, Release};
use lock_etcd::Etcd;
use lock_testkit::fault::Request;
use lock_testkit::support::{Waiter, acquire, eventually, fixed_claim, renewed_claim, soon};

use crate::fixture::{admin, answered, builder, etcd, etcd_at, one, patient, proxy, renew, secs, steady, url};

#[tokio::test]
async fn two_streams_serve_all_waiters_and_holders() {
    let cluster = builder().flag("max-concurrent-streams", "2").start().unwrap();
    let etcd = etcd(&cluster).await;
    let (mut writers, mut readers) = (Vec::new(), Vec::new());
    for key in ["a", "b", "c", "d", "e"] {
        writers.push(acquire(&etcd, &fixed_claim(key, secs(600))).await);
        let start = |_| Waiter::start(Arc::clone(&etcd), renewed_claim(key, secs(600)).with_mode(Mode::Shared));
        readers.extend(join_all((0..10).map(start)).await);
    }
    let watches = || cluster.member(0).metric("etcd_debugging_mvcc_watcher_total").unwrap();
    eventually("each key has one watch, and so have the leases", async || (6.0..7.0).contains(&watches())).await;
    for renewal in join_all(writers.iter().map(|writer| renew(&etcd, writer))).await {
        renewal.unwrap();
    }
    for writer in &writers {
        assert_eq!(etcd.release(writer).await.unwrap(), Release::Released);
    }
    let _held = join_all(readers.into_iter().map(Waiter::granted)).await;
    eventually("only the leases are watched", async || watches() < 2.0).await;
}

#[tokio::test]
async fn a_batch_of_renewals_is_divided_until_it_fits() {
    // The server accepts reads that exceed its limit by 512 KiB, so only long keys reach it.
    let long = "p".repeat(2_500);
    for (flag, value, prefix) in [("max-txn-ops", "5", "hasp/"), ("max-request-bytes", "65536", &long)] {
        let cluster = builder().flag(flag, value).start().unwrap();
        let options = patient().with_prefix(prefix);
        let etcd = Etcd::connect_with(cluster.urls(), options).await.unwrap();
        // A permit has the largest transactions.
        let claim = renewed_claim("permit", secs(600)).with_mode(Mode::permit(2).unwrap());
        let mut held = vec![etcd.acquire(&claim, &Stop::new()).await.unwrap().unwrap()];
        for key in 0..130 {
            held.push(acquire(&etcd, &renewed_claim(&key.to_string(), secs(600))).await);
        }
        etcd.force_release(&held[70].claim.key).await.unwrap();
        let batch: Vec<_> = held.iter().map(|grant| Renew::new(grant, grant.ttl)).collect();
        let answers = etcd.renew(&batch).await.into_iter().enumerate();
        let failed: Vec<_> = answers.filter_map(|(at, answer)| Some((at, answer.err()?.kind()))).collect();
        assert_eq!(failed, [(70, ErrorKind::Lost)], "{flag}");
    }
}

#[tokio::test]
async fn a_limit_that_allows_no_lock_is_named() {
    for (flag, value) in [("max-txn-ops", "1"), ("max-request-bytes", "200")] {
        let cluster = builder().flag(flag, value).start().unwrap();
        let error = etcd(&cluster).await.try_acquire(&renewed_claim("a", secs(600))).await.unwrap_err();
        assert!(error.to_string().contains(flag) && !error.is_temporary(), "{error}");
        assert_eq!(error.effect(), Effect::None, "{error}");
    }
}

/// The server applies the write that fills it, and then refuses it. A lost reply and a repetition have the same result.
#[tokio::test]
async fn a_write_that_a_full_server_has_applied_counts() {
    let cluster = one();
    let (proxy, mut admin) = (proxy(&cluster), admin(&cluster).await);
    let etcd = etcd_at(url(&proxy)).await;
    let (held, claim) = (acquire(&etcd, &renewed_claim("a", secs(300))).await, renewed_claim("b", secs(300)));
    let extend = async || etcd.renew(&[Renew::new(&held, secs(600))]).await.remove(0);
    let _lost = ["hasp/a/", "hasp/b/"].map(|key| proxy.when(Request::command("Txn").with_part(key)).lose_reply());
    extend().await.unwrap_err();
    answered(|| etcd.inspect(&claim.key)).await;
    etcd.try_acquire(&claim).await.unwrap_err();
    admin.alarm(AlarmAction::Activate, AlarmType::Nospace, Some(AlarmOptions::new())).await.unwrap();

    assert!(answered(|| etcd.try_acquire(&claim)).await.is_some());
    assert_eq!(extend().await.unwrap().ttl, secs(600));
    let error = etcd.try_acquire(&renewed_claim("c", secs(300))).await.unwrap_err();
    assert_eq!((error.kind(), error.effect(), error.is_temporary()), (ErrorKind::Rejected, Effect::None, true));
}

#[tokio::test]
async fn hundreds_of_holds_enter_a_free_key_in_one_round_trip() {
    const HOLDS: usize = 300;

    // In a stall of the machine, a quick server gives up on a request, and the client on a ping.
    let (cluster, options) = (steady(1).start().unwrap(), patient().with_client(ConnectOptions::new()));
    for (key, mode) in [("a", Mode::Shared), ("b", Mode::permit(HOLDS).unwrap())] {
        let proxy = proxy(&cluster);
        let etcd = Etcd::connect_with([url(&proxy)], options.clone()).await.unwrap();
        let replies = proxy.when(Request::command("Txn")).every_time().hold_reply();
        let enter = async |_| etcd.acquire(&renewed_claim(key, secs(600)).with_mode(mode), &Stop::new()).await.unwrap();
        let (grants, ()) = tokio::join!(soon(join_all((0..HOLDS).map(enter))), async {
            eventually("no claim waits for the reply to another", async || proxy.count("Txn") == HOLDS as u64).await;
            replies.release();
        });
        assert!(grants.into_iter().all(|grant| grant.is_some()));
        assert_eq!((proxy.count("LeaseGrant"), proxy.count("Txn")), (1, HOLDS as u64));
    }
}
