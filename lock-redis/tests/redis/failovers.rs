//! A master is replaced while it still answers, and a master is down that has none of our locks.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::{Backend, Grant};
use lock_core::{Effect, ErrorKind, Lock, LockGuard, LockKey, LossReason, Moment, Release};
use lock_redis::{
    Connection, ConnectionOptions, Fair, FairOptions, Reentrant, ReentrantOptions, Token, TokenOptions, Unlock,
};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, acquire_with_retries, eventually, fixed_claim, soon};
use lock_testkit::{RedisSentinel, RedisServer};

use crate::fixture::{
    LONG, fixed, in_time, key_of, long_limit, millis, pool, start_cluster, start_sentinel, until_promoted,
    without_lock_delay,
};
use crate::idle::listen;

const NAME: &str = RedisSentinel::NAME;

async fn connect(redis: &RedisSentinel, options: ConnectionOptions) -> Connection {
    let master = format!("redis://{NAME}");
    in_time(|| Connection::connect_sentinel(redis.urls(), &master, options.clone())).await
}

async fn token(connection: &Connection) -> Arc<dyn Backend> {
    Arc::new(in_time(|| Token::from_connection(connection.clone(), TokenOptions::new())).await)
}

async fn strategies(connection: &Connection) -> [Arc<dyn Backend>; 3] {
    [
        token(connection).await,
        Arc::new(Reentrant::from_connection(connection.clone(), ReentrantOptions::new()).await.unwrap()),
        Arc::new(Fair::from_connection(connection.clone(), FairOptions::new().with_prefix("fair:")).await.unwrap()),
    ]
}

/// Makes sentinels name a master. They send no message, and leave the old master as it is.
pub(crate) fn name_master(sentinels: &[RedisServer], master: &RedisServer) {
    for sentinel in sentinels {
        sentinel.command::<()>(&["SENTINEL", "REMOVE", NAME]).unwrap();
        sentinel.command::<()>(&["SENTINEL", "MONITOR", NAME, "127.0.0.1", &master.port().to_string(), "1"]).unwrap();
    }
}

async fn until_replicated(master: &RedisServer, replica: &RedisServer) {
    let offset = |server: &RedisServer| {
        server.command::<redis::InfoDict>(&["INFO", "replication"]).unwrap().get::<u64>("master_repl_offset").unwrap()
    };
    let written = offset(master);
    eventually("the replica has all writes", async || offset(replica) >= written).await;
}

/// The number after `label` in the server's statistics.
pub(crate) fn count(server: &RedisServer, label: &str) -> u64 {
    let info = server.command::<String>(&["INFO", "everything"]).unwrap();
    info.lines().find_map(|line| line.strip_prefix(label)?.split(',').next()?.parse().ok()).unwrap_or(0)
}

async fn until_lost(grant: &Grant) {
    soon(grant.loss.as_ref().unwrap().fired()).await;
}

/// Fixed locks of one strategy and mode, whose last requests the replica lacks. All are in the slot of `{a}`.
struct Diverged {
    backend: Arc<dyn Backend>,
    kept: LockGuard,
    extended: LockGuard,
    unknown: LockGuard,
    released: LockKey,
    delayed: LockKey,
}

impl Diverged {
    async fn of_each_kind(connection: &Connection, master: &RedisServer, replica: &RedisServer) -> Vec<Self> {
        let [token, reentrant, fair] = strategies(connection).await;
        let kinds = [(&token, "lock"), (&token, "permit"), (&reentrant, "lock"), (&fair, "lock"), (&fair, "reader")];
        let hold = async |(backend, mode), name: &str| {
            let (locks, name) = (fixed(backend, LONG), format!("{{a}}{mode}-{name}"));
            let lock = match mode {
                "permit" => locks.semaphore(name, 2),
                "reader" => locks.lock(name).map(Lock::shared),
                _ => locks.lock(name),
            };
            lock.unwrap().acquire().await.unwrap()
        };
        let mut guards = Vec::new();
        for kind in kinds {
            guards.push(join_all(["kept", "extended", "released", "delayed"].map(|name| hold(kind, name))).await);
        }
        until_replicated(master, replica).await;
        crate::sentinel::cut_off(replica);
        let mut all = Vec::new();
        for (kind, guards) in kinds.into_iter().zip(guards) {
            let [kept, extended, first, second] = <[_; 4]>::try_from(guards).unwrap();
            let (released, delayed) = (first.key().clone(), second.key().clone());
            extended.extend(LONG * 3).await.unwrap();
            assert_eq!(first.release().await.unwrap(), Release::Released);
            assert_eq!(second.release_after(LONG * 3).await.unwrap(), Release::Released);
            let unknown = hold(kind, "unknown").await;
            all.push(Self { backend: Arc::clone(kind.0), kept, extended, unknown, released, delayed });
        }
        all
    }

