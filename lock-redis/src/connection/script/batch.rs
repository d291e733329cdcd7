//! Runs a script for many locks in one request, because starting a script costs the server more than its commands do.
//!
//! 1. **Collect.** Renewals come as a list. Other calls meet in [`lock_core::backend::batch`].
//! 2. **Run.** `batch.lua` is a loop around the script for one lock. It catches the error of each lock. It is
//!    sent only on a connection that has passed the test of [`Sharding`].
//! 3. **Repeat alone** each call that has failed in the loop, and all if the server refuses one of the keys. So an
//!    error has the same words as without a batch. An outage fails all calls, and repeats none.
//!
//! A batch has up to 64 locks, and uses the same keys, values, messages and permissions as separate calls. With only a
//! few busy tasks, collecting the calls costs slightly more than it saves.
//!
//! | strategy | what runs in batches |
//! | --- | --- |
//! | `Token`, `Reentrant`, `Fair` | acquisitions, renewals and releases |
//! | `Token` without fencing, `Redlock` | renewals and releases |
//! | a strategy with `min_replicas` | releases |
//! | readers and permits | renewals |
//!
//! A full server lets a script continue once its first write has succeeded. So if a batch contains a repeated
//! acquisition, a re-entry or a waiter of `Fair`, it may create its other locks although the server is full.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lock_core::ErrorKind;
use lock_core::backend::batch::{self, CALLS, Running};
use redis::{RedisError, Value};

use super::{Call, Calls, Script, Target, fitting};
use crate::connection::Connection;
use crate::connection::sharding::Sharding;
use crate::error::Failure;

/// If a script has this line, the text before it runs once for the whole batch.
const FOR_EACH_LOCK: &str = "\n-- For each lock:\n";

/// What a batch gives to one of its calls; `None` if the call has to be sent alone.
pub(super) type Answer = Option<Result<Value, Failure>>;

/// The batches of one script on one connection.
pub(super) struct Batches {
    connection: Connection,
    sharding: Arc<Sharding>,
    /// The script inside `batch.lua`.
    looped: Script,
    /// Set when the server, or a proxy, has shown that it takes no batches.
    are_refused: AtomicBool,
    collected: batch::Batches<Calls, Answer>,
}

impl Batches {
    pub(super) fn new(connection: Connection, sharding: Arc<Sharding>, source: &str) -> Self {
        let (once, each) = source.split_once(FOR_EACH_LOCK).unwrap_or(("", source));
        let looped = include_str!("batch.lua").replacen("--[[each]]", each, 1).replacen("--[[once]]", once, 1);
        let (are_refused, collected) = Default::default();
        Self { connection, sharding, looped: Script::of_text(looped.into()), are_refused, collected }
    }

    pub(super) fn work_on(&self, connection: &Connection) -> bool {
        std::ptr::eq(self.connection.transport(), connection.transport()) && !self.are_refused.load(Ordering::Relaxed)
    }

    /// Counts a call as running.
    pub(super) fn enter(&self) -> Running<'_, Calls, Answer> {
        self.collected.enter()
    }

    /// Step 1: runs the call together with the others that are ready now, if there are any.
    pub(super) async fn with_others(self: &Arc<Self>, running: &Running<'_, Calls, Answer>, call: &Call<'_>) -> Answer {
        let send = |calls: Calls| {
            let batches = Arc::clone(self);
            async move { batches.run(&calls.list(&mut Vec::new())).await }
        };
        running.with_others(call.len(), |calls| calls.push(call), send).await.flatten()
    }

    /// Step 2: sends the calls in as few batches as possible. The answers are in their order.
    pub(super) async fn run(&self, calls: &[Call<'_>]) -> Vec<Answer> {
        let mut target = match self.sharding.link_to_one_server().await {
            Ok(Some(link)) => Target::Tested(&self.sharding, link),
            Ok(None) => return vec![None; calls.len()],
            Err(failure) => return vec![Some(Err(failure)); calls.len()],
        };
        let mut batches = Vec::new();
        for mut rest in calls.chunk_by(|one, next| one.shape() == next.shape()) {
            while !rest.is_empty() {
                let batch;
                (batch, rest) = rest.split_at(fitting(rest, CALLS));
                batches.push(Layout::of(batch));
            }
        }
        let words: Vec<_> = batches.iter().map(|batch| (batch.keys(), batch.args())).collect();
        let merged: Vec<_> = words.iter().map(|(keys, args)| Call { keys, args }).collect();
        let replies = self.looped.run_pipelined(&self.connection, &mut target, &merged).await;
        batches.iter().zip(replies).flat_map(|(batch, reply)| self.answers(reply, batch.calls.len())).collect()
    }

    /// Step 3: divides the reply to a batch among its `count` calls.
    fn answers(&self, reply: Result<Value, Failure>, count: usize) -> Vec<Answer> {
        let failure = match reply {
            Ok(Value::Array(answers)) if answers.len() == count => {
                return answers.into_iter().map(|answer| (answer != Value::Nil).then_some(Ok(answer))).collect();
            }
            Ok(_) => RedisError::from((redis::ErrorKind::UnexpectedReturnType, "not an answer for each lock")).into(),
            // The connection has just failed its test.
            Err(failure) if failure.is_server_code("NOSCRIPT") => return vec![None; count],
            Err(failure) => failure,
        };
        let kind = failure.kind();
        if !failure.is_refusal() || kind == ErrorKind::Unavailable {
            return vec![Some(Err(failure)); count];
        }
        if kind != ErrorKind::Rejected && !self.are_refused.swap(true, Ordering::Relaxed) {
            // Without the server's words, which may contain a key.
            tracing::info!(
                server = &*self.connection.server(),
                "a batch was refused; each lock now has its own request"
            );
        }
        vec![None; count]
    }
}

impl fmt::Debug for Batches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batches").field("are_refused", &self.are_refused).finish_non_exhaustive()
    }
}

/// The KEYS and ARGV of `batch.lua` for calls with one shape.
struct Layout<'a> {
    calls: &'a [Call<'a>],
    count: String,
    signs: String,
}

impl<'a> Layout<'a> {
    fn of(calls: &'a [Call<'a>]) -> Self {
        let sign = |(at, arg): (usize, &&str)| if calls.iter().all(|call| call.args[at] == *arg) { '=' } else { '+' };
        Self { calls, count: calls.len().to_string(), signs: calls[0].args.iter().enumerate().map(sign).collect() }
    }

    fn keys(&self) -> Vec<&str> {
        Vec::from_iter(self.calls.iter().map(|call| call.keys)).concat()
    }

    fn args(&self) -> Vec<&str> {
        let with_sign = |call: &Call<'a>, wanted: u8| {
            call.args.iter().zip(self.signs.bytes()).filter(move |(_, sign)| *sign == wanted).map(|(arg, _)| *arg)
        };
        let mut args = vec![&*self.count, &*self.signs];
        args.extend(with_sign(&self.calls[0], b'='));
        args.extend(self.calls.iter().flat_map(|call| with_sign(call, b'+')));
        args
    }
}
