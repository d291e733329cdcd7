//! Locks that share a request. Of the calls that start together, the first goes alone and the others form batches.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use lock_core::backend::{Backend, Claim, Grant, Renew};
use lock_core::{Effect, ErrorKind, Moment, Release, Result};
use lock_redis::{Call, Connection, Script, Token, TokenOptions};
use lock_testkit::fault::{Direction, Request};
use lock_testkit::support::{TEST_LIMIT, eventually, fixed_claim, soon};
use lock_testkit::tier::quick_or_full;
use proptest::collection::vec;
use proptest::test_runner::{Config, TestRunner};
use tokio::runtime::{Builder, Runtime};

use crate::fixture::{Fixture, SHORT_LIMIT, fixed, in_time, key_of, long_limit, open};

pub(crate) const TTL: Duration = Duration::from_secs(600);

pub(crate) fn claims(count: usize) -> Vec<Claim> {
    (0..count).map(|number| fixed_claim(&format!("n{number}"), TTL)).collect()
}

pub(crate) async fn try_all(backend: &dyn Backend, claims: &[Claim]) -> Vec<Result<Option<Grant>>> {
    soon(join_all(claims.iter().map(|claim| backend.try_acquire(claim)))).await
}

pub(crate) async fn acquire_all(backend: &dyn Backend, claims: &[Claim]) -> Vec<Grant> {
    try_all(backend, claims).await.into_iter().map(|answer| answer.unwrap().unwrap()).collect()
}

pub(crate) fn renewals(grants: &[Grant]) -> Vec<Renew<'_>> {
    grants.iter().map(|grant| Renew::new(grant, TTL)).collect()
}

/// The result of `work`, and how many scripts it has called.
async fn counted<T>(fixture: &Fixture, work: impl Future<Output = T>) -> (T, u64) {
    let before = fixture.proxy.count("EVALSHA");
    (work.await, fixture.proxy.count("EVALSHA") - before)
}

/// A client whose server knows the script for a batch of acquisitions.
async fn warm(fixture: &Fixture, limit: Duration) -> Arc<dyn Backend> {
    acquire_all(&*fixture.direct().await, &["x", "y", "z"].map(|name| fixed_claim(name, TTL))).await;
    fixture.token(limit).await
}

fn the_batch() -> Request {
    Request::any().with_argument("hasp:n1").with_argument("hasp:n2")
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

#[tokio::test]
async fn up_to_64_locks_share_a_script() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let (grants, acquiring) = counted(&fixture, acquire_all(&*backend, &claims(131))).await;
        let (renewed, renewing) = counted(&fixture, backend.renew(&renewals(&grants))).await;
        let (released, releasing) =
            counted(&fixture, join_all(grants.iter().map(|grant| backend.release(grant)))).await;
        assert_eq!((acquiring, renewing, releasing), (4, 3, 4), "{}", backend.name());
        assert!(renewed.iter().all(Result::is_ok), "{renewed:?}");
        assert!(released.iter().all(|answer| matches!(answer, Ok(Release::Released))), "{released:?}");
    }
}

#[tokio::test]
async fn a_slow_server_that_lacks_the_script_renews_few_locks_in_one_round_trip_and_many_in_batches() {
    let fixture = Fixture::new();
    let grants = acquire_all(&*fixture.direct().await, &claims(65)).await;
    let url = fixture.server.url_at(fixture.proxy.addr());
    let backend = in_time(|| Token::connect(&url)).await;
    fixture.proxy.set_delay(Direction::ToClient, Duration::from_millis(1_100));
    for (locks, batches) in [(3, 0), (65, 2)] {
        eventually("the locks are renewed in this way", async || {
            fixture.server.command::<()>(&["SCRIPT", "FLUSH"]).unwrap();
            let (renewed, by_digest) = counted(&fixture, backend.renew(&renewals(&grants[..locks]))).await;
            renewed.iter().all(Result::is_ok) && by_digest == batches
        })
        .await;
    }
}

#[tokio::test]
async fn the_keeper_releases_dropped_guards_in_batches() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let locks = fixed(&backend, TTL);
        drop(join_all((0..640).map(async |at| locks.lock(format!("n{at}")).unwrap().acquire().await.unwrap())).await);
        let (ended, scripts) = counted(&fixture, locks.shutdown()).await;
        ended.unwrap();
        assert!((10..64).contains(&scripts), "{}: {scripts}", backend.name());
        assert_eq!(backend.list("").await.unwrap(), []);
    }
}

