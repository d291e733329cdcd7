//! Names: no lock nests in another, except with raw names.

use lock_core::backend::Backend;
use lock_core::{ErrorKind, Release};
use lock_etcd::{Etcd, Names};
use lock_testkit::support::{acquire, renewed_claim};

use crate::fixture::{admin, etcd, keys, one, patient, secs};

#[tokio::test]
async fn a_name_below_another_is_a_separate_lock() {
    let cluster = one();
    let etcd = etcd(&cluster).await;
    let below = acquire(&etcd, &renewed_claim("a/b", secs(30))).await;
    let above = acquire(&etcd, &renewed_claim("a", secs(30))).await;
    assert!(keys(&admin(&cluster).await, "hasp/a%2Fb/").await.len() == 1);
    for grant in [below, above] {
        assert_eq!(etcd.release(&grant).await.unwrap(), Release::Released);
    }
}

/// The docs warn of this.
#[tokio::test]
async fn raw_names_nest_one_way() {
    let cluster = one();
    let config = patient().with_names(Names::Raw);
    let etcd = Etcd::connect_with(cluster.urls(), config).await.unwrap();
    let below = acquire(&etcd, &renewed_claim("a/b", secs(30))).await;
    assert!(etcd.try_acquire(&renewed_claim("a", secs(30))).await.unwrap().is_none());
    assert_eq!(etcd.list("a/").await.unwrap().len(), 1);
    assert_eq!(etcd.release(&below).await.unwrap(), Release::Released);
    let above = acquire(&etcd, &renewed_claim("a", secs(30))).await;
    let below = acquire(&etcd, &renewed_claim("a/b", secs(30))).await;
    for grant in [above, below] {
        assert_eq!(etcd.release(&grant).await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn without_a_prefix_a_list_is_unsupported() {
    let cluster = one();
    let config = patient().with_prefix("");
    let etcd = Etcd::connect_with(cluster.urls(), config).await.unwrap();
    let held = acquire(&etcd, &renewed_claim("a", secs(30))).await;
    assert_eq!(keys(&admin(&cluster).await, "a/").await.len(), 1);
    assert_eq!(etcd.list("").await.unwrap_err().kind(), ErrorKind::Unsupported);
    assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
}
