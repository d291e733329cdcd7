//! Runs scripts over a [`Connection`]: one at a time, or many in few round trips.

use redis::{Cmd, FromRedisValue, Pipeline, RedisResult, Value};

use crate::compiled_once::CompiledOnce;
use crate::connection::Connection;
use crate::connection::transport::pinned::Pinned;
use crate::error::{Failure, is_about_key, is_in_script};
use crate::strategy::script::{Call, Script};
use crate::strategy::ttl::Ttl;
use crate::wire::request::{Request, typed};

/// The most scripts in one pipeline: enough to share a round trip, few enough to keep it short.
const PIPELINE: usize = 256;

/// The most bytes of keys and arguments in one pipeline, unless one script alone has more. Other requests of the
/// connection wait until the whole pipeline is written, and names and labels may be long.
const PIPELINE_BYTES: usize = 64 * 1024;

impl Connection {
    /// Runs a script by its digest. If the server does not have the script, it has not run, and is sent again as text.
    /// After a quick start the server may not have it, so the text is sent at once.
    pub(crate) async fn run<T: FromRedisValue + Send>(&self, script: &Script, call: &Call<'_>) -> Result<T, Failure> {
        typed(self.reply(script, call).await)
    }

    /// Like [`run`](Self::run), for a script that may run twice. A `ConnectionManager` notices only at the next request
    /// that the server has closed an idle connection.
    pub(crate) async fn run_idempotent<T: FromRedisValue + Send>(
        &self,
        script: &Script,
        call: &Call<'_>,
    ) -> Result<T, Failure> {
        let mut reply = self.reply(script, call).await;
        if self.transport().is_managed() && reply.as_ref().is_err_and(Failure::is_closed) {
            // The first request may have been applied, so its error stays if the second one fails, too.
            reply = self.reply(script, call).await.or(reply);
        }
        typed(reply)
    }

    /// The reply to a script. This is separate from its conversion, so that it is compiled only once.
    async fn reply(&self, script: &Script, call: &Call<'_>) -> Result<Value, Failure> {
        // Not a `match`: there the first command would stay in memory beside the second, and enlarge the future of
        // every request.
        let first = if self.options().quick_start { script.eval(call) } else { script.evalsha(call) };
        let mut answer = self.transport().send(Request::One(&first)).await;
        if answer.as_ref().is_err_and(|failure| failure.is_server_code("NOSCRIPT")) {
            answer = self.transport().send(Request::One(&script.eval(call))).await;
        }
        match answer {
            // Boxed, so that the future of a successful run does not have its size.
            Err(failure) if failure.is_command_missing() || failure.is_server_code("WRONGTYPE") => {
                Err(Box::pin(self.forbidden(script, call, failure)).await)
            }
            answer => answer,
        }
    }

    /// Sets a key if it does not exist. Returns false if it exists.
    pub(crate) async fn set_absent(&self, key: &str, value: &str, ttl: &Ttl) -> Result<bool, Failure> {
        let set = set_absent(key, value, ttl);
        self.is_set(&set).await
    }

    /// Runs a command of [`set_absent`], and returns whether it has set the key.
    pub(crate) async fn is_set(&self, set: &Cmd) -> Result<bool, Failure> {
        Ok(self.command::<Value>(set).await? == Value::Okay)
    }

    /// Adds to the failure the command inside the script, or the key, that the server refuses.
    async fn forbidden(&self, script: &Script, call: &Call<'_>, failure: Failure) -> Failure {
        let Some(message) = failure.refusal().map(ToOwned::to_owned) else { return failure };
        if let Some(step) =
            (is_in_script(&message) || message.contains("user_script:")).then(|| script.step(call, &message)).flatten()
        {
            return failure.forbidden(step);
        }
        if !is_about_key(&message) {
            return failure;
        }
        let mut forbidden = Vec::new();
        for key in call.keys {
            let alone: Result<i64, _> = self.command(redis::cmd("EVAL").arg("return 1").arg(1).arg(key)).await;
            if alone.is_err_and(|failure| failure.is_server_code("NOPERM")) {
                forbidden.push(format!("`{key}`"));
            }
        }
        if forbidden.is_empty() { failure } else { failure.forbidden(format!("the key {}", forbidden.join(", "))) }
    }

