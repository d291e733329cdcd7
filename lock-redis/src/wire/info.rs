//! The reply to INFO.

use lock_core::{Effect, Error, ErrorKind, Result};

use crate::error::CONNECT;

/// The oldest Redis version that this crate supports.
const MIN_VERSION: (u32, u32) = (6, 0);

/// The first Redis version with `SET PXAT` and `ZADD GT`, which the scripts for readers and permits use.
pub(crate) const GROUPS: (u32, u32) = (6, 2);

/// The first Redis version with sharded channels, which belong to cluster slots.
pub(crate) const SHARDED: (u32, u32) = (7, 0);

pub(crate) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// Returns the version as major and minor number, or an error if the server is too old.
pub(crate) fn check_version(info: &str, server: &str) -> Result<(u32, u32)> {
    let Some(version) = field(info, "redis_version") else { return Ok(GROUPS) };
    let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    let version_pair = (parts.next().unwrap_or(0), parts.next().unwrap_or(0));
    if version_pair >= MIN_VERSION {
        return Ok(version_pair);
    }
    let (message, advice) = match field(info, "kvrocks_version") {
        Some(version) => (format!("{server} is Kvrocks {version}, which is not supported"), "use Redis or Valkey"),
        None => (format!("{server} is Redis {version}, and 6.0 or newer is needed"), "upgrade it"),
    };
    Err(Error::new(ErrorKind::Unsupported, Effect::None, "redis", CONNECT, message).with_advice(advice))
}
