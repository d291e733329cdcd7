//! Fixtures: clusters, clients, and functions that read the store.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use etcd_client::{Client, GetOptions};
use lock_core::backend::{Backend, Claim, Grant, Renew, Renewal, Stop};
use lock_core::{ErrorKind, Locks, Options, Result};
use lock_etcd::{Etcd, EtcdOptions};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, eventually, soon};
use lock_testkit::{EtcdCluster, EtcdClusterBuilder};
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinHandle;

/// The request timeout of a test in which one request must exceed it, and another must succeed at its first try. It
/// outlasts a stall of a busy machine.
pub(crate) const SHORT_TIMEOUT: Duration = secs(4);

/// A runtime whose clock stands still.
pub(crate) static FROZEN: LazyLock<Handle> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let handle = runtime.handle().clone();
    // A paused clock does not jump while a blocking task runs.
    let endless = runtime.spawn_blocking(|| {
        loop {
            std::thread::park();
        }
    });
    std::thread::spawn(move || runtime.block_on(endless));
    handle
});

pub(crate) const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

pub(crate) fn builder() -> EtcdClusterBuilder {
    EtcdCluster::builder().quick()
}

/// Members that keep their leader through a stall of a busy machine. Their shortest ttl is 5 s.
pub(crate) fn steady(members: usize) -> EtcdClusterBuilder {
    builder().members(members).default_timing().flag("election-timeout", "3000")
}

pub(crate) fn one() -> EtcdCluster {
    builder().start().unwrap()
}

pub(crate) fn three() -> EtcdCluster {
    steady(3).start().unwrap()
}

pub(crate) fn proxy(cluster: &EtcdCluster) -> Proxy {
    Proxy::start_etcd(cluster.member(0).addr()).unwrap()
}

pub(crate) fn url(proxy: &Proxy) -> String {
    format!("http://{}", proxy.addr())
}

/// Options with which no request fails because the machine is slow.
pub(crate) fn patient() -> EtcdOptions {
    EtcdOptions::new().with_request_limit(TEST_LIMIT).with_connect_limit(TEST_LIMIT)
}

pub(crate) async fn etcd(cluster: &EtcdCluster) -> Arc<Etcd> {
    Arc::new(Etcd::connect_with(cluster.urls(), patient()).await.unwrap())
}

pub(crate) async fn etcd_at(url: String) -> Arc<Etcd> {
    Arc::new(Etcd::connect_with([url], patient()).await.unwrap())
}

/// A client whose connection stays on the test's runtime.
pub(crate) async fn provided(proxy: &Proxy) -> Arc<Etcd> {
    Arc::new(Etcd::from_client(Client::connect([url(proxy)], None).await.unwrap(), patient()).await.unwrap())
}

/// A client whose requests give up after `limit`.
pub(crate) async fn with_timeout(urls: &[String], limit: Duration) -> Arc<Etcd> {
    Arc::new(answered(|| Etcd::connect_with(urls, patient().with_request_limit(limit))).await)
}

/// Locks that wait for the end of an outage.
pub(crate) fn locks(etcd: Arc<Etcd>) -> Locks {
    Locks::with_options(etcd, Options::new().with_unavailable_after(TEST_LIMIT))
}

/// Repeats a call while the store is unavailable, as `Locks` does, and returns the first answer.
#[allow(clippy::future_not_send, reason = "the test awaits it on its own thread")]
pub(crate) async fn answered<T, F: Future<Output = Result<T>>>(call: impl Fn() -> F) -> T {
    soon(async {
        loop {
            match call().await {
                Ok(answer) => return answer,
                Err(error) => assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
}

pub(crate) async fn renew(etcd: &Etcd, grant: &Grant) -> Result<Renewal> {
    etcd.renew(&[Renew::new(grant, grant.ttl)]).await.remove(0)
}

/// A request to watch keys of the lock `a`.
pub(crate) fn watch_of_a() -> Request {
    Request::command("Watch").with_part("hasp/a/")
}

pub(crate) fn count(proxy: &Proxy, request: &Request) -> usize {
    proxy.recent().iter().filter(|words| request.matches(words)).count()
}

/// Starts a waiter that only a message can wake, and returns when it is in the queue. The clock of its runtime stands
/// still, so it makes no regular check.
pub(crate) async fn wait_without_timers(proxy: &Proxy, claim: Claim) -> JoinHandle<Grant> {
    let etcd = provided(proxy).await;
    let stop = Stop::new();
    let reported = stop.clone();
    let wait = FROZEN.spawn(async move { etcd.acquire(&claim, &stop).await.unwrap().unwrap() });
    eventually("the claim waits", async || reported.is_waiting()).await;
    wait
}

/// A client of the tests, independent of the locks.
pub(crate) async fn admin(cluster: &EtcdCluster) -> Client {
    Client::connect(cluster.urls(), None).await.unwrap()
}

/// The keys that begin with `prefix`, oldest first, each with its lease.
pub(crate) async fn keys(admin: &Client, prefix: &str) -> Vec<(String, i64)> {
    let options = GetOptions::new().with_prefix();
    let mut kvs = admin.kv_client().get(prefix, Some(options)).await.unwrap().take_kvs();
    kvs.sort_by_key(etcd_client::KeyValue::create_revision);
    kvs.iter().map(|kv| (kv.key_str().unwrap().to_owned(), kv.lease())).collect()
}

pub(crate) async fn revoke(admin: &Client, lease: i64) {
    admin.lease_client().revoke(lease).await.unwrap();
}