#[tokio::test]
async fn a_new_connection_has_batches_after_one_test() {
    let fixture = Fixture::new();
    let (backend, claims) = (warm(&fixture, TEST_LIMIT).await, claims(9));
    let _cut = fixture.proxy.when(Request::command("EVALSHA")).cut();
    eventually("the client is back", async || backend.try_acquire(&claims[0]).await.is_ok()).await;
    let tests = fixture.proxy.count("EVAL");
    for _ in 0..2 {
        assert_eq!(counted(&fixture, acquire_all(&*backend, &claims)).await.1, 2);
    }
    assert_eq!(fixture.proxy.count("EVAL") - tests, 1);
}

#[tokio::test]
async fn a_server_that_is_full_at_the_start_gets_batches_when_it_has_room() {
    let fixture = Fixture::new();
    fixture.server.command::<()>(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();
    let backend = fixture.token(TEST_LIMIT).await;
    for error in try_all(&*backend, &claims(3)).await.into_iter().map(Result::unwrap_err) {
        assert_eq!((error.kind(), error.is_temporary()), (ErrorKind::Rejected, true), "{error}");
    }
    fixture.server.command::<()>(&["CONFIG", "SET", "maxmemory", "0"]).unwrap();
    eventually("there are batches", async || counted(&fixture, try_all(&*backend, &claims(9))).await.1 < 9).await;
}

#[tokio::test]
async fn batches_can_be_turned_off() {
    let fixture = Fixture::new();
    let options = long_limit().with_batches(false);
    let connection = Connection::connect_with(&fixture.proxy_url(), options).await.unwrap();
    let token = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
    assert_eq!(counted(&fixture, acquire_all(&token, &claims(9))).await.1, 9);
}

#[tokio::test]
async fn each_lock_has_its_own_answer_token_label_and_ttl() {
    const AHEAD: u64 = 9_000_000_000_000_000;

    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let key = |name| key_of(&*backend, name);
        let command = |words: &[&str]| fixture.server.command::<()>(words).unwrap();
        backend.try_acquire(&fixed_claim("busy", TTL)).await.unwrap().unwrap();
        command(&["RPUSH", &key("foreign"), "data"]);
        command(&["SET", &format!("hasp-fence:{{{}}}", key("ahead")), &AHEAD.to_string()]);
        let names = ["first", "ahead", "foreign", "busy", "twice", "twice", "last"];
        let claims = Vec::from_iter((1..).zip(names).map(|(n, name)| fixed_claim(name, TTL * n).with_label(name)));

        let mut answers = try_all(&*backend, &claims).await;
        let alone = backend.try_acquire(&claims[2]).await.unwrap_err();
        assert_eq!(answers.remove(2).unwrap_err().to_string(), alone.to_string());
        let grants: Vec<_> = answers.into_iter().filter_map(Result::unwrap).collect();
        assert_eq!(
            Vec::from_iter(grants.iter().map(|grant| grant.claim.key.as_str())),
            ["first", "ahead", "twice", "last"]
        );
        for grant in &grants {
            let (name, found) = (grant.claim.key.as_str(), backend.inspect(&grant.claim.key).await.unwrap());
            assert_eq!((found.label.as_deref(), found.fencing_token), (Some(name), grant.fencing_token));
            assert_eq!(grant.fencing_token.unwrap().value() > AHEAD, name == "ahead");
            assert!((grant.ttl - TEST_LIMIT..=grant.ttl).contains(&found.remaining.unwrap()), "{name}: {found:?}");
        }

        command(&["DEL", &key("twice")]);
        let mut batch = renewals(&grants);
        batch[1] = Renew::last(&grants[1], TTL);
        let errors = backend.renew(&batch).await.into_iter().map(|answer| Some(answer.err()?.kind()));
        assert_eq!(Vec::from_iter(errors), [None, None, Some(ErrorKind::Lost), None]);
        assert!(fixture.pttl(&key("ahead")) <= 600_000 && fixture.pttl(&key("last")) > 600_000);
        let released = join_all(grants.iter().map(async |grant| backend.release(grant).await.unwrap())).await;
        assert_eq!(released, [Release::Released, Release::Released, Release::NotHeld, Release::Released]);
    }
}

