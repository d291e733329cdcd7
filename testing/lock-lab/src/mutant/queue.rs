//! Flaws in the queue of `lock_redis::Fair`.

use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::FutureExt;
use lock_core::Result;
use lock_core::backend::{Backend, Claim, Grant, Stop, async_trait};
use lock_stores::flawed::{Flaw, SharedBackend, failed, flawed};

use crate::mutant::Mutant;
use crate::mutant::script::{FAIR, Scripted};
use crate::strategy::endpoint::Endpoint;
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[DEAD_WAITER, LAST_FIRST, ONLY_MESSAGES, LATE_RENEWAL, COUNTER, CLIENT_CLOCK];

/// With Redisson's `RFairLock`, the others wait some seconds for each thread that has ended in the queue
/// (redisson/redisson#3166).
const DEAD_WAITER: Mutant = Mutant {
    name: "mutant-fair-dead-waiter",
    summary: "like redis-fair, but a waiter gets its whole ttl, even if its client is not connected",
    kind: Kind::Fair,
    connect: |endpoint| {
        let scripts = FAIR.with_queue("math.min(its_ttl, pickup_ttl)", "its_ttl");
        scripts.with_queue("if channel and is_closed(channel) then", "if false then").backend(endpoint).boxed()
    },
    flaw: "the lock is handed over to a process that has ended, and the others wait for the end of its lease",
    detected_by: &["S54killed"],
};

const LAST_FIRST: Mutant = Mutant {
    name: "mutant-fair-last-first",
    summary: "like redis-fair, but later waiters get lower tickets",
    kind: Kind::Fair,
    connect: |endpoint| {
        let line = "ticket = math.max((last[2] or 0) + 1, time)";
        FAIR.with_acquire(line, "ticket = 4000000000000000 - time").backend(endpoint).boxed()
    },
    flaw: "the client that has waited longest gets the lock last, or never",
    detected_by: &["S53order"],
};

/// Redis delivers a message at most once (redis.io, "Pub/Sub").
const ONLY_MESSAGES: Mutant = Mutant {
    name: "mutant-fair-only-messages",
    summary: "like redis-fair, but a waiter does not ask again when the lock should have ended",
    kind: Kind::Fair,
    connect: |endpoint| {
        FAIR.with_acquire("return {0, remaining, ahead,", "return {0, -1, ahead,").backend(endpoint).boxed()
    },
    flaw: "no message announces that a lease has ended by itself, so the waiter sleeps on",
    detected_by: &["S52"],
};

/// Scripts with which a waiter relies on its message. They note each message in a key, and answer the waiter's next
/// request from that note if the lock is not its own.
pub(super) fn trusting() -> Scripted {
    let note = "\n  redis.call('SET', fence .. claim, text(mint(time)), 'PX', 60000)\n";
    let read = "local held = redis.call('GET', lock)\n";
    let trust = "local announced = redis.call('GET', fence .. string.sub(value, 1, 32))
        if announced and held ~= value then return {tonumber(announced)} end\n";
    FAIR.with_queue("\n  mint(time)\n", note).with_acquire(read, &format!("{read}{trust}"))
}

const LATE_RENEWAL: Mutant = Mutant {
    name: "mutant-fair-late-renewal",
    summary: "like redis-fair, but the message promises the whole ttl, so the first renewal is late",
    kind: Kind::Fair,
    connect: |endpoint| trusting().backend(endpoint).boxed(),
    flaw: "the holder relies on a lock that the store has given to another client",
    detected_by: &["S50late"],
};

/// As `mutant-token-incr`.
const COUNTER: Mutant = Mutant {
    name: "mutant-fair-incr",
    summary: "like redis-fair, but each fencing token is the last one plus one",
    kind: Kind::Fair,
    connect: |endpoint| FAIR.with_queue("math.max(last + 1, time)", "last + 1").backend(endpoint).boxed(),
    flaw: "a server that has lost its counter starts again at one",
    detected_by: &["S43"],
};

/// Redisson's `RFairLock` compares times by the clocks of its clients (`RedissonFairLock.java`).
const CLIENT_CLOCK: Mutant = Mutant {
    name: "mutant-fair-client-clock",
    summary: "like redis-fair, but a waiter's own wall clock says until when it counts as alive",
    kind: Kind::Fair,
    connect: |endpoint| flawed(Kind::Fair, endpoint, ClientClock { endpoint: endpoint.clone() }),
    flaw: "a waiter whose clock is slow counts as dead, and is passed over",
    detected_by: &["S11waits"],
};

struct ClientClock {
    endpoint: Endpoint,
}

#[async_trait]
impl Flaw for ClientClock {
    async fn acquire(&self, _: &SharedBackend, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let ahead = self.ahead_of_server().await.map_err(|error| failed("acquire", error))?;
        let line = "text(math.floor(time / 1000) + life)";
        let scripts = FAIR.with_acquire(line, &format!("text(math.floor(time / 1000) + life + {ahead:.0})"));
        scripts.backend(&self.endpoint).await?.acquire(claim, stop).await
    }
}

impl ClientClock {
    /// How far the client's wall clock is ahead of the server's, in milliseconds.
    async fn ahead_of_server(&self) -> redis::RedisResult<f64> {
        let mut redis = redis::Client::open(self.endpoint.url())?.get_multiplexed_async_connection().await?;
        let (seconds, micros): (f64, f64) = redis::cmd("TIME").query_async(&mut redis).await?;
        let of_client = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(of_client.as_secs_f64() * 1e3 - seconds * 1e3 - micros / 1e3)
    }
}
