//! Scenarios of the fault catalogue with details that the fault lab (`lock-lab`) does not observe.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lock_core::backend::Backend;
use lock_core::{ErrorKind, Lease, Locks, Release};
use lock_naive::{GetSet, NaiveOptions, SetnxExpire};
use lock_testkit::RedisServer;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, fixed_claim, soon};

use crate::fixture::long_timeout;

const KEY: &str = "orders/42";
const SECOND: Duration = Duration::from_secs(1);

/// S01 leaves a lock without a ttl behind, which only an operator can release.
#[tokio::test]
async fn a_lock_without_a_ttl_can_be_inspected_and_released_by_force() {
    let server = RedisServer::start().unwrap();
    server.command::<()>(&["SET", "hasp:naive-setnx-expire:orders/42", "the id of a dead client"]).unwrap();
    let client = SetnxExpire::connect_with(&server.url(), long_timeout()).await.unwrap();
    let claim = fixed_claim(KEY, SECOND);
    assert!(client.try_acquire(&claim).await.unwrap().is_none());
    let found = client.inspect(&claim.key).await.unwrap();
    assert_eq!((found.held, found.remaining), (true, None));
    assert_eq!(client.force_release(&claim.key).await.unwrap(), Release::Released);
    acquire(&client, &claim).await;
}

/// S02, but the client does not die: its keeper undoes the acquisition.
#[tokio::test]
async fn the_keeper_undoes_an_acquisition_whose_expire_is_lost() {
    let server = RedisServer::start().unwrap();
    let proxy = Proxy::start(server.addr()).unwrap();
    let cut = proxy.when(Request::command("EXPIRE")).cut();
    let ours = Locks::new(SetnxExpire::connect_with(&server.url_at(proxy.addr()), long_timeout()).await.unwrap());
    let theirs = Locks::new(SetnxExpire::connect_with(&server.url(), long_timeout()).await.unwrap());

    let failed = ours.lock(KEY).unwrap().with_lease(Lease::fixed(SECOND * 600)).try_acquire().await.unwrap_err();
    assert_eq!(failed.kind(), ErrorKind::Unavailable, "{failed}");
    assert_eq!(cut.times_seen(), 1);
    let guard = soon(theirs.lock(KEY).unwrap().acquire()).await.unwrap();
    assert!(guard.is_held());
}

/// S12. Two clients read the same expired stamp. The winner's GETSET arrives first. The loser's GETSET arrives second
/// and overwrites the winner's stamp, so the winner's release does not find its own stamp and deletes nothing.
#[tokio::test]
async fn a_getset_lock_is_stuck_until_the_losers_stamp_has_passed() {
    let server = RedisServer::start().unwrap();
    let proxy = Proxy::start(server.addr()).unwrap();
    let time = WallClock::new();
    // A long timeout, so that the proxy can hold a request.
    let options = NaiveOptions::new().with_request_limit(SECOND * 30);
    let client =
        async |url: String| GetSet::connect_with(&url, options.clone()).await.unwrap().with_clock(time.clock());
    let dead = client(server.url()).await;
    let winner = client(server.url()).await;
    let loser = client(server.url_at(proxy.addr())).await;
    let third = client(server.url()).await;

    acquire(&dead, &fixed_claim(KEY, SECOND)).await;
    time.advance(1_001);

    let held = proxy.when(Request::command("GETSET")).hold_request();
    let losing = tokio::spawn({
        let loser = loser.clone();
        async move { loser.try_acquire(&fixed_claim(KEY, SECOND * 5)).await }
    });
    soon(held.seen()).await;
    let grant = acquire(&winner, &fixed_claim(KEY, SECOND * 5)).await;
    held.release();
    assert!(losing.await.unwrap().unwrap().is_none(), "exactly one client wins");

    assert_eq!(winner.release(&grant).await.unwrap(), Release::NotHeld, "the key contains the loser's stamp");
    let next = fixed_claim(KEY, SECOND);
    assert!(third.try_acquire(&next).await.unwrap().is_none(), "no client holds the lock, and none can acquire it");
    time.advance(5_001);
    acquire(&third, &next).await;
}

/// A wall clock that moves only when a test advances it.
#[derive(Clone)]
struct WallClock(Arc<AtomicU64>);

impl WallClock {
    fn new() -> Self {
        Self(Arc::new(AtomicU64::new(1_767_225_600_000)))
    }

    fn advance(&self, millis: u64) {
        self.0.fetch_add(millis, Ordering::Relaxed);
    }

    fn clock(&self) -> Arc<dyn Fn() -> SystemTime + Send + Sync> {
        let millis = Arc::clone(&self.0);
        Arc::new(move || UNIX_EPOCH + Duration::from_millis(millis.load(Ordering::Relaxed)))
    }
}
