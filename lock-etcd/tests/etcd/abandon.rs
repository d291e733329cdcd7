//! Abandoned claims, with requests that arrive after the abandon.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Stop, Undone};
use lock_core::{Effect, Release};
use lock_etcd::{Etcd, EtcdOptions};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, eventually, fixed_claim, renewed_claim};

use crate::fixture::{admin, etcd, keys, one, secs};

/// A request of the claim that arrives after the abandon finds the tombstone.
#[tokio::test]
async fn an_abandoned_claim_cannot_enter_the_queue() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    // This creates the session whose lease the claim's requests use.
    let other = acquire(&etcd, &renewed_claim("other", secs(30))).await;
    let claim = renewed_claim("a", secs(30));
    assert_eq!(etcd.abandon(&claim).await.unwrap(), Undone::Settled);
    for _ in 0..2 {
        let error = etcd.try_acquire(&claim).await.expect_err("the claim was abandoned");
        assert_eq!(error.effect(), Effect::None, "{error}");
        etcd.acquire(&claim, &Stop::new()).await.expect_err("the claim was abandoned");
    }
    assert!(keys(&admin, "hasp/a/").await.is_empty());
    // The tombstone does not block other claims.
    let next = acquire(&etcd, &renewed_claim("a", secs(30))).await;
    assert_eq!(etcd.release(&next).await.unwrap(), Release::Released);
    assert_eq!(etcd.release(&other).await.unwrap(), Release::Released);
}

/// The network delays the request, the claim is abandoned through another endpoint, and then the request arrives.
#[tokio::test]
async fn a_late_request_of_an_abandoned_claim_changes_nothing() {
    let cluster = one();
    let admin = admin(&cluster).await;
    for round in 0..20 {
        let proxies = [(); 2].map(|()| Proxy::start_etcd(cluster.member(0).addr()).unwrap());
        let urls = proxies.each_ref().map(|proxy| format!("http://{}", proxy.addr()));
        let config = EtcdOptions::new().with_request_limit(Duration::from_millis(300));
        let etcd = Etcd::connect_with(urls, config).await.unwrap();
        let name = format!("late-{round}");
        let claim = if round % 2 == 0 { renewed_claim(&name, secs(30)) } else { fixed_claim(&name, secs(30)) };
        let queue = format!("hasp/{name}/");
        let held =
            proxies.each_ref().map(|proxy| proxy.when(Request::command("Txn").with_part(&*queue)).hold_request());
        let error = etcd.try_acquire(&claim).await.expect_err("the request does not arrive");
        assert_eq!(error.effect(), Effect::Unknown, "{error}");
        // On a slow machine, connecting to the other endpoint takes longer than one request may wait.
        eventually("the claim is abandoned", async || matches!(etcd.abandon(&claim).await, Ok(Undone::Settled))).await;
        held.iter().for_each(lock_testkit::fault::Armed::release);
        // The delayed request arrives within this time.
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert!(keys(&admin, &queue).await.is_empty(), "round {round}");
    }
}

/// Tombstones live as long as their lease. A session that has many of them is replaced, and ends with its last grant.
#[tokio::test]
async fn a_session_full_of_tombstones_is_replaced() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    let held = acquire(&etcd, &renewed_claim("a", secs(2))).await;
    let session = keys(&admin, "hasp/a/").await[0].1;
    let abandons = (0..1_000).map(|_| {
        let etcd = Arc::clone(&etcd);
        async move { etcd.abandon(&renewed_claim("gone", secs(2))).await.unwrap() }
    });
    // Keep the session alive during the abandons.
    let keeping = tokio::spawn({
        let (etcd, held) = (Arc::clone(&etcd), held.clone());
        async move {
            loop {
                etcd.renew(&[lock_core::backend::Renew::new(&held, held.ttl)]).await.remove(0).unwrap();
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
        }
    });
    for abandon in abandons {
        assert_eq!(abandon.await, Undone::Settled);
    }
    let next = acquire(&etcd, &renewed_claim("b", secs(2))).await;
    assert_ne!(keys(&admin, "hasp/b/").await[0].1, session);
    keeping.abort();
    assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
    assert_eq!(etcd.release(&next).await.unwrap(), Release::Released);
    eventually("the tombstones end with their lease", async || keys(&admin, "hasp/%undone/").await.is_empty()).await;
}
