use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait, timeout,
};
use lock_core::{Effect, Error, ErrorKind, FencingToken, Lease, LockKey, Mode, Moment, Release, Result};

use crate::error::{Failure, explain, explain_as, released};
use crate::recipe::{
    self, Arrivals, BatchItem, CreatedPaths, PositionCheck, QueueEntry, RecentlyHeld, UncertainClaims, WaitOutcome,
    delete,
};
use crate::servers::Servers;
use crate::sessions::{self, Purpose, Session, SessionUse, Sessions, report_delay};
use crate::{ZooKeeperOptions, listing, path};

const NAME: &str = "zookeeper";

/// Keeps each lock as a queue of ephemeral sequential nodes below the lock's path. The first node holds the lock. This
/// is the recipe "Locks" of `ZooKeeper`'s documentation, with a GUID in the node's name.
///
/// A waiting writer watches only the node before its own. A renewal is an empty write followed by reads. All locks
/// share one session, unless there are thousands of locks or waiters. When a session ends, its locks are lost, and
/// later claims get a new session. See also the [guarantees](crate#guarantees).
///
/// A waiter also checks its predecessor at least every 8 s, in case an event is lost. An unsuccessful `try_acquire`
/// briefly has a node in the queue, which can make a concurrent try fail too.
///
/// Readers and permits wait in the same queue, and are served in its order. A reader watches the nearest writer before
/// it. A permit that waits at a full semaphore watches the whole queue, so each change of the queue wakes it. Each new
/// reader or permit lists the whole queue, so the total cost grows with the square of the number of holders.
///
/// # Sessions
///
/// A session runs on the tokio runtime that created it, or on the keeper's thread if the `Locks` has one. If that
/// runtime stops, the session's locks are lost at their deadlines. Without `Locks::shutdown`, a session lives until its
/// timeout.
///
/// The backend opens another session after about 6,500 locks with short names, or about 1,000 waiters. One transaction
/// lists all nodes of a session when it ends, and a server cannot restart if that is too long.
///
/// With several hosts, the backend checks after each connection that they belong to one ensemble. It uses the ensemble
/// of the majority, and logs a warning about the other hosts. If the hosts disagree and there is no majority, calls
/// fail with `Unavailable`. They also fail if only a minority answers, and the backend does not recognise their
/// ensemble. If a session reconnects and most hosts belong to another ensemble, its locks are lost.
///
/// # Nodes
///
/// A *claim* is one attempt to acquire a lock. Its node is `<prefix>/<key>/<name><sequence>`.
/// [`Naming`](crate::Naming) describes the name. The node's data is the claim's label.
///
/// The key is one segment. Letters, digits, `-_~:@+=,;!` and a dot that is not the first byte stay as they are. Every
/// other byte is written `%XX`.
///
/// The paths above the node are created on demand. With Curator's naming they are container nodes, which the server
/// removes when they are empty. A client that creates more than 32 of them in a minute deletes the further ones itself.
/// Before 3.5.1 there are no containers, so the paths are persistent and stay. With kazoo's naming they are always
/// persistent, because a kazoo `Lock` creates its path only once.
///
/// The check of the ensemble briefly creates the ephemeral node `<prefix>/%marker-<random>`. If the prefix does not
/// exist yet, that node is below its nearest ancestor.
///
/// Another program's persistent node with a name such as `block-0000000001` looks like a holder, and blocks the lock.
/// `force_release` refuses to delete it.
///
/// The sequence number of a lock's path overflows after 2,147,483,647 claims, and further claims fail with `Rejected`.
/// Deleting the empty path resets the number. Fencing tokens still grow.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_core::Locks;
/// use lock_zookeeper::ZooKeeper;
///
/// let locks = Locks::new(ZooKeeper::connect("zk1:2181,zk2:2181,zk3:2181").await?);
/// let guard = locks.lock("orders/42")?.acquire().await?;
/// println!("fencing token: {:?}", guard.fencing_token());
/// guard.release().await?;
/// locks.shutdown().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct ZooKeeper {
    sessions: Arc<Sessions>,
    created_paths: Arc<CreatedPaths>,
    options: ZooKeeperOptions,
    arrivals: Arrivals,
    uncertain: UncertainClaims,
    recently_held: RecentlyHeld,
}

