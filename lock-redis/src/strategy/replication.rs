//! Waits until replicas have a lock before it counts (redis.io, "WAIT").

use std::slice;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use lock_core::{Effect, Error, ErrorKind, Lease, Release, Result};

use crate::connection::transport::dedicated::{DedicatedConnection, Purpose};
use crate::connection::transport::permit::Needs;
use crate::connection::{Call, Connection, Script};
use crate::error::{CONNECT, Cause, Failure, explain};
use crate::wire::request::Request;

/// How many replicas must have a lock before it counts, and how long they may take to get it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MinReplicas {
    /// The number of replicas; at least one.
    pub count: u32,
    /// How long to wait for them; at least a millisecond.
    pub limit: Duration,
}

impl MinReplicas {
    pub(crate) const fn new(count: u32, limit: Duration) -> Self {
        Self { count, limit }
    }

    /// Checks the values, and that `connection` can wait for replicas.
    pub(crate) fn check<'a>(&'a self, connection: &'a Connection, backend: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let refused = |kind, message: &str| Err(Error::new(kind, Effect::None, backend, CONNECT, message));
            if self.count == 0 || self.limit < Duration::from_millis(1) || self.limit > Lease::MAX_TTL {
                let message =
                    "`min_replicas` needs a count of at least 1, and a timeout from 1 ms to 365 days; correct them";
                return refused(ErrorKind::InvalidInput, message);
            }
            let key = connection.choose_for_test(|number| number.to_string(), String::clone);
            let dedicated = match connection.dedicated(&key, Purpose::Test).await {
                Ok(Some(dedicated)) => dedicated,
                Ok(None) => {
                    let message = "`min_replicas` needs a dedicated connection; add a pool (`Connection::with_pool`)";
                    return refused(ErrorKind::Unsupported, message);
                }
                Err(failure) => return Err(explain(&failure, backend, CONNECT)),
            };
            // `WAIT 0` returns at once. So a missing permission is reported now, and not after each grant.
            self.wait(dedicated, connection, "0").await.map(drop).map_err(|failure| explain(&failure, backend, CONNECT))
        })
    }

    /// Runs a script that acquires. If too few replicas have the grant in time, `undo` removes it.
    pub(crate) async fn acquire(
        &self,
        connection: &Connection,
        script: &Script,
        call: &Call<'_>,
        undo: impl Future<Output = Result<Release>> + Send,
    ) -> std::result::Result<i64, Failure> {
        let mut answers = self.run(connection, Purpose::Grant, script, slice::from_ref(call)).await;
        let answer = answers.pop().expect("each call has a result");
        if let Err(failure @ Failure { cause: Cause::Replicas(message), .. }) = &answer {
            match undo.await {
                Ok(_) => return Err(failure.clone().with_cause(Cause::Undone(message.clone()))),
                // The effect stays unknown, so `Locks` abandons the claim.
                Err(error) => {
                    // Only the kind is logged, because the message contains the key.
                    tracing::debug!(error = ?error.kind(), "a grant with too few replicas is not undone yet");
                }
            }
        }
        answer
    }

    /// Runs a script once per call, and then waits for the replicas. If too few replicas have the writes in time, each
    /// positive result becomes a failure, although the master has applied it.
    pub(crate) async fn run(
        &self,
        connection: &Connection,
        purpose: Purpose,
        script: &Script,
        calls: &[Call<'_>],
    ) -> Vec<std::result::Result<i64, Failure>> {
        let Some(cluster) = connection.cluster() else {
            return self.run_on_one(connection, purpose, script, calls).await;
        };
        // Each call goes to the node of its key.
        let answers = join_all(calls.iter().map(async |call| {
            let mut answers = self.run_on_one(connection, purpose, script, slice::from_ref(call)).await;
            let answer = answers.pop().expect("each call has a result");
            match answer {
                Err(failure) => {
                    let lock = call.keys[0];
                    cluster.failed(lock, &failure);
                    let is_moving = failure.is_redirect();
                    let message = || "the slot of the lock is being moved to another node".to_owned();
                    Err(if is_moving { Cause::Master(message()).into() } else { failure })
                }
                answer => answer,
            }
        }));
        answers.await
    }

    async fn run_on_one(
        &self,
        connection: &Connection,
        purpose: Purpose,
        script: &Script,
        calls: &[Call<'_>],
    ) -> Vec<std::result::Result<i64, Failure>> {
        let Some(first) = calls.first() else { return Vec::new() };
        let mut dedicated = match connection.dedicated(first.keys.first().copied().unwrap_or_default(), purpose).await {
            Ok(Some(dedicated)) => dedicated,
            Ok(None) => return vec![Err(Cause::Pool("the connection has no pool".to_owned()).into()); calls.len()],
            Err(failure) => return vec![Err(failure); calls.len()],
        };
        let server = dedicated.server();
        let mut answers = script.run_all_on(connection, &mut dedicated, calls).await;
        if !answers.iter().any(has_written) {
            dedicated.end(answers.iter().all(Result::is_ok));
            return answers;
        }
        let message = match self.wait(dedicated, connection, &self.count.to_string()).await {
            Ok(replicas) if replicas >= self.count => return answers,
            Ok(replicas) => format!("{replicas} of {} had the lock within {:?}", self.count, self.limit),
            Err(failure) => format!("WAIT failed: {}", failure.problem()),
        };
        for answer in answers.iter_mut().filter(|answer| has_written(answer)) {
            *answer = Err(Failure::from(Cause::Replicas(message.clone())).at(&server));
        }
        answers
    }

    async fn wait(
        &self,
        mut dedicated: DedicatedConnection,
        connection: &Connection,
        count: &str,
    ) -> std::result::Result<u32, Failure> {
        let millis = self.limit.as_nanos().div_ceil(1_000_000);
        let mut wait = redis::cmd("WAIT");
        wait.arg(count).arg(u64::try_from(millis).unwrap_or(u64::MAX));
        let limit = self.limit.saturating_add(connection.options().request_limit);
        let answer = dedicated.send(Request::One(&wait), limit).await;
        dedicated.end(answer.is_ok());
        answer
    }
}

/// The connection that an attempt to acquire needs. `WAIT` blocks its connection.
pub(crate) fn needs(min_replicas: Option<MinReplicas>) -> Needs {
    if min_replicas.is_some() { Needs::DedicatedConnection } else { Needs::AnyConnection }
}

/// Whether a script has granted or renewed its lock.
fn has_written(answer: &std::result::Result<i64, Failure>) -> bool {
    matches!(answer, Ok(1..))
}
