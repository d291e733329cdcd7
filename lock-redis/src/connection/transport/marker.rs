//! Checks that the replies of a connection manager belong to their request.
//!
//! With `set_automatic_resubscription`, a manager that reconnects subscribes to all channels in one command, and awaits
//! only one confirmation. It mistakes the other confirmations for replies, so each later reply goes to the wrong
//! request. One lock could then get the grant of another. A manager does not show whether it has that setting.
//!
//! Therefore each request ends with a *marker*: a command that returns a random text. Replies keep their order, so if
//! the last one is that text, the others belong to the request too.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use lock_core::{ErrorKind, Owner};
use redis::aio::{ConnectionLike, ConnectionManager};
use redis::{Cmd, Pipeline, RedisError, RedisFuture, RedisResult, Value};

use crate::error::Failure;

/// A manager that adds a marker to each request. It supports no transactions.
pub(super) struct Marked<'a> {
    pub(super) manager: ConnectionManager,
    /// Whether the marker is `EVAL` instead of the cheaper `PING`. It changes when the server refuses the marker.
    pub(super) uses_script: &'a AtomicBool,
}

impl Marked<'_> {
    async fn send(&mut self, mut pipeline: Pipeline) -> RedisResult<Vec<Value>> {
        let text = format!("{:032x}", Owner::random().bits());
        let uses_script = self.uses_script.load(Ordering::Relaxed);
        if uses_script {
            pipeline.cmd("EVAL").arg("return ARGV[1]").arg(0).arg(&text);
        } else {
            pipeline.cmd("PING").arg(&text);
        }
        let mut replies = self.manager.send_packed_commands(&pipeline, 0, pipeline.len()).await?;
        let problem = match replies.pop() {
            Some(Value::BulkString(echo)) if echo == text.as_bytes() => return Ok(replies),
            Some(Value::ServerError(refusal)) => {
                // An outage says nothing about the marker. Behind a proxy that drops the argument of PING, a change
                // would fail every later request.
                if Failure::from(RedisError::from(refusal.clone())).kind() != ErrorKind::Unavailable {
                    self.uses_script.store(!uses_script, Ordering::Relaxed);
                }
                // A server that is loading or busy refuses all commands alike, and the caller needs that reason.
                if replies.iter().all(|reply| matches!(reply, Value::ServerError(it) if it.code() == refusal.code())) {
                    return Ok(replies);
                }
                format!("the command that checks the order of the replies was refused with {}", refusal.code())
            }
            _ => "the manager has mixed up its replies, as it does with `set_automatic_resubscription`".to_owned(),
        };
        Err(io::Error::other(problem).into())
    }
}

impl ConnectionLike for Marked<'_> {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        let mut pipeline = Pipeline::with_capacity(2);
        pipeline.add_command(command.clone());
        Box::pin(async move { Ok(self.send(pipeline).await?.pop().expect("each command has a reply")) })
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        pipeline: &'a Pipeline,
        _: usize,
        _: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        Box::pin(self.send(pipeline.clone()))
    }

    fn get_db(&self) -> i64 {
        self.manager.get_db()
    }
}
