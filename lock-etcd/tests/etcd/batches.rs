//! Releases that share a transaction. Of those that start together, the first goes alone and the others form batches.

use std::sync::Arc;

use futures_util::future::join_all;
use lock_core::Release::{self, NotHeld, Released};
use lock_core::backend::{Backend, Grant};
use lock_core::{Effect, Result};
use lock_etcd::Etcd;
use lock_testkit::fault::Request;
use lock_testkit::support::{Waiter, acquire, renewed_claim, soon};

use crate::fixture::{builder, etcd, etcd_at, one, proxy, secs, url};

async fn hold(etcd: &Etcd, count: usize) -> Vec<Grant> {
    join_all((0..count).map(async |number| acquire(etcd, &renewed_claim(&format!("n{number}"), secs(600))).await)).await
}

async fn release_all(etcd: &Etcd, grants: &[Grant]) -> Vec<Result<Release>> {
    soon(join_all(grants.iter().map(|grant| etcd.release(grant)))).await
}

async fn answers(etcd: &Etcd, grants: &[Grant]) -> Vec<Release> {
    release_all(etcd, grants).await.into_iter().map(Result::unwrap).collect()
}

#[tokio::test]
async fn up_to_64_releases_share_a_transaction_and_wake_their_waiters() {
    let cluster = one();
    let proxy = proxy(&cluster);
    let (ours, theirs) = (etcd_at(url(&proxy)).await, etcd(&cluster).await);
    let grants = hold(&ours, 129).await;
    let waiters =
        join_all(["n1", "n2"].map(|name| Waiter::start(Arc::clone(&theirs), renewed_claim(name, secs(600))))).await;
    let before = proxy.count("Txn");
    assert_eq!(answers(&ours, &grants).await, [Released; 129]);
    assert_eq!(proxy.count("Txn") - before, 3);
    let _held = join_all(waiters.into_iter().map(Waiter::granted)).await;
    assert_eq!(ours.list("").await.unwrap().len(), 2);
}

#[tokio::test]
async fn each_release_has_its_own_answer_even_if_the_server_allows_few_operations() {
    let cluster = builder().flag("max-txn-ops", "5").start().unwrap();
    let etcd = etcd(&cluster).await;
    assert_eq!(answers(&etcd, &hold(&etcd, 9).await).await, [Released; 9]);

    let mut grants = hold(&etcd, 2).await;
    grants.push(grants[1].clone());
    assert_eq!(answers(&etcd, &grants).await, [Released, Released, NotHeld]);

    let grants = hold(&etcd, 4).await;
    etcd.force_release(&grants[2].claim.key).await.unwrap();
    let _later = acquire(&etcd, &grants[2].claim).await;
    assert_eq!(answers(&etcd, &grants).await, [Released, Released, NotHeld, Released]);
    assert_eq!(etcd.list("").await.unwrap(), [grants[2].claim.key.clone()]);
}

#[tokio::test]
async fn a_batch_whose_reply_is_lost_has_an_unknown_effect_for_each_lock() {
    let cluster = one();
    let proxy = proxy(&cluster);
    let etcd = etcd_at(url(&proxy)).await;
    let grants = hold(&etcd, 3).await;
    let _lost = proxy.when(Request::command("Txn").with_part("hasp/n1/").with_part("hasp/n2/")).lose_reply();
    for (answer, grant) in release_all(&etcd, &grants).await.into_iter().zip(&grants).skip(1) {
        let error = answer.unwrap_err();
        assert_eq!((error.effect(), error.key()), (Effect::Unknown, Some(&grant.claim.key)), "{error}");
    }
}
