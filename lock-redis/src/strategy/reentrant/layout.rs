//! The keys, the fields and the channel of a lock in Redisson's format, and how they are read back.

use std::sync::atomic::{AtomicBool, Ordering};

use lock_core::backend::{Claim, Inspection};
use lock_core::{Effect, Error, ErrorKind, FencingToken, LockKey, Result};
use redis::{Pipeline, RedisResult, Value};

use super::clash::{self, CLAIM, Read, has_owner_id};
use super::{NAME, explain_key};
use crate::connection::{Channel, Connection, listing};
use crate::error::{Failure, explain, is_about_key};
use crate::strategy::{answer, keys};

/// The prefix of Redisson's channel for a plain lock.
pub(super) const CHANNEL: &str = "redisson_lock__channel";

/// How many locks one pipeline of a listing reads.
const AT_ONCE: usize = 256;

/// The names of the additional keys and the channel of a lock.
pub(crate) struct Names {
    pub(crate) fence: String,
    pub(crate) channel: String,
}

impl Names {
    pub(crate) fn new(key: &LockKey, operation: &'static str) -> Result<Self> {
        let channel = keys::redisson(CHANNEL, key.as_str());
        let problem = if let Some(namespace) = keys::reserved(key.as_str()) {
            format!("keys that begin with `{namespace}:` are reserved; use another name")
        } else if keys::slot(&channel) != keys::slot(key.as_str()) {
            let message = "Redisson would put the keys of this lock into different cluster slots";
            format!("{message}; use a name without braces, or the strategy `token`")
        } else {
            return Ok(Self { fence: keys::sibling(keys::FENCE, key.as_str()), channel });
        };
        Err(Error::new(ErrorKind::InvalidInput, Effect::None, NAME, operation, problem).with_key(key))
    }
}

/// The field of the owner, in Redisson's format: the uuid of a client, and the number of a thread.
pub(crate) fn owner(claim: &Claim) -> String {
    let mut hex = String::with_capacity(keys::ID_DIGITS);
    keys::push_hex(&mut hex, claim.owner.bits());
    keys::joined(&[&hex[..8], "-", &hex[8..12], "-", &hex[12..16], "-", &hex[16..20], "-", &hex[20..], ":1"])
}

/// The field of the claim.
pub(crate) fn id(claim: &Claim) -> String {
    let mut id = String::with_capacity(CLAIM.len() + keys::ID_DIGITS);
    id.push_str(CLAIM);
    keys::push_hex(&mut id, claim.id.bits());
    id
}

pub(crate) fn label(claim: &Claim) -> &str {
    claim.label.as_deref().unwrap_or_default()
}

/// Inspects and lists locks. A name may belong to a very large hash, so this reads one page first if HSCAN is allowed.
#[derive(Debug, Default)]
pub(super) struct Reader {
    is_scan_refused: AtomicBool,
}

impl Reader {
    pub(super) async fn inspect(
        &self,
        connection: &Connection,
        channel: &Channel,
        key: &LockKey,
    ) -> Result<Inspection> {
        type Found = (RedisResult<Value>, RedisResult<i64>, RedisResult<Option<u64>>, RedisResult<(String, u64)>);

        let explain = |failure: Failure| explain_key(&failure.at(&connection.server()), "inspect", key);
        let names = Names::new(key, "inspect")?;
        let mut read = self.first_read();
        let (page, pttl, token, waiters) = loop {
            let mut pipeline = redis::pipe();
            pipeline.add_command(read.command(key)).cmd("PTTL").arg(key.as_str());
            pipeline.cmd("GET").arg(&names.fence).cmd("PUBSUB").arg(channel.count()).arg(&names.channel);
            let (page, pttl, token, waiters): Found =
                connection.transport().pipeline(pipeline.ignore_errors()).await.map_err(explain)?;
            let pttl = pttl.ok();
            match read.page(page) {
                Ok(page) if page.is_data(pttl) => return Err(clash::error("inspect", key)),
                Ok(page) if page.is_whole || page.is_unknown(pttl) => break (page, pttl, token, waiters),
                Err(failure) if !self.gives_up_scan(read, &failure) => return Err(explain(failure)),
                _ => read = Read::Whole,
            }
        };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let fields = page.fields.iter().map(|(field, value)| (text(field), text(value)));
        let mut inspection = inspection(fields, token.ok().flatten().map(FencingToken::new));
        if page.is_unknown(pttl) {
            (inspection.holder, inspection.fencing_token) = (None, None);
            inspection.label = Some(clash::UNKNOWN.to_owned());
        }
        // Waiters that poll cannot be counted.
        inspection.waiters = waiters.ok().filter(|_| channel.pushes()).map(|(_, waiters)| waiters);
        inspection.remaining = pttl.filter(|_| inspection.held).and_then(answer::remaining);
        Ok(inspection)
    }

