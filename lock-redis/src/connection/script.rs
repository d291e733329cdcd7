//! Runs scripts over a [`Connection`]: one at a time, or many in few round trips.

mod batch;
mod calls;
mod shortcut;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lock_core::backend::batch::{CALLS, Outcome};
use redis::{Cmd, FromRedisValue, Pipeline, RedisResult, Value};

use self::batch::{Answer, Batches};
pub(crate) use self::calls::Calls;
#[cfg_attr(not(feature = "lab"), allow(unreachable_pub, reason = "only the hooks export it"))]
pub use self::shortcut::Shortcut;
use crate::connection::Connection;
use crate::connection::sharding::Sharding;
use crate::connection::transport::dedicated::DedicatedConnection;
use crate::error::{Failure, is_about_key, is_in_script};
use crate::wire::request::{Request, typed};

/// The most scripts in one pipeline: enough to share a round trip, few enough to keep it short.
const PIPELINE: usize = 256;

/// The most bytes of keys and arguments in one pipeline, unless one script alone has more. Other requests of the
/// connection wait until the whole pipeline is written, and names and labels may be long.
const PIPELINE_BYTES: usize = 64 * 1024;

/// A Lua script and its digest.
#[derive(Debug)]
pub struct Script {
    /// The two texts of which `source` and the text of a batch are made.
    shortcut: Shortcut,
    for_one_lock: &'static str,
    /// The text that the server gets.
    source: String,
    digest: String,
    /// Unwind safe, because a panic ends only the batch in which it happens.
    batches: Option<AssertUnwindSafe<Arc<Batches>>>,
}

impl Script {
    /// Makes a script from its text.
    #[must_use]
    pub fn new(source: &'static str) -> Self {
        Self::with_shortcut(source, Shortcut::default())
    }

    pub(crate) fn with_shortcut(script: &'static str, shortcut: Shortcut) -> Self {
        let source = shortcut.alone(script);
        Self {
            shortcut,
            for_one_lock: script,
            digest: redis::Script::new(&source).get_hash().to_owned(),
            source,
            batches: None,
        }
    }

    /// Lets its calls over `connection` share requests, while `sharding` finds that one server has all their keys.
    pub(super) fn batch_on(&mut self, connection: &Connection, sharding: &Arc<Sharding>) {
        let batches = Batches::new(connection.clone(), Arc::clone(sharding), self.shortcut.batch(self.for_one_lock));
        self.batches = Some(AssertUnwindSafe(Arc::new(batches)));
    }

    fn batches(&self, connection: &Connection) -> Option<&Arc<Batches>> {
        self.batches.as_deref().filter(|batches| batches.work_on(connection))
    }

    /// Runs the script by its digest. If the server lacks the script, nothing has run, and the script is sent again as
    /// text. With a quick start, no test lock has loaded the script, so the text is sent at once.
    pub(crate) fn run<T: FromRedisValue + Send>(
        &self,
        connection: &Connection,
        call: &Call<'_>,
    ) -> impl Future<Output = Result<T, Failure>> + Send {
        self.reply(connection, call, MayRun::Once).map(typed)
    }

    /// Like [`run`](Self::run), for a script that may run twice.
    pub(crate) fn run_idempotent<T: FromRedisValue + Send>(
        &self,
        connection: &Connection,
        call: &Call<'_>,
    ) -> impl Future<Output = Result<T, Failure>> + Send {
        self.reply(connection, call, MayRun::Twice).map(typed)
    }

