//! How many requests each call sends.

use std::collections::BTreeMap;

use lock_core::Release;
use lock_core::backend::{Backend, Renew};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, eventually, renewed_claim};

use crate::fixture::{etcd_at, one, proxy, renew, secs, url};

#[tokio::test]
async fn an_acquire_and_a_release_take_one_request_and_a_batch_of_renewals_takes_three() {
    let cluster = one();
    let proxy = Proxy::start_etcd(cluster.member(0).addr()).unwrap();
    let etcd = etcd_at(url(&proxy)).await;
    // The first grant creates the session. Its watch reads the markers once. Before that, `connect` has read two keys.
    let mut held = vec![acquire(&etcd, &renewed_claim("first", secs(600))).await];
    eventually("the session is watched", async || proxy.count("Range") == 3).await;
    let mut before = proxy.counts();
    let mut sent = || {
        let now = proxy.counts();
        let new = |(name, count): (&String, &u64)| {
            let sent = count - before.get(name).unwrap_or(&0);
            (sent > 0).then(|| (name.to_ascii_lowercase(), sent))
        };
        let sent: BTreeMap<_, _> = now.iter().filter_map(new).collect();
        before = now;
        sent
    };
    let one_transaction = BTreeMap::from([("txn".to_owned(), 1)]);
    for key in ["a", "b", "c"] {
        held.push(acquire(&etcd, &renewed_claim(key, secs(600))).await);
        assert_eq!(sent(), one_transaction);
    }
    let batch: Vec<_> = held.iter().map(|grant| Renew::new(grant, secs(600))).collect();
    assert!(etcd.renew(&batch).await.iter().all(Result::is_ok));
    assert_eq!(
        sent(),
        BTreeMap::from([("leasekeepalive".to_owned(), 2), ("range".to_owned(), 1), ("txn".to_owned(), 1)])
    );
    for grant in held {
        assert_eq!(etcd.release(&grant).await.unwrap(), Release::Released);
        assert_eq!(sent(), one_transaction);
    }
}

/// A member that has caught up from a snapshot names an old term, so equal terms alone do not expose a replaced leader.
#[tokio::test]
async fn a_keep_alive_counts_only_after_its_member_has_read_by_consensus() {
    let cluster = one();
    let proxy = proxy(&cluster);
    let etcd = etcd_at(url(&proxy)).await;
    let held = acquire(&etcd, &renewed_claim("a", secs(600))).await;
    eventually("the session is watched", async || proxy.count("Range") == 3).await;
    let read = proxy.when(Request::command("Range")).hold_request();
    let (renewal, ()) = tokio::join!(renew(&etcd, &held), async {
        eventually("the stream is open", async || proxy.count("LeaseKeepAlive") > 0).await;
        // Round trips in which a keep-alive that does not wait would be sent.
        for name in ["b", "c", "d"] {
            acquire(&etcd, &renewed_claim(name, secs(600))).await;
        }
        assert_eq!(proxy.count("LeaseKeepAlive"), 1);
        read.release();
    });
    assert!(renewal.unwrap().sent_at > held.sent_at);
    assert_eq!(proxy.count("LeaseKeepAlive"), 2);
}
