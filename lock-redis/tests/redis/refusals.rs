//! The server refuses one command inside a script: the first of a plot, then the second, and so on.

#![allow(clippy::future_not_send, reason = "each test runs on one thread")]

use std::cell::Cell;
use std::sync::Arc;

use lock_core::backend::{Backend, Claim, Grant, Renew, Stop};
use lock_core::{FencingToken, Mode, Result};
use lock_redis::{Fair, FairOptions, Reentrant, ReentrantOptions, Token, TokenOptions, lab};
use lock_testkit::RedisServer;
use lock_testkit::support::{TEST_LIMIT, eventually, renewed_claim, soon};

use crate::fixture::{key_of, millis, open};

/// Makes a script refuse the command with which the key `countdown` reaches zero.
fn refusing(script: &'static str) -> &'static str {
    const PRELUDE: &str = "local server = redis
        local function refusing(call)
          return function(...)
            if server.call('DECR', 'countdown') == 0 then return call('REFUSED') end
            return call(...)
          end
        end
        local redis = {call = refusing(server.call), pcall = refusing(server.pcall)}\n";
    format!("{PRELUDE}{script}").leak()
}

/// A fence ahead of the server's clock, so that only the stored token makes the next one greater.
const AHEAD: u64 = 9_000_000_000_000_000;

struct Plot<'a> {
    server: &'a RedisServer,
    backend: Arc<dyn Backend>,
    /// Names the strategy and the refused command.
    about: String,
    last_token: Cell<FencingToken>,
}

impl Plot<'_> {
    async fn play(&self, mode: Mode) {
        let backend = &self.backend;
        let claim = renewed_claim("a", millis(60_000)).with_mode(mode);
        let held = self.retried(async || backend.try_acquire(&claim).await).await.unwrap();
        self.assert_granted(&held);
        if backend.guarantees().reentrant {
            let inner = Claim::new(claim.key.clone(), claim.owner, claim.lease);
            let inner = self.retried(async || backend.try_acquire(&inner).await).await.unwrap();
            self.retried(async || backend.release(&inner).await).await;
        }
        if !mode.is_exclusive() {
            let beside = renewed_claim("a", millis(60_000)).with_mode(Mode::Shared);
            let beside = self.retried(async || backend.try_acquire(&beside).await).await.unwrap();
            self.retried(async || backend.release(&beside).await).await;
        }
        let (next, stop) = (renewed_claim("a", millis(60_000)).with_mode(mode), Stop::new());
        let (granted, ()) = tokio::join!(self.retried(async || backend.acquire(&next, &stop).await), async {
            eventually("the next claim waits", async || stop.is_waiting()).await;
            self.retried(async || backend.renew(&[Renew::new(&held, millis(60_000))]).await.remove(0)).await;
            self.retried(async || backend.release(&held).await).await;
        });
        self.assert_granted(&granted.unwrap());
        self.retried(async || backend.force_release(&claim.key).await).await;
    }

    /// Repeats a call that has failed, after a check of what it has left behind.
    async fn retried<T>(&self, call: impl AsyncFn() -> Result<T>) -> T {
        if let Ok(answer) = soon(call()).await {
            return answer;
        }
        for key in self.server.command::<Vec<String>>(&["KEYS", "*"]).unwrap() {
            assert_ne!(self.pttl(&key), -1, "{}: {key} has no ttl", self.about);
        }
        soon(call()).await.expect(&self.about)
    }

    fn assert_granted(&self, grant: &Grant) {
        let token = grant.fencing_token.unwrap();
        assert!(token > self.last_token.replace(token), "{}: the token is {token}", self.about);
        assert!(self.pttl(&key_of(&*self.backend, "a")) > 30_000, "{}: the entry ends early", self.about);
    }

    fn pttl(&self, key: &str) -> i64 {
        self.server.command(&["PTTL", key]).unwrap()
    }
}

async fn refuse_each_command(server: &RedisServer, backend: Arc<dyn Backend>) {
    refuse_each_command_in(server, backend, Mode::Exclusive).await;
}

async fn refuse_each_command_in(server: &RedisServer, backend: Arc<dyn Backend>, mode: Mode) {
    let fence = format!("hasp-fence:{{{}}}", key_of(&*backend, "a"));
    for number in 1_u64.. {
        server.command::<()>(&["FLUSHALL"]).unwrap();
        for (key, value) in [(&*fence, AHEAD), ("countdown", number)] {
            server.command::<()>(&["SET", key, &value.to_string(), "EX", "600"]).unwrap();
        }
        let about = format!("{}, command {number}", backend.name());
        Plot { server, backend: Arc::clone(&backend), about, last_token: Cell::new(FencingToken::new(AHEAD)) }
            .play(mode)
            .await;
        if server.command::<i64>(&["GET", "countdown"]).unwrap() > 0 {
            return;
        }
    }
}

#[tokio::test]
async fn a_token_lock_survives_each_refusal() {
    let server = RedisServer::start().unwrap();
    let token = Token::from_connection(open(&server.url(), TEST_LIMIT).await, TokenOptions::new()).await.unwrap();
    refuse_each_command(&server, Arc::new(lab::token_with_scripts(token, lab::TOKEN_SCRIPTS.map(refusing)))).await;
}

#[tokio::test]
async fn a_reentrant_lock_survives_each_refusal() {
    let server = RedisServer::start().unwrap();
    let connection = open(&server.url(), TEST_LIMIT).await;
    let reentrant = Reentrant::from_connection(connection, ReentrantOptions::new()).await.unwrap();
    refuse_each_command(
        &server,
        Arc::new(lab::reentrant_with_scripts(reentrant, lab::REENTRANT_SCRIPTS.map(refusing))),
    )
    .await;
}

#[tokio::test]
async fn a_fair_lock_survives_each_refusal() {
    let server = RedisServer::start().unwrap();
    let options = FairOptions::new().with_prefix("fair:").with_heartbeat(millis(200));
    let fair = Fair::from_connection(open(&server.url(), TEST_LIMIT).await, options).await.unwrap();
    refuse_each_command(&server, Arc::new(lab::fair_with_scripts(fair, lab::FAIR_SCRIPTS.map(refusing)))).await;
}

#[tokio::test]
async fn a_semaphore_survives_each_refusal() {
    let server = RedisServer::start().unwrap();
    let options = FairOptions::new().with_prefix("fair:").with_heartbeat(millis(200));
    let fair = Fair::from_connection(open(&server.url(), TEST_LIMIT).await, options).await.unwrap();
    let fair = lab::fair_with_hold_scripts(fair, lab::HOLD_SCRIPTS.map(refusing));
    refuse_each_command_in(&server, Arc::new(fair), Mode::permit(1).unwrap()).await;
}
