//! The algorithm: that of client-go's package `leaderelection`, with fencing tokens, a watch and the server's time.
//!
//! The API server expires nothing. It only refuses a write if the Lease has changed since it was read. Every write here
//! has that condition, so one that arrives late or twice cannot undo a later one.
//!
//! 1. **Acquire.** Read the Lease. If it is missing, has no holder, or its lease has ended, write the claim into it.
//! 2. **A lease has ended** if this client has seen no renewal for a whole ttl. A client that has only just arrived
//!    uses the server's record of the last write instead, plus a margin. It compares the time in `managedFields` with
//!    the header `Date`. `inspect`, `list` and `force_release` do the same.
//! 3. **Renew.** Write the Lease again, which restarts the other clients' timers. Only the last renewal may shorten
//!    the lease.
//! 4. **Release.** Delete a Lease that Hasp has created. In any other, clear the holder.

use std::collections::HashMap;
use std::ptr;
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use kube::core::params::ListParams;
use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait,
};
use lock_core::{Effect, ErrorKind, FencingToken, Lease, LockKey, Release, Result};
use tokio::sync::Notify;

use crate::api::{Api, Written};
use crate::cleanup::Cleanup;
use crate::diagnosis::Diagnosis;
use crate::limiter::Limiter;
use crate::name;
use crate::observation::Observation;
use crate::options::KubernetesOptions;
use crate::problem::{NAME, Problem};
use crate::record::{Record, Terms};
use crate::watch::Watch;

/// How many times a call tries to write if its writes conflict with those of other clients.
const ATTEMPTS: usize = 5;

/// Locks that are Leases in one namespace of a Kubernetes cluster. Clones share their connections.
///
/// A key that is a valid name, such as `my-operator`, is the name of its Lease. Any other key is hashed; see
/// [`lease_name`](Self::lease_name).
///
/// # What a Lease contains
///
/// | field | content |
/// | --- | --- |
/// | `holderIdentity` | `<label>_<claim id>`, or the claim id alone; empty if the lock is free |
/// | `leaseDurationSeconds` | the ttl, rounded up to whole seconds |
/// | annotations `hasp/claim`, `hasp/token` | the claim id and the token; valid only if the holder ends with this id |
/// | annotation `hasp/lease.<version>` | the claim id, the ttl, and `released` after a delayed release |
/// | annotation `hasp/key` | the key, if the name is a hash |
/// | label `hasp/temporary` | Hasp created the Lease, and may delete it |
///
/// The holder's ttl and the time of its last write are those of `hasp/lease.<version>`, so a manifest that is applied
/// to the Lease changes neither. `<version>` is the resource version before the write. So each renewal has a new
/// annotation name, by which waiters notice it. If an index maps each field of your audit log, audit Leases at the
/// level `Metadata`, or keep their annotations and `managedFields` out of the mapping.
///
/// # Taking over from a crashed holder
///
/// A waiter takes over when it has seen no renewal for a whole ttl. A client that has just arrived, such as a job that
/// tries only once, takes over if the last write is older than the ttl plus one second plus the
/// [clock margin](KubernetesOptions::clock_margin). It is more careful in these cases:
///
/// - If the holder is client-go, it counts the ttl twice. If a manifest may have changed that ttl, it assumes at least
///   an hour.
/// - If another program has removed the Lease's `managedFields`, the lock looks held until a client waits for a whole
///   ttl, or forces a release. Before Kubernetes 1.25, so does a lock of client-go.
///
/// `inspect` reports no waiters, and its remaining time may be 2 s too long. `hasp check --for` subtracts that, and the
/// clock margin. A holder that is not a Hasp client has no remaining time.
///
/// # Load and fairness
///
/// Each waiter has its own connection, and restarts its watch every 3 s. Up to 16 renewals run at once, not counting
/// those that have taken over a second.
///
/// The server does not tell who waits. So a client that takes a lock again and again leaves it free for 130 ms about
/// every two seconds. If others take the lock then, it lets up to five of their turns pass. While nobody does, it
/// pauses less and less often, down to once in nine seconds.
#[derive(Clone, Debug)]
pub struct Kubernetes(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    api: Arc<Api>,
    clock_margin: Duration,
    calls: Limiter,
    /// Renewals never wait behind other calls.
    renewals: Limiter,
    cleanup: Cleanup,
    watch_warning: Once,
}

