//! Subscribes to channels and unsubscribes from them. Each channel has its own command, because the server refuses a
//! command with several channels as a whole.

use std::sync::Arc;

use redis::{Pipeline, PushKind, RedisError, ServerError, Value};

use crate::error::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PubSubCommand {
    Subscribe,
    Unsubscribe,
    /// Checks that the connection which carries the subscriptions is alive. A connection that this crate opens also
    /// checks that its server is still a master.
    Ping,
}

/// Which commands a channel needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChannelKind {
    Plain,
    /// The channel belongs to a slot of a cluster.
    Sharded,
}

impl PubSubCommand {
    /// The pipeline to send. It has the same number of commands for each channel.
    ///
    /// SUNSUBSCRIBE is sent in a transaction, because the server confirms it only with a push. Since 1.8.2, the redis
    /// crate does not count that push as the reply, and waits for ever (redis-rs issue 2533). In a transaction, the
    /// push is part of the reply to EXEC.
    ///
    /// The empty transaction before SSUBSCRIBE tests the permission for MULTI and EXEC. Without that permission, a
    /// subscription could not be ended.
    pub(crate) fn request(self, channels: &[Arc<str>], kind: ChannelKind) -> Pipeline {
        let mut pipeline = Pipeline::with_capacity(channels.len().max(1));
        pipeline.ignore_errors();
        if self == Self::Ping {
            pipeline.cmd("PING");
            return pipeline;
        }
        for channel in channels {
            let channel = &**channel;
            match kind {
                ChannelKind::Plain if self == Self::Subscribe => pipeline.cmd("SUBSCRIBE").arg(channel),
                ChannelKind::Plain => pipeline.cmd("UNSUBSCRIBE").arg(channel),
                ChannelKind::Sharded if self == Self::Subscribe => {
                    pipeline.cmd("MULTI").cmd("EXEC").cmd("SSUBSCRIBE").arg(channel)
                }
                ChannelKind::Sharded => pipeline.cmd("MULTI").cmd("SUNSUBSCRIBE").arg(channel).cmd("EXEC"),
            };
        }
        pipeline
    }

    /// The outcome for each channel, or of the PING. An unexpected reply means that the client library has taken a
    /// message of the server for a reply. From then on, every reply belongs to another request.
    pub(crate) fn outcomes(self, answer: Value, channels: &[Arc<str>]) -> Vec<Result<(), Failure>> {
        let Value::Array(answers) = answer else { return vec![Err(mixed_up())] };
        if self == Self::Ping {
            // A refusal also proves that the server answers.
            let is_alive = |answer: &Value| match answer {
                Value::SimpleString(text) => text == "PONG",
                answer => matches!(answer, Value::ServerError(_)),
            };
            return answers.iter().map(|answer| is_alive(answer).then_some(()).ok_or_else(mixed_up)).collect();
        }
        let per_channel = (answers.len() / channels.len().max(1)).max(1);
        answers.chunks(per_channel).zip(channels).map(|(answers, channel)| self.outcome(answers, channel)).collect()
    }

    /// The outcome for one channel, from the replies to its commands.
    fn outcome(self, answers: &[Value], channel: &str) -> Result<(), Failure> {
        let refusal = answers.iter().find_map(|answer| match answer {
            Value::ServerError(error) => Some(error.clone()),
            _ => None,
        });
        if let Some(error) = refusal {
            return Err(refused(error));
        }
        let confirmation = match answers.last() {
            // The reply to EXEC.
            Some(Value::Array(answers)) => answers.first(),
            answer => answer,
        };
        let Some(Value::Push { kind, data }) = confirmation else { return Err(mixed_up()) };
        let is_expected = match kind {
            PushKind::Subscribe | PushKind::SSubscribe => self == Self::Subscribe,
            PushKind::Unsubscribe | PushKind::SUnsubscribe => self == Self::Unsubscribe,
            _ => false,
        };
        let is_text = |value: &Value| matches!(value, Value::BulkString(text) if text == channel.as_bytes());
        if is_expected && data.first().is_some_and(is_text) { Ok(()) } else { Err(mixed_up()) }
    }
}

/// Whether the server has accepted the MULTI before each SUNSUBSCRIBE. Otherwise that command may have run alone, and
/// the client library stays one reply behind.
pub(crate) fn has_begun_each_transaction(answer: &Value) -> bool {
    /// MULTI, SUNSUBSCRIBE and EXEC.
    const COMMANDS_PER_CHANNEL: usize = 3;

    let Value::Array(answers) = answer else { return false };
    answers.iter().step_by(COMMANDS_PER_CHANNEL).all(|to_multi| *to_multi == Value::Okay)
}

fn refused(error: ServerError) -> Failure {
    RedisError::from(error).into()
}

fn mixed_up() -> Failure {
    RedisError::from((redis::ErrorKind::UnexpectedReturnType, "the reply belongs to another request")).into()
}
