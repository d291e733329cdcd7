//! A forced release ends only the grants that it has read, and they stay ended.

use std::sync::Arc;

use lock_core::backend::{Backend, Claim, Grant, Renew};
use lock_core::{ErrorKind, Lease, LockKey, Mode, Owner, Release};
use lock_redis::{Connection, Fair, FairOptions, Token, TokenOptions, Unlock};
use lock_testkit::RedisServer;
use lock_testkit::support::{acquire, soon};

use crate::fixture::{Fixture, LONG, fair_at, key_of, long_limit, pool, reentrant_at, requests, token_at};
use crate::holds::HOLDS;
use crate::permissions::server_for;

/// Each variant of a strategy, in each of its modes.
async fn variants(url: &str) -> Vec<(Arc<dyn Backend>, Mode)> {
    let connection = Connection::connect_with(url, long_limit()).await.unwrap().with_pool(pool(url));
    let fair = Fair::from_connection(connection.clone(), FairOptions::new().with_prefix("fair:")).await.unwrap();
    let mut backends: Vec<Arc<dyn Backend>> = vec![Arc::new(fair), Arc::new(reentrant_at(url).await.unwrap())];
    let token = TokenOptions::new;
    for options in [token(), token().without_fencing(), token().with_unlock(Unlock::Watch)] {
        backends.push(Arc::new(Token::from_connection(connection.clone(), options).await.unwrap()));
    }
    let modes = [Mode::Exclusive, Mode::Shared, Mode::permit(3).unwrap()];
    let all = backends.iter().flat_map(|backend| modes.map(|mode| (Arc::clone(backend), mode)));
    all.filter(|(backend, mode)| backend.supports(*mode)).collect()
}

fn key() -> LockKey {
    LockKey::new("a").unwrap()
}

/// All claims have one owner, so the owner does not distinguish their grants.
fn claim(mode: Mode) -> Claim {
    Claim::new(key(), Owner::from_bits(7), Lease::fixed(LONG)).with_mode(mode)
}

async fn is_held(backend: &dyn Backend, grant: &Grant) -> bool {
    let renewed = backend.renew(&[Renew::new(grant, LONG); 2]).await.remove(0);
    renewed.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::Lost, "{error}")).is_ok()
}

/// Runs `meanwhile` after a forced release has read the lock, and before its script arrives.
async fn force_late<T>(fixture: &Fixture, backend: &dyn Backend, meanwhile: impl Future<Output = T>) -> (Release, T) {
    let (key, late) = (key(), fixture.proxy.when(requests(backend).force_release).hold_request());
    let (forced, result) = tokio::join!(backend.force_release(&key), async {
        soon(late.seen()).await;
        let result = meanwhile.await;
        late.release();
        result
    });
    (forced.unwrap(), result)
}