impl ZooKeeper {
    /// The guarantees with the default options. An instance differs only in `request_limit`, which is that of its
    /// options.
    pub const GUARANTEES: Guarantees = Guarantees {
        exclusion: Exclusion::WhileLeaseHolds,
        fencing: Fencing::Consensus,
        fair: true,
        reentrant: false,
        idempotent_acquire: true,
        release_check: OwnerCheck::Atomic,
        renew_check: OwnerCheck::Atomic,
        frees_after_crash: true,
        trusts_client_clock: false,
        wake_up: WakeUp::Queue,
        node_failure: NodeFailure::SurvivesMinority,
        expiry: Expiry::Session,
        outlives_client: false,
        // The server sets no minimum, because it never sees the ttl: only the client's deadline depends on it.
        min_ttl: Duration::from_millis(100),
        ttl_step: Duration::from_nanos(1),
        request_limit: ZooKeeperOptions::REQUEST_TIMEOUT,
    };

    /// Connects to the servers of a connect string, such as `zk1:2181,zk2:2181,zk3:2181/chroot`, with the default
    /// options.
    ///
    /// # Errors
    ///
    /// The same as for [`connect_with`](ZooKeeper::connect_with).
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If it has already created a session, the server ends that session after its timeout.
    pub async fn connect(hosts: &str) -> Result<Self> {
        Self::connect_with(hosts, ZooKeeperOptions::new()).await
    }

    /// Connects to the servers of a connect string with `options`, and creates a session.
    ///
    /// More than half of the servers must belong to the ensemble of that session, or all that answer must belong to it.
    /// After the first answer, the others have one request timeout, but at most a quarter of the connect timeout. For
    /// this check, the client creates one ephemeral node and deletes it again.
    ///
    /// # Errors
    ///
    /// - `InvalidInput` if the prefix is not a path, a timeout is zero, or the connect string or the secrets cannot be
    ///   used.
    /// - `Rejected` if the servers refuse the credentials, or one side refuses the other's certificate.
    /// - `Unavailable` if no server answers, or if the servers belong to different ensembles and none has a majority.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If it has already created a session, the server ends that session after its timeout.
    pub async fn connect_with(hosts: &str, options: ZooKeeperOptions) -> Result<Self> {
        let invalid = |message| Error::new(ErrorKind::InvalidInput, Effect::None, NAME, "connect", message);
        options.check().map_err(invalid)?;
        let servers = Servers::parse(hosts).map_err(invalid)?;
        let sessions = Arc::new(Sessions::new(&options, servers).await.map_err(invalid)?);
        let zookeeper = Self {
            created_paths: CreatedPaths::new(&sessions),
            sessions,
            options,
            arrivals: Arrivals::default(),
            uncertain: UncertainClaims::default(),
            recently_held: RecentlyHeld::default(),
        };
        let error = |failure| explain(&failure, zookeeper.sessions.servers(), NAME, "connect");
        zookeeper.session(Purpose::Call).await.map_err(error)?;
        Ok(zookeeper)
    }

    /// Returns the answer of one server to the command `srvr`, which names its version and its role. It uses the TLS of
    /// the options, and needs no session.
    ///
    /// # Errors
    ///
    /// If the host or the secrets cannot be used, or the server does not answer within the connect timeout.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: it leaves nothing behind.
    pub async fn server_report(host: &str, options: &ZooKeeperOptions) -> io::Result<String> {
        sessions::report(host, "srvr", options).await
    }

    fn explain(&self, failure: &Failure, operation: &'static str) -> Error {
        let kind = self.sessions.logins().may_be_outdated(failure).then_some(ErrorKind::Unavailable);
        explain_as(kind, failure, self.sessions.servers(), NAME, operation)
    }

    fn check(&self, claim: &Claim) -> Result<()> {
        claim.mode.check(self, "acquire").map_err(|error| error.with_key(&claim.key))?;
        check_range(claim, claim.lease.ttl(), "acquire")
    }

    async fn session(&self, purpose: Purpose) -> Result<SessionUse, Failure> {
        let preferred = None;
        self.sessions.current(&self.options, purpose, preferred).await
    }

