//! Renews many locks in few round trips.

use std::time::Duration;

use lock_core::backend::{Renew, Renewal};
use lock_core::{Effect, Error, ErrorKind, Moment, Result};

use crate::connection::transport::dedicated::Purpose;
use crate::connection::{Call, Calls, Connection, Script};
use crate::error::explain;
use crate::strategy::entry::Entries;
use crate::strategy::replication::MinReplicas;
use crate::strategy::{fence, keys};

/// Adds the call for a lock that is a string key: that of `token/renew.lua`, or for a hold that of `holds/renew.lua`.
pub(crate) fn add_entry(entries: &Entries, renew: &Renew<'_>, calls: &mut Calls) -> Result<Duration> {
    let claim = &renew.grant.claim;
    let ttl = entries.ttl(renew.ttl, "renew", &claim.key)?;
    let key = entries.key(&claim.key, "renew")?;
    let token = fence::argument(renew.grant.fencing_token.filter(|_| entries.has_fence()));
    let args = &[&*keys::of_hold(claim), &ttl.millis, &ttl.fence_millis, is_last_argument(renew), &token];
    match entries.fence(&key) {
        None => calls.push(&Call { keys: &[&key], args }),
        Some(fence) if claim.mode.is_exclusive() => calls.push(&Call { keys: &[&key, &fence], args }),
        Some(fence) => calls.push(&Call { keys: &[&key, &fence, &keys::sibling(keys::HOLDS, &key)], args }),
    }
    Ok(ttl.given)
}

/// The argument that tells a script whether this is the last renewal of its grant.
pub(crate) const fn is_last_argument(renew: &Renew<'_>) -> &'static str {
    if renew.last { "1" } else { "0" }
}

/// Runs `script` for each valid renewal. `add` adds its call and returns its ttl. The results are in the order of
/// `batch`.
pub(crate) async fn run(
    connection: &Connection,
    min_replicas: Option<&MinReplicas>,
    script: &Script,
    strategy: &str,
    batch: &[Renew<'_>],
    add: &(dyn Fn(&Renew<'_>, &mut Calls) -> Result<Duration> + Sync),
) -> Vec<Result<Renewal>> {
    let mut calls = Calls::with_capacity(batch.len());
    let mut words = Vec::new();
    let ttls: Vec<_> = batch.iter().map(|renew| add(renew, &mut calls)).collect();
    let calls = calls.list(&mut words);
    let sent_at = Moment::now();
    let answers = match min_replicas {
        None => script.run_all(connection, &calls).await,
        Some(min_replicas) => Box::pin(min_replicas.run(connection, Purpose::Renewal, script, &calls)).await,
    };
    let mut answers = answers.into_iter();
    let answered = batch.iter().zip(ttls).map(|(renew, ttl)| {
        let claim = &renew.grant.claim;
        let ttl = ttl?;
        match answers.next().expect("each call has a result") {
            // The claim holds the lock, and its ttl has been restarted.
            Ok(1..) => Ok(Renewal::new(sent_at, ttl)),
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
