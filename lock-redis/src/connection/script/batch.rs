//! Runs a script for many locks in one request, because starting a script costs the server more than its commands do.
//!
//! 1. **Collect.** Renewals arrive as a list. [`lock_core::backend::batch`] collects the other calls.
//! 2. **Run.** `batch.lua` is a loop around the script for one lock, after its shortcut if it has one. It catches
//!    the error of each lock. It is sent only on a connection that has passed the test of [`Sharding`].
//! 3. **Repeat alone** each call that has failed in the loop, or every call if the server refuses one of the keys. So
//!    errors are the same as without a batch. An outage fails all calls, and none is repeated.
//!
//! A batch has up to 64 locks, and uses the same keys, values, messages and permissions as separate calls. With only a
//! few busy tasks, collecting the calls costs slightly more than it saves.
//!
//! | strategy | what runs in batches |
//! | --- | --- |
//! | `Token`, `Reentrant`, `Fair` | acquisitions, renewals and releases |
//! | `Token` without fencing | renewals, releases, and the script that follows if `SET NX` finds the key |
//! | `Redlock` | renewals and releases |
//! | a strategy with `min_replicas` | releases |
//! | readers and permits | renewals |
//!
//! A full server lets a script continue once its first write has succeeded. So if a batch contains a repeated
//! acquisition, a re-entry or a waiter of `Fair`, it may create its other locks although the server is full.

use std::fmt;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lock_core::ErrorKind;
use lock_core::backend::batch::{self, CALLS, Outcome, Running};
use redis::{Cmd, Pipeline, RedisError, Value};

use super::{Call, Calls, PIPELINE, Shape, fitting};
use crate::connection::Connection;
use crate::connection::sharding::Sharding;
use crate::connection::transport::shared_socket::SharedSocket;
use crate::error::Failure;

/// The signs with which `batch.lua` learns whether an argument is the same for all locks.
const COMMON: char = '=';
const DIFFERENT: char = '+';

/// The result of one call of a batch.
#[derive(Clone)]
pub(super) enum Answer {
    Replied(Value),
    Failed(Box<Failure>),
    /// The call needs a request of its own.
    SendAlone,
}

/// The reply to a whole batch.
type Reply = Result<Value, Failure>;

/// The batches of one script on one connection.
pub(super) struct Batches {
    connection: Connection,
    sharding: Arc<Sharding>,
    /// The script inside `batch.lua`.
    source: String,
    digest: String,
    /// Set when the server, or a proxy, has refused a batch as a whole.
    are_refused: AtomicBool,
    collected: batch::Batches<Calls, Answer>,
}

impl Batches {
    pub(super) fn new(connection: Connection, sharding: Arc<Sharding>, source: String) -> Self {
        let digest = redis::Script::new(&source).get_hash().to_owned();
        let are_refused = AtomicBool::new(false);
        let collected = batch::Batches::default();
        Self { connection, sharding, source, digest, are_refused, collected }
    }

    pub(super) fn work_on(&self, connection: &Connection) -> bool {
        std::ptr::eq(self.connection.transport(), connection.transport()) && !self.are_refused.load(Ordering::Relaxed)
    }

