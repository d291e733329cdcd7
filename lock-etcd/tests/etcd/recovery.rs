//! A connection that ends is an outage, and nothing of an outage is left after it.

use std::net::SocketAddr;

use futures_util::future::join_all;
use lock_core::backend::{Backend, Stop};
use lock_core::{Effect, ErrorKind, Result};
use lock_etcd::Etcd;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, renewed_claim, soon};

use crate::fixture::{answered, etcd, etcd_at, one, patient, renew, secs, url};
use crate::relay::Relay;

#[tokio::test]
async fn a_connection_that_ends_at_any_byte_of_its_start_is_an_outage() {
    let cluster = one();
    let (relay, url) = relay_to(cluster.member(0).addr()).await;
    for bytes in 0.. {
        if !cuts(&relay, bytes, Effect::None, Etcd::connect_with([&url], patient())).await {
            break;
        }
    }
}

#[tokio::test]
async fn a_connection_that_ends_at_any_byte_of_a_renewal_is_an_outage() {
    let cluster = one();
    let (relay, url) = relay_to(cluster.member(0).addr()).await;
    let etcd = etcd_at(url.clone()).await;
    let held = acquire(&etcd, &renewed_claim("a", secs(600))).await;
    for bytes in 0.. {
        answered(|| etcd.inspect(&held.claim.key)).await;
        if !cuts(&relay, bytes, Effect::Unknown, renew(&etcd, &held)).await {
            break;
        }
    }
    assert!(!held.loss.unwrap().is_fired());
}

#[tokio::test]
async fn a_connection_that_ends_at_any_byte_of_a_watch_is_an_outage() {
    /// So many run at once, because a waiter pauses after its watch has ended.
    const WAITERS: usize = 4;
    /// More than the confirmation and the event have together.
    const BYTES: usize = 170;

    let cluster = one();
    let holder = etcd(&cluster).await;
    let play = async |first: usize| {
        let proxy = Proxy::start_etcd(cluster.member(0).addr()).unwrap();
        let (relay, url) = relay_to(proxy.addr()).await;
        let etcd = etcd_at(url.clone()).await;
        let _session = acquire(&etcd, &renewed_claim(&format!("session {first}"), secs(600))).await;
        for bytes in (first..BYTES).step_by(WAITERS) {
            let (key, stop) = (bytes.to_string(), Stop::new());
            let (held, claim) =
                (acquire(&holder, &renewed_claim(&key, secs(600))).await, renewed_claim(&key, secs(600)));
            answered(|| etcd.inspect(&claim.key)).await;
            let watch = proxy.when(Request::command("Watch").with_part(format!("hasp/{key}/"))).hold_reply();
            let mut wait = etcd.acquire(&claim, &stop);
            tokio::select! {
                early = &mut wait => panic!("the lock is held: {early:?}"),
                () = soon(watch.seen()) => {}
            }
            // The event waits behind the confirmation.
            holder.release(&held).await.unwrap();
            let rest = async {
                watch.release();
                wait.await
            };
            cuts(&relay, bytes, Effect::Unknown, rest).await;
        }
    };
    join_all((0..WAITERS).map(play)).await;
}

#[tokio::test]
async fn after_an_outage_and_one_answer_no_call_fails() {
    let cluster = one();
    for count in [1, 3] {
        let proxies: Vec<_> = (0..count).map(|_| Proxy::start_opaque(cluster.member(0).addr()).unwrap()).collect();
        let etcd = Etcd::connect_with(proxies.iter().map(url), patient()).await.unwrap();
        let held = acquire(&etcd, &renewed_claim(&format!("of {count}"), secs(600))).await;
        let claims: Vec<_> = (0..100).map(|key| renewed_claim(&format!("{key} of {count}"), secs(600))).collect();
        let try_all = || join_all(claims.iter().map(|claim| etcd.try_acquire(claim)));
        for healthy in &proxies {
            proxies.iter().for_each(Proxy::refuse_connections);
            proxies.iter().for_each(Proxy::cut_connections);
            assert!(try_all().await.iter().all(Result::is_err) && renew(&etcd, &held).await.is_err());
            healthy.accept_connections().unwrap();
            answered(|| etcd.inspect(&held.claim.key)).await;
            assert!(try_all().await.into_iter().all(|grant| grant.unwrap().is_some()));
            renew(&etcd, &held).await.unwrap();
        }
    }
}

/// Cuts after so many `bytes`, and checks that `call` succeeds or reports an outage. Returns whether it got so far.
async fn cuts<T>(relay: &Relay, bytes: usize, effect: Effect, call: impl Future<Output = Result<T>> + Send) -> bool {
    let checked = async {
        if let Err(error) = call.await {
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, effect), "byte {bytes}: {error}");
        }
    };
    let was_cut = relay.cuts(bytes, checked).await;
    assert!(was_cut || bytes > 100, "the replies had fewer than {bytes} bytes");
    was_cut
}

/// Returns a relay in front of `server`, and its URL.
async fn relay_to(server: SocketAddr) -> (Relay, String) {
    let relay = Relay::default();
    let url = format!("http://{}", relay.to(server).await);
    (relay, url)
}
