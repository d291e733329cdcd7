//! The entry of a lock that is a string key: `<prefix><name>` with the value `<claim>[:label]`. [`Token`] and [`Fair`]
//! keep their locks in the same entries, so they exclude each other.
//!
//! [`Token`]: crate::Token
//! [`Fair`]: crate::Fair

use std::time::Duration;

use lock_core::backend::Inspection;
use lock_core::{Advice, Effect, Error, ErrorKind, FencingToken, Lease, LockKey, Remedy, Result};
use redis::RedisResult;

use crate::connection::{Channel, Connection, Ttl, listing};
use crate::error::{Failure, explain};
use crate::strategy::{answer, keys};

/// The scripts that renew and release an entry, whichever strategy has made it.
pub(crate) const RENEW: &str =
    concat!(include_str!("fence.lua"), include_str!("replica.lua"), include_str!("token/renew.lua"));
pub(crate) const RELEASE: &str =
    concat!(include_str!("fence.lua"), include_str!("replica.lua"), include_str!("token/release.lua"));

/// The entries of one strategy.
#[derive(Clone, Debug)]
pub(crate) struct Entries {
    /// The name of the strategy in errors.
    pub(crate) strategy: &'static str,
    pub(crate) prefix: String,
    /// How long a lock's last fencing token outlives it; `None` without fencing tokens.
    fence_outlives: Option<Duration>,
}

impl Entries {
    pub(crate) fn new(strategy: &'static str, prefix: &str, fence_outlives: Option<Duration>) -> Result<Self> {
        let message = if prefix.contains(char::is_control) {
            "`prefix` contains a control character; use printable text such as `hasp:`"
        } else if fence_outlives > Some(Lease::MAX_TTL) {
            "`fence_outlives` is above 365 days; use a shorter one"
        } else {
            return Ok(Self { strategy, prefix: prefix.to_owned(), fence_outlives });
        };
        Err(Error::new(ErrorKind::InvalidInput, Effect::None, strategy, "connect", message))
    }

    /// The same entries for a test lock, whose last fencing token expires with it.
    pub(crate) fn of_test_lock(&self) -> Self {
        Self { fence_outlives: self.fence_outlives.map(|_| Duration::ZERO), ..self.clone() }
    }

    pub(crate) fn has_fence(&self) -> bool {
        self.fence_outlives.is_some()
    }

    /// The key of the last fencing token of the lock `key`.
    pub(crate) fn fence(&self, key: &str) -> Option<String> {
        self.fence_outlives.map(|_| keys::sibling(keys::FENCE, key))
    }

    /// The key of a lock, or an error if the key is reserved.
    pub(crate) fn key(&self, name: &LockKey, operation: &'static str) -> Result<String> {
        let key = keys::joined(&[&self.prefix, name.as_str()]);
        if let Some(namespace) = keys::reserved(&key) {
            let message = format!("keys that begin with `{namespace}:` are reserved; use another name or prefix");
            return Err(
                Error::new(ErrorKind::InvalidInput, Effect::None, self.strategy, operation, message).with_key(name)
            );
        }
        Ok(key)
    }

    pub(crate) fn ttl(&self, ttl: Duration, operation: &'static str, key: &LockKey) -> Result<Ttl> {
        let outlives = self.fence_outlives.unwrap_or(Ttl::FENCE_OUTLIVES);
        Ttl::with_fence(ttl, outlives, self.strategy, operation).map_err(|error| error.with_key(key))
    }

    pub(crate) fn explain(&self, failure: &Failure, operation: &'static str, key: &LockKey) -> Error {
        explain(failure, self.strategy, operation).with_key(key)
    }

