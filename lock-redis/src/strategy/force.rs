//! The first step of a forced release reads the current grants. The script then ends only those, so a request that
//! arrives late cannot end a newer grant.
//!
//! The script runs even if there is nothing to end. The read may come from a lagging replica, and only a write detects
//! a replica.

use lock_core::backend::Inspection;
use lock_core::{Effect, FencingToken, LockKey, Owner, Result};
use redis::{FromRedisValue, RedisResult};

use crate::connection::{Connection, Digits};
use crate::error::Failure;
use crate::strategy::entry::{Entries, Found, is_group};
use crate::strategy::{fence, keys};

/// What a forced release ends on a lock that is a string key.
pub(crate) struct Target {
    /// The keys of the fence and of the holds, if they were read.
    pub(crate) fence: Option<String>,
    pub(crate) holds: Option<String>,
    /// The arguments of `end_seen` in `force.lua`.
    pub(crate) args: Vec<String>,
}

impl Target {
    /// Reads the lock. The target matches no grant if the lock is free, or lacks the grant of `seen`.
    pub(crate) async fn read(
        connection: &Connection,
        entries: &Entries,
        key: &LockKey,
        seen: Option<&Inspection>,
    ) -> Result<Self> {
        let explain = |failure| entries.explain(&failure, "force_release", key).with_effect(Effect::None);
        let lock = entries.key(key, "force_release")?;
        let (last, value): (LastToken, Option<Vec<u8>>) = read(connection, "GET", &lock).await.map_err(explain)?;
        let token = last.token().map(FencingToken::value).filter(|_| entries.has_fence());
        let found = Found { value: value.clone(), pttl: None, token }.inspection(None);
        let is_meant = seen.is_none_or(|seen| found.has_grant_of(seen));
        let Some(value) = value.filter(|_| is_meant) else {
            // A random value, so that the script ends nothing.
            return Ok(Self { fence: None, holds: None, args: vec![format!("{:032x}", Owner::random().bits())] });
        };
        let args = vec![escaped(&value), last.argument().to_string()];
        let fence = last.is_readable().then(|| keys::sibling(keys::FENCE, &lock));
        let mut target = Self { fence, holds: None, args };
        let is_handed_over = found.holders.is_some();
        if is_handed_over || is_group(&found) {
            let set = keys::sibling(keys::HOLDS, &lock);
            let members = connection.transport().command(redis::cmd("ZRANGE").arg(&set).arg(0).arg(-1)).await;
            if let Some(mut members) = if_readable::<Vec<String>>(members).map_err(explain)? {
                members.retain(|member| !member.starts_with("~forced:"));
                // During a hand-over the new group has not started, so the set may still list the holds of an old one.
                target.args.extend(if is_handed_over { vec![String::from_utf8_lossy(&value).into()] } else { members });
                target.holds = Some(set);
            }
        }
        Ok(target)
    }
}

/// What the fence of a lock has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastToken {
    Stored(FencingToken),
    /// The lock has had no token, or its fence has expired.
    Missing,
    /// The fence is forbidden, or has something other than a token.
    Unreadable,
}

impl LastToken {
    fn parse(text: &[u8]) -> Self {
        match String::from_utf8_lossy(text).parse() {
            Ok(0) => Self::Missing,
            Ok(token) => Self::Stored(FencingToken::new(token)),
            Err(_) => Self::Unreadable,
        }
    }

    pub(crate) fn token(self) -> Option<FencingToken> {
        if let Self::Stored(token) = self { Some(token) } else { None }
    }

    pub(crate) fn is_readable(self) -> bool {
        self != Self::Unreadable
    }

    /// The argument for a script. A missing token is zero, so that the script spares a grant that has got one since.
    pub(crate) fn argument(self) -> Digits {
        match self {
            Self::Stored(token) => fence::argument(Some(token)),
            Self::Missing => Digits::of_number(0),
            Self::Unreadable => fence::argument(fence::ANY_GRANT),
        }
    }
}

/// Reads the last token, and then `lock` with `command`. In this order, the token cannot belong to a newer grant than
/// the value does.
pub(crate) async fn read<T: FromRedisValue + Send>(
    connection: &Connection,
    command: &str,
    lock: &str,
) -> Result<(LastToken, T), Failure> {
    let mut pipeline = redis::pipe();
    pipeline.cmd("GET").arg(keys::sibling(keys::FENCE, lock)).cmd(command).arg(lock);
    let (last, found): (RedisResult<Option<Vec<u8>>>, RedisResult<T>) =
        connection.transport().pipeline(pipeline.ignore_errors()).await?;
    let failure = |error| Failure::from(error).at(&connection.server());
    let found = found.map_err(failure)?;
    let last = match if_readable(last.map_err(failure))? {
        Some(stored) => stored.as_deref().map_or(LastToken::Missing, LastToken::parse),
        None => LastToken::Unreadable,
    };
    Ok((last, found))
}

/// Returns `None` for a key that is forbidden or has another type. So a forced release works whatever the other keys
/// of the lock contain. Except with `Fair`, it also needs no permission for them.
fn if_readable<T>(reply: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match reply {
        Err(failure) if failure.is_command_missing() || failure.is_server_code("WRONGTYPE") => Ok(None),
        reply => reply.map(Some),
    }
}

/// Arguments are text, but the value of another library may have any bytes.
fn escaped(value: &[u8]) -> String {
    value.iter().map(|byte| format!("%{byte:02x}")).collect::<Vec<_>>().concat()
}
