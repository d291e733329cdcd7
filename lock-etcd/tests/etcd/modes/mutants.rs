//! Cases in which a waiter must be woken, played with our waiter and with a copy of its steps that has one flaw.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Client, DeleteOptions, GetOptions, KeyValue, WatchFilterType, WatchOptions};
use lock_core::Mode;
use lock_core::backend::Predecessors;
use lock_testkit::EtcdCluster;
use lock_testkit::support::{TEST_LIMIT, Waiter, soon};

use super::{QUEUE, acquire_many, claim, permit, release};
use crate::fixture::{admin, etcd, one, proxy, wait_without_timers, watch_of_a};

/// How long a flawed copy gets to show that it is not woken.
const A_WHILE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    LaterWritersCount,
    /// A permit watches only the key that is as many places ahead as its size.
    WatchesOneEntry,
}

/// The hold with the index `ends` is released while a claim waits behind the holds, and a writer behind that claim.
#[derive(Clone, Copy, Debug)]
struct Case {
    holds: (Mode, usize),
    waiter: Mode,
    ends: usize,
}

fn cases() -> [(Case, Flaw); 3] {
    let semaphore = |ends| Case { holds: (permit(3), 3), waiter: permit(3), ends };
    [
        (Case { holds: (Mode::Exclusive, 1), waiter: Mode::Shared, ends: 0 }, Flaw::LaterWritersCount),
        (semaphore(1), Flaw::WatchesOneEntry),
        (semaphore(2), Flaw::WatchesOneEntry),
    ]
}

/// A copy of the steps of a waiter, without leases or regular checks. Returns at its first watch, with the rest of the
/// wait.
async fn copy_waits(client: &Client, mode: Mode, flaw: Option<Flaw>) -> impl Future<Output = ()> {
    let size = mode.stored_size().unwrap();
    let put = client.kv_client().put(format!("{QUEUE}~{size}.copy"), "", None).await.unwrap();
    let ours = put.header().unwrap().revision();
    // The size of another key makes no difference.
    let mode_of = |kv: &KeyValue| if kv.key().contains(&b'~') { Mode::Shared } else { Mode::Exclusive };
    let watch_unless_admitted = async move || {
        let mut before = client.kv_client().get(QUEUE, Some(GetOptions::new().with_prefix())).await.unwrap().take_kvs();
        let counts_anyway = |kv: &KeyValue| flaw == Some(Flaw::LaterWritersCount) && mode_of(kv).is_exclusive();
        before.retain(|kv| kv.create_revision() < ours || counts_anyway(kv));
        before.sort_by_key(KeyValue::create_revision);
        if before.iter().map(mode_of).collect::<Predecessors>().admit(mode) {
            return None;
        }
        let options = WatchOptions::new().with_filters([WatchFilterType::NoPut]);
        let (key, options) = match before.iter().rfind(|kv| mode_of(kv).is_exclusive()) {
            Some(writer) => (writer.key(), options),
            None if flaw == Some(Flaw::WatchesOneEntry) => (before[before.len() - usize::from(size)].key(), options),
            None => (QUEUE.as_bytes(), options.with_prefix()),
        };
        let mut events = client.watch_client().watch(key, Some(options)).await.unwrap();
        assert!(events.message().await.unwrap().unwrap().created());
        Some(events)
    };
    let mut watch = watch_unless_admitted().await;
    assert!(watch.is_some(), "the copy must wait");
    async move {
        while let Some(mut events) = watch {
            events.message().await.unwrap();
            watch = watch_unless_admitted().await;
        }
    }
}

/// Plays a case with the waiter that `start` starts. Returns whether it is granted within `limit` of the release.
async fn play<F: Future>(cluster: &EtcdCluster, case: Case, limit: Duration, start: impl Future<Output = F>) -> bool {
    let others = etcd(cluster).await;
    let held = acquire_many(&others, case.holds.0, case.holds.1).await;
    let wait = start.await;
    let writer = Waiter::start(Arc::clone(&others), claim(Mode::Exclusive)).await;
    release(&others, &held[case.ends]).await;
    let is_granted = tokio::time::timeout(limit, wait).await.is_ok();
    writer.cancel();
    admin(cluster).await.delete(QUEUE, Some(DeleteOptions::new().with_prefix())).await.unwrap();
    is_granted
}

#[tokio::test]
async fn each_case_detects_its_flaw() {
    let cluster = one();
    let client = admin(&cluster).await;
    for (case, flaw) in cases() {
        assert!(play(&cluster, case, TEST_LIMIT, copy_waits(&client, case.waiter, None)).await, "{case:?}");
        assert!(!play(&cluster, case, A_WHILE, copy_waits(&client, case.waiter, Some(flaw))).await, "{flaw:?}");
    }
}

#[tokio::test]
async fn our_waiter_is_woken_in_each_case() {
    let cluster = one();
    for (case, _) in cases() {
        let proxy = proxy(&cluster);
        #[allow(clippy::async_yields_async, reason = "the rest of the wait follows the release")]
        let start = async {
            let watch = proxy.when(watch_of_a()).hold_reply();
            let waiter = wait_without_timers(&proxy, claim(case.waiter)).await;
            soon(watch.seen()).await;
            watch.release();
            async { waiter.await.unwrap() }
        };
        assert!(play(&cluster, case, TEST_LIMIT, start).await, "{case:?}");
    }
}

/// The watch does not report that deletion.
#[tokio::test]
async fn a_permit_notices_at_once_a_release_between_its_read_and_its_watch() {
    let cluster = one();
    let (others, proxy) = (etcd(&cluster).await, proxy(&cluster));
    let held = acquire_many(&others, permit(2), 2).await;
    let watch = proxy.when(watch_of_a()).hold_request();
    let waiter = wait_without_timers(&proxy, claim(permit(2))).await;
    soon(watch.seen()).await;
    release(&others, &held[1]).await;
    watch.release();
    soon(waiter).await.unwrap();
}