    /// The program sends no request meanwhile.
    async fn assert_settled_at(&self, master: &RedisServer) {
        let ttl = |name: &LockKey| {
            let ttl: i64 = master.command(&["PTTL", &key_of(&*self.backend, name.as_str())]).unwrap();
            u64::try_from(ttl).ok().map(millis)
        };
        assert_eq!(soon(self.unknown.lost()).await, LossReason::NotHeld);
        eventually("the extension is repeated", async || ttl(self.extended.key()) > Some(LONG * 2)).await;
        eventually("the release is repeated", async || ttl(&self.released).is_none()).await;
        eventually("the delayed release is repeated", async || ttl(&self.delayed) > Some(LONG * 2)).await;
        assert!(self.kept.is_held() && self.extended.is_held());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_sentinel_failover_each_lock_is_confirmed_or_lost_and_releases_are_repeated() {
    let redis = start_sentinel();
    let [old, new] = redis.servers() else { panic!("there are two") };
    // So the sentinels can neither demote the old master nor close its connections.
    old.command::<()>(&["ACL", "SETUSER", "default", "-slaveof", "-replicaof", "-client|kill"]).unwrap();
    let connection = connect(&redis, long_limit()).await;
    let watching = TokenOptions::new().with_unlock(Unlock::Watch);
    let watching = Token::from_connection(connection.clone().with_pool(pool(&old.url())), watching).await.unwrap();
    let (watched, _listener) = (acquire(&watching, &fixed_claim("b", LONG)).await, listen(&connection, "c").await);
    let all = Diverged::of_each_kind(&connection, old, new).await;
    for sentinel in redis.sentinels() {
        let clients = || sentinel.command::<String>(&["CLIENT", "LIST"]).unwrap();
        eventually("the client listens to the sentinel", async || clients().contains(" sub=1 ")).await;
    }
    redis.fail_over().unwrap();
    until_promoted(&redis).await;
    for diverged in &all {
        diverged.assert_settled_at(new).await;
    }
    assert_eq!(watching.release(&watched).await.unwrap(), Release::Released);
    assert!(old.command::<bool>(&["EXISTS", "hasp:b"]).unwrap(), "the pool leads to the old master");
    let subscribers = |server: &RedisServer| server.command::<(String, u64)>(&["PUBSUB", "NUMSUB", "c"]).unwrap().1;
    eventually("the subscription has moved", async || [old, new].map(subscribers) == [0, 1]).await;
}

/// The procedure of the manual's section "Planned failover".
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_paused_writes_the_old_master_grants_nothing_and_no_lock_is_lost() {
    let redis = start_sentinel();
    let [old, new] = redis.servers() else { panic!("there are two") };
    let locks = fixed(&token(&connect(&redis, long_limit()).await).await, LONG);
    let (before, lock) = (locks.lock("before").unwrap().acquire().await.unwrap(), locks.lock("during").unwrap());
    old.command::<()>(&["CLIENT", "PAUSE", "600000", "WRITE"]).unwrap();
    let during = tokio::spawn(async move { lock.acquire_within(LONG).await });
    until_replicated(old, new).await;
    redis.fail_over().unwrap();
    until_promoted(&redis).await;
    old.command::<()>(&["REPLICAOF", "127.0.0.1", &new.port().to_string()]).unwrap();
    // A sentinel may close this connection as soon as the pause is over.
    eventually("the pause has ended", async || old.command::<()>(&["CLIENT", "UNPAUSE"]).is_ok()).await;
    let during = soon(during).await.unwrap().unwrap();
    assert_eq!(new.command::<u64>(&["EXISTS", "hasp:before", "hasp:during"]).unwrap(), 2);
    assert!(before.is_held() && during.is_held());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_messages_the_client_follows_refuses_a_late_grant_and_extends_no_lease() {
    let (redis, new) = (start_sentinel(), RedisServer::start().unwrap());
    for sentinel in redis.sentinels() {
        sentinel.command::<()>(&["ACL", "SETUSER", "default", "-subscribe"]).unwrap();
    }
    let [to_old, to_new] = [&redis.servers()[0], &new].map(|server| Proxy::start(server.addr()).unwrap());
    let ports = std::collections::HashMap::from([&to_old, &to_new].map(|to| (to.server().port(), to.addr().port())));
    // A timeout would make the client ask the sentinels, too.
    let options = without_lock_delay().with_request_limit(LONG);
    let options = options.with_address_map(move |host, port| (host.into(), ports[&port]));
    let backend = token(&connect(&redis, options).await).await;
    let grant = acquire(&*backend, &fixed_claim("a", LONG)).await;
    let (reply, late) = (to_old.when(Request::command("EVALSHA")).hold_reply(), fixed_claim("late", LONG));
    let (late, rest) = tokio::join!(backend.try_acquire(&late), async {
        soon(reply.seen()).await;
        let rest = grant.sent_at.saturating_add(LONG).remaining();
        name_master(redis.sentinels(), &new);
        until_lost(&grant).await;
        reply.release();
        rest
    });
    let error = late.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown), "{error}");
    // After the command come the script, the number of keys, two keys, and the value.
    let confirmation = to_new.recent().into_iter().find(|words| words[0] == "EVALSHA").unwrap();
    assert!(millis(str::from_utf8(&confirmation[6]).unwrap().parse().unwrap()) <= rest + millis(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_that_are_down_or_outdated_cost_no_lock_and_the_last_one_can_lead_a_failover() {
    let (redis, other) = (start_sentinel(), RedisServer::start().unwrap());
    let (sentinels, last) = (redis.sentinels(), Proxy::start(redis.sentinels()[0].addr()).unwrap());
    let mut urls = redis.urls();
    urls[0] = format!("redis://{}", last.addr());
    let until_asked = async || {
        let before = last.count("SENTINEL");
        eventually("the sentinel is asked again", async || last.count("SENTINEL") >= before + 3).await;
    };
    name_master(&sentinels[..1], &other);
    let connection = Connection::connect_sentinel(urls, &format!("redis://{NAME}"), long_limit()).await.unwrap();
    let backend = token(&connection).await;
    let grant = acquire(&*backend, &fixed_claim("a", LONG)).await;
    sentinels[1..].iter().for_each(|sentinel| sentinel.kill().unwrap());
    until_asked().await;
    assert!(backend.try_acquire(&fixed_claim("a", LONG)).await.unwrap().is_none());
    assert!(!grant.loss.as_ref().unwrap().is_fired());

    name_master(&sentinels[..1], &redis.servers()[0]);
    until_asked().await;
    let replica = &redis.servers()[1];
    name_master(&sentinels[..1], replica);
    eventually("the replica is asked twice", async || count(replica, "cmdstat_role:calls=") >= 2).await;
    acquire(&*backend, &fixed_claim("b", LONG)).await;
    name_master(&sentinels[..1], &other);
    until_lost(&grant).await;
}

#[test]
fn after_the_first_runtime_a_lock_is_lost_if_the_new_master_stays_unreachable() {
    const LIMIT: Duration = Duration::from_millis(500);

    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (redis, new) = (start_sentinel(), RedisServer::start().unwrap());
    let backend = runtime().block_on(async {
        let options = without_lock_delay().with_request_limit(LIMIT).with_connect_limit(LIMIT);
        let backend = token(&connect(&redis, options).await).await;
        acquire_with_retries(&*backend, &fixed_claim("a", LONG)).await;
        backend
    });
    runtime().block_on(async {
        let grant = acquire_with_retries(&*backend, &fixed_claim("b", LONG)).await;
        new.stop().unwrap();
        let earliest = Moment::now().saturating_add(LIMIT * 2);
        name_master(redis.sentinels(), &new);
        until_lost(&grant).await;
        assert!(Moment::now() > earliest);
    });
}

/// Promotes the replica `new`. Returns whether `old` is cut off, and so still acts as a master.
pub(crate) fn take_over(old: &RedisServer, new: &RedisServer) -> bool {
    // The old master ignores what it hears of a node that it has forgotten. Since Redis 7.2 it would make all nodes
    // forget that one, so there the test has a takeover without a cut.
    let is_cut = old.command::<String>(&["INFO", "server"]).unwrap().contains("redis_version:7.0.");
    if is_cut {
        old.command::<()>(&["CLUSTER", "FORGET", &new.command::<String>(&["CLUSTER", "MYID"]).unwrap()]).unwrap();
    }
    new.command::<()>(&["CLUSTER", "FAILOVER", "TAKEOVER"]).unwrap();
    is_cut
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_is_cut_off_from_its_cluster_is_left_after_a_takeover() {
    let cluster = start_cluster();
    let at = cluster.master_of(cluster.slot("a").unwrap()).unwrap();
    let (old, new) = (&cluster[at], &cluster[at + 3]);
    let connection = Connection::connect_cluster([old.url()], long_limit()).await.unwrap();
    let all = Diverged::of_each_kind(&connection, old, new).await;
    let is_cut = take_over(old, new);
    for diverged in &all {
        diverged.assert_settled_at(new).await;
    }
    assert!(!is_cut || old.command::<bool>(&["EXISTS", "hasp:{a}lock-unknown"]).unwrap(), "it still acts as a master");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_client_connects_whichever_other_masters_are_down() {
    let cluster = start_cluster();
    let down = Proxy::start(cluster[0].addr()).unwrap();
    down.refuse_connections();
    for up in 0..3 {
        let (up_port, down_port) = (cluster[up].port(), down.addr().port());
        let map = move |host: &str, port| (host.to_owned(), if port == up_port { port } else { down_port });
        let connecting = Connection::connect_cluster([cluster[3].url()], long_limit().with_address_map(map));
        let connection = connecting.await.unwrap();
        Token::from_connection(connection.clone(), TokenOptions::new().with_min_replicas(1, LONG)).await.unwrap();
        let is_up = |name: &String| cluster.master_of(cluster.slot(name).unwrap()).unwrap() == up;
        let name = (0..100).map(|number| format!("{{{number}}}")).find(is_up).unwrap();
        let backends = strategies(&connection).await;
        for backend in &backends {
            acquire(&**backend, &fixed_claim(&name, LONG)).await;
        }
        assert!(fixed(&backends[0], LONG).semaphore(name + "s", 2).unwrap().try_acquire().await.unwrap().is_some());
    }
}

mod full {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_new_master_that_refuses_writes_for_long_costs_no_lock() {
        let redis = start_sentinel();
        let [old, new] = redis.servers() else { panic!("there are two") };
        let backend = token(&connect(&redis, without_lock_delay().with_request_limit(millis(10_000))).await).await;
        let grant = acquire(&*backend, &fixed_claim("a", LONG)).await;
        until_replicated(old, new).await;
        new.command::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]).unwrap();
        new.command::<()>(&["REPLICAOF", "NO", "ONE"]).unwrap();
        name_master(redis.sentinels(), new);
        // At most five a second, so this lasts for more than twice the connect timeout.
        eventually("the confirmation is repeated", async || count(new, "errorstat_NOREPLICAS:count=") >= 110).await;
        assert!(!grant.loss.as_ref().unwrap().is_fired());
    }
}
