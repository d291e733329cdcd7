//! Estimates the memory that fences use. A fence is the key that keeps a lock's last fencing token after its release.

use lock_redis::redis::aio::MultiplexedConnection;
use lock_redis::redis::{RedisResult, cmd, pipe};

use crate::doctor::finding::Finding;

pub(super) const CHECK: &str = "fences";

/// The beginning of each kind of key, and the bytes that Redis 7.0 needs for it in addition to the key. Newer servers
/// need less.
const KINDS: [(&str, u64); 2] = [("hasp-fence:", 145), ("hasp-redlock-fence:", 200)];

/// How many keys are examined. SCAN returns them in the order of their hashes, so they are a random sample.
const SAMPLE: u32 = 1_000;

/// Fewer fences say nothing about their rate.
const ENOUGH_FOR_A_RATE: u64 = 10_000;

/// The rate is averaged over at least this time, so that a short burst does not inflate it.
const SHORTEST_SPAN_MS: u64 = 60_000;

const MEGABYTE: u64 = 1_000_000;

/// More memory is worth a note, even if the server has plenty.
const TOO_MUCH: u64 = 1_000 * MEGABYTE;

/// An estimate for one server.
#[derive(Debug)]
pub(super) struct Fences {
    bytes: u64,
    /// The bytes in the steady state, when fences expire as fast as they are written. It assumes that each name is new.
    steady_bytes: u64,
}

impl Fences {
    /// `keys` is the number of all keys in the database.
    pub(super) async fn estimate(connection: &mut MultiplexedConnection, keys: u64) -> RedisResult<Self> {
        let (_, sample): (u64, Vec<Vec<u8>>) =
            cmd("SCAN").arg(0).arg("COUNT").arg(SAMPLE).query_async(connection).await?;
        let mut count = 0;
        let mut bytes = 0;
        let mut ttls = pipe();
        for key in &sample {
            if let Some((_, overhead)) = KINDS.iter().find(|(kind, _)| key.starts_with(kind.as_bytes())) {
                count += 1;
                bytes += overhead + key.len() as u64;
                ttls.cmd("PTTL").arg(key);
            }
        }
        let of_all = |of_sample: u64| of_sample.saturating_mul(keys) / (sample.len() as u64).max(1);
        let bytes = of_all(bytes);
        if of_all(count) < ENOUGH_FOR_A_RATE {
            return Ok(Self { bytes, steady_bytes: bytes });
        }
        // The spread of the ttls is the period in which these fences were written. The longest is about their lifetime.
        let ttls: Vec<i64> = ttls.query_async(connection).await?;
        let ttls = ttls.into_iter().filter_map(|ttl| u64::try_from(ttl).ok());
        let shortest = ttls.clone().min().unwrap_or(0);
        let longest = ttls.max().unwrap_or(0);
        let span = (longest - shortest).max(SHORTEST_SPAN_MS);
        Ok(Self { bytes, steady_bytes: bytes.max((bytes / 1_000).saturating_mul(longest) / span * 1_000) })
    }

    /// `memory` is how many bytes the server may use, if that is known.
    pub(super) fn finding(&self, memory: Option<u64>) -> Finding {
        let megabytes = |bytes: u64| bytes.div_ceil(MEGABYTE).max(1);
        if self.steady_bytes < memory.map_or(TOO_MUCH, |memory| TOO_MUCH.min(memory / 4)) {
            let found = format!("up to {} MB", megabytes(self.bytes));
            return Finding::ok(CHECK, found, "each name keeps its last fencing token, by default for a day");
        }
        let meaning = format!(
            "each name keeps its last fencing token; new names at this rate take {} MB, and a full server refuses new \
             locks",
            megabytes(self.steady_bytes)
        );
        let finding = Finding::note(CHECK, format!("about {} MB", megabytes(self.bytes)), meaning);
        finding.fix("write ?retention=1h (`with_fence_outlives` in Rust) where many names are used, or add memory")
    }
}
