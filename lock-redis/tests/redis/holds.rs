//! Shared locks and permits in the server: what is stored, what it costs, other strategies, permissions and lost data.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::join_all;
use lock_core::backend::{Backend, Claim, Grant, Renew, Stop};
use lock_core::{Effect, ErrorKind, Mode, Release, Result};
use lock_redis::lab::{self, Scripts};
use lock_redis::{Fair, FairOptions, Token, TokenOptions};
use lock_testkit::RedisServer;
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, eventually, renewed_claim, soon};
use lock_testkit::tier::quick_or_full;

use crate::cluster;
use crate::fair_messages::RELEASE_OF_0_1_0;
use crate::fixture::{Fixture, millis, open, reentrant_at, script, start_cluster, token_at};
use crate::permissions::server_for;

pub(crate) const LOCK: &str = "hasp:a";
pub(crate) const FENCE: &str = "hasp-fence:{hasp:a}";
pub(crate) const QUEUE: &str = "hasp-queue:{hasp:a}";
pub(crate) const ALIVE: &str = "hasp-alive:{hasp:a}";
pub(crate) const HOLDS: &str = "hasp-queue:holds:{hasp:a}";

/// A client whose waiters send no heartbeat during a test.
pub(crate) async fn fair(url: &str) -> Fair {
    let options = FairOptions::new().with_heartbeat(millis(600_000));
    Fair::from_connection(open(url, TEST_LIMIT).await, options).await.unwrap()
}

pub(crate) fn writer() -> Claim {
    renewed_claim("a", millis(600_000))
}

pub(crate) fn reader() -> Claim {
    writer().with_mode(Mode::Shared)
}

pub(crate) fn permit(of: usize) -> Claim {
    writer().with_mode(Mode::permit(of).unwrap())
}

pub(crate) async fn renew(backend: &dyn Backend, grant: &Grant, ttl: u64) -> Result<()> {
    backend.renew(&[Renew::new(grant, millis(ttl))]).await.remove(0).map(drop)
}

/// The last millisecond of a hold.
pub(crate) fn end_of(server: &RedisServer, claim: &Claim) -> Option<u64> {
    server.command(&["ZSCORE", HOLDS, &lab::value_of(claim)]).unwrap()
}

fn pttl(server: &RedisServer, key: &str) -> i64 {
    server.command(&["PTTL", key]).unwrap()
}

#[tokio::test]
async fn a_group_is_stored_as_documented() {
    let fixture = Fixture::new();
    let (server, fair) = (&fixture.server, Arc::new(fair(&fixture.server.url()).await));
    let first = acquire(&*fair, &renewed_claim("a", millis(60_000)).with_mode(Mode::Shared)).await;
    let second = acquire(&*fair, &permit(2).with_label("host:7")).await;
    let third = permit(2).with_label("~1");
    let waiter = Waiter::start(Arc::clone(&fair), third.clone()).await;
    let id = |claim: &Claim| format!("{:032x}", claim.id.bits());

    assert_eq!(server.command::<String>(&["GET", LOCK]).unwrap(), "~shared");
    let holds: Vec<String> = server.command(&["ZRANGE", HOLDS, "0", "-1"]).unwrap();
    assert_eq!(holds, [format!("{}~0", id(&first.claim)), format!("{}~2:host:7", id(&second.claim))]);
    let [entry]: [String; 1] = server.command(&["ZRANGE", QUEUE, "0", "-1"]).unwrap();
    assert!(entry.starts_with(&format!("1:push:{}:", id(&third))) && entry.ends_with(":600000~2:~1"), "{entry}");
    assert_eq!(first.fencing_token, second.fencing_token);
    assert!(pttl(server, LOCK) > 500_000 && pttl(server, HOLDS) > 500_000);

    waiter.stop();
    waiter.ended().await.unwrap();
    fair.release(&second).await.unwrap();
    assert!(pttl(server, LOCK) <= 60_000 && pttl(server, HOLDS) <= 60_001);
    fair.release(&first).await.unwrap();
    assert_eq!(fixture.keys(), [FENCE]);
}

#[tokio::test]
async fn a_lock_that_is_handed_over_to_a_permit_has_one_hold() {
    let server = RedisServer::start().unwrap();
    let claim = permit(2).with_label("host:7");
    server.command::<()>(&["SET", LOCK, &lab::value_of(&claim), "PX", "600000"]).unwrap();
    let found = fair(&server.url()).await.inspect(&claim.key).await.unwrap();
    let id = format!("{:032x}", claim.id.bits());
    assert_eq!((found.holder, found.holders, found.label.as_deref()), (Some(id), Some(1), Some("host:7")));
}