/// The state of a grant: its Lease as this client last saw it.
struct Held {
    token: FencingToken,
    seen: Mutex<Observation>,
}

/// Identifies a renewal within its batch. Copies borrow the same `Grant`, and ask for the same ttl.
#[derive(PartialEq, Eq, Hash)]
struct RenewalId {
    /// Not the claim id, because a claim that acquires again gets a second `Grant`, with its own [`Held`] to update.
    grant_address: usize,
    ttl: Duration,
}

impl Kubernetes {
    /// The guarantees with the default options.
    pub const GUARANTEES: Guarantees = Guarantees {
        exclusion: Exclusion::WhileLeaseHolds,
        fencing: Fencing::Consensus,
        fair: false,
        reentrant: false,
        idempotent_acquire: true,
        release_check: OwnerCheck::Atomic,
        renew_check: OwnerCheck::Atomic,
        frees_after_crash: true,
        trusts_client_clock: false,
        wake_up: WakeUp::Push,
        node_failure: NodeFailure::SurvivesMinority,
        expiry: Expiry::Entry,
        outlives_client: true,
        min_ttl: Duration::from_secs(1),
        ttl_step: Duration::from_secs(1),
        request_limit: KubernetesOptions::REQUEST_TIMEOUT,
    };

    /// Connects as `kubectl` does: with the kubeconfig in `KUBECONFIG` or `~/.kube/config`, or else with the service
    /// account of this pod. A rotated token or certificate is read again, but the kubeconfig itself is not.
    ///
    /// These things differ from `kubectl`:
    ///
    /// - `HTTPS_PROXY` also applies to a server with `http://`, and `HTTP_PROXY` to none. A pod's service account uses
    ///   no proxy. `NO_PROXY` also exempts a server from the `proxy-url` of the kubeconfig.
    /// - A user with a certificate also runs its plug-in. If that fails at the start, the certificate is used alone.
    /// - A throttled call (429) is repeated only once, and only if `Retry-After` is within the request timeout. A
    ///   further 429 counts as an outage.
    /// - The kubeconfig, each file that it names, and the output of a plug-in may have at most 32 MiB.
    /// - A token or password is also sent to `http://`. That and `insecure-skip-tls-verify` give a warning.
    /// - The namespace of the context is ignored, and the token of the `auth-provider` `oidc` is not refreshed.
    /// - TLS needs RSA from 2048 bits, P-256, P-384 or Ed25519.
    ///
    /// # Errors
    ///
    /// `InvalidInput` for an invalid namespace or kubeconfig, `Rejected` if the login is refused or the namespace does
    /// not exist, and `Unavailable` if the server cannot be reached. A missing permission shows only when a lock needs
    /// it. If the client loses a permission that it has used, as when a deploy replaces the RoleBinding, that counts as
    /// an outage.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it stores nothing.
    pub async fn connect(namespace: &str) -> Result<Self> {
        Self::connect_with(namespace, KubernetesOptions::new()).await
    }

    /// As [`connect`](Self::connect), with options.
    ///
    /// # Errors
    ///
    /// As for `connect`; `InvalidInput` if a timeout is zero.
    ///
    /// # Cancel safety
    ///
    /// As for `connect`.
    pub async fn connect_with(namespace: &str, options: KubernetesOptions) -> Result<Self> {
        let api = async {
            if !name::is_namespace(namespace) {
                let message =
                    format!("{namespace:?} is not a valid namespace; use up to 63 lower-case letters, digits and `-`");
                return Err(Problem::invalid(message));
            }
            if options.request_limit.is_zero() {
                return Err(Problem::invalid("the request timeout must be longer than zero"));
            }
            if options.connect_limit.is_zero() {
                return Err(Problem::invalid("the connect timeout must be longer than zero"));
            }
            Box::pin(Api::connect(namespace, &options)).await
        };
        Ok(Self(Arc::new(Inner {
            api: Arc::new(api.await.map_err(|problem| problem.into_error("connect", None))?),
            clock_margin: options.clock_margin,
            calls: Limiter::new(),
            renewals: Limiter::new(),
            cleanup: Cleanup::new(),
            watch_warning: Once::new(),
        })))
    }

