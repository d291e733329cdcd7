//! How much one session carries. Many long paths matter in the transaction that ends the session, and in the message
//! that sets the watches again after a reconnect.

use std::sync::Arc;

use futures_util::future::join_all;
use lock_core::backend::{Backend, Renew, Stop};
use lock_core::{Error, ErrorKind, Release};
use lock_testkit::fault::Request;
use lock_testkit::support::{TEST_LIMIT, acquire, eventually};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::fixture::{Fixture, builder, claim, locks, metric, nodes, open, patient};

/// A key with the longest possible path: 1,536 bytes, the prefix and the node's name.
fn long(at: usize) -> String {
    format!("{}{at:04}", "/".repeat(508))
}

/// The end of a session is one transaction with the paths of all its nodes. A server that cannot read this transaction
/// never starts again.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_can_restart_after_the_end_of_a_client_with_many_locks() {
    // The server reads twice this size. That is more than half a megabyte, and less than the paths of these locks.
    let ensemble = builder(1).property("jute.maxbuffer", "300000").start().unwrap();
    let ours = open(&ensemble.hosts(), patient()).await;
    join_all((0..450).map(async |at| acquire(&ours, &claim(&long(at))).await)).await;
    drop(ours);
    eventually("its sessions end", async || metric(&ensemble, "zk_ephemerals_count") == 0).await;
    ensemble.restart(0).unwrap();
    acquire(&open(&ensemble.hosts(), patient()).await, &claim("after")).await;
}

/// The client library sets all watches of a session again after a reconnect. The session does not survive this if the
/// watches do not fit in one message.
#[tokio::test(flavor = "multi_thread")]
async fn a_cut_connection_loses_no_lock_and_no_waiter_with_many_watched_paths() {
    // More than 128 KiB of paths, which the client library could not watch again.
    const WAITERS: usize = 90;

    let fixture = Fixture::private(1);
    let (ours, theirs) = (fixture.proxied().await, fixture.direct().await);
    let locks = locks(&ours);
    let mine = acquire(&ours, &claim("mine")).await;
    let held = join_all((0..WAITERS).map(async |at| acquire(&theirs, &claim(&long(at))).await)).await;
    let mut waiters = JoinSet::new();
    for at in 0..WAITERS {
        let lock = locks.lock(long(at)).unwrap();
        waiters.spawn(async move { lock.acquire().await });
    }
    let watches = || metric(&fixture.ensemble, "zk_watch_count");
    eventually("the waiters watch", async || {
        fixture.proxy.count("exists") >= WAITERS as u64 && watches() >= WAITERS as u64
    })
    .await;

    fixture.proxy.cut_connections();
    let is_renewed = async || ours.renew(&[Renew::new(&mine, mine.ttl)]).await[0].is_ok();
    eventually("the lock is renewed", is_renewed).await;
    eventually("the waiters watch again", async || watches() >= WAITERS as u64).await;
    for grant in &held {
        assert_eq!(theirs.release(grant).await.unwrap(), Release::Released);
    }
    while let Some(next) = timeout(TEST_LIMIT, waiters.join_next()).await.expect("each waiter gets its lock") {
        drop(next.unwrap().expect("each waiter gets its lock"));
    }
    assert!(is_renewed().await);
}

/// With a check for each node, the last answers would come too late, and the keeper would repeat those renewals behind
/// the next ones.
#[tokio::test(flavor = "multi_thread")]
async fn many_locks_are_renewed_by_one_list_that_shows_the_lost_one() {
    const LOCKS: usize = 300;

    let fixture = Fixture::new().await;
    let options = patient().with_prefix(format!("{}/hasp", fixture.root));
    let ours = open(&fixture.proxy.addr().to_string(), options).await;
    let grants = join_all((0..LOCKS).map(async |at| acquire(&ours, &claim(&format!("many/{at}"))).await)).await;
    assert_eq!(fixture.direct().await.force_release(&grants[7].claim.key).await.unwrap(), Release::Released);
    let batch: Vec<_> = grants.iter().map(|grant| Renew::new(grant, grant.ttl)).collect();
    // Not every `exists`, because the client also checks the paths that it has created.
    let checks = fixture.proxy.when(Request::command("exists").with_part("-lock-")).cut();
    let renewals = ours.renew(&batch).await;
    assert_eq!(checks.times_seen(), 0);
    for (at, renewal) in renewals.iter().enumerate() {
        assert_eq!(renewal.as_ref().err().map(Error::kind), (at == 7).then_some(ErrorKind::Lost), "lock {at}");
    }
}

/// The first attempt fails together with its connection. Before the second attempt, the client gets another
/// session. The second attempt must continue in the first session, which has the claim's node.
#[tokio::test]
async fn a_waiter_keeps_its_queue_entry_when_its_client_gets_another_session() {
    let fixture = Fixture::new().await;
    let (ours, theirs, admin) = (fixture.proxied().await, fixture.direct().await, fixture.admin().await);
    let _held = acquire(&theirs, &claim("wanted")).await;
    let wanted = claim("wanted");
    let wait = || {
        let (ours, wanted, stop) = (Arc::clone(&ours), wanted.clone(), Stop::new());
        (stop.clone(), tokio::spawn(async move { ours.acquire(&wanted, &stop).await }))
    };
    let (stop, waiting) = wait();
    eventually("the claim waits", async || stop.is_waiting()).await;
    let queue = async || {
        let mut queue = nodes(&admin, "/hasp/wanted").await;
        queue.sort_unstable();
        queue
    };
    let before = queue().await;
    let _cut = fixture.proxy.when(Request::command("exists")).cut();
    timeout(TEST_LIMIT, waiting).await.unwrap().unwrap().expect_err("its check is cut");
    eventually("it is connected again", async || ours.inspect(&wanted.key).await.is_ok()).await;
    // More locks than one session carries.
    let mut held = Vec::new();
    for some in 0..10 {
        held.extend(join_all((0..34).map(async |at| acquire(&ours, &claim(&long(some * 34 + at))).await)).await);
    }
    // The first session needs room for the second attempt.
    assert_eq!(ours.release(&held[0]).await.unwrap(), Release::Released);
    let (stop, waiting) = wait();
    eventually("the claim waits", async || stop.is_waiting()).await;
    assert_eq!(queue().await, before);
    waiting.abort();
}