#[tokio::test]
async fn a_free_hold_costs_two_requests_and_few_commands() {
    let fixture = Fixture::new();
    let (fair, token) = (fair(&fixture.proxy_url()).await, fixture.token(TEST_LIMIT).await);
    for (backend, claim) in [(&fair as &dyn Backend, reader()), (&*token, permit(8))] {
        // The server gets the scripts.
        backend.release(&acquire(backend, &claim).await).await.unwrap();
        let (before, monitor) = (fixture.sent(), fixture.server.monitor().unwrap());
        backend.release(&acquire(backend, &claim).await).await.unwrap();
        assert_eq!(fixture.sent() - before, 2);
        assert_eq!(monitor.commands().unwrap().iter().filter(|command| command.is_from_script()).count(), 15);
    }
}

#[tokio::test]
async fn admitting_readers_costs_the_same_for_each_of_them() {
    let server = RedisServer::start().unwrap();
    let fair = Arc::new(fair(&server.url()).await);
    let mut costs = Vec::new();
    let most = quick_or_full(300, 1_000);
    for readers in [most / 10, most] {
        let held = acquire(&*fair, &writer()).await;
        let waiters = join_all((0..readers).map(|_| Waiter::start(Arc::clone(&fair), reader()))).await;
        let before = server.commands_processed().unwrap();
        fair.release(&held).await.unwrap();
        join_all(waiters.into_iter().map(Waiter::granted)).await;
        costs.push(server.commands_processed().unwrap() - before);
        assert_eq!(fair.inspect(&held.claim.key).await.unwrap().holders, Some(readers));
        fair.force_release(&held.claim.key).await.unwrap();
    }
    assert!(costs[1] < 15 * costs[0] && costs[1] < 40 * most as u64, "{costs:?}");
}

