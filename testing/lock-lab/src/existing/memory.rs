//! Keeps a run from filling an existing Redis. A full one evicts the keys of other programs, or refuses their writes.

use lock_redis::Connection;
use lock_stores::redis::info::Info;

use super::ExistingServers;
use crate::failure::Failure;
use crate::strategy::kind::Store;

const MIB: u64 = 1 << 20;

/// What any run may need, mostly for the buffers of its connections.
const BYTES_OF_A_RUN: u64 = 16 * MIB;

/// What a lock may need: its entry, its fencing token, and its requests.
const BYTES_OF_A_LOCK: u64 = 1_024;

/// How many keys each Redis had evicted before a run.
#[derive(Default)]
#[allow(missing_debug_implementations, reason = "its URLs may contain passwords")]
pub struct Evictions(Vec<(String, u64)>);

impl Evictions {
    /// Checks that each Redis has room for a run that uses `locks` locks on its store. This writes nothing, and must
    /// come first, because a full server evicts keys even for a test lock.
    ///
    /// # Errors
    ///
    /// If the run may not fit. A server that does not answer INFO passes.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn check_room(servers: &ExistingServers, locks: impl Fn(Store) -> u64 + Send) -> Result<Self, Failure> {
        let mut evictions = Self::default();
        for (store, url) in servers.redis_urls() {
            let Some(info) = Info::read(url).await else { continue };
            let Some((limit, free)) = free_memory(&info) else { continue };
            let needed = BYTES_OF_A_RUN + BYTES_OF_A_LOCK * locks(store);
            if free < needed {
                let (server, free, needed) = (Connection::server_at(url)?, free / MIB, needed.div_ceil(MIB));
                return Err(format!(
                    "redis: {server} has {free} MiB left below its {limit}, and this run may need {needed} MiB, so \
                     it could evict or refuse the keys of other programs; use another server, or fewer workloads"
                )
                .into());
            }
            evictions.0.push((url.clone(), info.number("evicted_keys").unwrap_or(0)));
        }
        Ok(evictions)
    }

    /// Whether one of the `servers` did not tell how much memory it has.
    #[must_use]
    pub fn has_unknown_memory(&self, servers: &ExistingServers) -> bool {
        servers.redis_urls().len() > self.0.len()
    }

    /// Checks that no server has evicted a key since. Other programs may have filled it during the run.
    ///
    /// # Errors
    ///
    /// If one has.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn check_unchanged(&self) -> Result<(), Failure> {
        for (url, before) in &self.0 {
            let now = Info::read(url).await.and_then(|info| info.number("evicted_keys")).unwrap_or(0);
            if now > *before {
                let (server, count) = (Connection::server_at(url)?, now - before);
                return Err(format!(
                    "redis: {server} evicted {count} keys during the run, which may be locks or the keys of other \
                     programs; do not trust the results, and use a server with more free memory"
                )
                .into());
            }
        }
        Ok(())
    }
}

/// The name of the server's limit, and the bytes that are left below it.
fn free_memory(info: &Info) -> Option<(&'static str, u64)> {
    let used = info.number("used_memory")?;
    let free = |limit| Some((limit, info.number(limit).filter(|bytes| *bytes > 0)?.saturating_sub(used)));
    free("maxmemory").or_else(|| free("total_system_memory"))
}