#[tokio::test]
async fn a_late_forced_release_spares_the_next_holder_and_holds_that_have_joined() {
    let fixture = Fixture::new();
    let operators = variants(&fixture.proxy_url()).await;
    for ((backend, mode), (operator, _)) in variants(&fixture.server.url()).await.into_iter().zip(operators) {
        println!("{} {mode}", backend.name());
        let (forced, first) = force_late(&fixture, &*operator, acquire(&*backend, &claim(mode))).await;
        assert_eq!(forced, Release::NotHeld);
        let (forced, mut next) = force_late(&fixture, &*operator, async {
            assert_eq!(backend.release(&first).await.unwrap(), Release::Released);
            acquire(&*backend, &claim(mode)).await
        })
        .await;
        assert_eq!(forced, Release::NotHeld);
        if !mode.is_exclusive() {
            let (forced, joined) = force_late(&fixture, &*operator, acquire(&*backend, &claim(mode))).await;
            assert_eq!((forced, is_held(&*backend, &next).await), (Release::Released, false));
            next = joined;
        }
        assert_eq!(backend.release(&next).await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn a_grant_stays_lost_if_a_late_request_of_its_claim_takes_the_lock_again() {
    let fixture = Fixture::new();
    for (backend, mode) in variants(&fixture.server.url()).await {
        println!("{} {mode}", backend.name());
        let forced = acquire(&*backend, &claim(mode)).await;
        let seen = backend.inspect(&key()).await.unwrap();
        assert_eq!(backend.force_release_seen(&key(), &seen).await.unwrap(), Release::Released);
        let revived = acquire(&*backend, &forced.claim).await;
        if forced.fencing_token.is_some() {
            assert!(!is_held(&*backend, &forced).await);
            assert_eq!(backend.release(&forced).await.unwrap(), Release::NotHeld);
            assert_eq!(backend.force_release_seen(&key(), &seen).await.unwrap(), Release::NotHeld);
        }
        // An evicted fence is no interruption.
        fixture.server.command::<()>(&["DEL", &format!("hasp-fence:{{{}}}", key_of(&*backend, "a"))]).unwrap();
        assert!(is_held(&*backend, &revived).await);
        assert_eq!(backend.release(&revived).await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn a_forced_hold_stays_lost_in_a_group_that_lives_on() {
    let fixture = Fixture::new();
    let operators = variants(&fixture.proxy_url()).await;
    let all = variants(&fixture.server.url()).await.into_iter().zip(operators);
    for ((backend, mode), (operator, _)) in all.filter(|((_, mode), _)| !mode.is_exclusive()) {
        println!("{} {mode}", backend.name());
        let forced = acquire(&*backend, &claim(mode)).await;
        force_late(&fixture, &*operator, acquire(&*backend, &claim(mode))).await;
        // Neither a second forced release nor a renewal removes the mark.
        let (_, joined) = force_late(&fixture, &*operator, acquire(&*backend, &claim(mode))).await;
        assert!(is_held(&*backend, &joined).await);
        assert_eq!(backend.inspect(&key()).await.unwrap().holders, Some(1));

        acquire(&*backend, &forced.claim).await;
        assert!(!is_held(&*backend, &forced).await);
        assert_eq!(backend.release(&forced).await.unwrap(), Release::NotHeld);
        assert_eq!(backend.release(&joined).await.unwrap(), Release::Released);
        assert_eq!(fixture.server.command::<Vec<String>>(&["KEYS", "*holds*"]).unwrap(), [""; 0]);
    }
}

#[tokio::test]
async fn permissions_for_the_lock_suffice_to_end_a_group_or_a_value_that_is_no_text() {
    let (server, url) = server_for("~hasp:* +@connection +info +eval +evalsha +get +set +del +pttl +pexpire");
    let connection = Connection::connect_with(&url, long_limit()).await.unwrap();
    let operator = Token::from_connection(connection, TokenOptions::new().without_fencing()).await.unwrap();
    let fair = fair_at(&server.url()).await.unwrap();
    let reader = acquire(&fair, &claim(Mode::Shared)).await;
    assert_eq!(operator.force_release(&key()).await.unwrap(), Release::Released);
    assert!(!is_held(&fair, &reader).await);

    server.command::<()>(&["EVAL", r"redis.call('SET', 'hasp:a', '\255\0%41')", "0"]).unwrap();
    let seen = operator.inspect(&key()).await.unwrap();
    assert_eq!(operator.force_release_seen(&key(), &seen).await.unwrap(), Release::Released);
}

/// The request names each hold, and Lua's `unpack` returns at most 8,000 values.
#[tokio::test]
async fn a_forced_release_ends_ten_thousand_holds() {
    let server = RedisServer::start().unwrap();
    let token = token_at(&server.url()).await.unwrap();
    for backend in [&fair_at(&server.url()).await.unwrap() as &dyn Backend, &token] {
        acquire(backend, &claim(Mode::permit(3).unwrap())).await;
        let add = "for hold = 1, 10000 do redis.call('ZADD', KEYS[1], 4e12, hold .. '~0') end";
        server.command::<()>(&["EVAL", add, "1", HOLDS]).unwrap();
        assert_eq!(backend.force_release(&key()).await.unwrap(), Release::Released);
        assert!(!backend.inspect(&key()).await.unwrap().held, "{}", backend.name());
    }
}
