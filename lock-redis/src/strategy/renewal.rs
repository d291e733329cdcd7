//! Renews many locks in few round trips.

use std::borrow::Cow;
use std::time::Duration;

use lock_core::backend::{Claim, Renew, Renewal};
use lock_core::{Moment, Result};

use crate::connection::transport::dedicated::Purpose;
use crate::connection::{Call, Connection, Script};
use crate::error::explain;
use crate::strategy::answer;
use crate::strategy::replication::MinReplicas;

/// The request that renews one lock.
pub(crate) struct Request<'a, const KEYS: usize, const ARGS: usize> {
    pub(crate) claim: &'a Claim,
    pub(crate) ttl: Duration,
    /// An empty key is left out.
    pub(crate) keys: [Cow<'a, str>; KEYS],
    pub(crate) args: [String; ARGS],
}

/// The argument of a script that says whether this is the last renewal of the grant.
pub(crate) fn last(renew: &Renew<'_>) -> String {
    String::from(if renew.last { "1" } else { "0" })
}

/// Runs `script` for each valid request. The results are in the order of `requests`.
pub(crate) async fn run<const KEYS: usize, const ARGS: usize>(
    connection: &Connection,
    min_replicas: Option<&MinReplicas>,
    script: &Script,
    strategy: &str,
    requests: Vec<Result<Request<'_, KEYS, ARGS>>>,
) -> Vec<Result<Renewal>> {
    let texts: Vec<_> = requests
        .iter()
        .flatten()
        .map(|request| (request.keys.each_ref().map(|key| &**key), request.args.each_ref().map(|arg| &**arg)))
        .collect();
    let calls: Vec<_> =
        texts.iter().map(|(keys, args)| Call { keys: keys.strip_suffix(&[""]).unwrap_or(keys), args }).collect();
    let sent_at = Moment::now();
    let answers = match min_replicas {
        None => script.run_all(connection, &calls).await,
        Some(min_replicas) => Box::pin(min_replicas.run(connection, Purpose::Renewal, script, &calls)).await,
    };
    let mut answers = answers.into_iter();
    let answered = requests.iter().map(|request| {
        let Request { claim, ttl, .. } = request.as_ref().map_err(Clone::clone)?;
        match answers.next().expect("each call has a result") {
            Ok(answer) => answer::renewal(answer, sent_at, *ttl, strategy, &claim.key),
            Err(failure) => Err(explain(&failure, strategy, "renew").with_key(&claim.key)),
        }
    });
    answered.collect()
}
