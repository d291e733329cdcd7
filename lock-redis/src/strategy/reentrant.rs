use std::time::Duration;

use lock_core::backend::wait::Attempt;
use lock_core::backend::{Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait};
use lock_core::{Effect, Error, ErrorKind, FencingToken, Lease, LockKey, Moment, Release, Result};
use redis::{Pipeline, RedisResult};

use crate::connection::{Call, Channel, Connection, Script, Ttl, listing};
use crate::error::{CONNECT, Failure, explain};
use crate::strategy::Scripts;
use crate::strategy::replication::MinReplicas;
use crate::strategy::token::Token;
use crate::strategy::{answer, keys, probe, renewal};

/// The prefix of Redisson's channel for a plain lock.
const CHANNEL: &str = "redisson_lock__channel";

const NAME: &str = "redis-reentrant";

/// The fields of claims begin with this.
const CLAIM: &str = "claim:";

/// A lock that is a hash with the owner and its number of holds. This is the format of Redisson's `RLock`, so Redisson
/// and this crate exclude and wake each other.
///
/// The same owner ([`Lock::with_owner`](lock_core::Lock::with_owner)) may acquire a lock that it already holds. The
/// lock is free when each acquisition has been released. The hash also contains the claims that hold the lock, so a
/// request that is repeated after a lost reply counts only once. Redisson does not read them.
///
/// # Keys
///
/// The key of a lock is its name, without a prefix: choose names that no other data uses. `<name>` is a hash. Its field
/// `<owner as uuid>:1` has the number of holds, and each claim has a field `claim:<id>` with its label.
/// `hasp-fence:{<name>}` holds the last fencing token and outlives the lock by a day. Waiters subscribe to Redisson's
/// channel, `redisson_lock__channel:{<name>}`.
///
/// Some names with braces, such as `a{` or `a}b`, would put Redisson's own keys into different cluster slots. They are
/// refused with `InvalidInput`.
///
/// # Differences from Redisson
///
/// A release does not change the ttl of the remaining holds. Redisson's release restarts it, and so may lengthen a
/// short lease. A re-entry never shortens the ttl of a longer hold. The fencing token stays the same on re-entry.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_core::{Locks, Owner};
/// use lock_redis::Reentrant;
///
/// let locks = Locks::new(Reentrant::connect("redis://127.0.0.1").await?);
/// let tree = locks.lock("tree")?.with_owner(&Owner::random());
/// let outer = tree.acquire().await?;
/// let inner = tree.acquire().await?; // the same owner does not wait for itself
/// inner.release().await?; // `outer` still holds the lock
/// outer.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Reentrant {
    connection: Connection,
    options: ReentrantOptions,
    channel: Channel,
    pub(crate) scripts: Scripts<Script>,
}

/// Options of [`Reentrant`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReentrantOptions {
    /// How many replicas must have a grant or a renewal before it counts; none unless set.
    pub min_replicas: Option<MinReplicas>,
    /// How long the last fencing token outlives its lock: see
    /// [`TokenOptions::fence_outlives`](field@crate::TokenOptions::fence_outlives).
    pub fence_outlives: Duration,
}

impl ReentrantOptions {
    /// Returns the default options.
    #[must_use]
    pub const fn new() -> Self {
        Self { min_replicas: None, fence_outlives: Ttl::FENCE_OUTLIVES }
    }

    /// Makes a grant or a renewal count only when `count` replicas have it within `limit`.
    /// [`TokenOptions::with_min_replicas`](crate::TokenOptions::with_min_replicas) describes the cost, the benefit and
    /// the limits.
    ///
    /// A re-entry is a grant too. If too few replicas have it, it is undone, and the other holds of its owner stay.
    #[must_use]
    pub fn with_min_replicas(mut self, count: u32, limit: Duration) -> Self {
        self.min_replicas = Some(MinReplicas::new(count, limit));
        self
    }

    /// Sets [`fence_outlives`](field@Self::fence_outlives).
    #[must_use]
    pub const fn with_fence_outlives(mut self, duration: Duration) -> Self {
        self.fence_outlives = duration;
        self
    }
}

impl Default for ReentrantOptions {
    fn default() -> Self {
        Self::new()
    }
}

