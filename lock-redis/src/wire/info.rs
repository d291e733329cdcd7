//! What a server says about itself, in its replies to INFO and HELLO.

use lock_core::{Effect, Error, ErrorKind, Result};
use redis::{FromRedisValue, Value};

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

/// A field that only an Active-Active database of Redis Software or Redis Cloud has.
const ACTIVE_ACTIVE: &str = "crdt_config_version";

pub(crate) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// Returns the version as major and minor number, or an error if the server is too old or not supported.
pub(crate) fn check_version(info: &str, server: &str) -> Result<(u32, u32)> {
    for (name, value) in info.lines().filter_map(|line| line.split_once(':')) {
        check_field(name, value.trim(), server)?;
    }
    let Some(version) = field(info, "redis_version") else { return Ok(GROUPS) };
    let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    let version_pair = (parts.next().unwrap_or(0), parts.next().unwrap_or(0));
    if version_pair >= MIN_VERSION {
        return Ok(version_pair);
    }
    Err(unsupported(format!("{server} is Redis {version}, and 6.0 or newer is needed"), "upgrade it"))
}

/// Fails if the reply to HELLO names a server that is not supported.
pub(crate) fn check_hello(hello: &Value, server: &str) -> Result<()> {
    let text = |value| String::from_redis_value_ref(value).unwrap_or_default();
    for (name, value) in hello.as_map_iter().into_iter().flatten() {
        check_field(&text(name), &text(value), server)?;
    }
    Ok(())
}

/// Fails if the field shows a server that is not supported.
fn check_field(name: &str, value: &str, server: &str) -> Result<()> {
    if name == ACTIVE_ACTIVE {
        let problem = format!("{server} is an Active-Active database, whose regions would each grant the same lock");
        return Err(unsupported(problem, "keep the locks in a database with one master"));
    }
    let Some((_, product)) = UNSUPPORTED.iter().find(|(own_field, _)| *own_field == name) else { return Ok(()) };
    Err(unsupported(format!("{server} is {product} {value}, which is not supported"), "use Redis or Valkey"))
}

fn unsupported(problem: String, advice: &'static str) -> Error {
    Error::new(ErrorKind::Unsupported, Effect::None, "redis", CONNECT, problem).with_advice(advice)
}
