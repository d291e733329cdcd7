//! The reply to INFO.

use lock_core::{Effect, Error, ErrorKind, Result};

use crate::error::CONNECT;

/// The oldest Redis version that this crate supports.
const MIN_VERSION: (u32, u32) = (6, 0);

/// The first Redis version with `SET PXAT` and `ZADD GT`, which the scripts for readers and permits use.
pub(crate) const GROUPS: (u32, u32) = (6, 2);

/// The first Redis version with sharded channels, which belong to cluster slots.
pub(crate) const SHARDED: (u32, u32) = (7, 0);

/// Servers that report a `redis_version`, but are not supported: the field with their own version, and their name.
/// Garnet runs a script atomically only with `--lua-transaction-mode`, so by default a lock can have two holders.
const UNSUPPORTED: [(&str, &str); 2] = [("garnet_version", "Garnet"), ("kvrocks_version", "Kvrocks")];

pub(crate) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// Returns the version as major and minor number, or an error if the server is too old or not supported.
pub(crate) fn check_version(info: &str, server: &str) -> Result<(u32, u32)> {
    for (own_field, name) in UNSUPPORTED {
        if let Some(version) = field(info, own_field) {
            return Err(unsupported(
                format!("{server} is {name} {version}, which is not supported"),
                "use Redis or Valkey",
            ));
        }
    }
    let Some(version) = field(info, "redis_version") else { return Ok(GROUPS) };
    let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    let version_pair = (parts.next().unwrap_or(0), parts.next().unwrap_or(0));
    if version_pair >= MIN_VERSION {
        return Ok(version_pair);
    }
    Err(unsupported(format!("{server} is Redis {version}, and 6.0 or newer is needed"), "upgrade it"))
}

fn unsupported(problem: String, advice: &'static str) -> Error {
    Error::new(ErrorKind::Unsupported, Effect::None, "redis", CONNECT, problem).with_advice(advice)
}