impl Reentrant {
    /// The guarantees with default options, for a user who has the rights to publish and subscribe. An instance
    /// may differ in `wake_up` and `request_limit`.
    pub const GUARANTEES: Guarantees = Guarantees { reentrant: true, ..Token::GUARANTEES };

    /// The texts of the scripts.
    pub(crate) const SCRIPTS: Scripts<&'static str> = Scripts {
        acquire: include_str!("reentrant/acquire.lua"),
        renew: include_str!("reentrant/renew.lua"),
        release: include_str!("reentrant/release.lua"),
        force_release: include_str!("reentrant/force_release.lua"),
    };

    /// Connects to the server at `url` with the default options. [`Connection::connect_with`] describes the forms of a
    /// URL.
    ///
    /// # Errors
    ///
    /// As for [`from_connection`](Reentrant::from_connection).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::connect_with(url, ReentrantOptions::new()).await
    }

    /// Connects to the server at `url` with `options`.
    ///
    /// # Errors
    ///
    /// As for [`from_connection`](Reentrant::from_connection).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect_with(url: &str, options: ReentrantOptions) -> Result<Self> {
        Self::from_connection(Connection::connect(url).await?, options).await
    }

    /// Keeps locks over `connection`. The constructor acquires, renews and releases a test lock, `hasp-probe-…`, to
    /// find missing rights, unless the connection has a
    /// [`quick_start`](crate::ConnectionOptions::quick_start). Without rights on the channels, waiters poll.
    ///
    /// # Errors
    ///
    /// - `Rejected` or `Unsupported` if a right or a command is missing; the error names it.
    /// - `Unsupported` for `min_replicas` over a manager without a pool.
    /// - `InvalidInput` for `min_replicas` of zero, and for a `fence_outlives` above 365 days.
    /// - The errors of [`Connection::connect_with`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_connection(connection: Connection, options: ReentrantOptions) -> Result<Self> {
        if options.fence_outlives > Lease::MAX_TTL {
            let message = "`fence_outlives` is above 365 days; use a shorter one";
            return Err(Error::new(ErrorKind::InvalidInput, Effect::None, NAME, CONNECT, message));
        }
        if let Some(min_replicas) = &options.min_replicas {
            min_replicas.check(&connection, NAME).await?;
        }
        let channel = Channel::probe(&connection, &keys::redisson(CHANNEL, "hasp-probe"), NAME).await?;
        if connection.options().quick_start {
            return Ok(Self { connection, options, channel, scripts: Self::SCRIPTS.map(Script::new) });
        }
        // The fence of the test lock expires at once, and the test lock does not wait for replicas.
        let test_options = ReentrantOptions { min_replicas: None, fence_outlives: Duration::ZERO };
        let mut reentrant =
            Self { connection, options: test_options, channel, scripts: Self::SCRIPTS.map(Script::new) };
        probe::rehearse(&reentrant, false).await?;
        reentrant.options = options;
        Ok(reentrant)
    }

    fn ttl(&self, ttl: Duration, operation: &'static str, key: &LockKey) -> Result<Ttl> {
        let ttl = Ttl::new(ttl, NAME, operation).map_err(|error| error.with_key(key))?;
        Ok(ttl.with_fence_outlives(self.options.fence_outlives))
    }

    async fn attempt(&self, claim: &Claim, ttl: &Ttl, names: &Names) -> Result<Attempt> {
        let call = Call {
            keys: &[claim.key.as_str(), &names.fence],
            args: &[&owner(claim), &id(claim), label(claim), &ttl.millis, &ttl.fence_millis],
        };
        let sent_at = Moment::now();
        let answer = match &self.options.min_replicas {
            None => self.scripts.acquire.run_idempotent(&self.connection, &call).await,
            Some(min_replicas) => {
                let undo = self.end_hold(claim, "acquire");
                // Boxed, so that the future of an attempt without replicas does not have its size.
                Box::pin(min_replicas.acquire(&self.connection, &self.scripts.acquire, &call, undo)).await
            }
        };
        match answer {
            Ok(answer) => Ok(answer::acquire(answer, claim, sent_at, ttl)),
            Err(failure) => Err(explain_key(&failure, "acquire", &claim.key)),
        }
    }

    /// Ends the hold of `claim`, if it has one.
    async fn end_hold(&self, claim: &Claim, operation: &'static str) -> Result<Release> {
        let names = Names::new(&claim.key, operation)?;
        let channel = self.channel.to_publish(names.channel);
        let call =
            Call { keys: &[claim.key.as_str()], args: &[&owner(claim), &id(claim), &channel, self.channel.publish()] };
        let answer = self.scripts.release.run(&self.connection, &call).await;
        answer
            .map(|answer| self.channel.released(answer))
            .map_err(|failure| explain_key(&failure, operation, &claim.key))
    }
}