#[tokio::test]
async fn a_key_without_a_permission_fails_no_other_lock_and_no_later_batch() {
    let fixture = Fixture::new();
    let backend = fixture.token(TEST_LIMIT).await;
    let (claims, allow) = (claims(5), |keys| {
        fixture.server.command::<()>(&["ACL", "SETUSER", "default", "resetkeys", "~hasp-fence:*", keys]).unwrap();
    });
    allow("~hasp:n[^2]");
    let mut answers = try_all(&*backend, &claims).await;
    let error = answers.remove(2).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None));
    assert!(error.to_string().contains("`hasp:n2`"), "{error}");
    assert!(answers.iter().all(|answer| matches!(answer, Ok(Some(_)))), "{answers:?}");
    allow("~hasp:*");
    assert_eq!(counted(&fixture, acquire_all(&*backend, &claims)).await.1, 2);
}

#[tokio::test]
async fn a_replica_fails_each_renewal_and_loses_no_lock() {
    let (fixture, master) = (Fixture::new(), Fixture::new());
    let backend = fixture.token(TEST_LIMIT).await;
    let grants = acquire_all(&*backend, &claims(4)).await;
    master.proxy.black_hole();
    fixture.server.command::<()>(&["DEL", "hasp:n2"]).unwrap();
    fixture.server.command::<()>(&["REPLICAOF", "127.0.0.1", &master.proxy.addr().port().to_string()]).unwrap();
    for answer in backend.renew(&renewals(&grants)).await {
        assert_eq!(answer.unwrap_err().kind(), ErrorKind::Unavailable);
    }
}

#[tokio::test]
async fn a_fair_release_that_cannot_look_at_its_queue_still_reports_the_release() {
    let fixture = Fixture::new();
    let backend = fixture.fair(TEST_LIMIT).await;
    let grants = acquire_all(&*backend, &claims(4)).await;
    fixture.server.command::<()>(&["ACL", "SETUSER", "default", "-exists", "-time"]).unwrap();
    let released = join_all(grants.iter().map(async |grant| backend.release(grant).await.unwrap())).await;
    assert_eq!(released, [Release::Released; 4]);
}

#[tokio::test]
async fn a_lost_reply_has_an_unknown_effect_for_each_lock_and_a_repetition_finds_the_grants() {
    let fixture = Fixture::new();
    let (backend, claims) = (warm(&fixture, TEST_LIMIT).await, claims(4));
    let _lost = fixture.proxy.when(the_batch()).lose_reply();
    for answer in &try_all(&*backend, &claims).await[1..] {
        let error = answer.as_ref().unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    }
    let token = fixture.direct().await.inspect(&claims[2].key).await.unwrap().fencing_token;
    assert_eq!(acquire_all(&*backend, &claims).await[2].fencing_token, token);
}

#[tokio::test]
async fn each_lease_counts_from_before_the_request_and_a_later_call_does_not_wait_for_the_batch() {
    let fixture = Fixture::new();
    let (backend, claims) = (warm(&fixture, TEST_LIMIT).await, claims(5));
    let reply = fixture.proxy.when(the_batch()).hold_reply();
    let (grants, applied_at) = join(acquire_all(&*backend, &claims[..4]), async {
        soon(reply.seen()).await;
        let applied_at = Moment::now();
        join(acquire_all(&*backend, &claims[4..]), async {
            eventually("the later call is applied", async || fixture.exists("hasp:n4")).await;
            reply.release();
        })
        .await;
        applied_at
    })
    .await;
    assert!(grants.iter().all(|grant| grant.sent_at <= applied_at));
}

/// The second call opens the batch at its first poll, and sends it at its second.
#[tokio::test]
async fn a_call_that_is_dropped_or_no_longer_polled_delays_no_other() {
    for (polls, is_dropped) in [(1, false), (1, true), (2, false), (2, true)] {
        let fixture = Fixture::new();
        let (backend, claims) = (warm(&fixture, TEST_LIMIT).await, claims(4));
        let mut calls: Vec<_> = claims.iter().map(|claim| backend.try_acquire(claim)).collect();
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        let mut opener = calls.remove(1);
        assert!(polls == 1 || (&mut opener).now_or_never().is_none());
        let _idle = (!is_dropped).then_some(opener);
        assert!(soon(join_all(calls)).await.iter().all(|answer| matches!(answer, Ok(Some(_)))));
        assert_eq!(fixture.exists("hasp:n1"), (polls, is_dropped) != (1, true), "{polls}, {is_dropped}");
    }
}