    /// Uses the session in which an earlier attempt of the claim may have created a node, or else any session.
    async fn session_of(&self, claim: &Claim, purpose: Purpose) -> Result<SessionUse, Failure> {
        self.sessions.current(&self.options, purpose, self.uncertain.session(claim.id)).await
    }

    /// Enters the queue of the lock. If the session has ended before the request had an effect, tries once more in a
    /// new session.
    async fn enter(
        &self,
        claim: &Claim,
        purpose: fn(usize) -> Purpose,
    ) -> Result<(QueueEntry, PositionCheck), Failure> {
        if let Some(runtime) = claim.keeper_runtime() {
            self.sessions.run_on(runtime);
        }
        let purpose = purpose(path::node_length(&self.options, claim));
        match self.enter_in(self.session_of(claim, purpose).await?, claim).await {
            Err(failure) if failure.needs_new_session() => self.enter_in(self.session(purpose).await?, claim).await,
            entered => entered,
        }
    }

    async fn enter_in(&self, session: SessionUse, claim: &Claim) -> Result<(QueueEntry, PositionCheck), Failure> {
        check_fixed(claim.lease, claim.lease.ttl(), &session)?;
        self.uncertain.note_request(claim.id, session.id());
        let entered = QueueEntry::enter(&self.options, &self.created_paths, &self.arrivals, session, claim).await;
        entered.inspect(|_| self.sessions.logins().note_entry())
    }

    /// Makes the grant of an entry that holds the lock. Its lease counts from `sent_at`.
    async fn grant(&self, claim: &Claim, entry: QueueEntry, sent_at: Moment) -> Result<Grant, Failure> {
        let (sent_at, ttl) = match prove_ttl(&entry.session, claim.lease, sent_at).await {
            Ok(proven) => proven,
            Err(failure) => return Err(failure.uncertain()),
        };
        let token = u64::try_from(entry.czxid).map_err(|_negative| Failure::NoZxid.uncertain())?;
        let loss = entry.session.loss().clone();
        Ok(Grant::new(claim.clone(), sent_at, ttl)
            .with_fencing_token(FencingToken::new(token))
            .with_loss_signal(loss)
            .with_state(Arc::new(entry)))
    }

    async fn try_once(&self, claim: &Claim) -> Result<Option<Grant>, Failure> {
        if self.recently_held.contains(&claim.key) {
            if self.is_held_by_another(claim).await? {
                return Ok(None);
            }
            self.recently_held.remove(&claim.key);
        }
        let (entry, check) = self.enter(claim, |path_length| Purpose::Try { path_length }).await?;
        if check.obstacle.is_some() {
            self.recently_held.insert(&claim.key);
            entry.leave().await.map_err(Failure::uncertain)?;
            return Ok(None);
        }
        self.grant(claim, entry, check.sent_at).await.map(Some)
    }

    /// Whether the queue would refuse the claim, and none of its nodes belongs to an unanswered request of this claim.
    async fn is_held_by_another(&self, claim: &Claim) -> Result<bool, Failure> {
        let queue = listing::queue(&*self.session(Purpose::Call).await?, &self.options, &claim.key).await?;
        let stem = self.options.naming.stem(claim.id, claim.mode);
        Ok(queue.is_some_and(|queue| !queue.admits(claim.mode) && queue.of(&stem).next().is_none()))
    }

