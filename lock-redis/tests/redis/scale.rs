//! Many locks and waiters: hundreds, and thousands in the full tier.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::{Backend, Stop};
use lock_core::{Lease, Locks, Moment, Options, Release};
use lock_redis::{Token, TokenOptions};
use lock_testkit::RedisServer;
use lock_testkit::fault::{Direction, Segments};
use lock_testkit::support::{TEST_LIMIT, acquire, eventually_within, fixed_claim};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{Fixture, millis, open};

/// A timeout for thousands of waiters, on a machine that is busy with other tests.
const LIMIT: Duration = Duration::from_secs(300);

/// A client with a long request timeout, because thousands of requests may be ahead.
async fn client(server: &RedisServer) -> Arc<dyn Backend> {
    Arc::new(Token::from_connection(open(&server.url(), TEST_LIMIT).await, TokenOptions::new()).await.unwrap())
}

/// Replies must not be mixed up while thousands of confirmations arrive. The reconnect of the redis crate itself mixes
/// them up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_command_gets_the_reply_of_another_while_many_channels_are_subscribed_again() {
    let fixture = Fixture::new();
    let holder = client(&fixture.server).await;
    let backend = fixture.token(Duration::from_secs(30)).await;
    let names: Vec<_> = (0..quick_or_full(600, 5_000)).map(|number| format!("w{number}")).collect();
    join_all(names.iter().map(async |name| acquire(&*holder, &fixed_claim(name, Duration::from_secs(300))).await))
        .await;

    let stop = Stop::new();
    let waiters: Vec<_> = names
        .iter()
        .map(|name| {
            let (backend, claim, stop) = (Arc::clone(&backend), fixed_claim(name, millis(60_000)), stop.clone());
            tokio::spawn(async move {
                loop {
                    // An attempt that was under way when the connection was cut fails. `Locks` also waits again.
                    if let Ok(outcome) = backend.acquire(&claim, &stop).await {
                        break outcome;
                    }
                }
            })
        })
        .collect();
    let channels = || fixture.server.command::<Vec<String>>(&["PUBSUB", "CHANNELS"]).unwrap().len();
    eventually_within(LIMIT, "all waiters are subscribed", async || channels() == names.len()).await;

    // Each of these locks has a different holder and token.
    let mut known = Vec::new();
    for number in 0..quick_or_full(10, 50) {
        let grant = acquire(&*holder, &fixed_claim(&format!("k{number}"), Duration::from_secs(300))).await;
        known.push((format!("{:032x}", grant.claim.id.bits()), grant));
    }
    let inspect_all = async || {
        for (holder, grant) in &known {
            // A request may fail on the lost connection, but a reply must be the right one.
            if let Ok(found) = backend.inspect(&grant.claim.key).await {
                assert_eq!(found.holder.as_ref(), Some(holder));
                assert_eq!(found.fencing_token, grant.fencing_token);
            }
        }
    };
    inspect_all().await;
    fixture.proxy.set_segments(Direction::ToClient, Some(Segments::of(61)));
    for _ in 0..3 {
        fixture.proxy.cut_connections();
        let limit = Moment::now().saturating_add(LIMIT);
        inspect_all().await;
        while channels() < names.len() {
            inspect_all().await;
            assert!(!limit.remaining().is_zero(), "{} of {} are subscribed", channels(), names.len());
        }
        inspect_all().await;
    }
    fixture.proxy.set_segments(Direction::ToClient, None);
    stop.fire();
    for waiter in waiters {
        // No waiter has acquired a lock that another client holds.
        assert!(waiter.await.unwrap().is_none());
    }
    eventually_within(LIMIT, "no subscription is left", async || channels() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_locks_and_waiters_leave_nothing_behind() {
    let fixture = Fixture::new();
    let names: Vec<_> = (0..quick_or_full(600, 10_000)).map(|number| format!("n{number}")).collect();
    let (holding, waiting) = (client(&fixture.server).await, client(&fixture.server).await);
    let ttl = Duration::from_secs(120);
    let options = || Options::new().with_lease(Lease::renewed(ttl)).with_unavailable_after(LIMIT);
    let holders = Locks::with_options(Arc::clone(&holding), options());
    let waiters = Locks::with_options(Arc::clone(&waiting), options());
    // Starts the keepers and the connections.
    drop(holders.lock("first").unwrap().acquire().await.unwrap());
    drop(waiters.lock("second").unwrap().acquire().await.unwrap());
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    eventually_within(LIMIT, "the first two are free", async || {
        !fixture.exists("hasp:first") && !fixture.exists("hasp:second")
    })
    .await;
    let tasks_before = tasks();

    let guards: Vec<_> =
        join_all(names.iter().map(async |name| holders.lock(name).unwrap().acquire().await.unwrap())).await;
    let waits: Vec<_> = names
        .iter()
        .map(|name| {
            let lock = waiters.lock(name).unwrap();
            tokio::spawn(async move { lock.acquire().await.map(drop) })
        })
        .collect();
    let channels = || fixture.server.command::<Vec<String>>(&["PUBSUB", "CHANNELS"]).unwrap().len();
    eventually_within(LIMIT, "all waiters are subscribed", async || channels() == names.len()).await;
    for wait in &waits {
        wait.abort();
    }
    for wait in waits {
        assert!(wait.await.is_err_and(|error| error.is_cancelled()));
    }
    eventually_within(LIMIT, "no subscription is left", async || channels() == 0).await;
    for guard in guards {
        assert!(guard.is_held());
        drop(guard);
    }
    let held = || fixture.server.command::<Vec<String>>(&["KEYS", "hasp:*"]).unwrap().len();
    eventually_within(LIMIT, "no lock is left", async || held() == 0).await;
    eventually_within(LIMIT, "no task is left", async || tasks() <= tasks_before).await;
    // Only the last fencing tokens remain, and each of them expires.
    let left: Vec<String> = fixture.server.command(&["KEYS", "*"]).unwrap();
    assert!(left.iter().all(|key| key.starts_with("hasp-fence:{hasp:")));
    assert!(left.iter().step_by(501).all(|key| (1..=86_400_000 + 120_000).contains(&fixture.pttl(key))));

    let again = waiters.lock(&names[0]).unwrap().acquire().await.unwrap();
    assert_eq!(again.release().await.unwrap(), Release::Released);
}
