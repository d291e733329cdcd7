//! Finds out whether one server has the keys of all locks.
//!
//! Some proxies spread keys over several servers, and route a script only by its first key. A batch would then write
//! locks to a server on which no other client looks for them, so they could have two holders. Such a proxy accepts the
//! batch without an error, which is why a test is needed.
//!
//! An address may lead to such a proxy later, so a test counts only for the connection on which it was made. A manager
//! and a pool do not show which connection a request uses, and therefore run a script for each lock.
//!
//! The test takes one round trip. The server must answer `CLIENT ID`. Then one script writes 32 keys `hasp-probe-…`,
//! and a separate `DEL` must find each of them. The test is repeated before a batch if the connection is new, if the
//! last result is a minute old, or if the server lacks the script, as a new shard does.
//!
//! While the test fails, each lock has its own request. Batches stay off for good if the test fails in the constructor,
//! or if a proxy rejects a batch. A temporary rejection, for example by a full server, counts only for a second.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use lock_core::{Moment, Owner};
use redis::{Cmd, Pipeline, RedisResult, Value};

use crate::connection::transport::multiplexed::Multiplexed;
use crate::connection::transport::shared_socket::SharedSocket;
use crate::error::Failure;
use crate::wire::request::{Request, typed};

/// With two equal shards, the chance that all these keys are on the same shard is one in 2^31.
const KEYS: usize = 32;

/// The keys expire if the test ends early.
const WRITE: &str = "for _, key in ipairs(KEYS) do redis.call('SET', key, '', 'PX', 10000) end";

/// How long the result of a test counts. A proxy may gain a shard and keep its connections.
const LIFETIME: Duration = Duration::from_secs(60);

/// How long a temporary refusal of the test counts.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Tests whether a script may use any keys that begin with a prefix.
pub(super) struct Sharding {
    multiplexed: Arc<Multiplexed>,
    prefix: String,
    latest: Mutex<Option<Outcome>>,
}

struct Outcome {
    socket: Weak<SharedSocket>,
    ends_at: Moment,
    is_one_server: bool,
    is_temporary: bool,
}

impl Sharding {
    pub(super) fn new(multiplexed: Arc<Multiplexed>, prefix: &str) -> Self {
        Self { multiplexed, prefix: prefix.to_owned(), latest: Mutex::default() }
    }

    /// The current connection, if it leads to one server. It is tested unless the latest result still counts.
    pub(super) async fn socket_to_one_server(&self) -> Result<Option<Arc<SharedSocket>>, Failure> {
        let (socket, _) = self.multiplexed.current(self.multiplexed.options().request_limit).await?;
        let counts =
            |latest: &&Outcome| latest.socket.as_ptr() == Arc::as_ptr(&socket) && Moment::now() < latest.ends_at;
        let known = self.latest().as_ref().filter(counts).map(|latest| latest.is_one_server);
        let is_one_server = match known {
            Some(known) => known,
            // Tasks do not wait for each other's test, because the runtime of another task may have stopped.
            None => Box::pin(self.test(&socket)).await?,
        };
        Ok(is_one_server.then_some(socket))
    }

    /// Tests whether `socket` leads to one server. An error is an outage, which has changed no lock.
    pub(super) async fn test(&self, socket: &Arc<SharedSocket>) -> Result<bool, Failure> {
        let sent_at = Moment::now();
        let answers = self.send(socket, &self.request()).await.map_err(Failure::before_sending)?;
        let answers = answers.into_iter().collect::<RedisResult<Vec<_>>>().map_err(Failure::from);
        let is_temporary = answers.as_ref().is_err_and(Failure::is_temporary);
        let ends_at = sent_at.saturating_add(if is_temporary { RETRY_AFTER } else { LIFETIME });
        let each_key_deleted = [const { Value::Int(1) }; KEYS];
        let problem = match answers {
            Ok(answers) if answers.ends_with(&each_key_deleted) => None,
            Ok(_) => Some("the keys are spread over several servers".to_owned()),
            Err(refusal) => Some(refusal.problem()),
        };
        let is_one_server = problem.is_none();
        let before =
            self.latest().replace(Outcome { socket: Arc::downgrade(socket), ends_at, is_one_server, is_temporary });
        let has_failed_before = before.is_some_and(|before| !before.is_one_server);
        if let Some(reason) = problem
            && !has_failed_before
        {
            log_no_batches(&socket.server, &reason);
        }
        Ok(is_one_server)
    }

    /// Whether the latest test has passed, or was refused for a reason that says nothing about shards.
    pub(super) fn may_be_one_server(&self) -> bool {
        self.latest().as_ref().is_some_and(|latest| latest.is_one_server || latest.is_temporary)
    }

    /// Sends the pipeline on `socket`, and never on a connection that has replaced it.
    pub(super) async fn send(
        &self,
        socket: &Arc<SharedSocket>,
        pipeline: &Pipeline,
    ) -> Result<Vec<RedisResult<Value>>, Failure> {
        typed(self.multiplexed.send_on(socket, Request::Many(pipeline)).await)
    }

    /// Like [`send`](Self::send), for one command.
    pub(super) fn send_one(
        &self,
        socket: &Arc<SharedSocket>,
        command: &Cmd,
    ) -> impl Future<Output = Result<Value, Failure>> + Send {
        self.multiplexed.send_on(socket, Request::One(command))
    }

    /// One script writes random keys, and a separate command must find each of them.
    fn request(&self) -> Pipeline {
        let key = |_| format!("{}hasp-probe-{:032x}", self.prefix, Owner::random().bits());
        let keys: Vec<_> = (0..KEYS).map(key).collect();
        let mut pipeline = redis::pipe();
        // This detects most proxies, even one that has only one shard so far. A proxy shares its connections among its
        // clients, and therefore usually lacks this command.
        pipeline.ignore_errors().cmd("CLIENT").arg("ID");
        pipeline.cmd("EVAL").arg(WRITE).arg(KEYS).arg(&keys);
        for key in &keys {
            pipeline.cmd("DEL").arg(key);
        }
        pipeline
    }

    fn latest(&self) -> MutexGuard<'_, Option<Outcome>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn log_no_batches(server: &str, reason: &str) {
    tracing::info!(server, reason, "there are no batches; each lock has its own request");
}
