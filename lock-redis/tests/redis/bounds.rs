//! Checks with the real server that the ttl of a lock is above zero, and never more than the client asked for.

use std::cell::Cell;
use std::time::Duration;

use lock_core::backend::Renew;
use lock_core::{ErrorKind, Lease, LossReason, Release};
use lock_testkit::support::{TEST_LIMIT, acquire, fixed_claim, soon};
use lock_testkit::tier::quick_or_full;
use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestRunner};

use crate::fixture::{Fixture, LONG, SHORT_TTL, fixed, key_of, millis, renewed, requests, with_each_strategy};

/// Ttls from the minimum to the maximum, with every order of magnitude equally likely.
fn ttls() -> impl Strategy<Value = Duration> {
    let nanos = |from: u64, to: u64| (from..=to).prop_map(Duration::from_nanos);
    let max = u64::try_from(Lease::MAX_TTL.as_nanos()).unwrap();
    prop_oneof![
        nanos(100_000_000, 1_000_000_000),
        nanos(1_000_000_000, 60_000_000_000),
        nanos(60_000_000_000, 86_400_000_000_000),
        nanos(86_400_000_000_000, max),
        Just(Lease::MAX_TTL),
    ]
}

#[test]
fn the_ttl_on_the_server_is_above_zero_and_at_most_the_requested_one() {
    let fixture = Fixture::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for backend in runtime.block_on(fixture.each(TEST_LIMIT)) {
        let cases = Cell::new(0);
        TestRunner::new(ProptestConfig {
            cases: quick_or_full(40, 200),
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })
        .run(&(ttls(), ttls()), |(first, second)| {
            cases.set(cases.get() + 1);
            let name = format!("p{}", cases.get());
            let key = key_of(&*backend, &name);
            runtime.block_on(async {
                let mut grant = acquire(&*backend, &fixed_claim(&name, first)).await;
                let read = fixture.pttl(&key);
                prop_assert!(within(read, grant.ttl) || has_expired(read, grant.ttl), "{read} of {:?}", grant.ttl);
                prop_assert!(grant.ttl >= first && grant.ttl < first + millis(1));
                let renewal = backend.renew(&[Renew::new(&grant, second)]).await.remove(0);
                let Ok(renewal) = renewal else {
                    prop_assert!(first < SHORT);
                    return Ok(());
                };
                grant.ttl = grant.ttl.max(renewal.ttl);
                let read = fixture.pttl(&key);
                prop_assert!(within(read, grant.ttl) || has_expired(read, grant.ttl), "{read} of {:?}", grant.ttl);
                // A renewal never shortens the ttl.
                prop_assert!(
                    grant.ttl < Duration::from_secs(20)
                        || read > i64::try_from(grant.ttl.as_millis()).unwrap() - 10_000
                );
                let _either = backend.release(&grant).await.unwrap();
                prop_assert!(!fixture.exists(&key));
                Ok(())
            })
        })
        .unwrap();
    }
}

/// A key with a shorter ttl may have expired before the test reads it, on a busy machine.
const SHORT: Duration = Duration::from_secs(10);

/// Whether the key has expired or is in its last millisecond, which only a short ttl allows.
fn has_expired(pttl: i64, ttl: Duration) -> bool {
    matches!(pttl, -2 | 0) && ttl < SHORT
}

fn within(pttl: i64, ttl: Duration) -> bool {
    pttl > 0 && u128::try_from(pttl).unwrap() <= ttl.as_millis()
}

#[tokio::test]
async fn extending_many_times_never_exceeds_the_ttl() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let guard = fixed(&backend, millis(20_000)).lock("a").unwrap().acquire().await.unwrap();
        for _ in 0..quick_or_full(10, 100) {
            guard.extend(millis(20_000)).await.unwrap();
            assert!(within(fixture.pttl(&key_of(&*backend, "a")), millis(20_000)));
            assert!(guard.remaining() <= millis(20_000));
        }
        assert_eq!(guard.release().await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn extending_a_lost_lock_does_not_create_it_again() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let key = key_of(&*backend, "a");
        let locks = fixed(&backend, millis(30_000));
        let guard = locks.lock("a").unwrap().acquire().await.unwrap();
        fixture.server.command::<()>(&["DEL", &key]).unwrap();
        let other = acquire(&*backend, &fixed_claim("a", millis(30_000))).await;
        assert_eq!(backend.release(&other).await.unwrap(), Release::Released);
        assert_eq!(guard.extend(millis(30_000)).await.unwrap_err().kind(), ErrorKind::Lost);
        assert!(!fixture.exists(&key));
        assert_eq!(soon(guard.lost()).await, LossReason::NotHeld);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extension_during_a_renewal_never_exceeds_the_ttl_on_the_server() {
    with_each_strategy(TEST_LIMIT, async |fixture, backend| {
        let renewal = fixture.proxy.when(requests(&*backend).renew).hold_reply();
        let guard = renewed(&backend, SHORT_TTL).lock("a").unwrap().acquire().await.unwrap();
        soon(renewal.seen()).await;
        for ttl in [LONG, TEST_LIMIT, LONG * 2] {
            tokio::join!(guard.extend(ttl), async { renewal.release() }).0.unwrap();
            // In this order, a pause between the readings only makes the guard's value smaller.
            let (deadline, on_server) = (guard.deadline(), fixture.pttl(&key_of(&*backend, "a")));
            let in_guard = i64::try_from(deadline.remaining().as_millis()).unwrap();
            assert!(in_guard <= on_server, "{in_guard} ms remain for the guard, and {on_server} ms on the server");
        }
        assert!(guard.is_held());
    })
    .await;
}

#[tokio::test]
async fn a_late_renewal_with_a_shorter_ttl_does_not_shorten_the_lease() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let grant = acquire(&*backend, &fixed_claim("a", millis(30_000))).await;
        backend.renew(&[Renew::new(&grant, millis(60_000))]).await.remove(0).unwrap();
        backend.renew(&[Renew::new(&grant, millis(30_000))]).await.remove(0).unwrap();
        assert!(fixture.pttl(&key_of(&*backend, "a")) > 45_000);
    }
}

#[tokio::test]
async fn a_ttl_out_of_range_is_refused_without_a_request() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        for ttl in [Duration::ZERO, Duration::from_nanos(99_999_999), Lease::MAX_TTL + millis(1), Duration::MAX] {
            let asked = fixture.proxy.count("EVALSHA");
            let error = backend.try_acquire(&fixed_claim("a", ttl)).await.unwrap_err();
            assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, lock_core::Effect::None));
            let error = fixed(&backend, ttl).lock("a").unwrap().acquire().await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidInput);
            assert_eq!(fixture.proxy.count("EVALSHA"), asked);
        }
        assert!(fixture.keys().is_empty());
        let grant = acquire(&*backend, &fixed_claim("b", millis(30_000))).await;
        let error = backend.renew(&[Renew::new(&grant, Duration::ZERO)]).await.remove(0).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(fixture.pttl(&key_of(&*backend, "b")) > 0);
        fixture.server.command::<()>(&["FLUSHALL"]).unwrap();
    }
}
