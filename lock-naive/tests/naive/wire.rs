//! The commands and values that the strategies write, read back from a real server.

use std::time::Duration;

use lock_core::backend::{Backend, Renew};
use lock_core::{ErrorKind, LockKey, Release};
use lock_naive::{BlindDelete, GetSet, SetnxExpire};
use lock_testkit::RedisServer;
use lock_testkit::support::{acquire, fixed_claim};

use crate::fixture::{long_timeout, manager, strategies};

const MINUTE: Duration = Duration::from_secs(60);

/// S03: truncating a ttl of half a second gives `EXPIRE key 0`, which deletes the key at once.
#[tokio::test]
async fn a_ttl_is_rounded_up_and_the_grant_reports_it() {
    let server = RedisServer::start().unwrap();
    let monitor = server.monitor().unwrap();
    let last_sent = || monitor.commands().unwrap().pop().unwrap().arguments.join(" ");

    let seconds = SetnxExpire::connect_with(&server.url(), long_timeout()).await.unwrap();
    let grant = acquire(&seconds, &fixed_claim("a", Duration::from_millis(10_400))).await;
    assert_eq!(grant.ttl, Duration::from_secs(11));
    assert_eq!(last_sent(), "EXPIRE hasp:naive-setnx-expire:a 11");
    assert!((1..=11_000).contains(&server.command::<i64>(&["PTTL", "hasp:naive-setnx-expire:a"]).unwrap()));

    let renewal = seconds.renew(&[Renew::new(&grant, Duration::from_nanos(20_000_000_001))]).await.remove(0).unwrap();
    assert_eq!(renewal.ttl, Duration::from_secs(21));
    assert_eq!(last_sent(), "EXPIRE hasp:naive-setnx-expire:a 21");

    let millis = BlindDelete::connect_with(&server.url(), long_timeout()).await.unwrap();
    let grant = acquire(&millis, &fixed_claim("a", Duration::from_micros(10_000_001))).await;
    assert_eq!(grant.ttl, Duration::from_millis(10_001));
    assert!(last_sent().ends_with(" NX PX 10001"), "{}", last_sent());
    assert!((1..=10_001).contains(&server.command::<i64>(&["PTTL", "hasp:naive-blind-delete:a"]).unwrap()));
}

#[tokio::test]
async fn each_name_is_its_own_lock_and_never_a_key_of_the_application() {
    let server = RedisServer::start().unwrap();
    let names = ["a", "a/b", "ab", "{a}", "{", "}", "a b", "a*", "a?", "[a]", "a\\", "🔒", "naive-getset:a", "hasp:a"];
    for backend in strategies(&server.url()).await {
        let other = strategies(&server.url()).await.into_iter().find(|other| other.name() == backend.name()).unwrap();
        for name in names {
            server.command::<()>(&["SET", name, "the application's"]).unwrap();
            assert!(backend.try_acquire(&fixed_claim(name, MINUTE)).await.unwrap().is_some(), "{name}");
            assert!(other.try_acquire(&fixed_claim(name, MINUTE)).await.unwrap().is_none(), "{name}");
            assert_eq!(server.command::<String>(&["GET", name]).unwrap(), "the application's");
        }
        for prefix in ["", "a", "a*", "a?", "[", "{", "\\", "🔒", "none"] {
            let mut listed: Vec<_> = backend.list(prefix).await.unwrap().iter().map(ToString::to_string).collect();
            let mut expected: Vec<_> = names.into_iter().filter(|name| name.starts_with(prefix)).collect();
            listed.sort_unstable();
            expected.sort_unstable();
            assert_eq!(listed, expected, "{prefix}");
        }
    }
}

#[tokio::test]
async fn the_same_name_under_another_prefix_is_another_lock() {
    let server = RedisServer::start().unwrap();
    let ours = BlindDelete::connect_with(&server.url(), long_timeout()).await.unwrap();
    let staging = long_timeout().with_prefix("staging:");
    let theirs = BlindDelete::connect_with(&server.url(), staging).await.unwrap();
    assert!(ours.try_acquire(&fixed_claim("a", MINUTE)).await.unwrap().is_some());
    assert_eq!(theirs.force_release(&LockKey::new("a").unwrap()).await.unwrap(), Release::NotHeld);
    assert!(theirs.try_acquire(&fixed_claim("a", MINUTE)).await.unwrap().is_some());
    assert_eq!(server.command::<u64>(&["EXISTS", "staging:naive-blind-delete:a"]).unwrap(), 1);
}

/// The renewals do not check the owner (S29), but they must check that the lock exists.
#[tokio::test]
async fn a_renewal_never_recreates_a_lock() {
    let server = RedisServer::start().unwrap();
    for backend in strategies(&server.url()).await {
        let grant = acquire(&*backend, &fixed_claim("a", MINUTE)).await;
        let other = acquire(&*backend, &fixed_claim("b", MINUTE)).await;
        assert_eq!(backend.force_release(&grant.claim.key).await.unwrap(), Release::Released);

        let mut answers = backend.renew(&[Renew::new(&grant, grant.ttl), Renew::new(&other, other.ttl)]).await;
        assert!(answers.pop().unwrap().is_ok(), "one lost lock does not fail the others");
        assert_eq!(answers.pop().unwrap().unwrap_err().kind(), ErrorKind::Lost);
        assert_eq!(server.command::<u64>(&["EXISTS", &format!("hasp:{}:a", backend.name())]).unwrap(), 0);
    }
}

#[tokio::test]
async fn an_existing_connection_manager_can_be_used() {
    let server = RedisServer::start().unwrap();
    let manager = manager(&server.url()).await;
    let backends: [Box<dyn Backend>; 3] = [
        Box::new(SetnxExpire::from_manager(manager.clone(), long_timeout()).await.unwrap()),
        Box::new(GetSet::from_manager(manager.clone(), long_timeout()).await.unwrap()),
        Box::new(BlindDelete::from_manager(manager, long_timeout()).await.unwrap()),
    ];
    for backend in backends {
        let grant = acquire(&*backend, &fixed_claim("a", MINUTE)).await;
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    }
}

/// This is why these locks do not use the connection of `lock-redis`, which needs HELLO.
#[tokio::test]
async fn a_server_without_hello_and_a_user_with_the_published_commands_are_enough() {
    let server = RedisServer::builder().config("rename-command", "HELLO \"\"").start().unwrap();
    let rights = "ACL SETUSER default -@all +setnx +expire +set +pexpire +getset +get +del";
    server.command::<()>(&rights.split(' ').collect::<Vec<_>>()).unwrap();
    for backend in strategies(&server.url()).await {
        let grant = acquire(&*backend, &fixed_claim("a", MINUTE)).await;
        backend.renew(&[Renew::new(&grant, MINUTE)]).await.remove(0).unwrap();
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    }
}
