//! Brings a new master up to date with what this client has done at the old one.
//!
//! Replication is asynchronous, and an old master may go on for a while. So after a failover under Sentinel or in a
//! cluster, the new master may lack a grant, a renewal or a release.
//!
//! - **A held lock is confirmed** by a renewal for the rest of its lease. That restores a lost renewal, and extends no
//!   lease. If the new master lacks the lock, or stays unreachable, the lock is reported as lost.
//! - **A release is repeated.** It names its grant, so it cannot end another grant.

mod records;

use std::error::Error as _;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use lock_core::backend::{Backend, Grant, Renew, Renewal, Stop};
use lock_core::{ErrorKind, Moment, Release, Result};
use tokio::runtime::Handle;
use tokio::time::sleep;

use self::records::{Entry, Records};
use crate::connection::Connection;
use crate::connection::background::{ANY_RUNTIME, Background};
use crate::error::server_code;
use crate::strategy::lock_delay::Admission;
use crate::strategy::{keys, probe};

/// How many requests are sent at once.
const BATCH: usize = 256;

/// The pause before requests that have failed are sent again.
const PAUSE: Duration = Duration::from_millis(200);

/// The grants and releases of one strategy. The default does nothing, for test locks.
#[derive(Default)]
pub(crate) struct Ledger {
    admission: Option<Admission>,
    /// `None` over a connection that learns of no failovers.
    active: Option<Active>,
}

struct Active {
    connection: Connection,
    prefix: String,
    records: Arc<Records>,
    /// The same strategy without a ledger, which sends the confirmations and the repeated releases.
    plain: Arc<dyn Backend>,
    task: Background,
}

impl Ledger {
    /// `plain` makes the same strategy without a ledger. The keys of its locks begin with `prefix`.
    ///
    /// This waits for the lock delay, so that the first lock after a constructor need not.
    pub(crate) async fn new(connection: &Connection, prefix: &str, plain: impl FnOnce() -> Arc<dyn Backend>) -> Self {
        if let Some(cluster) = connection.cluster() {
            cluster.watch_keys(&keys::joined(&[prefix, probe::NAME]));
        }
        let admission = Admission::new(connection, prefix).await;
        let active = connection.transport().failovers().map(|failovers| Active {
            connection: connection.clone(),
            prefix: prefix.to_owned(),
            records: Arc::new(Records::new(failovers.clone())),
            plain: plain(),
            task: Background::default(),
        });
        Self { admission, active }
    }

    /// Records a grant of `backend`, and returns it when it may be used. Only a waiter has a `stop`.
    pub(crate) async fn granted(
        &self,
        backend: &dyn Backend,
        grant: Option<Grant>,
        stop: Option<&Stop>,
    ) -> Result<Option<Grant>> {
        let Some(mut grant) = grant else { return Ok(None) };
        if let Some(active) = &self.active {
            active.ensure_running(grant.claim.keeper_runtime().as_ref());
            active.watch_lease(grant.sent_at, grant.ttl);
            let slot = keys::slot(&keys::joined(&[&active.prefix, grant.claim.key.as_str()]));
            grant = active.records.add(grant, slot);
        }
        match &self.admission {
            Some(admission) => admission.admit(backend, grant, stop).await,
            None => Ok(Some(grant)),
        }
    }

    /// Records the renewals that `send` makes.
    pub(crate) async fn renew<F>(&self, batch: &[Renew<'_>], send: impl FnOnce() -> F + Send) -> Vec<Result<Renewal>>
    where
        F: Future<Output = Vec<Result<Renewal>>> + Send,
    {
        let Some(active) = &self.active else { return send().await };
        active.ensure_running(ANY_RUNTIME);
        batch.iter().filter(|renew| renew.last).for_each(|renew| active.records.begin_release(renew.grant));
        let answers = send().await;
        answers.iter().flatten().for_each(|renewal| active.watch_lease(renewal.sent_at, renewal.ttl));
        for (renew, answer) in batch.iter().zip(&answers) {
            match answer {
                Ok(last) if renew.last => active.records.released(renew.grant, last.sent_at, last.ttl),
                Ok(renewal) => active.records.renewed(renew.grant, renewal),
                Err(_) => {}
            }
        }
        answers
    }

    /// Records the release that `send` makes. If it fails, the keeper repeats it.
    pub(crate) async fn release<F>(&self, grant: &Grant, send: impl FnOnce() -> F + Send) -> Result<Release>
    where
        F: Future<Output = Result<Release>> + Send,
    {
        let Some(active) = &self.active else { return send().await };
        active.ensure_running(ANY_RUNTIME);
        active.records.begin_release(grant);
        let sent_at = Moment::now();
        send().await.inspect(|_| active.records.released(grant, sent_at, Duration::ZERO))
    }
}

impl fmt::Debug for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ledger")
    }
}

