use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Client, GetOptions, PutOptions, Txn, TxnOp};
use futures_util::FutureExt;
use lock_core::backend::{
    Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, RequestLimit, Stop, Undone, async_trait,
};
use lock_core::{Effect, Error, ErrorKind, Lease, LockKey, Mode, Moment, Release, Result};

use crate::endpoints::{self, Cluster, Endpoints};
use crate::error::{Failure, NAME, explain, invalid};
use crate::guarantees::{self, whole_seconds};
use crate::keys::{self, Layout};
use crate::lease_ids::NO_LEASE;
use crate::leases::{Leases, explain_without_effect};
use crate::options::Timeouts;
use crate::recipe::{ClaimKeys, GrantState, Position, QueueEntry, Releases, WaitOutcome, delete, grant, renewal};
use crate::{EtcdOptions, listing};

/// How many times a claim tries to enter the queue, if its lease has ended or its key is in use.
const ENTER_ATTEMPTS: u32 = 3;

/// Keeps each lock as a queue of keys in etcd. Each key has a lease, and the create revisions give the order.
///
/// The queue is built from transactions. The server's Lock service is not used, because in etcd 3.4 it can grant one
/// lock to two clients: it grants the lock to a waiter whose lease has ended. It also lets two tasks that share a lease
/// hold the lock together.
///
/// # Keys
///
/// - `<prefix><name>/<client>` is a client's entry in the lock's queue. A second claim of the same client uses
///   `<prefix><name>/<client>-<claim>`. The value is the claim, followed by `:label` if the claim has one.
/// - `<prefix><name>/~<size>.<client>` is the entry of a permit, or of a reader if the size is 0. Further claims of the
///   same client append `-<number>` or `-<claim>`.
/// - `<prefix>%leases/<client>/<lease>` is the *marker* of a lease. Its deletion shows the client that the lease has
///   ended.
/// - `<prefix>%undone/<lease>-<claim>` is the *tombstone* of a claim that was abandoned while one of its requests could
///   still arrive. It makes those requests fail.
///
/// A *claim* is one attempt to acquire a lock. Clients, leases and claims are written in hex. Markers and tombstones
/// have empty values. Every key ends with its lease. `force_release` refuses to delete a key without a lease, because
/// that is another program's data.
///
/// The key with the smallest create revision holds the lock, and that revision is the fencing token. Go's
/// `concurrency.Mutex`, `etcdctl lock` and the Lock service use the same order. So they share the lock as writers if
/// they call it `<prefix><name>`, with the name [as it is written](crate::Names). A user needs readwrite on the prefix.
///
/// A waiter watches the key before its own. It also checks its position at least every 8 s, in case an event is lost.
///
/// A reader holds the lock as soon as no older key is a writer's. For a permit, the number of older keys must also be
/// below the size of its semaphore. So a reader, or a permit with a larger size, can overtake a waiting permit. That
/// does not delay the waiting permit, which may then share the lock with more holders than its own size allows.
///
/// # Leases
///
/// Renewed grants with the same ttl share one lease, the session. If the session is revoked, all of these locks are
/// lost at once, and their guards report it. A fixed grant has its own lease. The server counts a ttl in whole seconds,
/// so a ttl is rounded up. The server grants at least one and a half times its election timeout: 2 s with its defaults.
///
/// A new lock inherits the deadline of its session. So it may start with about two thirds of its ttl, or with less
/// after an election. By default, an election restarts every ttl, which also prolongs a delayed release.
///
/// `Locks::shutdown` revokes the sessions that no other `Locks` uses. Without a shutdown, they expire after their ttl.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_core::Locks;
/// use lock_etcd::Etcd;
///
/// let members = ["http://10.0.0.1:2379", "http://10.0.0.2:2379", "http://10.0.0.3:2379"];
/// let locks = Locks::new(Etcd::connect(members).await?);
/// let guard = locks.lock("orders/42")?.acquire().await?;
/// println!("fencing token: {:?}", guard.fencing_token());
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Etcd {
    endpoints: Arc<Endpoints>,
    layout: Layout,
    leases: Arc<Leases>,
    claim_keys: Arc<ClaimKeys>,
    releases: Releases,
}