    /// Reads a lock, and counts the waiters that have subscribed to its releases.
    pub(crate) async fn inspect(
        &self,
        connection: &Connection,
        channel: &Channel,
        key: &LockKey,
    ) -> Result<Inspection> {
        let redis_key = self.key(key, "inspect")?;
        let mut pipeline = redis::pipe();
        pipeline.cmd("GET").arg(&redis_key).cmd("PTTL").arg(&redis_key);
        pipeline.cmd("GET").arg(keys::sibling(keys::FENCE, &redis_key));
        pipeline.cmd("PUBSUB").arg(channel.count()).arg(keys::channel_of(&redis_key));
        type Replies =
            (RedisResult<Option<Vec<u8>>>, RedisResult<i64>, RedisResult<Option<u64>>, RedisResult<(String, u64)>);
        let found: Result<Replies, Failure> = connection.transport().pipeline(pipeline.ignore_errors()).await;
        let (value, pttl, token, waiters) = found.map_err(|failure| self.explain(&failure, "inspect", key))?;
        let value =
            value.map_err(|error| self.explain(&Failure::from(error).at(&connection.server()), "inspect", key))?;
        // If this client uses no fencing tokens, a stored token belongs to another client.
        let token = token.ok().flatten().filter(|_| self.has_fence());
        let entry = Found { value, pttl: pttl.ok(), token };
        // Waiters that poll cannot be counted.
        let waiters = waiters.ok().filter(|_| channel.pushes()).map(|(_, waiters)| waiters);
        Ok(entry.inspection(waiters))
    }

    /// The names of the held locks that begin with `prefix`.
    pub(crate) async fn list(&self, connection: &Connection, prefix: &str) -> Result<Vec<LockKey>> {
        if self.prefix.is_empty() {
            let message = "without a prefix, locks cannot be distinguished from other keys";
            let error = Error::new(ErrorKind::Unsupported, Effect::None, self.strategy, "list", message);
            return Err(error.with_advice(Advice::about(Remedy::Prefix, "set one with {`with_prefix`}")));
        }
        let found = listing::strings(connection.transport(), &format!("{}{prefix}", self.prefix)).await;
        let found = found.map_err(|failure| explain(&failure, self.strategy, "list"))?;
        Ok(found.iter().filter_map(|key| self.name_of(key)).collect())
    }

    /// The name of the lock that has this key. A key without a valid lock name is not one of our locks.
    pub(crate) fn name_of(&self, key: &str) -> Option<LockKey> {
        LockKey::new(key.strip_prefix(&self.prefix).filter(|_| keys::reserved(key).is_none())?).ok()
    }
}

/// What the server has stored for one lock.
pub(crate) struct Found {
    pub(crate) value: Option<Vec<u8>>,
    /// The reply to PTTL, if it was read.
    pub(crate) pttl: Option<i64>,
    /// The last fencing token.
    pub(crate) token: Option<u64>,
}

impl Found {
    pub(crate) fn inspection(self, waiters: Option<u64>) -> Inspection {
        let mut inspection = Inspection::default();
        inspection.waiters = waiters;
        let Some(value) = self.value.map(|value| String::from_utf8_lossy(&value).into_owned()) else {
            return inspection;
        };
        inspection.held = true;
        inspection.remaining = self.pttl.and_then(answer::remaining);
        match parse_value(&value) {
            Some(Holder { claim, is_hold, label }) => {
                inspection.holders = is_hold.then_some(1);
                inspection.label = label.map(ToOwned::to_owned);
                inspection.holder = Some(claim.to_owned());
                inspection.fencing_token = self.token.map(FencingToken::new);
            }
            None => {
                // A holder from another library has no token, so the stored token is shown only for a group.
                inspection.fencing_token = self.token.filter(|_| value == keys::GROUP).map(FencingToken::new);
                inspection.holder = Some(value);
            }
        }
        inspection
    }
}

/// Whether readers or permits hold the lock.
pub(crate) fn is_group(inspection: &Inspection) -> bool {
    inspection.holder.as_deref() == Some(keys::GROUP)
}

/// The parts of a value that this crate has written.
struct Holder<'a> {
    claim: &'a str,
    /// Whether the value has a size, which means that the lock is being handed over to a reader or a permit.
    is_hold: bool,
    label: Option<&'a str>,
}

/// Parses `<claim>[~<size>][:label]`.
fn parse_value(value: &str) -> Option<Holder<'_>> {
    let (id, label) = value.split_once(':').map_or((value, None), |(id, label)| (id, Some(label)));
    let holder = match id.split_once('~') {
        Some((claim, size)) if size.parse::<u16>().is_ok() => Holder { claim, is_hold: true, label },
        _ => Holder { claim: id, is_hold: false, label },
    };
    let is_ours = holder.claim.len() == keys::ID_DIGITS && holder.claim.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_ours.then_some(holder)
}
