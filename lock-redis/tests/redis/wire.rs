//! The data in Redis that other programs see, and locks that other programs hold.

use std::sync::Arc;

use lock_core::backend::{Backend, Renew};
use lock_core::{ErrorKind, Lease, LockKey, Owner, Release};
use lock_redis::{Connection, Token, TokenOptions};
use lock_testkit::RedisServer;
use lock_testkit::support::{TEST_LIMIT, acquire, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, fixed, long_limit, millis, reentrant_at, renewed, token_at};

/// The owner in Redisson's format.
fn owner_field(owner: Owner) -> String {
    let hex = format!("{:032x}", owner.bits());
    format!("{}-{}-{}-{}-{}:1", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

#[tokio::test]
async fn a_reentrant_lock_looks_like_redissons() {
    let fixture = Fixture::new();
    let backend = fixture.reentrant(TEST_LIMIT).await;
    let owner = Owner::random();
    let lock = fixed(&backend, millis(30_000)).lock("orders/42").unwrap().with_owner(&owner);
    let outer = lock.acquire().await.unwrap();
    let held = || {
        let command = ["HGET", "orders/42", &owner_field(owner)];
        (fixture.server.command::<Option<u64>>(&command).unwrap(), fixture.server.holds("orders/42").unwrap())
    };
    assert_eq!(held(), (Some(1), vec![1]));
    let inner = lock.acquire().await.unwrap();
    assert_eq!(held(), (Some(2), vec![2]));
    assert!((1..=30_000).contains(&fixture.pttl("orders/42")));
    assert_eq!(inner.release().await.unwrap(), Release::Released);
    assert_eq!(held(), (Some(1), vec![1]));
    let monitor = fixture.server.monitor().unwrap();
    assert_eq!(outer.release().await.unwrap(), Release::Released);
    assert!(!fixture.exists("orders/42"));
    let published = monitor.commands().unwrap();
    let expected = ["PUBLISH", "redisson_lock__channel:{orders/42}", "0"];
    assert!(published.iter().any(|command| command.arguments == expected), "{published:?}");
}

#[tokio::test]
async fn a_partial_release_does_not_change_the_ttl() {
    let fixture = Fixture::new();
    let backend = fixture.reentrant(TEST_LIMIT).await;
    let owner = Owner::random();
    let short = fixed(&backend, millis(30_000)).lock("a").unwrap().with_owner(&owner);
    let outer = short.acquire().await.unwrap();
    let inner = short.acquire().await.unwrap();
    tokio::time::sleep(millis(100)).await;
    let before = fixture.pttl("a");
    assert_eq!(inner.release().await.unwrap(), Release::Released);
    let after = fixture.pttl("a");
    assert!(after <= before && after > 0, "{before} {after}");
    // And a re-entry with a shorter lease does not shorten it.
    let long = short.clone().with_lease(Lease::fixed(millis(60_000))).acquire().await.unwrap();
    let again = short.acquire().await.unwrap();
    assert!(fixture.pttl("a") > 30_000);
    drop((outer, long, again));
}

#[tokio::test]
async fn a_lock_of_redisson_excludes_ours_and_its_release_wakes_our_waiter() {
    let fixture = Fixture::new();
    let backend = fixture.reentrant(TEST_LIMIT).await;
    fixture.server.command::<()>(&["HSET", "a", "2b3c8f0e-6f0f-4b0e-9a3b-1c2d3e4f5a6b:47", "1"]).unwrap();
    fixture.server.command::<()>(&["PEXPIRE", "a", "300000"]).unwrap();
    assert!(backend.try_acquire(&fixed_claim("a", millis(30_000))).await.unwrap().is_none());
    let seen = backend.inspect(&LockKey::new("a").unwrap()).await.unwrap();
    assert_eq!(seen.holder.as_deref(), Some("2b3c8f0e-6f0f-4b0e-9a3b-1c2d3e4f5a6b:47"));
    assert_eq!(seen.fencing_token, None);

    let locks = renewed(&backend, millis(5_000));
    let waiter = tokio::spawn(async move { locks.lock("a").unwrap().acquire().await });
    let channel = "redisson_lock__channel:{a}";
    eventually("the waiter is subscribed", async || {
        fixture.server.command::<u64>(&["PUBLISH", channel, "1"]).unwrap() == 1
    })
    .await;
    fixture.server.command::<()>(&["DEL", "a"]).unwrap();
    fixture.server.command::<()>(&["PUBLISH", channel, "0"]).unwrap();
    let guard = soon(waiter).await.unwrap().unwrap();
    // This is what Redisson's `forceUnlock` does.
    fixture.server.command::<()>(&["DEL", "a"]).unwrap();
    assert_eq!(guard.release().await.unwrap(), Release::NotHeld);
    fixture.server.command::<()>(&["HSET", "a", "2b3c8f0e-6f0f-4b0e-9a3b-1c2d3e4f5a6b:47", "1"]).unwrap();
    let seen = backend.inspect(&LockKey::new("a").unwrap()).await.unwrap();
    assert_eq!((seen.label, seen.fencing_token), (None, None), "the last token is not that of this holder");
}

#[tokio::test]
async fn a_lock_of_another_library_excludes_ours_and_is_excluded() {
    let fixture = Fixture::new();
    let connection = Connection::connect_with(&fixture.server.url(), long_limit()).await.unwrap();
    let backend = Token::from_connection(connection, TokenOptions::new().with_prefix("")).await.unwrap();
    let set =
        |value: &str| fixture.server.command::<Option<String>>(&["SET", "job", value, "NX", "PX", "30000"]).unwrap();
    assert!(set("theirs").is_some());
    assert!(backend.try_acquire(&fixed_claim("job", millis(30_000))).await.unwrap().is_none());
    let key = LockKey::new("job").unwrap();
    let seen = backend.inspect(&key).await.unwrap();
    assert_eq!((seen.holder.as_deref(), seen.fencing_token), (Some("theirs"), None));
    fixture.server.command::<()>(&["DEL", "job"]).unwrap();
    let ours = acquire(&backend, &fixed_claim("job", millis(30_000))).await;
    assert!(set("theirs").is_none());
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Released);
    let error = backend.list("").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported);
}