    /// Returns the name of a key's Lease, for `kubectl` or for the `resourceNames` of a Role.
    ///
    /// A key that is not a valid name, or that begins with `hasp.`, becomes `hasp.<readable part>.<SHA-256>`.
    ///
    /// # Examples
    ///
    /// ```
    /// use lock_core::LockKey;
    /// use lock_kubernetes::Kubernetes;
    ///
    /// assert_eq!(Kubernetes::lease_name(&LockKey::new("my-operator")?), "my-operator");
    /// assert!(Kubernetes::lease_name(&LockKey::new("orders/42")?).starts_with("hasp.orders-42."));
    /// # Ok::<(), lock_core::Error>(())
    /// ```
    #[must_use]
    pub fn lease_name(key: &LockKey) -> String {
        name::of(key)
    }

    /// Asks the server for its version and time, and for the permissions of this client.
    ///
    /// # Errors
    ///
    /// If the server does not answer, or refuses the requests.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it stores nothing.
    pub async fn diagnose(&self) -> Result<Diagnosis> {
        let api = &self.0.api;
        api.repeat_if_throttled(|| Diagnosis::read(api)).await.map_err(|problem| problem.into_error("diagnose", None))
    }

    /// One attempt to acquire. `watch` has what earlier attempts of this wait have seen.
    async fn attempt(&self, claim: &Claim, watch: &Watch) -> Result<Attempt> {
        claim.mode.check(self, "acquire").map_err(|error| error.with_key(&claim.key))?;
        let ttl = round_ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let Inner { api, clock_margin, cleanup, .. } = &*self.0;
        self.call_patiently("acquire", &claim.key, ttl, || async {
            let name = name::of(&claim.key);
            for _ in 0..ATTEMPTS {
                let lease = match api.get(&name).await?.map(|record| watch.observe(record)) {
                    None => Record::created(claim, ttl),
                    // The reply to an earlier request of this claim was lost.
                    Some(Observation { record, .. }) if record.is_held_by(claim) => {
                        record.renewed(claim, Terms::held(ttl), token_for(&record, claim)?)
                    }
                    Some(seen) => match seen.time_to_wait(*clock_margin) {
                        // The Lease could disappear while this claim holds it.
                        Duration::ZERO if seen.record.is_being_deleted() => {
                            let message = "the Lease is being deleted; wait, or remove its finalizers";
                            return Err(Problem::new(ErrorKind::Rejected, message).temporary());
                        }
                        Duration::ZERO => seen.record.taken(claim, ttl, token_for(&seen.record, claim)?),
                        remaining => return Ok(Attempt::Busy { remaining: Some(remaining) }),
                    },
                };
                if let Some(written) = api.put(&lease).await? {
                    let is_new_lease = lease.metadata.uid.is_none();
                    if is_new_lease {
                        cleanup.start(api, *clock_margin);
                    }
                    return grant(claim, written, ttl).map(Attempt::Granted);
                }
            }
            // The lock changes hands faster than this client reads and writes.
            Ok(Attempt::Busy { remaining: Some(Duration::ZERO) })
        })
        .await
    }

    async fn renew_one(&self, &Renew { grant, ttl, last: is_last, deadline, .. }: &Renew<'_>) -> Result<Renewal> {
        let ttl = round_ttl(ttl, "renew", &grant.claim.key)?;
        let error = |problem: Problem| problem.into_error("renew", Some(&grant.claim.key));
        let held = Held::of(grant).map_err(error)?;
        let seen = held.seen().clone();
        let terms = Terms { ttl, is_released: is_last };
        // After a timeout, a new write needs a new connection, a conflict and a read first. So accept the late reply to
        // the earlier write if it arrives sooner. That write gives an earlier deadline, which is enough only if further
        // renewals follow.
        let late =
            self.0.api.late_write(seen.since, |record| record.has_grant_of(&seen.record) && record.has_terms(terms));
        let write = self.write_renewal(&grant.claim, held, terms);
        let longest_request = || self.0.api.client.longest_request();
        let written = tokio::select! {
            biased;
            late = late, if grant.claim.lease.is_renewed() && !is_last => Some(late),
            written = self.0.renewals.run_renewal(longest_request, deadline, write) => written.map_err(error)?,
        };
        let lost = || Problem::new(ErrorKind::Lost, "the Lease has ended, was deleted, or has another holder");
        let Written { record, sent_at } = written.ok_or_else(|| error(lost()))?;
        let renewal = Renewal::new(sent_at, ttl.min(record.granted_ttl()));
        *held.seen() = Observation::new(record);
        Ok(renewal)
    }

