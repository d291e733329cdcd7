//! What is stored, and what other writers of a Lease can do to its holder.

use std::fs;

use futures_util::FutureExt;
use futures_util::future::join_all;
use k8s_openapi::jiff::Timestamp;
use lock_core::backend::{Backend, Renew};
use lock_core::{ErrorKind, FencingToken, Release};
use lock_kubernetes::Kubernetes;
use lock_testkit::support::{acquire, fixed_claim};
use lock_testkit::{EtcdCluster, KubernetesCluster, TempFolder};
use serde_json::{Value, json};

use crate::fixture::{LONG, Namespace, SOME, is_taken, renew};

#[tokio::test]
async fn a_lease_has_format_1_and_its_release_deletes_it() {
    let namespace = Namespace::new();
    let (backend, claim) = (namespace.connect().await, fixed_claim("Orders/42", LONG).with_label("web_1"));
    let (grant, id) = (acquire(&backend, &claim).await, format!("{:032x}", claim.id.bits()));
    let (name, token) = (Kubernetes::lease_name(&claim.key), grant.fencing_token.unwrap().value().to_string());
    assert_eq!(namespace.lease(&name)["metadata"]["resourceVersion"], token);
    let seen = backend.inspect(&claim.key).await.unwrap();
    assert_eq!((seen.label.as_deref(), seen.fencing_token), (Some("web_1"), grant.fencing_token));

    renew(&backend, &grant).await.unwrap();
    let Value::Object(lease) = namespace.lease(&name) else { panic!("the Lease exists") };
    assert_eq!(lease["metadata"]["labels"], json!({ "hasp/temporary": "true" }));
    let terms = format!("hasp/lease.{token}");
    let annotations =
        json!({ "hasp/claim": id, "hasp/key": "Orders/42", "hasp/token": token, terms: format!("{id} 3600") });
    assert_eq!(lease["metadata"]["annotations"], annotations);
    let spec = ["holderIdentity", "leaseDurationSeconds", "leaseTransitions"].map(|field| &lease["spec"][field]);
    assert_eq!(spec, [&json!(format!("web_1_{id}")), &json!(3_600), &json!(0)]);

    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    assert_eq!(namespace.names(), [""; 0]);
}

#[tokio::test]
async fn a_lease_of_somebody_else_is_cleared_and_keeps_their_fields() {
    let namespace = Namespace::new();
    let metadata = json!({ "name": "a", "labels": { "app": "shop" }, "annotations": { "note": "mine" } });
    namespace.create(&json!({ "metadata": metadata, "spec": { "leaseTransitions": 7 } }));
    let backend = namespace.connect().await;
    let grant = acquire(&backend, &fixed_claim("a", LONG)).await;
    assert_eq!(backend.inspect(&grant.claim.key).await.unwrap().fencing_token, grant.fencing_token);
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);

    let lease = namespace.lease("a");
    let spec = ["holderIdentity", "leaseDurationSeconds", "leaseTransitions"].map(|field| &lease["spec"][field]);
    assert_eq!(spec, [&json!(""), &json!(1), &json!(8)]);
    for field in ["labels", "annotations"] {
        assert_eq!(lease["metadata"][field], metadata[field]);
    }
    let next = acquire(&backend, &grant.claim).await;
    assert!(next.fencing_token > grant.fencing_token);
    assert_eq!(renew(&backend, &grant).await.unwrap_err().kind(), ErrorKind::Lost, "its claim has another grant");
}

