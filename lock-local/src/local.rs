//! The backend, which runs each request of [the protocol](crate::protocol) on a thread that may block.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    RequestLimit, Stop, Undone, WakeUp, async_trait,
};
use lock_core::{Effect, Error, ErrorKind, FencingToken, LockKey, Moment, Release, Result};

use crate::directory::Directory;
use crate::error::{self, Failure, NAME};
use crate::mark::Mark;
use crate::options::Options;
use crate::protocol::{self, Acquired, Holder};
use crate::state::State;

/// Locks in a directory, for the processes of one Linux machine. Cheap to clone.
///
/// Processes exclude each other if they open the same directory with the same [prefix](field@Options::prefix). To share
/// locks between users, create a directory that their group may write to, and pass it to [`open`](Self::open). On a
/// file system without ACLs, the directory's owner must be root or in that group.
///
/// The file system must be ext4, XFS, Btrfs, ZFS, F2FS, bcachefs, tmpfs or overlayfs. A lock that outlasts a reboot
/// stays held until the date at which its lease ends. Clients remove old keys as they create new ones.
///
/// A waiter holds a shared `flock` on its key's directory. That blocks nobody, but tells a busy client to step back.
/// With several busy clients and long turns, chance decides who is next.
///
/// All file operations run on tokio's threads for blocking calls.
#[derive(Clone, Debug)]
pub struct Local(Arc<Directory>);

impl Local {
    /// What this strategy promises with the default options.
    pub const GUARANTEES: Guarantees = Guarantees {
        exclusion: Exclusion::WhileLeaseHolds,
        fencing: Fencing::ServerClock,
        fair: false,
        reentrant: false,
        idempotent_acquire: true,
        release_check: OwnerCheck::Atomic,
        renew_check: OwnerCheck::Atomic,
        frees_after_crash: true,
        trusts_client_clock: false,
        wake_up: WakeUp::Poll,
        node_failure: NodeFailure::EndsHolders,
        expiry: Expiry::Entry,
        outlives_client: true,
        min_ttl: Duration::from_millis(10),
        ttl_step: Duration::from_millis(1),
        request_limit: Options::REQUEST_TIMEOUT,
    };

    /// Opens `directory` with the default options.
    ///
    /// # Errors
    ///
    /// As for [`open_with`](Self::open_with).
    ///
    /// # Cancel safety
    ///
    /// As for [`open_with`](Self::open_with).
    pub fn open(directory: impl AsRef<Path>) -> impl Future<Output = Result<Self>> + Send {
        Self::open_with(directory, Options::new())
    }

    /// Opens `directory`. If it is missing, it is created for this user alone. Choose a directory that nothing cleans,
    /// because deleting it frees its locks.
    ///
    /// # Errors
    ///
    /// - `InvalidInput` if an option is out of its range, or if the path is relative, because each working directory
    ///   would have its own locks.
    /// - `Rejected` if this user cannot write to the directory, if it has the sticky bit, or if its file system is not
    ///   known to be local.
    /// - `Unsupported` if the system is not Linux, or `/proc` is missing.
    /// - `Unavailable` if the file system does not answer within ten seconds, or the request timeout if that is longer.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: at most the empty directory is left.
    pub fn open_with(directory: impl AsRef<Path>, options: Options) -> impl Future<Output = Result<Self>> + Send {
        Self::start(directory.as_ref().to_owned(), options)
    }