#[tokio::test]
async fn a_cancelled_caller_loses_only_its_own_lock() {
    let fixture = Fixture::new();
    let locks = fixed(&warm(&fixture, TEST_LIMIT).await, TTL);
    let reply = fixture.proxy.when(the_batch()).hold_reply();
    let lock = |number| locks.lock(format!("n{number}")).unwrap();
    let mut tasks = Vec::from_iter((0..4).map(lock).map(|lock| tokio::spawn(async move { lock.acquire().await })));
    soon(reply.seen()).await;
    tasks[1].abort();
    tasks.remove(1).await.unwrap_err();
    reply.release();
    let guards = Vec::from_iter(soon(join_all(tasks)).await.into_iter().map(|ended| ended.unwrap().unwrap()));
    eventually("the cancelled lock is free", async || !fixture.exists("hasp:n1")).await;
    assert!(guards.iter().all(|guard| fixture.exists(&format!("hasp:{}", guard.key().as_str()))));
}

#[test]
fn a_call_ends_at_its_limit_although_another_runtime_has_stopped() {
    for moves in [false, true] {
        let (fixture, running, stopped) = (Fixture::new(), runtime(), runtime());
        let (backend, claims) = (running.block_on(fixture.token(SHORT_LIMIT)), claims(3));
        fixture.proxy.black_hole();
        let mut calls: Vec<_> = claims.iter().map(|claim| backend.try_acquire(claim)).collect();
        for (call, runtime) in
            [(0, &running), (1, if moves { &running } else { &stopped }), (2, &running), (1, &stopped)]
        {
            assert!(runtime.block_on(async { (&mut calls[call]).now_or_never() }).is_none());
        }
        assert_eq!(running.block_on(soon(calls.remove(2))).unwrap_err().kind(), ErrorKind::Unavailable);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn tasks_of_several_threads_never_get_the_answer_of_another() {
    let fixture = Fixture::new();
    let backend = fixture.direct().await;
    let task = |number: u64| {
        let (backend, name, last) = (Arc::clone(&backend), format!("n{number}"), 8_000_000_000_000_000 + number * 100);
        fixture.server.command::<()>(&["SET", &format!("hasp-fence:{{hasp:{name}}}"), &last.to_string()]).unwrap();
        tokio::spawn(async move {
            for token in last + 1..last + 20 {
                let grant = backend.try_acquire(&fixed_claim(&name, TTL)).await.unwrap().unwrap();
                assert_eq!(grant.fencing_token.unwrap().value(), token);
                assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
            }
        })
    };
    soon(join_all((0..quick_or_full(70, 200)).map(task))).await.into_iter().for_each(|ended| ended.unwrap());
}

#[test]
fn a_script_gets_the_keys_and_arguments_of_each_call_unchanged() {
    let (fixture, runtime) = (Fixture::new(), runtime());
    let connection = runtime.block_on(open(&fixture.server.url(), TEST_LIMIT));
    let mut echo = Script::new("return {{unpack(KEYS)}, {unpack(ARGV)}}");
    assert!(runtime.block_on(connection.enable_batches("", &mut [&mut echo])));
    assert_eq!(fixture.server.command::<u64>(&["DBSIZE"]).unwrap(), 0, "the test of the server leaves no key");
    let word = "[=+é'\r\n]?";
    let mut runner = TestRunner::new(Config::with_cases(quick_or_full(64, 256)));
    let outcome = runner.run(&vec((vec(word, 0..3), vec(word, 0..3)), 0..30), |calls| {
        let echoed = join_all(calls.iter().map(async |(keys, args)| {
            let [keys, args] = [keys, args].map(|words| Vec::from_iter(words.iter().map(String::as_str)));
            let call = Call { keys: &keys, args: &args };
            connection.run_script::<(Vec<String>, Vec<String>)>("test", &echo, &call).await.unwrap()
        }));
        proptest::prop_assert_eq!(&runtime.block_on(echoed), &calls);
        Ok(())
    });
    outcome.unwrap();
}
