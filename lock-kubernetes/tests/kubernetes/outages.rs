//! Faults of the server itself.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Effect, ErrorKind, Release};
use lock_testkit::KubernetesCluster;
use lock_testkit::fault::{Message, Request};
use lock_testkit::support::{Waiter, acquire, eventually, fixed_claim};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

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
        assert!(error.to_string().contains("answered 504"), "{error:?}");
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
