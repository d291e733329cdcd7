//! Faults of the server itself.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use futures_util::FutureExt;
use lock_core::backend::{Backend, Renew};
use lock_core::{Effect, ErrorKind, Lease, Moment, Release};
use lock_kubernetes::{Kubernetes, KubernetesOptions};
use lock_testkit::KubernetesCluster;
use lock_testkit::fault::{Message, Proxy, Request};
use lock_testkit::support::{Waiter, acquire, eventually, fixed_claim, renewed_claim};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::fixture::{LONG, Namespace, renew};

/// The server gives up on its write to etcd, which arrives afterwards.
#[tokio::test]
async fn a_write_that_is_applied_after_its_504_is_found_again() {
    let cluster = KubernetesCluster::builder().etcd_proxy().flag("request-timeout", "5s").start().unwrap();
    let (namespace, etcd) = (Namespace::of(&cluster), cluster.etcd_proxy().unwrap());
    let backend = namespace.connect().await;
    let [found, abandoned, renewed, released] =
        ["found", "abandoned", "renewed", "released"].map(|key| fixed_claim(key, LONG));
    let (renewed, released) = (acquire(&backend, &renewed).await, acquire(&backend, &released).await);
    let versions = || {
        ["found", "abandoned", "renewed", "released"]
            .map(|name| namespace.lease(name)["metadata"]["resourceVersion"].take())
    };
    let before = versions();

    let late = etcd.when(Request::command("Txn").with_part(&namespace.name)).every_time().hold_request();
    let (first, second, third, fourth) = tokio::join!(
        backend.try_acquire(&found),
        backend.try_acquire(&abandoned),
        renew(&backend, &renewed),
        backend.release(&released),
    );
    for error in [first.unwrap_err(), second.unwrap_err(), third.unwrap_err(), fourth.unwrap_err()] {
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown), "{error:?}");
        // Two timers of the server race. If the second finds that the first has begun the 504, it ends the connection.
        let message = error.to_string();
        assert!(message.contains("answered 504") || message.contains("was lost"), "{error:?}");
    }
    assert_eq!(versions(), before);
    late.release();
    eventually("all four are applied", async || versions().iter().zip(&before).all(|(now, before)| now != before))
        .await;

    assert!(backend.try_acquire(&fixed_claim("found", LONG)).await.unwrap().is_none());
    assert_eq!(backend.release(&acquire(&backend, &found).await).await.unwrap(), Release::Released);
    backend.abandon(&abandoned).await.unwrap();
    renew(&backend, &renewed).await.unwrap();
    assert_eq!(backend.release(&released).await.unwrap(), Release::NotHeld);
    assert_eq!(namespace.names(), ["renewed"]);
}

/// A server that has restarted does not know the changes since an earlier version, and ends such a watch with 410.
#[tokio::test]
async fn a_lock_survives_a_restart_and_a_waiter_watches_again_after_410() {
    let cluster = Arc::new(KubernetesCluster::start().unwrap());
    let namespace = Namespace::of(&cluster);
    let account = namespace.account(&["get", "create", "update", "delete", "list", "watch"]);
    let holder = namespace.connect_with(namespace.options(&account)).await;
    let grant = acquire(&holder, &fixed_claim("a", LONG)).await;
    let (backend, proxy) = namespace.through_proxy(&account).await;
    let (sender, events) = channel();
    proxy.on_message(move |message| {
        if let Message::Push(words) = message {
            let _ = sender.send(String::from_utf8_lossy(&words[1]).into_owned());
        }
    });

    // A later write makes the Lease's version older than the new server's memory.
    cluster.new_namespace().unwrap();
    let restart = spawn_blocking({
        let cluster = Arc::clone(&cluster);
        move || cluster.servers()[0].restart().unwrap()
    });
    // Until it has read the Roles, a starting server refuses this account. That must count as an outage.
    while !restart.is_finished() {
        match holder.inspect(&grant.claim.key).await {
            Ok(seen) => assert_eq!(seen.fencing_token, grant.fencing_token),
            Err(error) => assert!(error.is_temporary(), "{error:?}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
    restart.await.unwrap();

    let waiter = Waiter::start(backend, fixed_claim("a", LONG)).await;
    let has_got = async |part| eventually(part, async || events.try_iter().any(|event| event.contains(part))).await;
    has_got("\"code\":410").await;
    eventually("it lists and watches again", async || proxy.count("list") > 0 && proxy.count("watch") > 1).await;
    renew(&holder, &grant).await.unwrap();
    has_got("MODIFIED").await;
    assert_eq!(holder.release(&grant).await.unwrap(), Release::Released);
    assert!(waiter.granted().await.fencing_token > grant.fencing_token);
}

#[tokio::test]
async fn the_late_reply_to_a_renewal_counts_once_and_only_for_its_own_lock_and_ttl() {
    let namespace = Namespace::new();
    let proxy = Proxy::start_kubernetes(namespace.cluster.servers()[0].plain_addr()).unwrap();
    let kubeconfig = namespace.cluster.kubeconfig_text(&format!("http://{}", proxy.addr()), &namespace.admin());
    let (patient, options) = (namespace.connect().await, KubernetesOptions::new().with_kubeconfig_text(kubeconfig));
    let held = acquire(&patient, &renewed_claim("a", LONG)).await;
    let other = acquire(&patient, &renewed_claim("b", LONG)).await;
    let mut fixed = held.clone();
    fixed.claim.lease = Lease::fixed(LONG);
    // On a busy machine, the default timeout may end another request, or the wait for the late reply.
    eventually("a renewal succeeds without a new request", async || {
        renew(&patient, &held).await.unwrap();
        let Ok(backend) = Kubernetes::connect_with(&namespace.name, options.clone()).await else { return false };
        // The first write has a longer timeout.
        let Ok(_) = renew(&backend, &other).await else { return false };
        let late = proxy.when(Request::any()).every_time().hold_reply();
        assert_eq!(renew(&backend, &held).await.unwrap_err().kind(), ErrorKind::Unavailable);
        let failed_at = Moment::now();
        late.release();
        let has_arrived = eventually("the reply arrives", async || backend.grown_request_limit().is_some());
        let _tried_again_otherwise = timeout(Duration::from_secs(10), has_arrived).await;

        let at_once = |renew| backend.renew(&[renew]).now_or_never().map(|mut answers| answers.remove(0).unwrap());
        let others =
            [Renew::new(&other, LONG), Renew::new(&held, LONG * 2), Renew::last(&held, LONG), Renew::new(&fixed, LONG)];
        assert!(others.into_iter().all(|renew| at_once(renew).is_none()));
        let Some(renewal) = at_once(Renew::new(&held, LONG)) else { return false };
        assert!(renewal.sent_at < failed_at && at_once(Renew::new(&held, LONG)).is_none());
        true
    })
    .await;
}
