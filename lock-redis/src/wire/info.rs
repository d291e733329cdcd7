//! What a server says about itself, in its replies to INFO and HELLO.

use std::time::Duration;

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

fn number(info: &str, name: &str) -> Option<u64> {
    field(info, name)?.parse().ok()
}

/// For how long the server has run at least. It counts whole seconds of its clock, and the first may be almost over.
pub(crate) fn least_uptime(info: &str) -> Option<Duration> {
    let of_this_second = Duration::from_micros(number(info, "server_time_usec").unwrap_or(0) % 1_000_000);
    let counted = Duration::from_secs(number(info, "uptime_in_seconds")?).saturating_add(of_this_second);
    Some(counted.saturating_sub(Duration::from_secs(1)))
}

/// For how long the server refuses requests after its start. A master of a cluster does (`CLUSTER_WRITABLE_DELAY`).
pub(crate) fn refuses_after_start(info: &str) -> Duration {
    if field(info, "cluster_enabled") == Some("1") { Duration::from_secs(2) } else { Duration::ZERO }
}

/// Whether the server may have lost locks whose holders do not know yet, although it has run for long. It does not say
/// when it was a replica, refused clients, or was flushed.
///
/// A holder learns of a flush by tracking, so a flush counts only if another client than this one has that.
pub(crate) fn may_have_lost_locks(info: &str) -> bool {
    let shows = |names: &[&str]| names.iter().any(|name| field(info, name).is_some_and(|value| value != "-1"));
    shows(&["second_repl_offset", "errorstat_LOADING", "errorstat_CLUSTERDOWN"])
        || (shows(&["cmdstat_flushall", "cmdstat_flushdb"]) && number(info, "tracking_clients") > Some(1))
}

/// Whether a server deletes keys to free memory. Every policy but `noeviction` may choose a lock, which has a ttl.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Eviction {
    Never,
    /// Its policy would evict, but it has no memory limit.
    WithoutLimit,
    WhenFull,
    /// It is evicting or nearly full; the text has its policy, and how full it is.
    Soon(String),
}

impl Eviction {
    pub(crate) fn of(info: &str) -> Self {
        /// The share of its memory in percent from which a server is nearly full, and the share for a server that has
        /// evicted keys before. The count of these keys stays when a server gets more memory.
        const NEARLY_FULL: u64 = 90;
        const NEARLY_FULL_AGAIN: u64 = 75;

        let Some(policy) = field(info, "maxmemory_policy").filter(|policy| *policy != "noeviction") else {
            return Self::Never;
        };
        let limit = match number(info, "maxmemory") {
            Some(0) => return Self::WithoutLimit,
            Some(limit) => limit,
            None => return Self::WhenFull,
        };
        let [used, not_counted, evicted] =
            ["used_memory", "mem_not_counted_for_evict", "evicted_keys"].map(|name| number(info, name).unwrap_or(0));
        let share = used.saturating_sub(not_counted).saturating_mul(100) / limit;
        if share < if evicted == 0 { NEARLY_FULL } else { NEARLY_FULL_AGAIN } {
            return Self::WhenFull;
        }
        Self::Soon(format!("its maxmemory-policy is {policy}, it is {share} % full, and it has evicted {evicted} keys"))
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_uptime_is_never_overestimated() {
        let least = |info| least_uptime(info).map(|uptime| uptime.as_millis());
        assert_eq!(least("uptime_in_seconds:0\r\nserver_time_usec:7900000"), Some(0));
        assert_eq!(least("uptime_in_seconds:1\r\nserver_time_usec:7001000"), Some(1));
        assert_eq!(least("uptime_in_seconds:3"), Some(2_000));
        assert_eq!(least("role:master"), None);
    }

    #[test]
    fn a_server_shows_the_losses_that_its_uptime_does_not() {
        for (info, expected) in [
            ("errorstat_LOADING:count=1", true),
            ("errorstat_CLUSTERDOWN:count=1", true),
            ("second_repl_offset:1", true),
            ("second_repl_offset:-1\ntracking_clients:2", false),
            ("cmdstat_flushdb:calls=1\ntracking_clients:2", true),
            ("cmdstat_flushdb:calls=1\ntracking_clients:1", false),
        ] {
            assert_eq!(may_have_lost_locks(info), expected, "{info}");
        }
        assert_eq!(["cluster_enabled:0", "cluster_enabled:1"].map(|info| refuses_after_start(info).as_secs()), [0, 2]);
    }

    #[test]
    fn a_server_is_refused_only_if_it_may_evict_and_is_nearly_full() {
        let is_refused = |policy, limit, used, not_counted, evicted| {
            let info = format!(
                "maxmemory_policy:{policy}\nmaxmemory:{limit}\nused_memory:{used}\n\
                 mem_not_counted_for_evict:{not_counted}\nevicted_keys:{evicted}"
            );
            matches!(Eviction::of(&info), Eviction::Soon(_))
        };
        assert!(is_refused("volatile-lru", 100, 90, 0, 0) && is_refused("allkeys-lfu", 100, 75, 0, 1));
        assert!(!is_refused("volatile-lru", 100, 89, 0, 0) && !is_refused("volatile-lru", 100, 74, 0, 1));
        assert!(!is_refused("volatile-lru", 100, 120, 40, 0), "the buffers of replicas do not count");
        assert!(!is_refused("noeviction", 100, 100, 0, 1) && !is_refused("allkeys-lru", 0, 100, 0, 1));
    }
}