    async fn wait(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>, Failure> {
        let (entry, check) = self.enter(claim, |path_length| Purpose::Wait { path_length }).await?;
        // Boxed, so that the future of an acquisition that does not wait stays small.
        match entry.wait(&self.options, claim.lease, check, stop).boxed().await {
            Ok(WaitOutcome::Admitted { sent_at }) => self.grant(claim, entry, sent_at).await.map(Some),
            Ok(WaitOutcome::Stopped) => Ok(None),
            Err(failure) => Err(entry.leave_after(failure).await),
        }
    }

    /// Finishes an attempt. Forgets the claim if the outcomes of this attempt and of all earlier ones are known.
    fn conclude<T>(&self, claim: &Claim, was_uncertain: bool, outcome: Result<T, Failure>) -> Result<T> {
        let outcome = outcome.map_err(|failure| self.explain(&failure, "acquire").with_key(&claim.key));
        let is_uncertain = outcome.as_ref().is_err_and(|error| error.effect() != Effect::None);
        if !is_uncertain && !was_uncertain {
            self.uncertain.settle(claim.id);
        }
        outcome
    }

    fn renewable<'a>(&self, renew: &Renew<'a>) -> Result<&'a QueueEntry> {
        let claim = &renew.grant.claim;
        check_range(claim, renew.ttl, "renew")?;
        let entry = entry_of(renew.grant);
        entry
            .and_then(|entry| check_fixed(claim.lease, renew.ttl, &entry.session).map(|()| entry))
            .map_err(|failure| self.explain(&failure, "renew").with_key(&claim.key))
    }

    fn renew_error(&self, failure: &Failure, renew: &Renew<'_>) -> Error {
        let key = &renew.grant.claim.key;
        let message = match failure {
            Failure::NodeGone => "the lock's node is gone; stop the work that it guards",
            failure if failure.is_expiry() => {
                "the session has ended, and the lock with it; stop the work that it guards"
            }
            failure => return self.explain(failure, "renew").with_key(key),
        };
        Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", message).with_key(key)
    }

    /// Deletes the node of an entry. Uses the entry's own session, so that no new one is created for it, or another
    /// session if that one has ended.
    async fn delete_node(&self, entry: &QueueEntry) -> Result<bool, Failure> {
        let session = match entry.session.enter(Purpose::Call) {
            Some(session) => session,
            None => self.session(Purpose::Call).await?,
        };
        match session.releases.delete(session.session(), &entry.path, delete(&session, &entry.path)).await {
            Err(failure) if failure.needs_new_session() => {
                delete(&*self.session(Purpose::Call).await?, &entry.path).await
            }
            deleted => deleted,
        }
    }

    async fn force(&self, key: &LockKey, seen: Option<&Inspection>) -> Result<Release> {
        let error = |failure: Failure| self.explain(&failure, "force_release").with_key(key);
        let session = self.session(Purpose::Call).await.map_err(error)?;
        listing::force_release(&session, &self.options, key, seen).await.map_err(error)
    }

    async fn abandon_once(&self, claim: &Claim) -> Result<Undone, Failure> {
        let session = self.session_of(claim, Purpose::Call).await?;
        let parent = path::of_lock(&self.options, &claim.key);
        let stem = self.options.naming.stem(claim.id, claim.mode);
        let call = session.call().await?;
        // Not `Queue::read`, which would fail at a child of the other naming. Our nodes must be deleted nevertheless.
        let children = call.confirmed_children(&parent).await?.unwrap_or_default();
        for child in children.iter().filter(|child| child.starts_with(&stem)) {
            delete(&session, &format!("{parent}/{child}")).await?;
        }
        if self.uncertain.session(claim.id) != Some(session.id()) {
            return Ok(Undone::MayStillLand);
        }
        self.uncertain.settle(claim.id);
        Ok(Undone::Settled)
    }
}

