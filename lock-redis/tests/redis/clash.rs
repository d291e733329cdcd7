//! A lock of `Reentrant` has the name of a hash of the application.

use std::sync::Arc;

use lock_core::backend::{Backend, Renew, Stop};
use lock_core::{Effect, Error, ErrorKind, Release};
use lock_redis::{Reentrant, ReentrantOptions};
use lock_testkit::RedisServer;
use lock_testkit::fault::Request;
use lock_testkit::support::{TEST_LIMIT, acquire, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, LONG, fixed, millis, open, reentrant_at};
use crate::hashes::{DATA, LOCKS, Sample};
use crate::permissions::server_for;

fn write(server: &RedisServer, sample: &Sample) {
    println!("{sample:?}");
    server.command::<()>(&["DEL", "a"]).unwrap();
    let fields = sample.fields();
    let words = fields.iter().flat_map(|(field, value)| [&**field, value]);
    server.command::<()>(&Vec::from_iter(["HSET", "a"].into_iter().chain(words))).unwrap();
    if sample.has_ttl {
        server.command::<()>(&["EXPIRE", "a", "3600"]).unwrap();
    }
}

fn length(server: &RedisServer) -> usize {
    server.command(&["HLEN", "a"]).unwrap()
}

#[track_caller]
fn assert_names_the_clash(error: &Error) {
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
    let text = format!("{error} {error:?}");
    assert!(text.contains("`a`") && text.contains("This hash is not a lock"), "{text}");
    assert!(!text.contains("plan") && !text.contains("gold"), "{text}");
}

#[tokio::test]
async fn an_unknown_hash_is_held_if_it_has_a_ttl_or_else_an_error_and_no_call_changes_it() {
    let server = RedisServer::start().unwrap();
    let (backend, claim) = (reentrant_at(&server.url()).await.unwrap(), fixed_claim("a", LONG));
    // It leaves a fence, by which `list` finds the name.
    let former = acquire(&backend, &claim).await;
    for sample in DATA {
        write(&server, sample);
        if sample.has_ttl {
            assert!(backend.try_acquire(&claim).await.unwrap().is_none());
            let seen = backend.inspect(&claim.key).await.unwrap();
            assert!(seen.held && seen.remaining.is_some() && seen.holder.is_none(), "{seen:?}");
            assert_names_the_clash(&backend.force_release_seen(&claim.key, &seen).await.unwrap_err());
            assert!(seen.label.unwrap().contains("data with the same name"));
        } else {
            assert_names_the_clash(&backend.try_acquire(&claim).await.unwrap_err());
            assert_names_the_clash(&soon(backend.acquire(&claim, &Stop::new())).await.unwrap_err());
            assert_names_the_clash(&backend.inspect(&claim.key).await.unwrap_err());
        }
        assert_names_the_clash(&backend.force_release(&claim.key).await.unwrap_err());
        assert_eq!(backend.list("").await.unwrap().len(), usize::from(sample.has_ttl));
        let renewed = backend.renew(&[Renew::new(&former, LONG)]).await.remove(0);
        assert_eq!(renewed.unwrap_err().kind(), ErrorKind::Lost);
        assert_eq!(backend.release(&former).await.unwrap(), Release::NotHeld);
        backend.abandon(&claim).await.unwrap();
        assert_eq!(length(&server), sample.fields().len());
        assert_eq!(server.command::<i64>(&["PTTL", "a"]).unwrap() > 0, sample.has_ttl);
    }
    let commands: String = server.command(&["INFO", "commandstats"]).unwrap();
    assert!(!commands.contains("hgetall"), "a whole hash was read: {commands}");

    server
        .command::<()>(&["EVAL", r"redis.call('DEL', 'a') redis.call('HSET', 'a', '\255', '\255gold')", "0"])
        .unwrap();
    assert_names_the_clash(&backend.inspect(&claim.key).await.unwrap_err());
}