    /// The held locks that have a fence.
    pub(super) async fn list(&self, connection: &Connection, prefix: &str) -> Result<Vec<LockKey>> {
        let mut held = Vec::new();
        for names in hashes(connection, prefix).await?.chunks(AT_ONCE) {
            let locks = self.without_data(connection, names).await;
            held.extend(locks.map_err(|failure| explain(&failure, NAME, "list"))?);
        }
        Ok(held)
    }

    /// Leaves out the hashes that are not locks. A hash that cannot be read counts as a lock.
    async fn without_data(&self, connection: &Connection, names: &[LockKey]) -> Result<Vec<LockKey>, Failure> {
        'read: loop {
            let read = self.first_read();
            let mut pipeline = redis::pipe();
            for name in names {
                pipeline.add_command(read.command(name)).cmd("PTTL").arg(name.as_str());
            }
            let replies: Vec<RedisResult<Value>> = connection.transport().pipeline(pipeline.ignore_errors()).await?;
            let mut locks = Vec::new();
            let (pairs, _) = replies.as_chunks();
            for (name, [page, pttl]) in names.iter().zip(pairs) {
                let pttl = if let Ok(Value::Int(pttl)) = *pttl { Some(pttl) } else { None };
                match read.page(page.clone()) {
                    Ok(page) if page.is_data(pttl) => {}
                    Err(failure) if self.gives_up_scan(read, &failure) => continue 'read,
                    _ => locks.push(name.clone()),
                }
            }
            return Ok(locks);
        }
    }

    fn first_read(&self) -> Read {
        if self.is_scan_refused.load(Ordering::Relaxed) { Read::Whole } else { Read::FirstPage }
    }

    /// Whether the server has refused HSCAN. It is then not sent again, so that it does not fill the ACL log.
    fn gives_up_scan(&self, read: Read, failure: &Failure) -> bool {
        let is_refused =
            read == Read::FirstPage && failure.is_command_missing() && !failure.refusal().is_some_and(is_about_key);
        self.is_scan_refused.fetch_or(is_refused, Ordering::Relaxed);
        is_refused
    }
}

/// What the fields of a lock and the last token say about its holder.
pub(super) fn inspection(fields: impl Iterator<Item = (String, String)>, token: Option<FencingToken>) -> Inspection {
    let mut inspection = Inspection::default();
    for (field, value) in fields {
        inspection.held = true;
        if field.starts_with(CLAIM) {
            inspection.label = Some(value).filter(|label| !label.is_empty());
            inspection.fencing_token = token;
        } else if has_owner_id(&field) || !inspection.holder.as_deref().is_some_and(has_owner_id) {
            inspection.holder = Some(field);
        }
    }
    // A hash without a claim belongs to Redisson, so the stored token is not the holder's and is not shown.
    inspection
}

/// The hashes that have a fence.
async fn hashes(connection: &Connection, prefix: &str) -> Result<Vec<LockKey>> {
    let explain = |failure| explain(&failure, NAME, "list");
    let fences = format!("{}:{{", keys::FENCE);
    let found = listing::strings(connection.transport(), &fences).await.map_err(explain)?;
    let names: Vec<_> = found
        .iter()
        .filter_map(|fence| keys::of_sibling(keys::FENCE, fence).filter(|name| name.starts_with(prefix)))
        .filter_map(|name| LockKey::new(name).ok())
        .collect();
    let mut held = Vec::new();
    // The type is checked, because a fence outlives its lock, and the string locks of other strategies have fences too.
    for names in names.chunks(AT_ONCE) {
        let mut pipeline = Pipeline::with_capacity(names.len());
        for name in names {
            pipeline.cmd("TYPE").arg(name.as_str());
        }
        let types: Vec<String> = connection.transport().pipeline(&pipeline).await.map_err(explain)?;
        held.extend(names.iter().zip(types).filter(|(_, kind)| kind == "hash").map(|(name, _)| name.clone()));
    }
    Ok(held)
}

#[cfg(test)]
mod tests {
    use lock_core::{Lease, Owner};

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