#[async_trait]
impl Backend for ZooKeeper {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees { request_limit: self.options.request_limit, ..Self::GUARANTEES }
    }

    fn supports(&self, mode: Mode) -> bool {
        matches!(mode, Mode::Exclusive | Mode::Shared | Mode::Permit { .. })
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.sessions.grown_timeout()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        self.check(claim)?;
        let was_uncertain = self.uncertain.contains(claim.id);
        let outcome = self.try_once(claim).await;
        self.conclude(claim, was_uncertain, outcome)
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        self.check(claim)?;
        let was_uncertain = self.uncertain.contains(claim.id);
        let outcome = self.wait(claim, stop).await;
        self.conclude(claim, was_uncertain, outcome)
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let mut answers: Vec<Option<Result<Renewal>>> = batch.iter().map(|_| None).collect();
        let mut by_session: HashMap<i64, SessionBatch<'_>> = HashMap::new();
        for (index, renew) in batch.iter().enumerate() {
            match self.renewable(renew) {
                Ok(entry) => {
                    let empty = || SessionBatch { session: &entry.session, items: Vec::new() };
                    by_session.entry(entry.session.id()).or_insert_with(empty).items.push(BatchItem { index, entry });
                }
                Err(error) => answers[index] = Some(Err(error)),
            }
        }
        let rounds = by_session.into_values().map(async |SessionBatch { session, items }| {
            let renewals = session.despite_blocked_worker(recipe::renew(session, &items)).await;
            let renewals = renewals.unwrap_or_else(|failure| vec![Err(failure); items.len()]);
            items.into_iter().zip(renewals)
        });
        let mut rounds: FuturesUnordered<_> = rounds.collect();
        // A session that does not answer must not delay the renewals of a session that does.
        let shortest_ttl = batch.iter().map(|renew| renew.ttl).min().unwrap_or_default();
        let straggler_timeout = shortest_ttl / 6;
        // Only the answer of the first session starts that timeout.
        let mut limit = Duration::MAX;
        while let Ok(Some(round)) = timeout(limit, rounds.next()).await {
            for (BatchItem { index, .. }, renewal) in round {
                answers[index] = Some(renewal.map_err(|failure| self.renew_error(&failure, &batch[index])));
            }
            limit = straggler_timeout;
        }
        let late = |index: usize| Err(self.renew_error(&Failure::Timeout(straggler_timeout), &batch[index]));
        answers.into_iter().enumerate().map(|(index, answer)| answer.unwrap_or_else(|| late(index))).collect()
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        let error = |failure: &Failure| self.explain(failure, "release").with_key(&grant.claim.key);
        let entry = entry_of(grant).map_err(|failure| error(&failure))?;
        let deleted = self.delete_node(entry).await;
        if deleted.is_ok() {
            entry.note_deleted();
        }
        // The holder has stopped, so it does not need the session any more, even if the deletion failed.
        entry.used.end();
        released(deleted).map_err(|failure| error(&failure))
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.abandon_once(claim).await.map_err(|failure| self.explain(&failure, "abandon").with_key(&claim.key))
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let error = |failure: Failure| self.explain(&failure, "inspect").with_key(key);
        let session = self.session(Purpose::Call).await.map_err(error)?;
        listing::inspect(&session, &self.options, key).await.map_err(error)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let error = |failure: Failure| self.explain(&failure, "list");
        let session = self.session(Purpose::Call).await.map_err(error)?;
        listing::list(&session, &self.options, prefix).await.map_err(error)
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.force(key, None).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        self.force(key, Some(seen)).await
    }

    async fn close(&self) -> Result<()> {
        // `Locks` waits for two request timeouts, and the end of the sessions may need one.
        self.created_paths.close(self.options.request_limit / 4 * 3).await;
        self.sessions.close().await.map_err(|failure| self.explain(&failure, "close"))
    }
}

/// The grants of a batch of renewals that belong to one session.
struct SessionBatch<'a> {
    session: &'a Session,
    items: Vec<BatchItem<'a>>,
}

/// Returns the send time of the request that proves a ttl, and that ttl. If the session was silent for long, one write
/// proves only a short ttl. This function then sends a second write, once the follower has reported the first to the
/// leader (see `sessions/proof.rs`).
async fn prove_ttl(session: &Session, lease: Lease, sent_at: Moment) -> Result<(Moment, Duration), Failure> {
    let report_delay = report_delay(session.timeout());
    let ttl = session.ttl(sent_at);
    // A renewed lease gets more at its next renewal. A fixed lease must have its full length from the start.
    let needed = if lease.is_renewed() { lease.ttl().min(report_delay) } else { lease.ttl() };
    if ttl >= needed {
        return Ok((sent_at, ttl));
    }
    tokio::time::sleep(sent_at.saturating_add(report_delay).remaining()).await;
    let call = session.call().await?;
    call.reply(call.confirm()).await?;
    Ok((call.sent_at, session.ttl(call.sent_at)))
}

fn check_range(claim: &Claim, ttl: Duration, operation: &'static str) -> Result<()> {
    ZooKeeper::GUARANTEES.round_ttl(ttl, NAME, operation).map(drop).map_err(|error| error.with_key(&claim.key))
}

/// Refuses a fixed lease that is longer than the session can guarantee, because nothing renews it.
fn check_fixed(lease: Lease, asked: Duration, session: &Session) -> Result<(), Failure> {
    let most = session.timeout() / 2;
    if lease.is_renewed() || asked <= most {
        return Ok(());
    }
    Err(Failure::FixedTooLong { asked, most })
}

fn entry_of(grant: &Grant) -> Result<&QueueEntry, Failure> {
    grant.state.as_ref().and_then(|state| state.downcast_ref()).ok_or(Failure::ForeignGrant)
}