#[async_trait]
impl Backend for Reentrant {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        let request_limit = self.connection.options().request_limit;
        Guarantees { wake_up: self.channel.wake_up(), request_limit, ..Self::GUARANTEES }
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let ttl = self.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let names = Names::new(&claim.key, "acquire")?;
        Ok(answer::granted(self.attempt(claim, &ttl, &names).await?))
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let ttl = self.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let names = Names::new(&claim.key, "acquire")?;
        self.channel.wait(&self.connection, || names.channel.clone(), stop, || self.attempt(claim, &ttl, &names)).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let requests = batch.iter().map(|renew| {
            let claim = &renew.grant.claim;
            let ttl = self.ttl(renew.ttl, "renew", &claim.key)?;
            let names = Names::new(&claim.key, "renew")?;
            let keys = [claim.key.as_str().into(), names.fence.into()];
            let (millis, fence_millis) = ((*ttl.millis).to_owned(), (*ttl.fence_millis).to_owned());
            let args = [owner(claim), id(claim), millis, fence_millis, renewal::last(renew)];
            Ok(renewal::Request { claim, ttl: ttl.given, keys, args })
        });
        let min_replicas = self.options.min_replicas.as_ref();
        renewal::run(&self.connection, min_replicas, &self.scripts.renew, NAME, requests.collect()).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.end_hold(&grant.claim, "release").await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        // A delayed acquire request may still reach the server after this one, and nothing that is sent now can rule
        // that out.
        self.end_hold(claim, "abandon").await.map(|_| Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let names = Names::new(key, "inspect")?;
        let mut pipeline = redis::pipe();
        pipeline.cmd("HGETALL").arg(key.as_str()).cmd("PTTL").arg(key.as_str());
        pipeline.cmd("GET").arg(&names.fence).cmd("PUBSUB").arg(self.channel.count()).arg(&names.channel);
        type Found = (
            RedisResult<Vec<(String, String)>>,
            RedisResult<i64>,
            RedisResult<Option<u64>>,
            RedisResult<(String, u64)>,
        );
        let found: Result<Found, Failure> = self.connection.transport().pipeline(pipeline.ignore_errors()).await;
        let (fields, remaining, token, waiters) = found.map_err(|failure| explain_key(&failure, "inspect", key))?;
        let mut inspection = Inspection::default();
        // Waiters that poll cannot be counted.
        inspection.waiters = waiters.ok().filter(|_| self.channel.pushes()).map(|(_, waiters)| waiters);
        let fields =
            fields.map_err(|error| explain_key(&Failure::from(error).at(&self.connection.server()), "inspect", key))?;
        if fields.is_empty() {
            return Ok(inspection);
        }
        inspection.held = true;
        inspection.remaining = remaining.ok().and_then(answer::remaining);
        for (field, value) in fields {
            if field.starts_with(CLAIM) {
                inspection.label = Some(value).filter(|label| !label.is_empty());
                inspection.fencing_token = token.as_ref().ok().copied().flatten().map(FencingToken::new);
            } else {
                inspection.holder = Some(field);
            }
        }
        // Without a claim the holder uses Redisson, and the last fencing token is not its own.
        Ok(inspection)
    }