/// A waiter of 0.1.3 takes a held lock if it finds the same name and ttl again, whatever it has missed in between.
#[tokio::test]
async fn the_name_of_the_annotation_with_the_ttl_never_returns() {
    let namespace = Namespace::new();
    namespace.apply("a", &json!({}));
    let (backend, mut last) = (namespace.connect().await, 0);
    for _ in 0..2 {
        let grant = acquire(&backend, &fixed_claim("a", LONG)).await;
        for _ in 0..3 {
            let lease = namespace.lease("a");
            let mut names = lease["metadata"]["annotations"].as_object().unwrap().keys();
            let number: u64 = names.find_map(|name| name.strip_prefix("hasp/lease.")).unwrap().parse().unwrap();
            assert!(number > last, "{lease}");
            last = number;
            renew(&backend, &grant).await.unwrap();
        }
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn a_new_label_changes_neither_the_lock_nor_its_token() {
    let namespace = Namespace::new();
    let backend = namespace.connect().await;
    let grant = acquire(&backend, &fixed_claim("a", LONG)).await;
    let token = async || backend.inspect(&grant.claim.key).await.unwrap().fencing_token;
    namespace.patch("a", &json!({ "metadata": { "labels": { "team": "x" } } }));
    assert_eq!(token().await, None, "the version is no longer the token, which is not saved yet");
    renew(&backend, &grant).await.unwrap();
    assert_eq!(token().await, grant.fencing_token);
    assert_eq!(namespace.lease("a")["metadata"]["labels"]["team"], "x");

    // A finalizer would keep a deleted Lease with its holder.
    namespace.patch("a", &json!({ "metadata": { "finalizers": ["example.com/keep"] } }));
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    assert!(!backend.inspect(&grant.claim.key).await.unwrap().held);

    // A Lease that is being deleted would vanish under its holder.
    namespace.delete("a");
    assert!(backend.try_acquire(&fixed_claim("a", LONG)).await.unwrap_err().is_temporary());
    namespace.patch("a", &json!({ "metadata": { "finalizers": null } }));
    acquire(&backend, &fixed_claim("a", LONG)).await;
}

#[tokio::test]
async fn each_renewal_moves_the_time_to_another_second() {
    let namespace = Namespace::new();
    let backend = namespace.connect().await;
    let grant = acquire(&backend, &fixed_claim("a", LONG)).await;
    let second =
        || namespace.lease("a")["spec"]["renewTime"].as_str().unwrap().parse::<Timestamp>().unwrap().as_second();
    for _ in 0..5 {
        let before = second();
        renew(&backend, &grant).await.unwrap();
        assert!(second() > before);
    }
}

/// A keeper that has stalled is replaced, and later finishes the renewal that it has begun.
#[tokio::test]
async fn an_overtaken_renewal_does_not_shorten_the_lease() {
    let namespace = Namespace::new();
    let backend = namespace.connect().await;
    for (key, is_last) in [("extended", false), ("released", true)] {
        let grant = acquire(&backend, &fixed_claim(key, SOME)).await;
        let shorter = [Renew::new(&grant, SOME)];
        let mut stalled = backend.renew(&shorter);
        assert!((&mut stalled).now_or_never().is_none());
        let longer = if is_last { Renew::last(&grant, LONG) } else { Renew::new(&grant, LONG) };
        namespace.connect().await.renew(&[longer]).await.remove(0).unwrap();

        stalled.await.remove(0).unwrap();
        // This one has stalled before it could read the state of the grant.
        assert_eq!(renew(&backend, &grant).await.unwrap().ttl, SOME);
        namespace.age(key, SOME * 2);
        assert!(!is_taken(&backend, key).await, "{key}");
    }
}

#[tokio::test]
async fn a_lease_that_is_deleted_and_created_again_belongs_to_another_grant() {
    let namespace = Namespace::new();
    let backend = namespace.connect().await;
    let first = acquire(&backend, &fixed_claim("a", LONG)).await;
    namespace.delete("a");
    assert_eq!(renew(&backend, &first).await.unwrap_err().kind(), ErrorKind::Lost);
    assert_eq!(namespace.lease("a"), Value::Null, "a renewal creates nothing");

    // Even with the same holder, as after a late copy of the first request.
    let second = acquire(&backend, &first.claim).await;
    assert!(second.fencing_token > first.fencing_token);
    assert_eq!(renew(&backend, &first).await.unwrap_err().kind(), ErrorKind::Lost);
    assert_eq!(backend.release(&first).await.unwrap(), Release::NotHeld);
    renew(&backend, &second).await.unwrap();
}

#[tokio::test]
async fn one_of_many_clients_that_have_all_found_no_lease_creates_it() {
    let namespace = Namespace::new();
    let (backend, proxy) = namespace.through_proxy(&namespace.admin()).await;
    let creations = proxy.when(lock_testkit::fault::Request::command("create")).every_time().hold_request();
    let claims = Vec::from_iter((0..16).map(|_| fixed_claim("a", LONG)));
    let (grants, ()) = tokio::join!(join_all(claims.iter().map(|claim| backend.try_acquire(claim))), async {
        lock_testkit::support::eventually("all have read", async || creations.times_seen() == 16).await;
        creations.release();
    });
    assert_eq!(grants.into_iter().filter_map(Result::unwrap).count(), 1);
}

#[tokio::test]
async fn a_list_has_all_pages_and_only_names_that_lead_to_their_lease() {
    let namespace = Namespace::new();
    let spec = json!({ "holderIdentity": "go", "leaseDurationSeconds": 3_600 });
    let names = Vec::from_iter((0..501).map(|number| format!("a{number:03}")));
    let backend = namespace.connect().await;
    let claims = Vec::from_iter(names.iter().map(|name| fixed_claim(name, LONG)));
    join_all(claims.iter().map(|claim| acquire(&backend, claim))).await;
    namespace.create(&json!({ "metadata": { "name": "hasp.b", "annotations": { "hasp/key": "a/b" } }, "spec": spec }));
    let mut listed = Vec::from_iter(backend.list("").await.unwrap().iter().map(ToString::to_string));
    listed.sort();
    assert_eq!(listed, names);
}

#[tokio::test]
async fn tokens_grow_where_versions_have_19_digits() {
    const FIRST: u64 = 1_798_750_334_313_845_518;

    // As `etcdutl snapshot restore --bump-revision`, which older releases lack: etcd begins at its last compaction.
    let directory = TempFolder::new("hasp-revision-").unwrap();
    let etcd = EtcdCluster::builder().quick().flag("data-dir", directory.path().to_str().unwrap()).start().unwrap();
    etcd.call("/v3/kv/put", &json!({ "key": "YQ==" })).unwrap();
    etcd.call("/v3/kv/compaction", &json!({ "revision": 2, "physical": true })).unwrap();
    etcd.member(0).kill().unwrap();
    let (file, mark) =
        (directory.path().join("member/snap/db"), |at: u64| [&b"CompactRev"[..], &at.to_be_bytes()].concat());
    let (mut data, old) = (fs::read(&file).unwrap(), mark(2));
    while let Some(at) = data.windows(old.len()).position(|part| part == old) {
        data.splice(at..at + old.len(), mark(FIRST));
    }
    fs::write(file, data).unwrap();
    etcd.member(0).restart().unwrap();

    let leases_at = format!("coordination.k8s.io/leases#{}", etcd.urls()[0]);
    let cluster = KubernetesCluster::builder().flag("etcd-servers-overrides", &leases_at).start().unwrap();
    let namespace = Namespace::of(&cluster);
    namespace.apply("kept", &json!({}));
    let (backend, mut last) = (namespace.connect().await, Some(FencingToken::new(FIRST)));
    for key in ["kept", "kept", "deleted", "deleted"] {
        let grant = acquire(&backend, &fixed_claim(key, LONG)).await;
        assert!(grant.fencing_token > std::mem::replace(&mut last, grant.fencing_token));
        renew(&backend, &grant).await.unwrap();
        assert_eq!(backend.inspect(&grant.claim.key).await.unwrap().fencing_token, last);
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    }
}
