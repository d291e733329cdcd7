//! Renews many locks in few round trips.

use std::borrow::Cow;
use std::time::Duration;

use lock_core::backend::{Claim, Renew, Renewal};
use lock_core::{Effect, Error, ErrorKind, Moment, Result};

use crate::connection::transport::dedicated::Purpose;
use crate::connection::{Call, Connection, Script, Ttl};
use crate::error::explain;
use crate::strategy::entry::Entries;
use crate::strategy::keys;
use crate::strategy::replication::MinReplicas;

/// The request that renews one lock.
pub(crate) struct Request<'a, const ARGS: usize, const KEYS: usize = 2> {
    pub(crate) claim: &'a Claim,
    pub(crate) ttl: Duration,
    /// The lock, its fence and any others. An empty last key is left out.
    pub(crate) keys: [Cow<'a, str>; KEYS],
    pub(crate) args: [String; ARGS],
}

impl<'a> Request<'a, 4> {
    /// The request of `token/renew.lua`, for a lock that is a string key.
    pub(crate) fn of_entry(entries: &Entries, renew: &Renew<'a>) -> Result<Self> {
        let claim = &renew.grant.claim;
        let ttl = entries.ttl(renew.ttl, "renew", &claim.key)?;
        let key = entries.key(&claim.key, "renew")?;
        let fence = entries.fence(&key).unwrap_or_default();
        let [millis, fence_millis, last] = arguments(&ttl, renew);
        let args = [keys::of_claim(claim), millis, fence_millis, last];
        Ok(Self { claim, ttl: ttl.given, keys: [key.into(), fence.into()], args })
    }
}

/// The arguments with which every renew script ends: the ttl, that of the fence, and whether this is the last renewal
/// of the grant.
pub(crate) fn arguments(ttl: &Ttl, renew: &Renew<'_>) -> [String; 3] {
    [&*ttl.millis, &*ttl.fence_millis, if renew.last { "1" } else { "0" }].map(String::from)
}

/// Runs `script` for each valid request. The results are in the order of `requests`.
pub(crate) async fn run<const ARGS: usize, const KEYS: usize>(
    connection: &Connection,
    min_replicas: Option<&MinReplicas>,
    script: &Script,
    strategy: &str,
    requests: Vec<Result<Request<'_, ARGS, KEYS>>>,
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
            // The claim holds the lock, and its ttl has been restarted.
            Ok(1..) => Ok(Renewal::new(sent_at, *ttl)),
            Ok(_) => {
                let message =
                    "this claim no longer holds the lock: it expired or was removed; stop the work that it guards";
                Err(Error::new(ErrorKind::Lost, Effect::None, strategy, "renew", message).with_key(&claim.key))
            }
            Err(failure) => Err(explain(&failure, strategy, "renew").with_key(&claim.key)),
        }
    });
    answered.collect()
}
