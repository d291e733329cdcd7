//! Flaws in the renewal.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use lock_core::backend::{Backend, Grant, Renew, Renewal, async_trait};
use lock_core::{Moment, Result};
use lock_stores::flawed::{Flaw, SharedBackend, flawed, with_flaw};

use crate::mutant::Mutant;
use crate::mutant::script::{REENTRANT, TOKEN};
use crate::strategy::endpoint::Endpoint;
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[BLIND, IGNORES_LOSS, IGNORES_ERRORS, NEVER_STOPS];

/// The line of the renewal's script that checks whose lock it is.
const COMPARE: &str = "if held ~= value or is_interrupted(fence, token) then";

/// `PEXPIRE key ms` on a timer, as in most articles that add a renewal.
const BLIND: Mutant = Mutant {
    name: "mutant-token-blind-renewal",
    summary: "like redis-token, but a renewal checks only that the lock exists, not whose it is",
    kind: Kind::Token,
    connect: |endpoint| TOKEN.with_renew(COMPARE, "if not held then").backend(endpoint).boxed(),
    flaw: "a client that has lost the lock extends the lock of its new holder",
    detected_by: &["S29"],
};

/// etcd did this for revoked leases, up to 3.4.37, 3.5.22 and 3.6.4 (etcd-io/etcd#20615).
const IGNORES_LOSS: Mutant = Mutant {
    name: "mutant-token-believing-renewal",
    summary: "like redis-token, but a renewal that finds no lock reports success",
    kind: Kind::Token,
    connect: |endpoint| TOKEN.with_renew(COMPARE, "if held and held ~= value then").backend(endpoint).boxed(),
    flaw: "a client whose lock is gone goes on while another client holds the lock",
    detected_by: &["S31", "S69"],
};

/// A renewal on a timer, whose errors are only logged, if at all.
const IGNORES_ERRORS: Mutant = Mutant {
    name: "mutant-token-refused-renewal",
    summary: "like redis-token, but a failed renewal counts as a successful one",
    kind: Kind::Token,
    connect: |endpoint| flawed(Kind::Token, endpoint, IgnoresErrors),
    flaw: "if the server refuses every write, the holder goes on forever",
    detected_by: &["S26c"],
};

struct IgnoresErrors;

#[async_trait]
impl Flaw for IgnoresErrors {
    async fn renew(&self, inner: &SharedBackend, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let sent_at = Moment::now();
        let answers = inner.renew(batch).await;
        let ignore_error = |(renew, answer): (&Renew<'_>, Result<Renewal>)| {
            Ok(answer.unwrap_or_else(|_logged| Renewal::new(sent_at, renew.ttl)))
        };
        batch.iter().zip(answers).map(ignore_error).collect()
    }
}

/// Redisson 4.4 (redisson/redisson#7272): if the end of a renewal is processed before its start, it goes on to renew
/// every later lock of its owner, for half a minute each time (`lockWatchdogTimeout`).
const NEVER_STOPS: Mutant = Mutant {
    name: "mutant-reentrant-outliving-renewal",
    summary: "like redis-reentrant, but a renewal checks only the owner, and never stops",
    kind: Kind::Reentrant,
    connect: |endpoint| never_stops(endpoint).boxed(),
    flaw: "if the owner acquires the lock again later, the old renewal keeps it locked forever",
    detected_by: &["S28"],
};

async fn never_stops(endpoint: &Endpoint) -> Result<SharedBackend> {
    let scripts = REENTRANT.with_renew("not is_counted or is_interrupted(fence, token)", "not count");
    Ok(with_flaw(scripts.backend(endpoint).await?, NeverStops))
}

struct NeverStops;

#[async_trait]
impl Flaw for NeverStops {
    /// Starts to renew the lock, if its lease is a renewed one.
    async fn granted(&self, inner: &SharedBackend, grant: Grant) -> Result<Grant> {
        if grant.claim.lease.is_renewed() {
            let (inner, grant) = (Arc::clone(inner), grant.clone());
            tokio::spawn(async move {
                loop {
                    tokio::time::sleep(grant.ttl / 3).await;
                    drop(inner.renew(&[Renew::new(&grant, Duration::from_secs(30))]).await);
                }
            });
        }
        Ok(grant)
    }
}
