//! When a lease has ended, and what becomes of its Lease. The tests make Leases old instead of waiting.

use std::time::Duration;

use lock_core::backend::{Backend, Renew};
use lock_kubernetes::Kubernetes;
use lock_testkit::fault::Request;
use lock_testkit::support::{Waiter, acquire, eventually, fixed_claim, soon};
use serde_json::json;

use crate::fixture::{LONG, Namespace, SOME, is_taken, renew};

#[tokio::test]
async fn one_try_takes_over_after_the_ttl_and_the_margin_whatever_the_holders_clock_showed() {
    let namespace = Namespace::new();
    let options = namespace.options(&namespace.admin()).with_clock_margin(SOME * 2);
    let backend = namespace.connect_with(options).await;
    for (key, time) in [("slow", "2001-01-01T00:00:00.000000Z"), ("fast", "2101-01-01T00:00:00.000000Z")] {
        let crashed = acquire(&backend, &fixed_claim(key, LONG)).await;
        namespace.patch(key, &json!({ "spec": { "renewTime": time } }));
        namespace.age(key, LONG + SOME);
        assert!(!is_taken(&backend, key).await && backend.inspect(&crashed.claim.key).await.unwrap().held);
        namespace.age(key, SOME * 2);
        assert!(!backend.inspect(&crashed.claim.key).await.unwrap().held);
        assert!(acquire(&backend, &fixed_claim(key, LONG)).await.fencing_token > crashed.fencing_token);
    }
}

#[tokio::test]
async fn a_holder_that_is_another_program_gets_a_second_ttl() {
    let namespace = Namespace::new();
    let backend = namespace.connect().await;
    let ours = acquire(&backend, &fixed_claim("a", LONG).with_label("ours")).await;
    renew(&backend, &ours).await.unwrap();
    // It keeps the annotations.
    namespace.patch("a", &json!({ "spec": { "holderIdentity": "go", "renewTime": "2001-01-01T00:00:00.000000Z" } }));
    namespace.age("a", LONG * 2 - SOME);
    let seen = backend.inspect(&ours.claim.key).await.unwrap();
    assert_eq!((seen.holder.as_deref(), seen.label, seen.fencing_token), (Some("go"), None, None));
    assert!(!is_taken(&backend, "a").await);
    namespace.age("a", SOME * 2);
    assert_eq!(is_taken(&backend, "a").await, namespace.minor_version() >= 25);
}

#[tokio::test]
async fn the_server_times_a_lease_that_was_created_empty_once_hasp_has_written_it() {
    let namespace = Namespace::new();
    namespace.create(&json!({ "metadata": { "name": "a" }, "spec": {} }));
    assert!(namespace.lease("a")["metadata"]["managedFields"].is_null());
    let backend = namespace.connect().await;
    assert!(is_taken(&backend, "a").await);
    assert!(!is_taken(&backend, "a").await);
    namespace.age("a", LONG + SOME);
    assert!(is_taken(&backend, "a").await);
}

#[tokio::test]
async fn without_the_servers_times_only_a_waiter_takes_over() {
    let namespace = Namespace::new();
    let backend = namespace.connect().await;
    let crashed = acquire(&backend, &fixed_claim("a", Duration::from_secs(1))).await;
    namespace.patch("a", &json!({ "metadata": { "managedFields": [{}] } }));
    tokio::time::sleep(Duration::from_millis(2_100)).await;
    assert!(!is_taken(&backend, "a").await);
    let next = Waiter::start(backend.clone(), fixed_claim("a", LONG)).await.granted().await;
    assert!(next.sent_at.saturating_duration_since(crashed.sent_at) > Duration::from_secs(3));
}