    /// Returns the directory of the locks.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.0.path
    }

    async fn start(directory: PathBuf, options: Options) -> Result<Self> {
        options.check().map_err(|failure| failure.during("open"))?;
        let max_wait = options.request_limit.max(MIN_OPEN_TIMEOUT);
        let may_grow = false;
        let shown = directory.clone();
        let open = move || Directory::open(&directory, options);
        let opened = run_blocking(&shown, &RequestLimit::new(max_wait, may_grow), max_wait, open).await;
        opened.map(|directory| Self(Arc::new(directory))).map_err(|failure| failure.during("open"))
    }

    async fn request<T: Send + 'static>(
        &self,
        operation: &'static str,
        request: impl FnOnce(&Directory) -> error::Result<T> + Send + 'static,
    ) -> Result<T> {
        let directory = Arc::clone(&self.0);
        let answer =
            run_blocking(self.folder(), &self.0.growth, self.0.options.request_limit, move || request(&directory))
                .await;
        answer.map_err(|failure| failure.during(operation))
    }

    /// Tries once.
    async fn attempt(&self, claim: &Claim) -> Result<Tried> {
        let with_key = |error: Error| error.with_key(&claim.key);
        let ttl = Self::GUARANTEES.round_ttl(claim.lease.ttl(), NAME, "acquire").map_err(with_key)?;
        let sent_at = Moment::now();
        let owned = claim.clone();
        let acquired = self.request("acquire", move |directory| protocol::acquire(directory, &owned, ttl)).await;
        Ok(match acquired.map_err(with_key)? {
            Acquired::Granted { token } => {
                Tried::Granted(Grant::new(claim.clone(), sent_at, ttl).with_fencing_token(FencingToken::new(token)))
            }
            Acquired::Busy { holders_token } => Tried::Busy { holder: FencingToken::new(holders_token) },
        })
    }

    async fn free(&self, operation: &'static str, key: &LockKey, of: Holder) -> Result<Release> {
        let owned = key.clone();
        let answer = self.request(operation, move |directory| protocol::release(directory, &owned, of)).await;
        answer.map_err(|error| error.with_key(key))
    }

    /// Waits until the states of delayed releases are on the disk. This is a separate request, so that a slow disk does
    /// not fail the other renewals.
    async fn sync(&self, states: Vec<(LockKey, State)>) -> Result<()> {
        if states.is_empty() {
            return Ok(());
        }
        let sync = move |directory: &Directory| {
            states.iter().try_for_each(|(key, state)| protocol::sync(directory, key, state))
        };
        self.request("renew", sync).await
    }
}

#[async_trait]
impl Backend for Local {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees { request_limit: self.0.options.request_limit, ..Self::GUARANTEES }
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.0.growth.grown()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        Ok(match self.attempt(claim).await? {
            Tried::Granted(grant) => Some(grant),
            Tried::Busy { .. } => None,
        })
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let mark = OnceLock::new();
        wait::poll(stop, self.0.options.poll_interval, || async {
            let holder = match self.attempt(claim).await? {
                Tried::Granted(grant) => return Ok(Attempt::Granted(grant)),
                Tried::Busy { holder } => holder,
            };
            stop.report_waiting();
            let is_overtaken = stop.report_holder(holder);
            if mark.get().is_none() && Mark::is_allowed(&self.0, is_overtaken) {
                let key = claim.key.clone();
                if let Ok(Some(new)) =
                    self.request("acquire", move |directory| Ok(Mark::set(directory, &key, is_overtaken))).await
                {
                    mark.get_or_init(|| new);
                }
            }
            Ok(Attempt::Busy { remaining: None })
        })
        .await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let sent_at = Moment::now();
        let owned = |one: &Renew<'_>| OwnedRenew {
            key: one.grant.claim.key.clone(),
            of: holder(one.grant),
            ttl: one.ttl,
            last: one.last,
        };
        let requests: Vec<_> = batch.iter().map(owned).collect();
        let renew_all = move |directory: &Directory| {
            let answers = requests.into_iter().map(|OwnedRenew { key, of, ttl, last }| {
                let ttl = Self::GUARANTEES.round_ttl(ttl, NAME, "renew")?;
                let state =
                    protocol::renew(directory, &key, of, ttl, last).map_err(|failure| failure.during("renew"))?;
                Ok(Renewed { state: state.ok_or_else(lost)?, renewal: Renewal::new(sent_at, ttl) })
            });
            Ok(answers.collect::<Vec<Result<_>>>())
        };
        let answers = self.request("renew", renew_all).await.unwrap_or_else(|error| vec![Err(error); batch.len()]);

        // A delayed release is the last renewal of its lease, and only that must survive a power failure.
        let last = batch.iter().zip(&answers).filter(|(one, _)| one.last);
        let states = last.filter_map(|(one, answer)| Some((one.grant.claim.key.clone(), answer.as_ref().ok()?.state)));
        let synced = self.sync(states.collect()).await;
        let answers = batch.iter().zip(answers).map(|(one, answer)| {
            let synced = if one.last { synced.clone() } else { Ok(()) };
            answer
                .and_then(|renewed| synced.map(|()| renewed.renewal))
                .map_err(|error| error.with_key(&one.grant.claim.key))
        });
        answers.collect()
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        /// The holder cannot count the marks on its key. If there is any, it reports this many waiters.
        const WAITERS: u64 = 8;
        /// A waiter takes a free lock with a single request.
        const REQUESTS_TO_ACQUIRE: u8 = 1;
        /// After a hold that is shorter than this, only some releases look for a mark, to keep tight loops fast.
        const SHORT_HOLD: Duration = Duration::from_millis(1);
        const SHORT_HOLDS_PER_LOOK: u128 = 8;

        let key = grant.claim.key.clone();
        let of = holder(grant);
        let was_long = grant.sent_at.saturating_add(SHORT_HOLD) < Moment::now();
        // Claim ids are random.
        let looks_for_mark = was_long || grant.claim.id.bits().is_multiple_of(SHORT_HOLDS_PER_LOOK);
        let release = move |directory: &Directory| {
            Ok((protocol::release(directory, &key, of)?, looks_for_mark && Mark::exists(directory, &key)))
        };
        let (answer, is_marked) =
            self.request("release", release).await.map_err(|error| error.with_key(&grant.claim.key))?;
        if is_marked {
            grant.report_waiters(WAITERS, REQUESTS_TO_ACQUIRE);
        }
        Ok(answer)
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.free("abandon", &claim.key, Holder::Claim(claim.id.bits())).await?;
        // A request that has timed out still runs on its thread.
        Ok(Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let owned = key.clone();
        let seen = self.request("inspect", move |directory| protocol::inspect(directory, &owned)).await;
        seen.map_err(|error| error.with_key(key))
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let mut keys = Vec::new();
        for shard in self.request("list", Directory::shards).await? {
            let held = self.request("list", move |directory| protocol::list(directory, &shard)).await?;
            keys.extend(held.into_iter().filter(|key| key.as_str().starts_with(prefix)));
        }
        // A key that is removed and created again during the listing may appear twice.
        keys.sort_unstable();
        keys.dedup();
        Ok(keys)
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        // Read the grant in a request of its own. A thread that hangs in the file system continues after its call has
        // failed, and must not end a later grant then.
        let owned = key.clone();
        let found = self.request("force_release", move |directory| protocol::last_grant(directory, &owned)).await;
        match found.map_err(|error| error.with_key(key))? {
            Some(grant) => self.free("force_release", key, grant).await,
            None => Ok(Release::NotHeld),
        }
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        match Holder::shown_by(seen) {
            Some(grant) => self.free("force_release", key, grant).await,
            None => Ok(Release::NotHeld),
        }
    }

    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