#[tokio::test]
async fn fences_are_not_listed_as_locks() {
    let fixture = Fixture::new();
    let connection = Connection::connect_with(&fixture.server.url(), long_limit()).await.unwrap();
    // The key of a fence also begins with this prefix.
    let backend = Token::from_connection(connection, TokenOptions::new().with_prefix("hasp")).await.unwrap();
    acquire(&backend, &fixed_claim("a", millis(30_000))).await;
    assert!(fixture.exists("hasp-fence:{haspa}"));
    assert_eq!(backend.list("").await.unwrap(), [LockKey::new("a").unwrap()]);
}

#[tokio::test]
async fn a_waiter_waits_for_a_lock_without_a_ttl() {
    let fixture = Fixture::new();
    let backend = fixture.direct().await;
    fixture.server.command::<()>(&["SET", "hasp:a", "for ever"]).unwrap();
    let locks = renewed(&backend, millis(5_000));
    let waiter = tokio::spawn(async move { locks.lock("a").unwrap().acquire().await });
    tokio::time::sleep(millis(100)).await;
    assert!(!waiter.is_finished());
    fixture.server.command::<()>(&["DEL", "hasp:a"]).unwrap();
    drop(soon(waiter).await.unwrap().unwrap());
}

#[tokio::test]
async fn a_lock_does_not_use_a_key_of_the_application() {
    let fixture = Fixture::new();
    fixture.server.command::<()>(&["LPUSH", "orders", "1"]).unwrap();
    let backend = fixture.direct().await;
    let grant = acquire(&*backend, &fixed_claim("orders", millis(30_000))).await;
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    assert_eq!(fixture.server.command::<u64>(&["LLEN", "orders"]).unwrap(), 1);
}

#[tokio::test]
async fn a_cluster_node_accepts_every_script_because_the_keys_of_a_lock_share_a_slot() {
    let server = RedisServer::builder().config("cluster-enabled", "yes").start().unwrap();
    server.command::<()>(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]).unwrap();
    eventually("the node serves all slots", async || server.command::<()>(&["SET", "a", "1"]).is_ok()).await;
    let token: Arc<dyn Backend> = Arc::new(token_at(&server.url()).await.unwrap());
    let reentrant: Arc<dyn Backend> = Arc::new(reentrant_at(&server.url()).await.unwrap());
    for backend in [token, reentrant] {
        let mut refused = Vec::new();
        for name in ["n", "{", "}", "{}", "}{", "{n}", "{n}b", "n}b", "{}n", "n{", "🔒", "{{n}}", "n}{b}"] {
            let claim = fixed_claim(name, millis(30_000));
            let grant = match backend.try_acquire(&claim).await {
                Ok(grant) => grant.unwrap(),
                Err(error) if error.kind() == ErrorKind::InvalidInput => {
                    refused.push(name);
                    continue;
                }
                Err(error) => panic!("{name}: {error}"),
            };
            backend.renew(&[Renew::new(&grant, millis(40_000))]).await.remove(0).unwrap();
            assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
            acquire(&*backend, &fixed_claim(name, millis(30_000))).await;
            assert_eq!(backend.force_release(&claim.key).await.unwrap(), Release::Released);
        }
        if backend.guarantees().reentrant {
            assert_eq!(refused, ["{", "}", "{}", "}{", "n}b", "{}n", "n{"]);
        } else {
            assert_eq!(refused, [""; 0]);
        }
    }
}