#[tokio::test]
async fn a_jump_of_the_servers_clock_does_not_mislead_a_waiter_that_has_seen_a_renewal() {
    let namespace = Namespace::new();
    let holder = namespace.connect().await;
    let grant = acquire(&holder, &fixed_claim("a", LONG)).await;
    let (backend, proxy) = namespace.through_proxy(&namespace.admin()).await;
    let waiter = Waiter::start(backend, fixed_claim("a", LONG)).await;
    renew(&holder, &grant).await.unwrap();
    namespace.age("a", LONG * 2);
    // The second read begins after the waiter has judged the first.
    for _ in 0..2 {
        let reads = proxy.count("get");
        eventually("the waiter reads, or has the lock", async || waiter.is_finished() || proxy.count("get") > reads)
            .await;
    }
    assert!(!waiter.is_finished() && proxy.count("update") == 0);
}

#[tokio::test]
async fn a_waiter_follows_renewals_and_a_shorter_ttl_without_reading_each() {
    let namespace = Namespace::new();
    let holder = namespace.connect().await;
    let grant = acquire(&holder, &fixed_claim("a", LONG)).await;
    let (backend, proxy) = namespace.through_proxy(&namespace.admin()).await;
    let waiter = Waiter::start(backend, fixed_claim("a", LONG)).await;
    for _ in 0..100 {
        renew(&holder, &grant).await.unwrap();
    }
    let renewal = holder.renew(&[Renew::last(&grant, Duration::from_secs(1))]).await.remove(0).unwrap();
    let next = waiter.granted().await;
    assert!(next.sent_at.saturating_duration_since(renewal.sent_at) >= renewal.ttl);
    assert!(proxy.count("get") < 50, "{:?}", proxy.counts());
}

#[tokio::test]
async fn a_client_that_creates_a_lease_deletes_those_of_hasp_that_have_ended() {
    let namespace = Namespace::new();
    let earlier = namespace.connect().await;
    for key in ["ended", "held", "renewed-meanwhile"] {
        acquire(&earlier, &fixed_claim(key, LONG)).await;
    }
    earlier.close().await.unwrap();
    let spec = json!({ "holderIdentity": "go", "leaseDurationSeconds": 1, "renewTime": "2001-01-01T00:00:00.000000Z" });
    namespace.create(&json!({ "metadata": { "name": "foreign" }, "spec": spec }));
    for (name, age) in
        [("ended", LONG + SOME), ("foreign", LONG), ("held", LONG - SOME), ("renewed-meanwhile", LONG * 2)]
    {
        namespace.age(name, age);
    }

    let (backend, proxy) = namespace.through_proxy(&namespace.admin()).await;
    let deletion = proxy.when(Request::command("delete").with_argument("renewed-meanwhile")).hold_request();
    acquire(&backend, &fixed_claim("new", LONG)).await;
    soon(deletion.seen()).await;
    acquire(&earlier, &fixed_claim("renewed-meanwhile", LONG)).await;
    deletion.release();
    backend.close().await.unwrap();
    assert_eq!(namespace.names(), ["foreign", "held", "new", "renewed-meanwhile"]);
}

#[tokio::test]
async fn a_delayed_release_needs_no_clock_margin_unless_no_clock_is_trusted() {
    let namespace = Namespace::new();
    let connect =
        async |margin| namespace.connect_with(namespace.options(&namespace.admin()).with_clock_margin(margin)).await;
    let (backend, distrustful) = (connect(LONG).await, connect(Duration::MAX).await);
    // The clean-up leaves this one alone.
    namespace.apply("a", &json!({}));
    let grant = acquire(&backend, &fixed_claim("a", LONG)).await;
    backend.renew(&[Renew::last(&grant, LONG)]).await.remove(0).unwrap();
    namespace.age("a", LONG - SOME);
    let remaining = async |backend: &Kubernetes| backend.inspect(&grant.claim.key).await.unwrap().remaining;
    assert!((SOME / 2..=SOME + Duration::from_secs(1)).contains(&remaining(&backend).await.unwrap()));
    assert!(!is_taken(&backend, "a").await && remaining(&distrustful).await.is_none());
    namespace.age("a", SOME + Duration::from_secs(1));
    assert!(!is_taken(&distrustful, "a").await && is_taken(&backend, "a").await);
    namespace.age("a", LONG + SOME);
    assert!(!is_taken(&backend, "a").await, "the next holder has its margin");
}
