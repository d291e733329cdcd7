//! Fencing tokens grow, even if the data is lost.

use lock_core::{FencingToken, Lease, Owner, Release};
use lock_testkit::support::{TEST_LIMIT, acquire, fixed_claim};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{Fixture, fixed, key_of, millis};

#[tokio::test]
async fn tokens_grow_over_many_hand_overs_a_flush_and_a_restart() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let mut last = FencingToken::new(0);
        let mut next = async || {
            let grant = acquire(&*backend, &fixed_claim("a", millis(30_000))).await;
            let token = grant.fencing_token.unwrap();
            assert!(token > last, "{token} after {last}");
            assert!(token.value() < 1 << 53);
            last = token;
            assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
        };
        for _ in 0..quick_or_full(100, 1_000) {
            next().await;
        }
        fixture.server.command::<()>(&["FLUSHALL"]).unwrap();
        next().await;
        fixture.server.restart().unwrap();
        // The first request may fail on the old connection.
        while backend.inspect(fixed(&backend, millis(500)).lock("a").unwrap().key()).await.is_err() {}
        next().await;
    }
}

#[tokio::test]
async fn a_token_is_the_last_one_plus_one_if_the_clock_lags() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let fence = &format!("hasp-fence:{{{}}}", key_of(&*backend, "a"));
        // 2^52: far ahead of any clock, and too large for Lua's own number format.
        fixture.server.command::<()>(&["SET", fence, "4503599627370496"]).unwrap();
        for expected in [4_503_599_627_370_497, 4_503_599_627_370_498] {
            let grant = acquire(&*backend, &fixed_claim("a", millis(30_000))).await;
            assert_eq!(grant.fencing_token, Some(FencingToken::new(expected)));
            assert_eq!(fixture.server.command::<u64>(&["GET", fence]).unwrap(), expected);
            assert!((86_400_000 + 20_000..=86_400_000 + 30_000).contains(&fixture.pttl(fence)));
            assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
        }
        fixture.server.command::<()>(&["FLUSHALL"]).unwrap();
    }
}

#[tokio::test]
async fn a_token_stays_the_same_on_re_entry() {
    let fixture = Fixture::new();
    let backend = fixture.reentrant(TEST_LIMIT).await;
    let lock = fixed(&backend, millis(30_000)).lock("a").unwrap().with_owner(&Owner::random());
    let outer = lock.acquire().await.unwrap();
    let inner = lock.clone().with_lease(Lease::fixed(millis(40_000))).acquire().await.unwrap();
    assert_eq!(outer.fencing_token(), inner.fencing_token());
}
