//! Abandoned claims, with requests that arrive after the abandon.

use lock_core::backend::{Backend, Stop, Undone};
use lock_core::{Effect, Release};
use lock_testkit::EtcdCluster;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, eventually, fixed_claim, renewed_claim};

use crate::fixture::{SHORT_TIMEOUT, admin, answered, etcd, keys, one, proxy, secs, url, with_timeout};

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
    let play = async |cluster: EtcdCluster, claim| {
        let proxies = [proxy(&cluster), proxy(&cluster)];
        let etcd = with_timeout(&proxies.each_ref().map(url), SHORT_TIMEOUT).await;
        let hold = |proxy: &Proxy| proxy.when(Request::command("Txn").with_part("hasp/a/")).hold_request();
        let held = proxies.each_ref().map(hold);
        let error = etcd.try_acquire(&claim).await.expect_err("the request does not arrive");
        assert_eq!(error.effect(), Effect::Unknown, "{error}");
        let late = held.into_iter().find(|held| held.times_seen() > 0).unwrap();
        assert_eq!(answered(|| etcd.abandon(&claim)).await, Undone::Settled);
        let committed = || cluster.member(0).metric("etcd_server_proposals_committed_total").unwrap();
        let before = committed();
        late.release();
        eventually("the request has arrived", async || committed() > before).await;
        assert_eq!(keys(&admin(&cluster).await, "hasp/a/").await, []);
    };
    tokio::join!(play(one(), renewed_claim("a", secs(600))), play(one(), fixed_claim("a", secs(600))));
}

/// Tombstones live as long as their lease. A session that has many of them is replaced, and ends with its last grant.
#[tokio::test]
async fn a_session_full_of_tombstones_is_replaced() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    let held = acquire(&etcd, &renewed_claim("a", secs(600))).await;
    let session = keys(&admin, "hasp/a/").await[0].1;
    for _ in 0..20 {
        let abandons = (0..50).map(async |_| etcd.abandon(&renewed_claim("gone", secs(600))).await.unwrap());
        assert_eq!(futures_util::future::join_all(abandons).await, [Undone::Settled; 50]);
    }
    let next = acquire(&etcd, &renewed_claim("b", secs(600))).await;
    assert_ne!(keys(&admin, "hasp/b/").await[0].1, session);
    assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
    assert_eq!(etcd.release(&next).await.unwrap(), Release::Released);
    eventually("the tombstones end with their lease", async || keys(&admin, "hasp/%undone/").await.is_empty()).await;
}
