//! `etcdctl lock` and our locks under the same name.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Effect, ErrorKind, Mode, Release};
use lock_etcd::{Etcd, Names};
use lock_testkit::EtcdCluster;
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, eventually, renewed_claim};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::fixture::{admin, keys, one, patient, secs};

/// The name has a `/` and the prefix is empty, as `etcdctl` uses them.
const NAME: &str = "/it/one";

async fn ours(cluster: &EtcdCluster) -> Arc<Etcd> {
    let config = patient().with_prefix("").with_names(Names::Raw);
    Arc::new(Etcd::connect_with(cluster.urls(), config).await.unwrap())
}

/// Starts `etcdctl lock`, which prints its key when it holds the lock. The process ends with the test.
fn etcdctl(cluster: &EtcdCluster, ttl: Duration) -> Child {
    Command::new("etcdctl")
        .env("ETCDCTL_API", "3")
        .args(["--endpoints", &cluster.urls()[0], "--dial-timeout=60s"])
        .args(["lock", "--ttl", &ttl.as_secs().to_string(), NAME])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("etcdctl is not installed (Debian package `etcd-client`); run `./x setup`")
}

/// After a SIGTERM, `etcdctl` deletes its key.
async fn terminate(child: &Child) {
    assert!(Command::new("kill").arg(child.id().unwrap().to_string()).status().await.unwrap().success());
}

async fn wait_for_lock(child: &mut Child) -> String {
    let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
    tokio::time::timeout(TEST_LIMIT, lines.next_line())
        .await
        .expect("etcdctl gets the lock")
        .unwrap()
        .expect("etcdctl prints its key")
}

#[tokio::test]
async fn a_release_by_etcdctl_wakes_our_waiter() {
    let cluster = one();
    let etcd = ours(&cluster).await;
    let mut theirs = etcdctl(&cluster, secs(600));
    let key = wait_for_lock(&mut theirs).await;
    assert!(etcd.try_acquire(&renewed_claim(NAME, secs(600))).await.unwrap().is_none());
    let seen = etcd.inspect(&renewed_claim(NAME, secs(600)).key).await.unwrap();
    assert_eq!(seen.holder.as_deref(), key.rsplit('/').next());
    let waiter = Waiter::start(Arc::clone(&etcd), renewed_claim(NAME, secs(600))).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(!waiter.is_finished());
    terminate(&theirs).await;
    let grant = waiter.granted().await;
    assert_eq!(etcd.release(&grant).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn our_release_wakes_a_waiting_etcdctl() {
    let cluster = one();
    let etcd = ours(&cluster).await;
    let held = acquire(&etcd, &renewed_claim(NAME, secs(600))).await;
    let mut theirs = etcdctl(&cluster, secs(600));
    let admin = admin(&cluster).await;
    eventually("etcdctl is in the queue", async || keys(&admin, "/it/one/").await.len() == 2).await;
    assert!(
        tokio::time::timeout(Duration::from_secs(1), wait_for_lock(&mut theirs)).await.is_err(),
        "etcdctl got the lock"
    );
    assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
    wait_for_lock(&mut theirs).await;
    assert!(etcd.try_acquire(&renewed_claim(NAME, secs(600))).await.unwrap().is_none());
}

#[tokio::test]
async fn a_forced_release_ends_the_lock_of_etcdctl_and_spares_data() {
    let cluster = one();
    let (etcd, mut admin, key) = (ours(&cluster).await, admin(&cluster).await, renewed_claim(NAME, secs(600)).key);
    let mut theirs = etcdctl(&cluster, secs(600));
    wait_for_lock(&mut theirs).await;
    admin.put("/it/one/plan", "gold", None).await.unwrap();
    assert_eq!(etcd.force_release(&key).await.unwrap(), Release::Released);

    let error = etcd.force_release(&key).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
    assert!(error.to_string().contains("not a lock") && !error.to_string().contains("gold"), "{error}");
    assert_eq!(keys(&admin, "/it/one/plan").await.len(), 1);
}

/// A killed process cannot delete its key. Its lease ends, and then the lock is ours.
#[tokio::test]
async fn the_lock_of_a_killed_etcdctl_is_free_after_its_lease() {
    let cluster = one();
    let etcd = ours(&cluster).await;
    let mut theirs = etcdctl(&cluster, secs(6));
    wait_for_lock(&mut theirs).await;
    let waiter = Waiter::start(Arc::clone(&etcd), renewed_claim(NAME, secs(600))).await;
    theirs.kill().await.unwrap();
    let grant = waiter.granted().await;
    assert_eq!(etcd.release(&grant).await.unwrap(), Release::Released);
}

/// First come, first served, across both clients.
#[tokio::test]
async fn both_clients_share_one_queue() {
    let cluster = one();
    let (first, third) = (ours(&cluster).await, ours(&cluster).await);
    let admin = admin(&cluster).await;
    let held = acquire(&first, &renewed_claim(NAME, secs(600))).await;
    let mut second = etcdctl(&cluster, secs(600));
    eventually("etcdctl is in the queue", async || keys(&admin, "/it/one/").await.len() == 2).await;
    let waiter = Waiter::start(Arc::clone(&third), renewed_claim(NAME, secs(600))).await;
    assert_eq!(first.release(&held).await.unwrap(), Release::Released);
    wait_for_lock(&mut second).await;
    assert!(!waiter.is_finished());
    terminate(&second).await;
    let grant = waiter.granted().await;
    assert_eq!(third.release(&grant).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn etcdctl_waits_for_a_whole_group_and_keeps_its_place_before_the_next() {
    let cluster = one();
    let (etcd, admin) = (ours(&cluster).await, admin(&cluster).await);
    let claims = || [Mode::Shared, Mode::permit(2).unwrap()].map(|mode| renewed_claim(NAME, secs(600)).with_mode(mode));
    let [reader, permit] = claims();
    let (reader, permit) = (acquire(&etcd, &reader).await, acquire(&etcd, &permit).await);
    let mut theirs = etcdctl(&cluster, secs(600));
    eventually("etcdctl is in the queue", async || keys(&admin, "/it/one/").await.len() == 3).await;
    let mut later = Vec::new();
    for claim in claims() {
        later.push(Waiter::start(Arc::clone(&etcd), claim).await);
    }
    assert_eq!(etcd.release(&permit).await.unwrap(), Release::Released);
    let early = tokio::time::timeout(Duration::from_millis(500), wait_for_lock(&mut theirs)).await;
    assert!(early.is_err(), "etcdctl got the lock beside a reader");
    assert_eq!(etcd.release(&reader).await.unwrap(), Release::Released);
    wait_for_lock(&mut theirs).await;
    assert!(!later.iter().any(Waiter::is_finished));
    terminate(&theirs).await;
    for waiter in later {
        waiter.granted().await;
    }
}
