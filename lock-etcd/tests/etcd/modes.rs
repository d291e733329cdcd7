//! Readers and permits: their keys, and what their calls cost.

mod faults;
mod wake_ups;

use std::sync::Arc;

use lock_core::backend::{Backend, Claim, Grant, Renew, Stop};
use lock_core::{Mode, Release};
use lock_etcd::Etcd;
use lock_testkit::EtcdCluster;
use lock_testkit::fault::Proxy;
use lock_testkit::support::{Waiter, acquire, eventually, fixed_claim, renewed_claim};

use crate::fixture::{admin, count, etcd, etcd_at, keys, one, secs, url, watch_of_a};

const QUEUE: &str = "hasp/a/";

fn permit(of: usize) -> Mode {
    Mode::permit(of).unwrap()
}

/// Its ttl is so long that no keep-alive makes a waiter check its position.
fn claim(mode: Mode) -> Claim {
    renewed_claim("a", secs(600)).with_mode(mode)
}

async fn behind_proxy(cluster: &EtcdCluster) -> (Proxy, Arc<Etcd>) {
    let proxy = Proxy::start_etcd(cluster.member(0).addr()).unwrap();
    let etcd = etcd_at(url(&proxy)).await;
    (proxy, etcd)
}

async fn acquire_many(etcd: &Etcd, mode: Mode, count: usize) -> Vec<Grant> {
    let mut held = Vec::new();
    for _ in 0..count {
        held.push(acquire(etcd, &claim(mode)).await);
    }
    held
}

async fn release(etcd: &Etcd, grant: &Grant) {
    assert_eq!(etcd.release(grant).await.unwrap(), Release::Released);
}

/// The numbers of holds and of waiters.
async fn counts(etcd: &Etcd) -> (Option<u64>, u64) {
    let seen = etcd.inspect(&claim(Mode::Shared).key).await.unwrap();
    (seen.holders, seen.waiters.unwrap())
}

#[tokio::test]
async fn the_keys_have_the_documented_names_and_are_used_again() {
    let cluster = one();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    let writer = acquire(&etcd, &claim(Mode::Exclusive)).await;
    let (key, session) = keys(&admin, QUEUE).await.remove(0);
    let client = key.strip_prefix(QUEUE).unwrap();
    release(&etcd, &writer).await;
    let expected = [format!("~0.{client}"), format!("~0.{client}-1"), format!("~12.{client}")];
    let expected = expected.map(|name| (format!("{QUEUE}{name}"), session));
    for _ in 0..2 {
        let mut held = acquire_many(&etcd, Mode::Shared, 2).await;
        let labelled = claim(permit(12)).with_label("host");
        held.push(acquire(&etcd, &labelled).await);
        assert_eq!(keys(&admin, QUEUE).await, expected);
        let stored = admin.kv_client().get(&*expected[2].0, None).await.unwrap().take_kvs().remove(0);
        assert_eq!(stored.value_str().unwrap(), format!("{:032x}:host", labelled.id.bits()));
        assert_eq!(held[2].fencing_token.unwrap().value(), u64::try_from(stored.create_revision()).unwrap());
        for grant in &held {
            release(&etcd, grant).await;
        }
    }
}