/// The result of one attempt to acquire a lock.
enum Tried {
    Granted(Grant),
    Busy { holder: FencingToken },
}

/// A [`Renew`] that can move to another thread.
struct OwnedRenew {
    key: LockKey,
    of: Holder,
    ttl: Duration,
    last: bool,
}

#[derive(Clone)]
struct Renewed {
    /// The new state of the lock.
    state: State,
    renewal: Renewal,
}

/// The timeout for opening the directory, unless the request timeout is longer.
const MIN_OPEN_TIMEOUT: Duration = Duration::from_secs(10);

fn holder(grant: &Grant) -> Holder {
    Holder::Grant { claim: grant.claim.id.bits(), token: grant.fencing_token.map_or(0, FencingToken::value) }
}

fn lost() -> Error {
    let message = "the lease has ended, or the lock was released by force or deleted; stop the work that it guards";
    Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", message)
}

/// Runs `work` on a thread that may block, and waits for `max_wait`, or longer if the timeout has grown.
async fn run_blocking<T: Send + 'static>(
    directory: &Path,
    growth: &RequestLimit,
    max_wait: Duration,
    work: impl FnOnce() -> error::Result<T> + Send + 'static,
) -> error::Result<T> {
    let mut work = tokio::task::spawn_blocking(work);
    let cause = match growth.timeout(max_wait, &mut work).await {
        Ok(Ok(answer)) => return answer,
        Ok(Err(error)) => format!("was interrupted: {error}; keep the runtime alive until `Locks::shutdown` returns"),
        Err(max_wait) => {
            growth.await_late_reply(max_wait, async { work.await.is_ok() });
            format!("took longer than {max_wait:?}; check the load of the disk and of the program's blocking threads")
        }
    };
    let message = format!("the request to `{}` {cause}", directory.display());
    Err(Failure::new(ErrorKind::Unavailable, message).with_unknown_effect())
}