    /// The reply to the script. This is separate from its conversion, so that it is compiled only once.
    ///
    /// Each call of a backend allocates and copies this future. To keep it small, the steps that a call in a batch does
    /// not need are boxed.
    async fn reply(&self, connection: &Connection, call: &Call<'_>, may_run: MayRun) -> Result<Value, Failure> {
        let running = self.batches(connection).map(|batches| (batches, batches.enter()));
        if let Some((batches, running)) = &running
            && let Ok(Outcome::Answered(answer)) = batches.with_others(running, call).await
        {
            match answer {
                Answer::Replied(value) => return Ok(value),
                Answer::Failed(failure) => return Err(*failure),
                Answer::SendAlone => {}
            }
        }
        let recovery = {
            let first = if connection.options().quick_start { self.eval(call) } else { self.evalsha(call) };
            match Box::pin(connection.transport().send(Request::One(&first))).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => Box::pin(self.recover(connection, call, failure, may_run)),
            }
        };
        recovery.await
    }

    /// Sends the script again if that can help, and otherwise explains the failure.
    async fn recover(
        &self,
        connection: &Connection,
        call: &Call<'_>,
        failure: Failure,
        may_run: MayRun,
    ) -> Result<Value, Failure> {
        let transport = connection.transport();
        let text = self.eval(call);
        let answer =
            if failure.is_server_code("NOSCRIPT") { transport.send(Request::One(&text)).await } else { Err(failure) };
        match answer {
            // The first request may have been applied, so its error stays if the second one fails, too.
            Err(failure) if may_run == MayRun::Twice && transport.should_repeat(&failure) => {
                transport.send(Request::One(&text)).await.or(Err(failure))
            }
            Err(failure) if failure.is_command_missing() || failure.is_server_code("WRONGTYPE") => {
                Err(self.forbidden(connection, call, failure).await)
            }
            answer => answer,
        }
    }

    /// Finds out which command of the script, or which key, the server has refused, and adds that to the failure.
    async fn forbidden(&self, connection: &Connection, call: &Call<'_>, failure: Failure) -> Failure {
        let Some(message) = failure.refusal().map(ToOwned::to_owned) else { return failure };
        if let Some(step) = (is_in_script(&message) || message.contains("user_script:"))
            .then(|| self.refused_command(call, &message))
            .flatten()
        {
            return failure.forbidden(step);
        }
        if !is_about_key(&message) {
            return failure;
        }
        let mut forbidden = Vec::new();
        for key in call.keys {
            let alone: Result<i64, _> =
                connection.transport().command(redis::cmd("EVAL").arg("return 1").arg(1).arg(key)).await;
            if alone.is_err_and(|failure| failure.is_server_code("NOPERM")) {
                forbidden.push(format!("`{key}`"));
            }
        }
        if forbidden.is_empty() { failure } else { failure.forbidden(format!("the key {}", forbidden.join(", "))) }
    }

    /// Runs the script once per call, in few round trips. The results are in the order of the calls.
    pub(crate) fn run_all<'a>(
        &'a self,
        connection: &'a Connection,
        calls: &'a [Call<'a>],
    ) -> BoxFuture<'a, Vec<Result<i64, Failure>>> {
        Box::pin(self.run_each(connection, calls))
    }

    /// Like [`run_all`](Self::run_all), on a dedicated connection. It uses no batches, because that connection has not
    /// been tested for shards.
    pub(crate) async fn run_all_on(
        &self,
        connection: &Connection,
        dedicated: &mut DedicatedConnection,
        calls: &[Call<'_>],
    ) -> Vec<Result<i64, Failure>> {
        self.run_pipelined(connection, &mut Target::Dedicated(dedicated), calls).await.into_iter().map(typed).collect()
    }

    async fn run_each(&self, connection: &Connection, calls: &[Call<'_>]) -> Vec<Result<i64, Failure>> {
        // A batch takes four round trips at a new master, which is too long if the server is slow.
        let batched =
            match self.batches(connection).filter(|_| calls.len() > 1 && !should_save_round_trips(connection, calls)) {
                Some(batches) => batches.run(calls).await,
                None => vec![Answer::SendAlone; calls.len()],
            };
        let left =
            calls.iter().zip(&batched).filter(|(_, answer)| matches!(answer, Answer::SendAlone)).map(|(call, _)| *call);
        let mut alone = self.run_pipelined(connection, &mut Target::Any, &Vec::from_iter(left)).await.into_iter();
        let result = |answer| match answer {
            Answer::Replied(value) => Ok(value),
            Answer::Failed(failure) => Err(*failure),
            Answer::SendAlone => alone.next().expect("each call has a result"),
        };
        batched.into_iter().map(result).map(typed).collect()
    }

    /// Sends a request for each call.
    async fn run_pipelined(
        &self,
        connection: &Connection,
        target: &mut Target<'_>,
        calls: &[Call<'_>],
    ) -> Vec<Result<Value, Failure>> {
        let mut answers = Vec::with_capacity(calls.len());
        let mut rest = calls;
        let first_request = if should_save_round_trips(connection, calls) { Self::eval } else { Self::evalsha };
        while !rest.is_empty() {
            let calls;
            (calls, rest) = rest.split_at(fitting(rest, PIPELINE));
            let mut chunk = target.run(connection, calls.iter().map(|call| first_request(self, call))).await;
            let forgotten: Vec<_> = (0..calls.len())
                .filter(|&at| matches!(&chunk[at], Err(failure) if failure.is_server_code("NOSCRIPT")))
                .collect();
            if !forgotten.is_empty() {
                let again = target.run(connection, forgotten.iter().map(|&at| self.eval(&calls[at]))).await;
                for (at, answer) in forgotten.into_iter().zip(again) {
                    chunk[at] = answer;
                }
            }
            for (answer, call) in chunk.iter_mut().zip(calls) {
                if let Err(failure) = answer
                    && failure.is_command_missing()
                    && let Some(step) = failure.refusal().and_then(|message| self.refused_command(call, message))
                {
                    *answer = Err(failure.clone().forbidden(step));
                }
            }
            answers.append(&mut chunk);
        }
        answers
    }

    fn evalsha(&self, call: &Call<'_>) -> Cmd {
        call.command("EVALSHA", &self.digest)
    }

    /// The command that runs the script by its text, for a server that does not have it. The server keeps it
    /// afterwards.
    fn eval(&self, call: &Call<'_>) -> Cmd {
        call.command("EVAL", &self.source)
    }

    /// Names the command that was refused inside the script, and its key. Servers before 7.2 report only the line
    /// number. If `message` has no line number, the script has returned the error of its first `redis.pcall` on a key.
    pub(crate) fn refused_command(&self, call: &Call<'_>, message: &str) -> Option<String> {
        // The text before `unpack(KEYS)` only defines functions, which do not return such an error.
        let (names, body) = self.source.split_once(" = unpack(KEYS)").map_or(("", &*self.source), |(before, body)| {
            (before.rsplit('\n').next().unwrap_or_default().trim_start_matches("local "), body)
        });
        let key_in = |line: &str| {
            if let Some((_, rest)) = line.split_once("KEYS[") {
                let key_number: usize = rest.split(']').next()?.parse().ok()?;
                return call.keys.get(key_number.checked_sub(1)?);
            }
            let (_, arguments) = line.split_once("call('")?;
            let (_command, after_command) = arguments.split_once([',', ')'])?;
            let name = after_command.split([',', ')']).next()?.trim();
            let at = names.split(", ").position(|known| known == name && !name.is_empty())?;
            // The release of a hold may pass only its first and its last key.
            call.keys.get(at).or_else(|| call.keys.last())
        };
        let line = match message.split_once("user_script:") {
            Some((_, rest)) => {
                let line_number: usize = rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?;
                self.source.lines().nth(line_number.checked_sub(1)?)?
            }
            None => body.lines().find(|line| line.contains("redis.pcall('") && key_in(line).is_some())?,
        };
        let commands: Vec<_> = line.split("call('").skip(1).filter_map(|rest| rest.split('\'').next()).collect();
        let commands = (!commands.is_empty()).then(|| commands.join(", "))?;
        Some(key_in(line).map_or_else(|| commands.clone(), |key| format!("{commands} on the key `{key}`")))
    }
}

/// The keys and arguments for one run of a [`Script`].
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "a script has keys and arguments and nothing else")]
pub struct Call<'a> {
    /// The KEYS of the script.
    pub keys: &'a [&'a str],
    /// The ARGV of the script.
    pub args: &'a [&'a str],
}