    /// Lists the held locks that have a fencing token, so not those that only Redisson uses. These cannot be
    /// distinguished from other hashes.
    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let explain = |failure| explain(&failure, NAME, "list");
        let fences = format!("{}:{{", keys::FENCE);
        let found = listing::strings(self.connection.transport(), &fences).await.map_err(explain)?;
        let names: Vec<_> = found
            .iter()
            .filter_map(|fence| keys::of_sibling(keys::FENCE, fence).filter(|name| name.starts_with(prefix)))
            .filter_map(|name| LockKey::new(name).ok())
            .collect();
        let mut held = Vec::new();
        // A fence outlives its lock. Locks of other strategies are no hashes.
        for names in names.chunks(256) {
            let mut pipeline = Pipeline::with_capacity(names.len());
            for name in names {
                pipeline.cmd("TYPE").arg(name.as_str());
            }
            let types: Vec<String> = self.connection.transport().pipeline(&pipeline).await.map_err(explain)?;
            held.extend(names.iter().zip(types).filter(|(_, kind)| kind == "hash").map(|(name, _)| name.clone()));
        }
        Ok(held)
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        let names = Names::new(key, "force_release")?;
        let channel = self.channel.to_publish(names.channel);
        let call = Call { keys: &[key.as_str()], args: &[&channel, self.channel.publish()] };
        let answer = self.scripts.force_release.run(&self.connection, &call).await;
        answer
            .map(|answer| self.channel.released(answer))
            .map_err(|failure| explain_key(&failure, "force_release", key))
    }

    async fn close(&self) -> Result<()> {
        // There are no sessions to end: a lock is only its entry, and subscriptions end with their waiters.
        Ok(())
    }
}

fn explain_key(failure: &Failure, operation: &'static str, key: &LockKey) -> Error {
    explain(failure, NAME, operation).with_key(key)
}

/// The names of the additional keys and the channel of a lock.
struct Names {
    fence: String,
    channel: String,
}

impl Names {
    fn new(key: &LockKey, operation: &'static str) -> Result<Self> {
        let channel = keys::redisson(CHANNEL, key.as_str());
        let problem = if let Some(namespace) = keys::reserved(key.as_str()) {
            format!("keys that begin with `{namespace}:` are reserved; use another name")
        } else if keys::slot(&channel) != keys::slot(key.as_str()) {
            let message = "Redisson would put the keys of this lock into different cluster slots";
            format!("{message}; use a name without braces, or `Token`")
        } else {
            return Ok(Self { fence: keys::sibling(keys::FENCE, key.as_str()), channel });
        };
        Err(Error::new(ErrorKind::InvalidInput, Effect::None, NAME, operation, problem).with_key(key))
    }
}

/// The field of the owner, in Redisson's format: the uuid of a client, and the number of a thread.
fn owner(claim: &Claim) -> String {
    let mut hex = String::with_capacity(32);
    keys::push_hex(&mut hex, claim.owner.bits());
    keys::joined(&[&hex[..8], "-", &hex[8..12], "-", &hex[12..16], "-", &hex[16..20], "-", &hex[20..], ":1"])
}

/// The field of the claim.
fn id(claim: &Claim) -> String {
    let mut id = String::with_capacity(CLAIM.len() + 32);
    id.push_str(CLAIM);
    keys::push_hex(&mut id, claim.id.bits());
    id
}

fn label(claim: &Claim) -> &str {
    claim.label.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use lock_core::Owner;

    use super::*;

    #[test]
    fn the_names_agree_with_redisson() {
        for (key, channel) in [
            ("orders/42", "redisson_lock__channel:{orders/42}"),
            ("loc{ks}:e", "redisson_lock__channel:loc{ks}:e"),
            ("{a}}", "redisson_lock__channel:{a}}"),
        ] {
            assert_eq!(Names::new(&LockKey::new(key).unwrap(), "acquire").unwrap().channel, channel);
        }
        let owner_id = Owner::from_bits(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);
        let claim = Claim::new(LockKey::new("a").unwrap(), owner_id, Lease::default());
        assert_eq!(owner(&claim), "01234567-89ab-cdef-0123-456789abcdef:1");
    }

    #[test]
    fn names_whose_keys_would_have_different_slots_are_refused() {
        for key in ["a{", "a}b", "{", "}", "{}a", "a}{b"] {
            let error = Names::new(&LockKey::new(key).unwrap(), "acquire").map(|_| ()).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidInput, "{key}");
            assert!(error.to_string().contains("cluster slots"), "{error}");
        }
    }
}