    /// Runs a script once per call, in few round trips. The results are in the order of the calls.
    pub(crate) fn run_all<'a>(
        &'a self,
        script: &'a Script,
        calls: &'a [Call<'a>],
    ) -> CompiledOnce<'a, Vec<Result<i64, Failure>>> {
        Box::pin(async move { self.run_batch(&mut Target::Any, script, calls).await })
    }

    /// Does the same on one dedicated connection.
    pub(crate) async fn run_all_on(
        &self,
        pinned: &mut Pinned,
        script: &Script,
        calls: &[Call<'_>],
    ) -> Vec<Result<i64, Failure>> {
        self.run_batch(&mut Target::Pinned(pinned), script, calls).await
    }

    async fn run_batch(
        &self,
        target: &mut Target<'_>,
        script: &Script,
        calls: &[Call<'_>],
    ) -> Vec<Result<i64, Failure>> {
        let mut answers = Vec::with_capacity(calls.len());
        let mut rest = calls;
        while !rest.is_empty() {
            let calls;
            (calls, rest) = rest.split_at(pipeline_len(rest));
            let mut chunk = self.run_chunk(target, calls.iter().map(|call| script.evalsha(call))).await;
            let forgotten: Vec<_> = (0..calls.len())
                .filter(|&at| matches!(&chunk[at], Err(failure) if failure.is_server_code("NOSCRIPT")))
                .collect();
            if !forgotten.is_empty() {
                let again = self.run_chunk(target, forgotten.iter().map(|&at| script.eval(&calls[at]))).await;
                for (at, answer) in forgotten.into_iter().zip(again) {
                    chunk[at] = answer;
                }
            }
            for (answer, call) in chunk.iter_mut().zip(calls) {
                if let Err(failure) = answer
                    && failure.is_command_missing()
                    && let Some(step) = failure.refusal().and_then(|message| script.step(call, message))
                {
                    *answer = Err(failure.clone().forbidden(step));
                }
            }
            answers.append(&mut chunk);
        }
        answers
    }

    async fn run_chunk(
        &self,
        target: &mut Target<'_>,
        commands: impl ExactSizeIterator<Item = Cmd> + Send,
    ) -> Vec<Result<i64, Failure>> {
        if let (Target::Any, Some(cluster)) = (&target, self.cluster()) {
            return cluster.send_each(&commands.collect::<Vec<_>>()).await;
        }
        let count = commands.len();
        let mut pipeline = Pipeline::with_capacity(count);
        for command in commands {
            pipeline.add_command(command);
        }
        let pipeline: &Pipeline = pipeline.ignore_errors();
        let answers = match target {
            Target::Any => self.pipeline::<Vec<RedisResult<i64>>>(pipeline).await,
            Target::Pinned(pinned) => pinned.send(Request::Many(pipeline), self.options().request_limit).await,
        };
        match answers {
            Ok(answers) => {
                let server = || if let Target::Pinned(pinned) = &target { pinned.server() } else { self.server() };
                let failed = |error| Failure::from(error).at(&server());
                answers.into_iter().map(|answer| answer.map_err(failed)).collect()
            }
            Err(failure) => vec![Err(failure); count],
        }
    }
}

/// The command that sets a key if it does not exist.
pub(crate) fn set_absent(key: &str, value: &str, ttl: &Ttl) -> Cmd {
    let mut set = Cmd::with_capacity(6, key.len() + value.len() + 32);
    set.arg("SET").arg(key).arg(value).arg("NX").arg("PX").arg(&*ttl.millis);
    set
}

/// How many of these calls fit into one pipeline; at least one.
fn pipeline_len(calls: &[Call<'_>]) -> usize {
    let bytes = calls.iter().scan(0, |bytes, call| {
        *bytes += call.len();
        Some(*bytes)
    });
    bytes.take(PIPELINE).take_while(|&bytes| bytes <= PIPELINE_BYTES).count().max(1)
}

/// The connection that a batch is sent on.
enum Target<'a> {
    Any,
    Pinned(&'a mut Pinned),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipeline_is_limited_in_scripts_and_in_bytes() {
        let long = "a".repeat(PIPELINE_BYTES / 10);
        let too_long = "a".repeat(PIPELINE_BYTES + 1);
        for (key, expected) in [("a", PIPELINE), (&*long, 10), (&*too_long, 1)] {
            let keys = [key];
            assert_eq!(pipeline_len(&vec![Call { keys: &keys, args: &[] }; 1_000]), expected);
        }
    }
}
