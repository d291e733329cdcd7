use futures_util::FutureExt;
use lock_testkit::RedisServer;
use lock_testkit::history::Anomaly;

use super::servers::{Servers, while_holder_listens};
use crate::contender::protocol::Answer;
use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::replicas;
use crate::scenario::Expected::{Breaks, Holds};
use crate::scenario::case::Case;
use crate::scenario::steps::{new_client_tries, take_if_free};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::{Kind, Store};

/// redis.io, "Key eviction".
pub(super) const EVICT_VOLATILE: Scenario = Scenario {
    id: "S39",
    name: "eviction of keys with ttl",
    title: "a full Redis evicts keys that have a ttl",
    steps: &[
        "A acquires the lock with a long lease. (Redlock: A reaches two of three servers.)",
        "The server has the eviction policy volatile-lru. (Redlock: one of A's two servers.)",
        "Other clients write to it until it is full and has nothing more to evict.",
        "The server gets more memory. B can reach every server, and tries to acquire the lock, which A still holds.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER, need::EVICTION],
    expected: &[
        (|kind| kind == Kind::GetSet, Holds("the entry has no ttl, so this policy never evicts it")),
        (Kind::ONE_REDIS, Breaks("a lock is a key with a ttl, and this policy evicts such keys first")),
        (Kind::REDLOCKS, Breaks("the one server that both majorities share has evicted A's lock")),
    ],
    play: |case| evict(case, "volatile-lru").boxed(),
};

pub(super) const EVICT_ANY: Scenario = Scenario {
    id: "S39any",
    name: "eviction of any key",
    title: "a full Redis evicts any key",
    steps: &[
        "A acquires the lock with a long lease. (Redlock: A reaches two of three servers.)",
        "The server has the eviction policy allkeys-lru. (Redlock: one of A's two servers.)",
        "Other clients write to it until it is full and has evicted everything that belongs to the lock.",
        "The server gets more memory. B can reach every server, and tries to acquire the lock, which A still holds.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER, need::EVICTION],
    expected: &[
        (Kind::ONE_REDIS, Breaks("the server treats the lock like a cached value that can be computed again")),
        (Kind::REDLOCKS, Breaks("the one server that both majorities share has evicted A's lock")),
    ],
    play: |case| evict(case, "allkeys-lru").boxed(),
};

async fn evict(case: &Case<'_>, policy: &str) -> Result<(), Failure> {
    let servers = Servers::start(case, &[("maxmemory-policy", policy)])?;
    let server = &servers.faulty.server;
    let _a = servers.holder(case).await?;
    server.command::<()>(&["CONFIG", "SET", "maxmemory", &(used_memory(server)? + 200_000).to_string()])?;
    let deadline = case.lab.clocks().lab_now()? + STEP_LIMIT;
    let mut others = 0_u32;
    while fill(server, others)? && !case.keys_on(server)?.is_empty() {
        others += 1;
        if case.lab.clocks().lab_now()? > deadline {
            return Err(format!(
                "other clients wrote {others} values, and the server still has {:?}",
                case.keys_on(server)?
            )
            .into());
        }
    }
    server.command::<()>(&["CONFIG", "SET", "maxmemory", "0"])?;
    new_client_tries(case, &servers.deployment()).await
}

fn used_memory(server: &RedisServer) -> Result<u64, Failure> {
    let info: String = server.command(&["INFO", "memory"])?;
    let used = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
    Ok(used.ok_or("this Redis does not say how much memory it uses")?.trim().parse()?)
}

/// Writes a large value. Returns whether the server accepted it.
fn fill(server: &RedisServer, number: u32) -> Result<bool, Failure> {
    match server.command::<()>(&["SET", &format!("other:{number}"), &"x".repeat(10_000)]) {
        Ok(()) => Ok(true),
        Err(error) if error.code() == Some("OOM") => Ok(false),
        Err(error) => Err(error.into()),
    }
}

pub(super) const DELETION: Scenario = Scenario {
    id: "S40",
    name: "deletion by an administrator",
    title: "an administrator deletes the data",
    steps: &[
        "A acquires the lock with a long lease.",
        "An administrator deletes the entry of the lock. (Redlock: on every server.)",
        "B tries to acquire the lock, which A still holds.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::PROCESSES.or("an administrator cannot delete data inside the process")],
    expected: &[
        (
            Kind::KUBERNETES,
            Breaks("a deleted Lease looks like a released one, and A would learn this only from a renewal"),
        ),
        (Kind::LOCAL, Breaks("the directory no longer has A's lock, and A would learn this only from a renewal")),
        (Kind::ONE_REDIS, Breaks("the server no longer knows A's lock, and A would learn this only from a renewal")),
        (Kind::REDLOCKS, Breaks("a majority does not help if every server has lost the lock")),
        (Kind::CONSENSUS, Breaks("the members agree on a deletion as on every other write")),
        (Kind::ADVISORY, Breaks("the administrator ends the session of A, which would learn this only from a renewal")),
        (Kind::POSTGRES, Breaks("the server no longer knows A's lock, and A would learn this only from a renewal")),
    ],
    play: |case| delete(case).boxed(),
};

async fn delete(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    a.acquire(case.long()).await?;
    match case.store() {
        store @ (Store::Redis | Store::Nodes) => {
            for server in case.lab.each_redis(store)? {
                case.keys_on(server)?.iter().try_for_each(|key| server.command::<()>(&["DEL", key]))?;
            }
        }
        _ => match b.force_release().await? {
            Answer::Released => {}
            other => return Err(format!("an administrator deleted the lock, and got the answer {other:?}").into()),
        },
    }
    take_if_free(case, &b).await?;
    Ok(())
}

pub(super) const FLUSH: Scenario = Scenario {
    id: "S40flush",
    name: "flush of the server",
    title: "an administrator runs FLUSHALL",
    steps: &[
        "A acquires the lock with a long lease. B is connected, too.",
        "An administrator runs FLUSHALL. (Redlock: on every server.)",
        "B tries to acquire the lock.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER, need::REDIS.or("this store has no such command; in S40, an administrator deletes the lock")],
    expected: &[
        (Kind::NAIVE, Breaks("A would learn of the flush only from a renewal, and B does not wait")),
        (Kind::REDIS, Holds("the server announces the flush, so A confirms its lock, and B waits for the lock delay")),
    ],
    play: |case| flush(case).boxed(),
};

async fn flush(case: &Case<'_>) -> Result<(), Failure> {
    let servers = Servers::start(case, &[])?;
    let _replicas = replicas::start(&servers.faulty.server, case.awaited_replicas()).await?;
    let (a, b) = (servers.delaying_client(case, "a").await?, servers.delaying_client(case, "b").await?);
    let held = a.acquire(case.long()).await?;
    while_holder_listens(case, &a, &held, async {
        servers.all().try_for_each(|node| node.server.command::<()>(&["FLUSHALL"]))?;
        take_if_free(case, &b).await
    })
    .await
}