#[tokio::test]
async fn a_foreign_lock_is_waited_for_and_a_timeout_names_the_possible_clash() {
    let fixture = Fixture::new();
    fixture.server.command::<()>(&["HSET", "a", "owner", "worker-7", "count", "1"]).unwrap();
    fixture.server.command::<()>(&["EXPIRE", "a", "3600"]).unwrap();
    let connection = open(&fixture.server.url(), TEST_LIMIT).await;
    for options in [ReentrantOptions::new(), ReentrantOptions::new().with_min_replicas(1, millis(10))] {
        let backend: Arc<dyn Backend> =
            Arc::new(Reentrant::from_connection(connection.clone(), options).await.unwrap());
        let lock = fixed(&backend, LONG).lock("a").unwrap();
        assert!(lock.try_acquire().await.unwrap().is_none());
        eventually("a timeout names the clash", async || {
            let error = lock.acquire_within(millis(200)).await.unwrap_err();
            error.kind() == ErrorKind::TimedOut && error.to_string().contains("data with the same name")
        })
        .await;
    }

    // The lock ends between the script and the question for its ttl.
    let lock = fixed(&fixture.reentrant(TEST_LIMIT).await, LONG).lock("a").unwrap();
    let question = fixture.proxy.when(Request::command("PTTL")).hold_request();
    let (acquired, ()) = tokio::join!(soon(lock.acquire()), async {
        soon(question.seen()).await;
        fixture.server.command::<()>(&["DEL", "a"]).unwrap();
        question.release();
    });
    assert!(acquired.unwrap().is_held());
}

#[tokio::test]
async fn a_hash_that_may_be_a_lock_is_held() {
    let server = RedisServer::start().unwrap();
    let (backend, claim) = (reentrant_at(&server.url()).await.unwrap(), fixed_claim("a", LONG));
    acquire(&backend, &claim).await;
    for sample in LOCKS {
        write(&server, sample);
        assert!(backend.try_acquire(&claim).await.unwrap().is_none());
        let seen = backend.inspect(&claim.key).await.unwrap();
        assert!(seen.held && seen.holder.is_some(), "{seen:?}");
        assert_eq!(backend.list("").await.unwrap().len(), 1);
    }
}

#[tokio::test]
async fn no_release_deletes_fields_that_were_written_into_a_held_lock() {
    let server = RedisServer::start().unwrap();
    let (backend, claim) = (reentrant_at(&server.url()).await.unwrap(), fixed_claim("a", LONG));
    let grant = acquire(&backend, &claim).await;
    let seen = backend.inspect(&claim.key).await.unwrap();
    server.command::<()>(&["HSET", "a", "plan", "gold"]).unwrap();
    assert!(backend.try_acquire(&fixed_claim("a", LONG)).await.unwrap().is_none());
    assert!(backend.inspect(&claim.key).await.unwrap().has_grant_of(&seen));
    assert_names_the_clash(&backend.force_release(&claim.key).await.unwrap_err());
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    assert_eq!(server.command::<Vec<String>>(&["HKEYS", "a"]).unwrap(), ["plan"]);
    assert!(backend.try_acquire(&claim).await.unwrap().is_none());
}

#[tokio::test]
async fn without_the_permission_for_hscan_only_an_acquisition_takes_data_for_a_lock() {
    let (server, url) = server_for("~* &* +@all -hscan");
    let (backend, claim) = (reentrant_at(&url).await.unwrap(), fixed_claim("a", LONG));
    acquire(&backend, &claim).await;
    assert_eq!(backend.list("").await.unwrap().len(), 1);
    assert!(backend.inspect(&claim.key).await.unwrap().held);

    write(&server, &DATA[0]);
    server.command::<()>(&["ACL", "LOG", "RESET"]).unwrap();
    assert_names_the_clash(&backend.inspect(&claim.key).await.unwrap_err());
    assert_names_the_clash(&backend.force_release(&claim.key).await.unwrap_err());
    assert_eq!(backend.list("").await.unwrap(), []);
    assert_eq!(server.command::<Vec<redis::Value>>(&["ACL", "LOG"]).unwrap(), [], "HSCAN was sent again");
    assert!(backend.try_acquire(&claim).await.unwrap().is_none());
}
