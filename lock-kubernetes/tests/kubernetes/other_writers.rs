//! Manifests that are applied to a held Lease, and holders that are other programs. Old servers run these tests too.

use std::time::Duration;

use lock_core::Release;
use lock_core::backend::Backend;
use lock_testkit::support::{Waiter, acquire, eventually, fixed_claim};
use serde_json::{Value, json};

use crate::fixture::{LONG, Namespace, SOME, is_taken, renew};

fn manifests() -> [Value; 5] {
    [
        json!({}),
        json!({ "leaseDurationSeconds": 1 }),
        json!({ "leaseDurationSeconds": 1_000_000 }),
        json!({ "renewTime": time(0) }),
        json!({ "leaseTransitions": 7, "acquireTime": time(0) }),
    ]
}

/// By a clock that is far behind.
fn time(second: u32) -> String {
    format!("2001-01-01T00:00:{second:02}.000000Z")
}

/// A Lease of client-go or of Hasp 0.1.2, which a clean-up may delete.
fn create_foreign(namespace: &Namespace<'_>, name: &str) {
    let spec = json!({ "holderIdentity": "go", "leaseDurationSeconds": LONG.as_secs(), "renewTime": time(0) });
    namespace.create(&json!({ "metadata": { "name": name, "labels": { "hasp/temporary": "true" } }, "spec": spec }));
}

#[tokio::test]
async fn an_applied_manifest_does_not_shorten_a_lease() {
    let namespace = Namespace::new();
    let backend = namespace.connect().await;
    for (manifest, is_renewed) in manifests().iter().flat_map(|manifest| [(manifest, false), (manifest, true)]) {
        let grant = acquire(&backend, &fixed_claim("a", LONG)).await;
        if is_renewed {
            renew(&backend, &grant).await.unwrap();
        }
        namespace.apply("a", manifest);
        namespace.age("a", LONG - SOME);
        assert!(!is_taken(&backend, "a").await, "{manifest}");
        assert_eq!(renew(&backend, &grant).await.unwrap().ttl, LONG, "{manifest}");
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn an_applied_manifest_does_not_prolong_a_lease() {
    let namespace = Namespace::new();
    namespace.apply("a", &json!({}));
    let backend = namespace.connect().await;
    assert!(is_taken(&backend, "a").await);
    for manifest in manifests() {
        namespace.age("a", LONG + SOME);
        namespace.apply("a", &manifest);
        assert!(is_taken(&backend, "a").await, "{manifest}");
    }
}

#[tokio::test]
async fn a_renewal_replaces_a_longer_ttl_of_another_program() {
    let namespace = Namespace::new();
    let backend = namespace.connect().await;
    let grant = acquire(&backend, &fixed_claim("a", LONG)).await;
    namespace
        .patch("a", &json!({ "metadata": { "annotations": null }, "spec": { "leaseDurationSeconds": 1_000_000 } }));
    renew(&backend, &grant).await.unwrap();
    assert_eq!(namespace.lease("a")["spec"]["leaseDurationSeconds"], LONG.as_secs());
}

#[tokio::test]
async fn a_waiter_takes_over_although_manifests_keep_coming() {
    let namespace = Namespace::new();
    let backend = namespace.connect_with(namespace.options(&namespace.admin()).with_clock_margin(Duration::MAX)).await;
    acquire(&backend, &fixed_claim("a", Duration::from_secs(2))).await;
    let (waiter, mut seconds) = (Waiter::start(backend, fixed_claim("a", LONG)).await, 1_000..);
    eventually("the waiter has the lock", async || {
        namespace.apply("a", &json!({ "leaseDurationSeconds": seconds.next() }));
        tokio::time::sleep(Duration::from_millis(500)).await;
        waiter.is_finished()
    })
    .await;
    waiter.granted().await;
}

#[tokio::test]
async fn a_waiter_keeps_the_ttl_that_it_has_seen_if_the_lease_no_longer_tells_it() {
    let namespace = Namespace::new();
    let backend = namespace.connect().await;
    create_foreign(&namespace, "theirs");
    acquire(&backend, &fixed_claim("ours", LONG)).await;
    let wait = |key| Waiter::start(backend.clone(), fixed_claim(key, LONG));
    let waiters = [wait("theirs").await, wait("ours").await];
    namespace.apply("theirs", &json!({ "leaseDurationSeconds": 1 }));
    let spec = json!({ "leaseDurationSeconds": 1, "renewTime": "2101-01-01T00:00:00.000000Z" });
    namespace.patch("ours", &json!({ "metadata": { "annotations": null }, "spec": spec }));
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(!waiters.iter().any(Waiter::is_finished));
}

#[tokio::test]
async fn one_try_gives_another_program_an_hour_if_its_ttl_was_overwritten() {
    let namespace = Namespace::new();
    let backend = namespace.connect().await;
    create_foreign(&namespace, "a");
    namespace.apply("a", &json!({ "leaseDurationSeconds": 1 }));
    namespace.age("a", LONG - SOME);
    assert!(!is_taken(&backend, "a").await);
    namespace.age("a", SOME * 2);
    assert_eq!(is_taken(&backend, "a").await, namespace.minor_version() >= 25);
}

#[tokio::test]
async fn neither_a_newcomer_nor_its_clean_up_ends_a_lease_that_was_just_renewed() {
    let namespace = Namespace::new();
    let holder = namespace.connect().await;
    let grant = acquire(&holder, &fixed_claim("ours", LONG)).await;
    holder.close().await.unwrap();
    create_foreign(&namespace, "theirs");
    for second in 1..=3 {
        namespace.age("ours", LONG * 3);
        namespace.age("theirs", LONG * 3);
        renew(&holder, &grant).await.unwrap();
        namespace.patch("theirs", &json!({ "spec": { "renewTime": time(second) } }));
    }
    let newcomer = namespace.connect().await;
    assert!(!is_taken(&newcomer, "ours").await && !is_taken(&newcomer, "theirs").await);
    assert!(is_taken(&newcomer, "new").await);
    newcomer.close().await.unwrap();
    assert_eq!(newcomer.list("").await.unwrap().len(), 3);

    namespace.age("ours", LONG * 3);
    namespace.age("theirs", LONG * 3);
    namespace.apply("theirs", &json!({}));
    assert!(is_taken(&newcomer, "ours").await);
    assert_eq!(is_taken(&newcomer, "theirs").await, namespace.minor_version() >= 25);
}
