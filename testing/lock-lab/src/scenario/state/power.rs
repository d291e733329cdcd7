use std::fs;
use std::path::{Path, PathBuf};

use futures_util::FutureExt;
use lock_testkit::history::Anomaly;

use super::servers::Servers;
use crate::failure::Failure;
use crate::scenario::Expected::{Breaks, Holds};
use crate::scenario::case::Case;
use crate::scenario::steps::new_client_tries;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;
use crate::transcript::log_action_on_store;

pub(super) const KILL: Scenario = Scenario {
    id: "S37kill",
    name: "killed server, synced every second",
    title: "Redis is killed after it has written the lock, with appendfsync everysec",
    steps: &[
        "A acquires the lock with a long lease on a Redis with an append-only file. (Redlock: on two of three.)",
        "The server is killed when it has written the lock, and restarts. (Redlock: one of A's two servers.)",
        "B can reach every server, and tries to acquire the lock, which A still holds.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER, need::LATE_SYNC],
    expected: &[
        (
            Kind::ONE_REDIS,
            Holds(
                "the kernel had the write, so it survives the process; but during a sync, Redis answers up to two \
                 seconds before it writes",
            ),
        ),
        (Kind::REDLOCKS, Holds("the server still has A's lock after the restart")),
    ],
    play: |case| play(case, "everysec", Crash::Process).boxed(),
};

/// redis.io, "Redis persistence": with `everysec` "you may lose 1 second of data if there is a disaster".
pub(super) const CUT_EVERYSEC: Scenario = Scenario {
    id: "S37",
    name: "power failure, synced every second",
    title: "the power fails, with appendfsync everysec",
    steps: &[
        "A acquires the lock with a long lease on a Redis with an append-only file. (Redlock: on two of three.)",
        "The server's power fails before A's lock is synced to the disk. (Redlock: one of A's two servers.)",
        "The server restarts, and A cannot reach it. B tries to acquire the lock, which A still holds.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER, need::LATE_SYNC],
    expected: &[
        (Kind::ONE_REDIS, Breaks("A got its answer up to a second before its lock was on the disk")),
        (Kind::REDLOCKS, Breaks("the server that both majorities share has lost A's lock, as in S36")),
    ],
    play: |case| play(case, "everysec", Crash::Power).boxed(),
};

pub(super) const CUT_ALWAYS: Scenario = Scenario {
    id: "S37always",
    name: "power failure, always synced",
    title: "the power fails, with appendfsync always",
    steps: &[
        "A acquires the lock with a long lease on a Redis that syncs before it answers. (Redlock: on two of three.)",
        "The server's power fails, when everything is already synced. (Redlock: one of A's two servers.)",
        "The server restarts. B can reach every server, and tries to acquire the lock, which A still holds.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER, need::LATE_SYNC],
    expected: &[
        (Kind::ONE_REDIS, Holds("the lock was on the disk before A got its answer, which makes every grant slower")),
        (Kind::REDLOCKS, Holds("the lock was on the disk before A got its answer")),
    ],
    play: |case| play(case, "always", Crash::Power).boxed(),
};

/// How the server fails.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Crash {
    Process,
    /// This also loses the data that the kernel had not yet written to the disk. The lab simulates it: it kills the
    /// server, and truncates its append-only file.
    Power,
}

async fn play(case: &Case<'_>, fsync: &str, crash: Crash) -> Result<(), Failure> {
    let servers = Servers::start(case, &[("appendonly", "yes"), ("appendfsync", fsync)])?;
    let server = &servers.faulty.server;
    let _a = servers.holder_that_is_cut_off(case).await?;
    let folder: (String, String) = server.command(&["CONFIG", "GET", "dir"])?;
    // With `everysec`, Redis postpones the write while a sync runs, and answers nevertheless.
    let has_written = || Ok(server.command::<String>(&["INFO", "persistence"])?.contains("aof_buffer_length:0\r"));
    case.until("the server had written the lock", has_written).await?;
    server.kill()?;
    if crash == Crash::Power && fsync != "always" {
        log_action_on_store("the power failure loses what was not on the disk");
        truncate_at(&append_only_file(Path::new(&folder.1))?, &case.key)?;
    }
    server.restart()?;
    new_client_tries(case, &servers.deployment()).await
}

/// The append-only file that grows. Since Redis 7, there are several files in their own directory.
fn append_only_file(folder: &Path) -> Result<PathBuf, Failure> {
    let files = fs::read_dir(folder.join("appendonlydir"))?;
    let mut paths = files.map(|file| file.map(|file| file.path())).collect::<Result<Vec<_>, _>>()?.into_iter();
    let is_growing = |path: &PathBuf| path.to_string_lossy().ends_with(".incr.aof");
    paths.find(is_growing).ok_or_else(|| "this Redis has no append-only file; the lab needs Redis 7".into())
}

/// Truncates the file where this text first appears. When Redis loads the file, it drops the incomplete command and the
/// transaction around it.
fn truncate_at(file: &Path, text: &str) -> Result<(), Failure> {
    let content = fs::read(file)?;
    let at = content.windows(text.len()).position(|window| window == text.as_bytes());
    let at = at.ok_or("the append-only file does not name the lock")?;
    Ok(fs::write(file, &content[..at])?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_truncated_where_the_text_first_appears() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.aof");
        fs::write(&file, "SET a 1 SET lock 2 DEL lock").unwrap();
        truncate_at(&file, "lock").unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "SET a 1 SET ");
        assert!(truncate_at(&file, "lock").is_err(), "the text is no longer in the file");
    }
}