/// After a last renewal, the key is still in the store, but the client has forgotten it.
#[tokio::test]
async fn a_hold_that_was_left_behind_counts_and_does_not_block_its_client() {
    let cluster = one();
    let etcd = etcd(&cluster).await;
    for mode in [Mode::Shared, permit(3)] {
        let left = acquire(&etcd, &claim(mode)).await;
        etcd.renew(&[Renew::last(&left, secs(60))]).await.remove(0).unwrap();
        drop(left);
        let tried = acquire(&etcd, &claim(mode)).await;
        etcd.acquire(&claim(mode), &Stop::new()).await.unwrap().unwrap();
        assert_eq!(counts(&etcd).await, (Some(3), 0));
        assert_eq!(etcd.force_release(&tried.claim.key).await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn a_free_hold_takes_one_request_and_a_refused_try_writes_nothing() {
    let cluster = one();
    let ((proxy, etcd), admin) = (behind_proxy(&cluster).await, admin(&cluster).await);
    let revision = async || admin.kv_client().get("x", None).await.unwrap().header().unwrap().revision();
    for mode in [Mode::Shared, permit(2)] {
        let before = proxy.count("Txn");
        let tried = acquire(&etcd, &claim(mode)).await;
        let waited = etcd.acquire(&claim(mode), &Stop::new()).await.unwrap().unwrap();
        let written = revision().await;
        assert!(etcd.try_acquire(&claim(permit(2))).await.unwrap().is_none());
        assert_eq!(revision().await, written);
        release(&etcd, &tried).await;
        release(&etcd, &waited).await;
        assert_eq!(proxy.count("Txn") - before, 5, "{mode}");
    }
    let _writer = acquire(&etcd, &claim(Mode::Exclusive)).await;
    let written = revision().await;
    for mode in [Mode::Shared, permit(2)] {
        assert!(etcd.try_acquire(&claim(mode)).await.unwrap().is_none());
        assert!(etcd.try_acquire(&fixed_claim("a", secs(60)).with_mode(mode)).await.unwrap().is_none());
    }
    assert_eq!(revision().await, written);
    assert_eq!(admin.lease_client().leases().await.unwrap().leases().len(), 1, "only the session is left");
}

#[tokio::test]
async fn a_reader_does_not_read_its_group_and_a_forced_release_ends_all_of_it() {
    const READERS: usize = 150;

    let cluster = one();
    let etcd = etcd_at(cluster.member(0).url()).await;
    let sent = || cluster.member(0).metric("etcd_network_client_grpc_sent_bytes_total").unwrap();
    let writer = acquire(&etcd, &claim(Mode::Exclusive)).await;
    let before = sent();
    let readers = (0..READERS).map(|_| Waiter::start(Arc::clone(&etcd), claim(Mode::Shared)));
    let readers = futures_util::future::join_all(readers).await;
    release(&etcd, &writer).await;
    let held = futures_util::future::join_all(readers.into_iter().map(Waiter::granted)).await;
    // One list of half of the readers has more than 4,000 bytes.
    let each = (sent() - before) / READERS as f64;
    assert!(each < 4_000.0, "{each} bytes for each reader");

    let next = Waiter::start(Arc::clone(&etcd), claim(Mode::Exclusive)).await;
    let last = Waiter::start(Arc::clone(&etcd), claim(Mode::Shared)).await;
    assert_eq!(counts(&etcd).await, (Some(READERS as u64), 2));
    assert_eq!(etcd.force_release(&held[0].claim.key).await.unwrap(), Release::Released);
    let next = next.granted().await;
    assert_eq!(counts(&etcd).await, (None, 1));
    release(&etcd, &next).await;
    last.granted().await;
}

#[tokio::test]
async fn a_waiting_permit_does_not_check_before_enough_older_holds_have_ended() {
    const HOLDS: usize = 20;

    let cluster = one();
    let (others, (proxy, etcd)) = (etcd_at(cluster.member(0).url()).await, behind_proxy(&cluster).await);
    let held = acquire_many(&others, Mode::Shared, HOLDS + 1).await;
    let waiter = Waiter::start(etcd, claim(permit(1))).await;
    for older in &held[..HOLDS] {
        release(&others, older).await;
    }
    for _ in 0..HOLDS {
        release(&others, &acquire(&others, &claim(Mode::Shared)).await).await;
    }
    // Its entry, and its regular checks, which come at growing intervals.
    assert!(proxy.count("Txn") < HOLDS as u64 / 2 && !waiter.is_finished(), "{:?}", proxy.counts());
    release(&others, &held[HOLDS]).await;
    waiter.granted().await;
}

/// A writer watches the newest older key, and must not take its deletion for the end of the group.
#[tokio::test]
async fn a_writer_waits_for_a_group_that_ends_from_its_newest_hold() {
    let cluster = one();
    let (group, (proxy, etcd)) = (etcd(&cluster).await, behind_proxy(&cluster).await);
    let mut held = acquire_many(&group, Mode::Shared, 2).await;
    held.push(acquire(&group, &claim(permit(3))).await);
    let writer = Waiter::start(etcd, claim(Mode::Exclusive)).await;
    while let Some(newest) = held.pop() {
        let watches = 3 - held.len();
        eventually("the writer watches the next hold", async || count(&proxy, &watch_of_a()) >= watches).await;
        assert!(!writer.is_finished());
        release(&group, &newest).await;
    }
    writer.granted().await;
}

#[tokio::test]
async fn a_key_with_any_foreign_name_is_a_writer() {
    let cluster = one();
    let (etcd, mut kv) = (etcd(&cluster).await, admin(&cluster).await.kv_client());
    for name in [&b""[..], b"694d7a", b"~", b"~/", b"~:", b"~shared", b"\x7f", b"\xff\xff"] {
        let key = [QUEUE.as_bytes(), name].concat();
        kv.put(&*key, "", None).await.unwrap();
        let mut waiters = Vec::new();
        for mode in [Mode::Shared, permit(5)] {
            assert!(etcd.try_acquire(&claim(mode)).await.unwrap().is_none(), "{mode} beside {name:?}");
            waiters.push(Waiter::start(Arc::clone(&etcd), claim(mode)).await);
        }
        assert_eq!(counts(&etcd).await, (None, 2), "{name:?}");
        kv.delete(key, None).await.unwrap();
        for waiter in waiters {
            release(&etcd, &waiter.granted().await).await;
        }
    }
}

#[tokio::test]
async fn a_group_remains_until_its_last_lease_ends() {
    let cluster = one();
    let etcd = etcd(&cluster).await;
    let claims = [30, 300, 60].map(|ttl| fixed_claim("a", secs(ttl)).with_mode(Mode::Shared));
    for claim in &claims {
        acquire(&etcd, claim).await;
    }
    assert!(etcd.inspect(&claims[0].key).await.unwrap().remaining.unwrap() > secs(200));
}