impl Active {
    /// A failover matters until the lease ends, even after its release, because the new master may lack that release.
    fn watch_lease(&self, sent_at: Moment, ttl: Duration) {
        if let Some(cluster) = self.connection.cluster() {
            cluster.watch_until(sent_at.saturating_add(ttl));
        }
    }

    fn ensure_running(&self, runtime: Option<&Handle>) {
        self.connection.transport().watch_masters(runtime);
        self.task.ensure(runtime, || {
            let records = Arc::clone(&self.records);
            let plain = Arc::clone(&self.plain);
            // One connect timeout for a slow login, and one for slow replies.
            let limit = self.connection.options().login_timeout().saturating_mul(2);
            Box::pin(async move {
                join(confirm_grants(&records, &*plain, limit), repeat_releases(&records, &*plain)).await;
            })
        });
    }
}

/// A lock is lost if the new master cannot be asked about it within `limit` of the failover.
async fn confirm_grants(records: &Records, plain: &dyn Backend, limit: Duration) {
    let shortest = plain.guarantees().min_ttl;
    loop {
        for entries in records.until_some(Records::grants_in_doubt).await.chunks(BATCH) {
            let rest = |entry: &Entry| entry.ends_at.remaining().max(shortest);
            let batch: Vec<_> = entries.iter().map(|entry| Renew::new(&entry.grant, rest(entry))).collect();
            join_all(entries.iter().zip(plain.renew(&batch).await).map(async |(entry, answer)| {
                match answer {
                    Ok(renewal) => records.confirmed(entry, renewal.sent_at),
                    Err(error) if error.kind() == ErrorKind::Lost => records.lose(entry),
                    Err(_) if records.is_in_doubt_for(entry, limit) && !may_be_kept(plain, entry).await => {
                        tracing::warn!(?limit, "the new master has not confirmed a lock in time; it counts as lost");
                        records.lose(entry);
                    }
                    // Only the kind is logged, because the message contains the key.
                    Err(error) => tracing::debug!(error = ?error.kind(), "the new master has not confirmed a lock yet"),
                }
            }))
            .await;
        }
        sleep(PAUSE).await;
    }
}

/// Whether the lock may still be ours although its renewal fails: the new master shows it as held, or refuses all
/// clients. For example, a new master may refuse writes until it has a replica.
async fn may_be_kept(plain: &dyn Backend, entry: &Entry) -> bool {
    match plain.inspect(&entry.grant.claim.key).await {
        Ok(found) => found.held,
        Err(error) => {
            let code = error.source().and_then(|source| source.downcast_ref()).and_then(server_code);
            matches!(code, Some("CLUSTERDOWN" | "LOADING" | "BUSY" | "NOREPLICAS"))
        }
    }
}

async fn repeat_releases(records: &Records, plain: &dyn Backend) {
    loop {
        for entries in records.until_some(Records::releases_in_doubt).await.chunks(BATCH) {
            let sent_at = Moment::now();
            let answers = join_all(entries.iter().map(|entry| repeat(plain, entry))).await;
            let is_done = |answer: &Result<()>| !answer.as_ref().is_err_and(lock_core::Error::is_temporary);
            let done = entries.iter().zip(&answers).filter(|(_, answer)| is_done(answer));
            records.repeated(&done.map(|(entry, _)| entry.grant.claim.id).collect(), sent_at);
            if !answers.iter().any(is_done) {
                sleep(PAUSE).await;
            }
        }
        sleep(PAUSE).await;
    }
}

async fn repeat(plain: &dyn Backend, entry: &Entry) -> Result<()> {
    let delay = entry.free_at.map_or_default(Moment::remaining);
    if delay.is_zero() {
        return plain.release(&entry.grant).await.map(drop);
    }
    let last = [Renew::last(&entry.grant, delay.max(plain.guarantees().min_ttl))];
    match plain.renew(&last).await.pop() {
        Some(Err(error)) if error.kind() != ErrorKind::Lost => Err(error),
        _ => Ok(()),
    }
}