impl Etcd {
    /// The guarantees with the default options. An instance differs only in `request_limit`, which is that of its
    /// options.
    pub const GUARANTEES: Guarantees = guarantees::DEFAULT;

    /// Connects to the cluster whose members are at `endpoints`, such as `http://127.0.0.1:2379`, with the default
    /// options.
    ///
    /// # Errors
    ///
    /// The same as for [`connect_with`](Etcd::connect_with).
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: it leaves nothing behind.
    pub async fn connect<E: Into<String>>(endpoints: impl IntoIterator<Item = E>) -> Result<Self> {
        Self::connect_with(endpoints, EtcdOptions::new()).await
    }

    /// Connects to the cluster whose members are at `endpoints`, with `options`, and reads one key below the prefix.
    /// One reachable member is enough, if the cluster has a leader.
    ///
    /// Unless the options name the cluster, more than half of the endpoints must lead to the same one, or all that
    /// answer must agree. After the first answer, the others have one request timeout. This backend never accepts
    /// another cluster afterwards, so create a new one after a restore that changes the cluster's id.
    ///
    /// If an endpoint later answers with another id, the backend logs a warning and tries the next one. If none is
    /// left, the call fails with `Unavailable`. If most endpoints answer with another id for a whole ttl, calls fail
    /// with `Rejected`, which ends `elect`. A backend whose options name the cluster keeps trying.
    ///
    /// Each endpoint gets its own client, because a single client for all of them would send a share of the requests to
    /// a member that is down.
    ///
    /// # Errors
    ///
    /// - `InvalidInput` if there is no endpoint, an endpoint is not an address, a timeout is zero, the prefix has
    ///   control characters, or the secrets cannot be used.
    /// - `Unavailable` if no member answers within the connect timeout, or if the endpoints lead to different clusters
    ///   and none has a majority.
    /// - `Rejected` if the user may not read below the prefix, or if the endpoints lead to `etcd grpc-proxy`. Its reply
    ///   to a keep-alive does not prove a renewal. A proxy that only forwards, such as `etcd gateway`, works.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: it leaves nothing behind.
    pub async fn connect_with<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        options: EtcdOptions,
    ) -> Result<Self> {
        let urls: Vec<String> = endpoints.into_iter().map(Into::into).collect();
        if urls.is_empty() {
            return Err(invalid("connect", "there is no endpoint; give at least one, such as http://127.0.0.1:2379"));
        }
        let endpoints = endpoints::parse_all(urls)?;
        // We refresh the auth token ourselves, because the library's login would be cancelled at the request timeout.
        let client = options.client_with_connect_timeout().with_require_leader(true).with_auto_token_refresh(false);
        let secrets = options.secrets.clone();
        Self::new(options, |cluster, timeouts| Endpoints::open(endpoints, &client, secrets.as_ref(), cluster, timeouts))
            .await
    }

    /// Keeps locks through a client that the program already has. Create that client with one endpoint and with
    /// `with_require_leader`; [`connect_with`](Etcd::connect_with) explains why one endpoint. The client's connection
    /// ends with the runtime on which the client was created.
    ///
    /// Enable the client's keep-alive pings, because this backend cannot replace a silent connection of that client.
    /// Leave `with_auto_token_refresh` off, because the library's login would be cancelled at the request timeout. This
    /// backend replaces an expired token itself, and its login may take as long as the connect timeout.
    ///
    /// # Errors
    ///
    /// The same as for [`connect_with`](Etcd::connect_with), and `InvalidInput` if the options have secrets.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: it leaves nothing behind.
    pub async fn from_client(client: Client, options: EtcdOptions) -> Result<Self> {
        if options.secrets.is_some() {
            let message = "secrets do not apply to the program's own client; use `Etcd::connect_with`, or call \
                           `Client::update_user` on a clone of that client";
            return Err(invalid("connect", message));
        }
        Self::new(options, |cluster, timeouts| Endpoints::provided(client, cluster, timeouts)).await
    }

    async fn new(options: EtcdOptions, open: impl FnOnce(Arc<Cluster>, Timeouts) -> Endpoints + Send) -> Result<Self> {
        let timeouts = options.timeouts().map_err(|message| invalid("connect", message))?;
        let cluster_id = options.cluster_id;
        let has_secrets = options.secrets.is_some();
        let limit = RequestLimit::new(options.request_limit, options.has_default_request_timeout());
        let layout = Layout::new(options)?;
        // No client is named `connect`, so this key is below the prefix and belongs to no lock or lease.
        let probe_key = layout.markers("connect");
        let endpoints = Arc::new(open(Cluster::new(cluster_id, probe_key, limit), timeouts));
        let leases = Arc::new(Leases::new(Arc::clone(&endpoints), layout.clone()));
        let etcd = Self { endpoints, layout, leases, claim_keys: Arc::default(), releases: Releases::default() };
        etcd.reach_cluster(Moment::now().saturating_add(timeouts.connect)).await?;
        if has_secrets {
            etcd.endpoints.expect_new_secrets();
        }
        Ok(etcd)
    }

    /// Tries to connect once for each endpoint, because an attempt may fail at an endpoint that is silent or not etcd.
    async fn reach_cluster(&self, end: Moment) -> Result<()> {
        let mut untried = self.endpoints.count();
        loop {
            untried -= 1;
            let Err(failure) = self.endpoints.connect(end).await else { return Ok(()) };
            let error = explain(failure, "connect").with_effect(Effect::None);
            let is_last = untried == 0 || end.remaining().is_zero();
            if is_last || !matches!(error.kind(), ErrorKind::Backend | ErrorKind::Unavailable) {
                return Err(error);
            }
        }
    }

    /// Takes the lock or enters its queue. Tries again with a new lease if the lease had ended.
    async fn enter<'a>(
        &'a self,
        claim: &'a Claim,
        queue: &'a str,
        seconds: i64,
        mode: EntryMode,
    ) -> Result<(QueueEntry<'a>, Position)> {
        let mut tried = 0;
        loop {
            let lease = self
                .leases
                .lease_for(claim, seconds)
                .await
                .map_err(|failure| explain_without_effect(failure, "acquire"))?;
            let claim_key = self.claim_keys.choose(queue, claim.mode, claim.id);
            let entry = QueueEntry::new(&self.leases, claim, queue, lease, claim_key);
            tried += 1;
            match self.enter_once(&entry, mode).await {
                Ok(Position::Abandoned) => {
                    let message = "this claim was abandoned; create a new one";
                    return Err(
                        Error::new(ErrorKind::Backend, Effect::None, NAME, "acquire", message).with_key(&claim.key)
                    );
                }
                Ok(Position::Gone) if tried < ENTER_ATTEMPTS => {}
                Ok(Position::KeyInUse) if tried < ENTER_ATTEMPTS => entry.claim_key.switch_to_separate_key(),
                Ok(position) => return Ok((entry, position)),
                Err(Failure::LeaseGone) if tried < ENTER_ATTEMPTS => self.leases.mark_lost(&entry.lease),
                Err(Failure::LeaseUnproven) if tried < ENTER_ATTEMPTS => {}
                Err(failure) if failure.had_no_effect() => {
                    // Keep the lease after an outage, because `Locks` repeats the claim, which then reuses it.
                    if !failure.is_outage() {
                        self.leases.revoke_fixed(&entry.lease).await;
                    }
                    return Err(explain(failure, "acquire"));
                }
                Err(failure) => return Err(entry.uncertain_error(failure)),
            }
        }
    }

    async fn enter_once(&self, entry: &QueueEntry<'_>, mode: EntryMode) -> Result<Position, Failure> {
        // A new grant needs two thirds of its ttl, like a lease that is renewed on time. If an election leaves this
        // keep-alive unproven, the grant counts from the last proven keep-alive, and is shorter.
        if entry.lease.is_overdue() {
            self.leases.keep_alive(&entry.lease).await?;
        }
        let entered = match mode {
            EntryMode::IfFree => entry.try_enter().await,
            EntryMode::Queue => entry.enter().await,
        };
        match entered {
            Err(full) if full.is_full() => entry.find().boxed().await.map_err(Failure::after_write)?.ok_or(full),
            entered => entered,
        }
    }

    /// Checks with one read whether another claim holds the lock.
    async fn is_held_by_another(&self, claim: &Claim, queue: &str) -> Result<bool> {
        let first = listing::first(&self.endpoints, queue)
            .await
            .map_err(|failure| explain_without_effect(failure, "acquire"))?;
        let instance = &self.leases.instance;
        let ours = [keys::common_key(queue, instance), keys::separate_key(queue, instance, claim.id)];
        let is_ours = |key: &[u8]| ours.iter().any(|ours| ours.as_bytes() == key);
        Ok(first.kvs().first().is_some_and(|first| !is_ours(first.key()) || !keys::belongs_to(claim.id, first.value())))
    }

    /// Returns the queue of a claim and its ttl in seconds, or refuses the claim. No I/O.
    fn validate(&self, claim: &Claim) -> Result<(String, i64)> {
        let seconds = claim.mode.check(self, "acquire").and_then(|()| whole_seconds(claim.lease.ttl(), "acquire"));
        let seconds = seconds.map_err(|error| error.with_key(&claim.key))?;
        Ok((self.layout.queue(&claim.key, "acquire")?, seconds))
    }

    async fn try_once(&self, claim: &Claim) -> Result<Option<Grant>> {
        let (queue, seconds) = self.validate(claim)?;
        let keyed = |error: Error| error.with_key(&claim.key);
        let is_fixed_writer = claim.mode.is_exclusive() && !claim.lease.is_renewed();
        if is_fixed_writer && self.is_held_by_another(claim, &queue).await.map_err(keyed)? {
            // Return before a lease is created for nothing.
            return Ok(None);
        }
        let (entry, position) = self.enter(claim, &queue, seconds, EntryMode::IfFree).await.map_err(keyed)?;
        match position {
            Position::Admitted { revision } => grant(entry, revision).map(Some),
            Position::Behind { revision, .. } => {
                // An earlier request of this claim had entered the queue, or another claim took the last permit.
                entry.leave(revision).await.map_err(|failure| entry.uncertain_error(failure))?;
                Ok(None)
            }
            Position::NotQueued | Position::Gone | Position::Abandoned | Position::KeyInUse => {
                self.leases.revoke_fixed(&entry.lease).await;
                Ok(None)
            }
        }
    }

    async fn wait(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let (queue, seconds) = self.validate(claim)?;
        let entered = self.enter(claim, &queue, seconds, EntryMode::Queue).await;
        let (entry, position) = entered.map_err(|error| error.with_key(&claim.key))?;
        if let Position::Admitted { revision } = position {
            return grant(entry, revision).map(Some);
        }
        stop.report_waiting();
        // Boxed, so that the future of an acquisition that does not wait stays small.
        match entry.wait(position, stop).boxed().await {
            Ok(WaitOutcome::Admitted(revision)) => grant(entry, revision).map(Some),
            Ok(WaitOutcome::Stopped) => Ok(None),
            Ok(WaitOutcome::Gone) | Err(Failure::LeaseGone) => {
                Err(explain(Failure::LeaseGone, "acquire").with_key(&claim.key))
            }
            Err(failure) => Err(entry.uncertain_error(failure)),
        }
    }

    /// Puts a tombstone under this lease, so that later requests of the claim have no effect. If the lease has ended,
    /// those requests fail anyway.
    async fn put_tombstone(&self, claim: &Claim, lease: i64) -> Result<(), Failure> {
        let tombstone = self.layout.tombstone(lease, claim.id);
        let put = || TxnOp::put(&*tombstone, "", Some(PutOptions::new().with_lease(lease)));
        match self.endpoints.txn(|| Txn::new().and_then([put()])).await {
            Ok(_) => self.leases.note_tombstone(lease),
            Err(Failure::LeaseGone) => {}
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Puts the tombstones first, so that no request of the claim can take effect any more, and then deletes the keys
    /// that earlier requests have put. A full server refuses the tombstones but accepts the deletions.
    async fn undo(&self, queue: &str, claim: &Claim, seconds: i64) -> Result<Undone, Failure> {
        let own_leases = self.leases.possible_leases(claim, seconds);
        let mut undone = Undone::Settled;
        let mut put_tombstone = async |lease| match self.put_tombstone(claim, lease).await {
            Err(failure) if failure.is_full() => {
                undone = Undone::MayStillLand;
                Ok(())
            }
            put => put,
        };
        for lease in &own_leases {
            put_tombstone(*lease).await?;
        }
        let stem = keys::stem(queue, claim.mode);
        let queued = self.endpoints.get(stem.as_bytes(), GetOptions::new().with_prefix()).await?;
        for found in queued.kvs().iter().filter(|kv| keys::belongs_to(claim.id, kv.value())) {
            // Another client may have put this key, under a lease that we do not know.
            if found.lease() != NO_LEASE && !own_leases.contains(&found.lease()) {
                put_tombstone(found.lease()).await?;
            }
            delete(&self.endpoints, found.key(), found.create_revision()).await?;
        }
        if undone == Undone::Settled {
            self.claim_keys.free(&stem, claim.id);
        }
        Ok(undone)
    }
}

/// How a claim enters the queue.
#[derive(Clone, Copy, Debug)]
enum EntryMode {
    /// Only if the claim would hold the lock at once.
    IfFree,
    /// At the end of the queue.
    Queue,
}

#[async_trait]
impl Backend for Etcd {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees { request_limit: self.endpoints.configured_timeout(), ..Self::GUARANTEES }
    }

    fn supports(&self, mode: Mode) -> bool {
        matches!(mode, Mode::Exclusive | Mode::Shared | Mode::Permit { .. })
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.endpoints.grown_timeout()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let start = Moment::now();
        let outcome = self.try_once(claim).await;
        let grant = outcome.map_err(|error| self.endpoints.explain_replacement(error, start, claim.lease.ttl()))?;
        self.leases.end_retired().await;
        Ok(grant)
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let start = Moment::now();
        let outcome = self.wait(claim, stop).await;
        let grant = outcome.map_err(|error| self.endpoints.explain_replacement(error, start, claim.lease.ttl()))?;
        self.leases.end_retired().await;
        Ok(grant)
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        self.leases.ensure_watch();
        renewal::renew(&self.leases, batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        let state = GrantState::of(grant, "release")?;
        let deleted = self.releases.delete(&self.endpoints, state).await;
        // The holder has stopped, so it does not need the lease any more, even if the deletion failed.
        state.stop_using_leases();
        if deleted.is_ok() {
            state.claim_key.free();
            let lease = state.lease();
            // If the key was already gone, the same claim may hold the lock again, under a lease with the same id.
            let id_may_be_reused = || lease.is_used() || lease.is_lost() || lease.may_have_ended();
            let was_held = matches!(deleted, Ok(true));
            if was_held || !id_may_be_reused() {
                self.leases.revoke_fixed(&lease).await;
            }
            self.leases.end_retired().await;
        }
        let deleted = deleted.map_err(|error| error.with_key(&grant.claim.key))?;
        Ok(if deleted { Release::Released } else { Release::NotHeld })
    }

    /// Returns `Settled` for every claim whose requests came from this object, unless the server is full.
    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let queue = self.layout.queue(&claim.key, "abandon")?;
        let seconds = whole_seconds(claim.lease.ttl(), "abandon").map_err(|error| error.with_key(&claim.key))?;
        let undone = self.undo(&queue, claim, seconds).await;
        if undone.is_ok() {
            self.leases.end_retired().await;
        }
        undone.map_err(|failure| explain(failure, "abandon").with_key(&claim.key))
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let start = Moment::now();
        let found = listing::inspect(&self.endpoints, &self.layout, key).await;
        found.map_err(|error| self.endpoints.explain_replacement(error, start, Lease::default().ttl()))
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let start = Moment::now();
        let keys = listing::list(&self.endpoints, &self.layout, prefix).await;
        keys.map_err(|error| self.endpoints.explain_replacement(error, start, Lease::default().ttl()))
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        listing::force_release(&self.endpoints, &self.layout, key, None).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        listing::force_release(&self.endpoints, &self.layout, key, Some(seen)).await
    }

    async fn close(&self) -> Result<()> {
        self.leases.close().await
    }
}