    /// Returns `None` if the lock is lost.
    async fn write_renewal(&self, claim: &Claim, held: &Held, terms: Terms) -> Result<Option<Written>, Problem> {
        let api = &self.0.api;
        let mut seen = held.seen().clone();
        for _ in 0..ATTEMPTS {
            if seen.remaining().is_zero() {
                // The lease has expired. Free it, because a new client would otherwise wait for the clock margin.
                if api.free(&seen.record).await? {
                    return Ok(None);
                }
            } else if let Some(written) = api.put(&seen.renewed(claim, terms, held.token)).await? {
                return Ok(Some(written));
            }
            if !self.read_again(&mut seen).await? {
                return Ok(None);
            }
        }
        Err(busy_lease())
    }

    /// Ends the grant that was seen, even if it has been renewed since. Returns `NotHeld` if its lease had ended.
    async fn end(&self, mut seen: Observation) -> Result<Release, Problem> {
        for _ in 0..ATTEMPTS {
            let has_ended = seen.remaining().is_zero();
            if self.0.api.free(&seen.record).await? {
                return Ok(if has_ended { Release::NotHeld } else { Release::Released });
            }
            if !self.read_again(&mut seen).await? {
                return Ok(Release::NotHeld);
            }
        }
        Err(busy_lease())
    }

    /// Reads a Lease after a conflict, and returns whether it still has the same grant. The other write may have been a
    /// renewal whose reply was lost, or another program may have added a label.
    async fn read_again(&self, seen: &mut Observation) -> Result<bool, Problem> {
        let record = self.0.api.get(seen.record.name()).await?.filter(|record| record.has_grant_of(&seen.record));
        let Some(record) = record else { return Ok(false) };
        seen.update(record);
        Ok(true)
    }

    /// Ends the present grant, if it is the wanted one.
    async fn end_if(&self, key: &LockKey, is_wanted: impl Fn(&Record) -> bool + Send) -> Result<Release, Problem> {
        let record = self.0.api.get(&name::of(key)).await?.filter(is_wanted);
        match record {
            Some(record) => self.end(Observation::new(record)).await,
            None => Ok(Release::NotHeld),
        }
    }

    async fn call<T>(
        &self,
        operation: &'static str,
        key: &LockKey,
        requests: impl Future<Output = Result<T, Problem>> + Send,
    ) -> Result<T> {
        let outcome = self.0.calls.run(|| self.0.api.client.longest_request(), requests).await;
        outcome.map_err(|problem| problem.into_error(operation, Some(key)))
    }

    /// A [`call`](Self::call) that is [repeated if it is throttled](Api::repeat_if_throttled). If the cluster was
    /// replaced, it asks for a restart only after `ttl`.
    async fn call_patiently<T, F>(
        &self,
        operation: &'static str,
        key: &LockKey,
        ttl: Duration,
        requests: impl Fn() -> F + Send + Sync,
    ) -> Result<T>
    where
        F: Future<Output = Result<T, Problem>> + Send,
    {
        let Inner { api, calls, .. } = &*self.0;
        let outcome = api.repeat_if_throttled(|| calls.run(|| api.client.longest_request(), requests())).await;
        api.client.origin.explain(outcome, operation, Some(key), ttl)
    }
}

#[async_trait]
impl Backend for Kubernetes {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees { request_limit: self.0.api.client.usual_timeout, ..Self::GUARANTEES }
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.0.api.client.grown_request_limit()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        match self.attempt(claim, &Watch::default()).await? {
            Attempt::Granted(grant) => Ok(Some(grant)),
            Attempt::Busy { .. } => Ok(None),
        }
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        // The watch starts after the first attempt, so that a free lock needs none. A client that steps back listens
        // first.
        let watch = Watch::default();
        let start_watch = Notify::new();
        if stop.steps_back_for().is_some() {
            start_watch.notify_one();
        }
        let attempt = async || {
            let attempt = self.attempt(claim, &watch).await;
            start_watch.notify_one();
            attempt
        };
        let follow = async {
            start_watch.notified().await;
            watch.follow(&self.0.api, &name::of(&claim.key), &self.0.watch_warning).await
        };
        tokio::select! {
            biased;
            grant = wait::subscribed(stop, attempt, &watch.signal) => grant,
            never = follow => match never {},
        }
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        // Copies of a renewal would conflict with each other, so only one is sent, and all get its answer.
        let distinct: HashMap<_, _> = batch.iter().map(|renew| (RenewalId::of(renew), renew)).collect();
        let answers = join_all(distinct.values().map(|renew| self.renew_one(renew))).await;
        let answers_by_id: HashMap<_, _> = distinct.keys().zip(answers).collect();
        batch.iter().map(|renew| answers_by_id[&RenewalId::of(renew)].clone()).collect()
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        /// The server does not report who watches a Lease. So a busy client steps back as if this many waited.
        const WAITERS: u64 = 5;
        /// A waiter reads the Lease before it writes it.
        const REQUESTS: u8 = 2;