impl Call<'_> {
    fn len(&self) -> usize {
        self.keys.iter().chain(self.args).map(|arg| arg.len()).sum()
    }

    const fn shape(&self) -> Shape {
        Shape { keys: self.keys.len(), args: self.args.len() }
    }

    fn command(&self, name: &str, script: &str) -> Cmd {
        // Three more words, and room for two of them: the name and the number of keys.
        let mut command = Cmd::with_capacity(3 + self.keys.len() + self.args.len(), self.len() + script.len() + 16);
        command.arg(name).arg(script).arg(self.keys.len()).arg(self.keys).arg(self.args);
        command
    }
}

/// How many keys and arguments a call has.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Shape {
    keys: usize,
    args: usize,
}

/// How often the server may run a call. One that may run twice can be repeated if its connection was closed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MayRun {
    Once,
    Twice,
}

/// Whether the server is so slow that these calls should avoid round trips, at the price of larger requests. This
/// applies only to a few calls, because many large requests could overload the server.
fn should_save_round_trips(connection: &Connection, calls: &[Call<'_>]) -> bool {
    calls.len() <= CALLS && connection.transport().grown_timeout().is_some()
}

/// How many of these calls fit into one pipeline or batch: from one to `most`.
fn fitting(calls: &[Call<'_>], most: usize) -> usize {
    let bytes = calls.iter().scan(0, |bytes, call| {
        *bytes += call.len();
        Some(*bytes)
    });
    bytes.take(most).take_while(|&bytes| bytes <= PIPELINE_BYTES).count().max(1)
}

enum Target<'a> {
    Any,
    Dedicated(&'a mut DedicatedConnection),
}

impl Target<'_> {
    /// Sends the commands in one round trip to each server.
    async fn run(
        &mut self,
        connection: &Connection,
        commands: impl ExactSizeIterator<Item = Cmd> + Send,
    ) -> Vec<Result<Value, Failure>> {
        if let (Self::Any, Some(cluster)) = (&self, connection.cluster()) {
            return cluster.send_each(&commands.collect::<Vec<_>>()).await;
        }
        let count = commands.len();
        let mut pipeline = Pipeline::with_capacity(count);
        for command in commands {
            pipeline.add_command(command);
        }
        let pipeline: &Pipeline = pipeline.ignore_errors();
        let answers = match self {
            Self::Any => connection.transport().pipeline::<Vec<RedisResult<Value>>>(pipeline).await,
            Self::Dedicated(dedicated) => {
                dedicated.send(Request::Many(pipeline), connection.options().request_limit).await
            }
        };
        match answers {
            Ok(answers) => {
                let server =
                    || if let Self::Dedicated(dedicated) = &self { dedicated.server() } else { connection.server() };
                let failed = |error| Failure::from(error).at(&server());
                answers.into_iter().map(|answer| answer.map_err(failed)).collect()
            }
            Err(failure) => vec![Err(failure); count],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_step_names_its_key_by_name_or_by_number() {
        let named = Script::new(
            "local function last(fence) return redis.pcall('GET', fence) end\n\
             local lock, fence, holds = unpack(KEYS)\n\
             local held = fence and redis.pcall('HGET', lock, 'field')\n\
             local time = fence and redis.call('TIME')\n\
             redis.call('ZREM', holds, '')",
        );
        let numbered = Script::new("redis.pcall('PING')\nreturn redis.pcall('DEL', KEYS[2])");
        for (script, keys, message, expected) in [
            (&named, &["a", "b", "c"][..], "user_script:1", "GET on the key `b`"),
            (&named, &["a", "b", "c"], "no line", "HGET on the key `a`"),
            (&named, &["a", "b", "c"], "user_script:4", "TIME"),
            (&named, &["a", "c"], "user_script:5", "ZREM on the key `c`"),
            (&numbered, &["a", "b"], "no line", "DEL on the key `b`"),
        ] {
            assert_eq!(script.refused_command(&Call { keys, args: &[] }, message).as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_pipeline_is_limited_in_scripts_and_in_bytes() {
        let long = "a".repeat(PIPELINE_BYTES / 10);
        let too_long = "a".repeat(PIPELINE_BYTES + 1);
        for (key, expected) in [("a", PIPELINE), (&*long, 10), (&*too_long, 1)] {
            let keys = [key];
            assert_eq!(fitting(&vec![Call { keys: &keys, args: &[] }; 1_000], PIPELINE), expected);
        }
    }
}
