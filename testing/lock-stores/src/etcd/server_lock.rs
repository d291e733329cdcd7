//! Mutants that use the server's Lock service.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Client, GetOptions, LockOptions, SortOrder, SortTarget};
use futures_util::FutureExt;
use lock_core::backend::{Claim, Grant, Renew, Renewal, Stop, Undone, async_trait};
use lock_core::{FencingToken, Moment, Release, Result};
use lock_etcd::lab::queue;
use tokio::sync::OnceCell;

use crate::endpoint::Endpoint;
use crate::flawed::{Flaw, SharedBackend, failed, flawed, lost};
use crate::kind::Kind;
use crate::mutant::Mutant;

/// The Lock service of etcd 3.4 waits until the earlier keys are gone, but does not check that its own key still exists
/// (`concurrency.Mutex`). From 3.5 on, it does.
pub(super) const SERVER_LOCK: Mutant = Mutant {
    name: "mutant-etcd-server-lock",
    summary: "like etcd, but with the server's Lock service and one lease for each claim",
    kind: Kind::Etcd,
    connect: |endpoint| server_lock(endpoint, false).boxed(),
    flaw: "a waiter whose lease has ended gets the lock together with the next waiter",
    detected_by: &["S57"],
};

/// The service's protocol file: a second lock with the same lease is "treated as a single acquisition".
pub(super) const ONE_LEASE: Mutant = Mutant {
    name: "mutant-etcd-one-lease",
    summary: "like mutant-etcd-server-lock, but all claims of a client share one lease and one key",
    kind: Kind::Etcd,
    connect: |endpoint| server_lock(endpoint, true).boxed(),
    flaw: "two claims of one client both hold the lock",
    detected_by: &["S58"],
};

async fn server_lock(endpoint: &Endpoint, is_shared: bool) -> Result<SharedBackend> {
    let client = Client::connect(&endpoint.urls, None).await.map_err(|error| failed("connect", error))?;
    let shared = is_shared.then(OnceCell::new);
    flawed(Kind::Etcd, endpoint, ServerLock { client, shared, request_limit: endpoint.request_limit }).await
}

struct ServerLock {
    client: Client,
    /// The lease of all claims, if they share one.
    shared: Option<OnceCell<i64>>,
    request_limit: Duration,
}

/// What a grant needs for its renewal and release.
struct GrantState {
    lease: i64,
    key: Vec<u8>,
}

impl ServerLock {
    async fn lease(&self, claim: &Claim) -> Result<i64> {
        let seconds = i64::try_from(claim.lease.ttl().as_secs()).expect("the lab's leases are short");
        let grant = async || {
            let lease = self.client.lease_client().grant(seconds, None).await;
            lease.map(|lease| lease.id()).map_err(|error| failed("acquire", error))
        };
        match &self.shared {
            Some(shared) => shared.get_or_try_init(grant).await.copied(),
            None => grant().await,
        }
    }

    /// Whether another lease holds the lock. The Lock service can only wait, so this is checked first.
    async fn is_held_by_another_lease(&self, claim: &Claim, lease: i64) -> Result<bool> {
        let queue = queue(&claim.key)?;
        let first = GetOptions::new().with_prefix().with_sort(SortTarget::Create, SortOrder::Ascend).with_limit(1);
        let first = self.client.kv_client().get(queue.as_bytes(), Some(first)).await;
        let first = first.map_err(|error| failed("acquire", error))?;
        Ok(first.kvs().first().is_some_and(|first| first.key() != format!("{queue}{lease:x}").as_bytes()))
    }

    /// Waits for the lock. Returns none if `stop` fires.
    async fn lock(&self, claim: &Claim, lease: i64, sent_at: Moment, stop: &Stop) -> Result<Option<Grant>> {
        let (mut client, queue) = (self.client.lock_client(), queue(&claim.key)?);
        let granted = tokio::select! {
            biased;
            // The server removes the key from the queue when its client cancels the call.
            () = stop.fired() => return Ok(None),
            granted = client.lock(queue.trim_end_matches('/'), Some(LockOptions::new().with_lease(lease))) => granted,
        };
        let granted = granted.map_err(|error| failed("acquire", error))?;
        // After a wait, etcd 3.4 returns the revision from the start of the wait. This is another reason not to use the
        // service.
        let revision = granted.header().map_or(0, etcd_client::ResponseHeader::revision);
        let state = GrantState { lease, key: granted.key().to_vec() };
        Ok(Some(
            Grant::new(claim.clone(), sent_at, claim.lease.ttl())
                .with_fencing_token(FencingToken::new(revision.unsigned_abs()))
                .with_state(Arc::new(state)),
        ))
    }

    async fn renew_one(&self, renew: &Renew<'_>) -> Result<Renewal> {
        let lease = state_of(renew.grant).lease;
        let sent_at = Moment::now();
        let kept = async {
            let (mut keeper, mut answers) = self.client.lease_client().keep_alive(lease).await?;
            keeper.keep_alive().await?;
            answers.message().await
        };
        let kept = kept.await.map_err(|error: etcd_client::Error| failed("renew", error))?;
        if kept.is_some_and(|kept| kept.ttl() > 0) { Ok(Renewal::new(sent_at, renew.ttl)) } else { Err(lost()) }
    }
}

fn state_of(grant: &Grant) -> &GrantState {
    let state = grant.state.as_ref().and_then(|state| state.downcast_ref());
    state.expect("this backend made the grant, with its state")
}

#[async_trait]
impl Flaw for ServerLock {
    async fn try_acquire(&self, _: &SharedBackend, claim: &Claim) -> Result<Option<Grant>> {
        let sent_at = Moment::now();
        let lease = self.lease(claim).await?;
        if self.is_held_by_another_lease(claim, lease).await? {
            return Ok(None);
        }
        let never = Stop::new();
        let locking = self.lock(claim, lease, sent_at, &never);
        tokio::time::timeout(self.request_limit, locking).await.unwrap_or(Ok(None))
    }

    async fn acquire(&self, _: &SharedBackend, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let sent_at = Moment::now();
        let lease = self.lease(claim).await?;
        stop.report_waiting();
        self.lock(claim, lease, sent_at, stop).await
    }

    async fn renew(&self, _: &SharedBackend, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        futures_util::future::join_all(batch.iter().map(|renew| self.renew_one(renew))).await
    }

    async fn release(&self, _: &SharedBackend, grant: &Grant) -> Result<Release> {
        let deleted = self.client.kv_client().delete(state_of(grant).key.clone(), None).await;
        let deleted = deleted.map_err(|error| failed("release", error))?.deleted();
        Ok(if deleted > 0 { Release::Released } else { Release::NotHeld })
    }

    /// A remaining key ends with its lease.
    async fn abandon(&self, _: &SharedBackend, _: &Claim) -> Result<Undone> {
        Ok(Undone::MayStillLand)
    }
}