        grant.assume_waiters(WAITERS, REQUESTS);
        self.call("release", &grant.claim.key, async {
            let seen = Held::of(grant)?.seen().clone();
            self.end(seen).await
        })
        .await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let _ = self.call("abandon", &claim.key, self.end_if(&claim.key, |record| record.is_held_by(claim))).await?;
        Ok(Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let name = name::of(key);
        let record = self.call_patiently("inspect", key, Lease::default().ttl(), || self.0.api.get(&name)).await?;
        Ok(record
            .filter(|record| record.is_held(self.0.clock_margin))
            .map_or_default(|held| held.inspection(self.0.clock_margin)))
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let api = &self.0.api;
        let all = ListParams::default();
        let mut keys = Vec::new();
        let mut next = None;
        loop {
            let page = api.repeat_if_throttled(|| api.list(&all, next.clone())).await;
            let page = api.client.origin.explain(page, "list", None, Lease::default().ttl())?;
            let held = page.records.iter().filter(|record| record.is_held(self.0.clock_margin));
            keys.extend(held.filter_map(Record::key).filter(|key| key.as_str().starts_with(prefix)));
            let Some(more) = page.next else { return Ok(keys) };
            next = Some(more);
        }
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        let is_held = |record: &Record| record.is_held(self.0.clock_margin);
        self.call_patiently("force_release", key, Lease::default().ttl(), || self.end_if(key, is_held)).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        let is_seen = |record: &Record| {
            record.is_held(self.0.clock_margin) && record.inspection(self.0.clock_margin).has_grant_of(seen)
        };
        self.call_patiently("force_release", key, Lease::default().ttl(), || self.end_if(key, is_seen)).await
    }

    async fn close(&self) -> Result<()> {
        self.0.cleanup.finish(self.0.api.client.usual_timeout).await;
        Ok(())
    }
}

impl Held {
    fn of(grant: &Grant) -> Result<&Self, Problem> {
        let held = grant.state.as_deref().and_then(|state| state.downcast_ref());
        held.ok_or_else(|| Problem::invalid("the grant comes from another backend"))
    }

    fn seen(&self) -> MutexGuard<'_, Observation> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RenewalId {
    fn of(renew: &Renew<'_>) -> Self {
        Self { grant_address: ptr::from_ref(renew.grant).addr(), ttl: renew.ttl }
    }
}

fn grant(claim: &Claim, Written { record, sent_at }: Written, ttl: Duration) -> Result<Grant, Problem> {
    // An admission webhook can change what was written.
    if !record.is_held_by(claim) {
        let message = "the server has stored a different holder from the one sent; check its admission webhooks";
        return Err(Problem::new(ErrorKind::Backend, message).with_effect(Effect::Unknown));
    }
    let token = token_for(&record, claim).map_err(|problem| problem.with_effect(Effect::Unknown))?;
    let grant = Grant::new(claim.clone(), sent_at, ttl.min(record.granted_ttl())).with_fencing_token(token);
    Ok(grant.renewed_alone().with_state(Arc::new(Held { token, seen: Mutex::new(Observation::new(record)) })))
}

fn token_for(record: &Record, claim: &Claim) -> Result<FencingToken, Problem> {
    record.token_for(claim).ok_or_else(|| {
        let message =
            format!("the resource version {:?} is not a number below 2^63, as a token must be", record.version());
        Problem::new(ErrorKind::Unsupported, message)
    })
}

fn round_ttl(ttl: Duration, operation: &'static str, key: &LockKey) -> Result<Duration> {
    Kubernetes::GUARANTEES.round_ttl(ttl, NAME, operation).map_err(|error| error.with_key(key))
}

fn busy_lease() -> Problem {
    Problem::unavailable("another program keeps changing the Lease")
}