#[tokio::test]
async fn a_group_is_a_foreign_holder_to_the_other_strategies() {
    let server = RedisServer::start().unwrap();
    let fair = fair(&server.url()).await;
    let held = acquire(&fair, &reader()).await;
    for options in [TokenOptions::new(), TokenOptions::new().without_fencing()] {
        let token = Token::from_connection(open(&server.url(), TEST_LIMIT).await, options).await.unwrap();
        assert!(token.try_acquire(&writer()).await.unwrap().is_none());
        assert_eq!(token.inspect(&held.claim.key).await.unwrap().holders, Some(1));
        // Both strategies count the same holds.
        assert!(token.try_acquire(&permit(1)).await.unwrap().is_none());
    }
    // `Reentrant` has no prefix, and refuses every string.
    let reentrant = reentrant_at(&server.url()).await.unwrap();
    let error = reentrant.try_acquire(&renewed_claim(LOCK, millis(60_000))).await.unwrap_err();
    assert!(error.to_string().contains("holds data of another program"), "{error}");
    assert_eq!(fair.release(&held).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn the_last_release_is_published_to_the_waiters_of_token() {
    let server = RedisServer::start().unwrap();
    let fair = fair(&server.url()).await;
    let mut waiter = redis::Client::open(server.url()).unwrap().get_async_pubsub().await.unwrap();
    waiter.subscribe(lab::channel_of(LOCK)).await.unwrap();
    fair.release(&acquire(&fair, &reader()).await).await.unwrap();
    soon(waiter.on_message().next()).await.unwrap();
}

#[tokio::test]
async fn a_release_of_0_1_0_admits_the_readers_and_they_hand_over_to_its_writer() {
    let server = RedisServer::start().unwrap();
    let scripts = Scripts { release: RELEASE_OF_0_1_0, ..lab::FAIR_SCRIPTS };
    let old = Arc::new(lab::fair_with_scripts(fair(&server.url()).await, scripts));
    let new = Arc::new(fair(&server.url()).await);
    let held = acquire(&*old, &writer()).await;
    let first = Waiter::start(Arc::clone(&new), reader().with_label("host:7")).await;
    let second = Waiter::start(Arc::clone(&new), reader()).await;
    let next = Waiter::start(Arc::clone(&old), writer()).await;
    old.release(&held).await.unwrap();
    let readers = [first.granted().await, second.granted().await];
    for grant in &readers {
        assert_eq!(server.command::<u64>(&["ZCARD", QUEUE]).unwrap(), 1);
        assert_eq!(new.release(grant).await.unwrap(), Release::Released);
    }
    let tokens = [held.fencing_token, readers[1].fencing_token, next.granted().await.fencing_token];
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
}

#[tokio::test]
async fn a_writer_that_gives_up_admits_the_readers_behind_it() {
    let fixture = Fixture::new();
    let (direct, behind) = (Arc::new(fair(&fixture.server.url()).await), fair(&fixture.proxy_url()).await);
    acquire(&*direct, &reader()).await;
    let (first, claim) = (Waiter::start(Arc::clone(&direct), writer()).await, reader());
    let second = Waiter::start(behind, claim.clone()).await;
    let requests = fixture.proxy.when(script(lab::HOLD_SCRIPTS.acquire)).every_time().hold_request();
    first.stop();
    first.ended().await.unwrap();
    assert!(end_of(&fixture.server, &claim).is_some());
    requests.release();
    second.granted().await;
}

#[tokio::test]
async fn a_reader_passes_a_writer_whose_process_has_ended() {
    let fixture = Fixture::new();
    let direct = Arc::new(fair(&fixture.server.url()).await);
    acquire(&*direct, &reader()).await;
    let dead = Waiter::start(fair(&fixture.proxy_url()).await, writer()).await;
    let next = Waiter::start(Arc::clone(&direct), reader()).await;
    fixture.proxy.refuse_connections();
    fixture.proxy.cut_connections();
    next.granted().await;
    dead.cancel();
}

#[tokio::test]
async fn a_writer_learns_that_the_group_now_ends_with_a_dead_reader() {
    let server = RedisServer::start().unwrap();
    let fair = Arc::new(fair(&server.url()).await);
    let (live, dead) = (acquire(&*fair, &reader()).await, acquire(&*fair, &reader()).await);
    let waiter = Waiter::start(Arc::clone(&fair), writer()).await;
    let soon_over = end_of(&server, &dead.claim).unwrap() - 599_000;
    server.command::<()>(&["ZADD", HOLDS, &soon_over.to_string(), &lab::value_of(&dead.claim)]).unwrap();
    fair.release(&live).await.unwrap();
    waiter.granted().await;
}

#[tokio::test]
async fn a_permit_for_a_stopped_waiter_is_kept_for_half_a_heartbeat() {
    let fixture = Fixture::new();
    let options = FairOptions::new().with_heartbeat(millis(400));
    let releasing =
        Arc::new(Fair::from_connection(open(&fixture.server.url(), TEST_LIMIT).await, options).await.unwrap());
    let held = [acquire(&*releasing, &permit(2)).await, acquire(&*releasing, &permit(2)).await];
    let stopped = Waiter::start(fair(&fixture.proxy_url()).await, permit(2)).await;
    let next = Waiter::start(Arc::clone(&releasing), permit(2)).await;
    let requests = fixture.proxy.when(script(lab::HOLD_SCRIPTS.acquire)).every_time().hold_request();
    releasing.release(&held[0]).await.unwrap();
    let granted = next.granted().await;
    // Its late confirmation finds no permit, so it waits again.
    requests.release();
    eventually("it has joined again", async || fixture.exists(QUEUE)).await;
    assert!(!stopped.is_finished());
    releasing.release(&granted).await.unwrap();
    stopped.granted().await;
}

/// The holders do not know of the eviction, so nobody may take their permits.
#[tokio::test]
async fn a_group_whose_set_is_evicted_admits_nobody() {
    let server = RedisServer::start().unwrap();
    let fair = fair(&server.url()).await;
    let held = acquire(&fair, &permit(1)).await;
    server.command::<()>(&["DEL", HOLDS]).unwrap();
    assert_eq!(renew(&fair, &held, 600_000).await.unwrap_err().kind(), ErrorKind::Lost);
    assert_eq!(fair.release(&held).await.unwrap(), Release::NotHeld);
    for claim in [permit(1), reader(), writer()] {
        assert!(fair.try_acquire(&claim).await.unwrap().is_none());
    }
}

#[tokio::test]
async fn a_full_server_serves_holders_and_waiters_and_refuses_new_claims() {
    let server = RedisServer::start().unwrap();
    let fair = Arc::new(fair(&server.url()).await);
    let held = [acquire(&*fair, &permit(2)).await, acquire(&*fair, &permit(2)).await];
    let (third, last) =
        (Waiter::start(Arc::clone(&fair), permit(2)).await, Waiter::start(Arc::clone(&fair), writer()).await);
    let other = || renewed_claim("b", millis(600_000)).with_mode(Mode::Shared);
    acquire(&*fair, &other()).await;
    server.command::<()>(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();

    for claim in [reader(), other(), renewed_claim("c", millis(600_000)).with_mode(Mode::Shared)] {
        let error = soon(fair.acquire(&claim, &Stop::new())).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
    }
    renew(&*fair, &held[0], 600_000).await.unwrap();
    assert_eq!(fair.release(&held[0]).await.unwrap(), Release::Released);
    for grant in [&third.granted().await, &held[1]] {
        assert_eq!(fair.release(grant).await.unwrap(), Release::Released);
    }
    last.granted().await;
}

#[tokio::test]
async fn holds_are_renewed_and_released_while_their_slot_moves() {
    let cluster = start_cluster();
    let token = cluster::token(&cluster).await;
    let held = [acquire(&*token, &permit(2)).await, acquire(&*token, &permit(2)).await];
    let (_, _, to) = cluster::move_keys(&cluster, LOCK);
    for grant in &held {
        renew(&*token, grant, 600_000).await.unwrap();
        assert_eq!(token.release(grant).await.unwrap(), Release::Released);
    }
    assert!(!cluster[to].command::<Vec<String>>(&["KEYS", "*"]).unwrap().iter().any(|key| key == LOCK || key == HOLDS));
}

const OF_TOKEN: &str = "~hasp:* ~hasp-fence:* +evalsha +eval +set +get +del +pttl +pexpire +time +ping +publish \
                        +subscribe +unsubscribe +hello +select +info +client resetchannels";
const OF_FAIR: &str = "~hasp-queue:* ~hasp-alive:* &hasp-granted:* +exists +zadd +zrem +zscore +zrange +zrevrange \
                       +zrangebyscore +zrank +zcount";

#[tokio::test]
async fn the_documented_permissions_are_enough() {
    for of_token in ["", "&hasp-released:*"] {
        let (server, url) = server_for(&format!("{OF_TOKEN} {OF_FAIR} {of_token}"));
        let backend: Arc<dyn Backend> =
            if of_token.is_empty() { Arc::new(fair(&url).await) } else { Arc::new(token_at(&url).await.unwrap()) };
        let held = [acquire(&*backend, &permit(2)).await, acquire(&*backend, &permit(2)).await];
        let waiter = Waiter::start(Arc::clone(&backend), permit(2)).await;
        renew(&*backend, &held[0], 600_000).await.unwrap();
        backend.release(&held[0]).await.unwrap();
        for grant in [&waiter.granted().await, &held[1]] {
            assert_eq!(backend.release(grant).await.unwrap(), Release::Released);
        }
        assert_eq!(server.command::<Vec<redis::Value>>(&["ACL", "LOG"]).unwrap(), [], "{}", backend.name());
    }
}

#[tokio::test]
async fn token_needs_the_permissions_of_fair_only_for_permits_and_to_count_them() {
    let (server, url) = server_for(&format!("{OF_TOKEN} &hasp-released:* +pubsub +scan"));
    let (token, fair) = (token_at(&url).await.unwrap(), fair(&server.url()).await);
    let held = acquire(&token, &writer()).await;
    let key = &held.claim.key;
    assert_eq!(token.inspect(key).await.unwrap().holders, None);
    token.release(&held).await.unwrap();
    let hold = acquire(&fair, &reader()).await;
    assert_eq!(token.list("a").await.unwrap(), std::slice::from_ref(key));
    assert_eq!(server.command::<Vec<redis::Value>>(&["ACL", "LOG"]).unwrap(), []);
    assert_eq!(token.force_release(key).await.unwrap(), Release::Released);
    assert_eq!(renew(&fair, &hold, 600_000).await.unwrap_err().kind(), ErrorKind::Lost);

    acquire(&fair, &reader()).await;
    for error in [token.try_acquire(&permit(2)).await.unwrap_err(), token.inspect(key).await.unwrap_err()] {
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        assert!(error.to_string().contains("redis-token") && error.to_string().contains(HOLDS), "{error}");
    }
}

#[tokio::test]
async fn data_of_another_program_is_named_and_does_not_prevent_the_release() {
    for key in [HOLDS, QUEUE, ALIVE] {
        let server = RedisServer::start().unwrap();
        let fair = Arc::new(fair(&server.url()).await);
        let held = acquire(&*fair, &permit(1)).await;
        let waiter = Waiter::start(Arc::clone(&fair), permit(1)).await;
        server.command::<()>(&["DEL", key]).unwrap();
        server.command::<()>(&["RPUSH", key, "x"]).unwrap();
        let error = soon(fair.acquire(&permit(1), &Stop::new())).await.unwrap_err();
        assert!(error.to_string().contains(key), "{key} is missing: {error}");
        assert_eq!(fair.release(&held).await.ok(), (key != HOLDS).then_some(Release::Released), "{key}");
        waiter.cancel();
    }
}