    pub(super) fn enter(&self) -> Running<'_, Calls, Answer> {
        self.collected.enter()
    }

    /// Step 1: runs the call together with the others that are ready now, if there are any.
    pub(super) fn with_others(
        self: &Arc<Self>,
        running: &Running<'_, Calls, Answer>,
        call: &Call<'_>,
    ) -> impl Future<Output = Result<Outcome<Answer, ()>, !>> + Send {
        let send = move |calls: Calls, ()| {
            let batches = Arc::clone(self);
            async move { batches.run(&calls.list(&mut Vec::new())).await }
        };
        running.in_turn(call.len(), move |calls| calls.push(call), ready(Ok(())), send)
    }

    /// Step 2: sends the calls in as few batches and round trips as possible. The answers are in their order.
    pub(super) async fn run(&self, mut calls: &[Call<'_>]) -> Vec<Answer> {
        let socket = match self.sharding.socket_to_one_server().await {
            Ok(Some(socket)) => socket,
            Ok(None) => return vec![Answer::SendAlone; calls.len()],
            Err(failure) => return vec![Answer::Failed(failure.into()); calls.len()],
        };
        let mut answers = Vec::with_capacity(calls.len());
        while !calls.is_empty() {
            let some;
            (some, calls) = calls.split_at(fitting(calls, PIPELINE * CALLS));
            let alike = some.chunk_by(|one, next| one.shape() == next.shape());
            let batches: Vec<_> = alike.flat_map(|alike| alike.chunks(CALLS)).collect();
            let mut replies = self.send(&socket, "EVALSHA", &self.digest, &batches).await;
            if replies.iter().any(lacks_script) {
                Box::pin(self.send_text(&socket, &batches, &mut replies)).await;
            }
            for (batch, reply) in batches.iter().zip(replies) {
                self.divide(reply, batch.len(), &mut answers);
            }
        }
        answers
    }

    /// Sends the batches in one round trip, and returns the reply to each.
    async fn send(&self, socket: &Arc<SharedSocket>, name: &str, script: &str, batches: &[&[Call<'_>]]) -> Vec<Reply> {
        if let [batch] = batches {
            return vec![self.sharding.send_one(socket, &command(name, script, batch)).await];
        }
        let mut pipeline = Pipeline::with_capacity(batches.len());
        for batch in batches {
            pipeline.add_command(command(name, script, batch));
        }
        let failed = |error| Failure::from(error).at(&socket.server);
        match Box::pin(self.sharding.send(socket, pipeline.ignore_errors())).await {
            Ok(replies) => replies.into_iter().map(|reply| reply.map_err(failed)).collect(),
            Err(failure) => vec![Err(failure); batches.len()],
        }
    }

    /// Repeats the batches whose script the server lacks. That server may be a new shard, so it is tested first.
    async fn send_text(&self, socket: &Arc<SharedSocket>, batches: &[&[Call<'_>]], replies: &mut [Reply]) {
        let (batches, replies): (Vec<_>, Vec<_>) =
            batches.iter().copied().zip(replies).filter(|(_, reply)| lacks_script(reply)).unzip();
        let again = match self.sharding.test(socket).await {
            Ok(true) => self.send(socket, "EVAL", &self.source, &batches).await,
            Ok(false) => return,
            Err(failure) => vec![Err(failure); batches.len()],
        };
        for (reply, new) in replies.into_iter().zip(again) {
            *reply = new;
        }
    }

    /// Step 3: divides the reply to a batch among its `count` calls.
    fn divide(&self, reply: Reply, count: usize, answers: &mut Vec<Answer>) {
        let common = match reply {
            Ok(Value::Array(each)) if each.len() == count => {
                // Nil stands for an error in the loop.
                let answer = |value| if value == Value::Nil { Answer::SendAlone } else { Answer::Replied(value) };
                return answers.extend(each.into_iter().map(answer));
            }
            Ok(same_for_all @ Value::Int(_)) => Answer::Replied(same_for_all),
            Ok(_) => self.answer_after(
                RedisError::from((redis::ErrorKind::UnexpectedReturnType, "not an answer for each lock")).into(),
            ),
            // The text was not sent, because the connection has just failed the test for shards.
            Err(failure) if failure.is_server_code("NOSCRIPT") => Answer::SendAlone,
            Err(failure) => self.answer_after(failure),
        };
        answers.resize(answers.len() + count, common);
    }

    /// The answer to each call of a batch that has failed as a whole.
    fn answer_after(&self, failure: Failure) -> Answer {
        let kind = failure.kind();
        if !failure.is_refusal() || kind == ErrorKind::Unavailable {
            return Answer::Failed(failure.into());
        }
        if kind != ErrorKind::Rejected && !self.are_refused.swap(true, Ordering::Relaxed) {
            // The server's message is not logged, because it may contain a key.
            tracing::info!(
                server = &*self.connection.server(),
                "a batch was refused; each lock now has its own request"
            );
        }
        Answer::SendAlone
    }
}

impl fmt::Debug for Batches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batches").field("are_refused", &self.are_refused).finish_non_exhaustive()
    }
}

fn lacks_script(reply: &Reply) -> bool {
    reply.as_ref().is_err_and(|failure| failure.is_server_code("NOSCRIPT"))
}

/// Builds the command with the KEYS and ARGV of `batch.lua`. The calls have equal numbers of keys and arguments.
fn command(name: &str, script: &str, calls: &[Call<'_>]) -> Cmd {
    let first = &calls[0];
    let Shape { keys, args } = first.shape();
    let sign = |at: usize| if calls.iter().all(|call| call.args[at] == first.args[at]) { COMMON } else { DIFFERENT };
    let signs: String = (0..args).map(sign).collect();
    let add_args = |command: &mut Cmd, call: &Call<'_>, wanted: char| {
        for (arg, _) in call.args.iter().zip(signs.chars()).filter(|(_, sign)| *sign == wanted) {
            command.arg(arg);
        }
    };
    // Five more words, and room for four of them: the name, the numbers of keys and of locks, and the signs.
    let bytes = calls.iter().map(Call::len).sum::<usize>() + script.len() + 32;
    let mut command = Cmd::with_capacity(5 + calls.len() * (keys + args), bytes);
    command.arg(name).arg(script).arg(calls.len() * keys);
    for call in calls {
        command.arg(call.keys);
    }
    command.arg(calls.len()).arg(&signs);
    add_args(&mut command, first, COMMON);
    for call in calls {
        add_args(&mut command, call, DIFFERENT);
    }
    command
}
