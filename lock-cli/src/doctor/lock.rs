//! What a test lock shows: missing permissions, and how long a request takes.

use std::process;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lock_core::backend::Backend;
use lock_core::{Error, ErrorKind, Lease, LockKey, Locks, Options};

use super::finding::Finding;
use crate::failure::for_users;
use crate::holder;

/// How long to wait for the test lock. Nobody else wants it.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest ttl of the test lock. It is short, so that the lock soon expires if this process is killed.
const TTL: Duration = Duration::from_secs(5);
/// How many requests are measured. Their median does not depend on the first one, which may open a connection.
const SAMPLES: usize = 15;
/// A round trip of this length or more gets a note, because a slow store needs a longer lease.
const SLOW: Duration = Duration::from_millis(100);
/// How long a listing may take. A missing permission is reported sooner.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// Acquires, renews and releases a lock, and does what `hasp status` and `hasp unlock` do.
pub(super) async fn check(backend: &Arc<dyn Backend>) -> Vec<Finding> {
    let key = LockKey::new(format!("hasp-doctor/{}", process::id())).expect("the name is short");
    let began = Instant::now();
    if let Err(error) = try_lock(backend, &key).await {
        return vec![Finding::danger("test lock", "failed", for_users(&error))];
    }
    let took = began.elapsed();
    let done = format!("done in {}", rounded(took));
    let mut findings = vec![Finding::ok("test lock", done, "this user may acquire, renew and release locks")];
    findings.extend(check_operator_permissions(backend, &key).await);
    findings.push(measure(backend, &key).await.unwrap_or_else(|error| Finding::unchecked("round trip", error)));
    findings
}

async fn try_lock(backend: &Arc<dyn Backend>, key: &LockKey) -> Result<(), Error> {
    let options = Options::new().with_label(holder::label("hasp doctor", process::id()));
    let request_limit = backend.guarantees().request_limit;
    // Renewed, because ZooKeeper refuses a fixed lease that is longer than half of its session.
    let lease = Lease::renewed(TTL.max(request_limit.saturating_mul(2)).max(backend.guarantees().min_ttl));
    let locks = Locks::with_options(Arc::clone(backend), options);
    let guard = locks.lock(key)?.with_lease(lease).acquire_within(ACQUIRE_TIMEOUT.max(request_limit)).await?;
    // A longer lease than before needs a request, as a renewal does.
    guard.extend(lease.ttl() * 2).await?;
    guard.release().await?;
    Ok(())
}

/// The permissions that only `hasp status` and `hasp unlock` need.
async fn check_operator_permissions(backend: &Arc<dyn Backend>, key: &LockKey) -> Vec<Finding> {
    let listed = tokio::time::timeout(LIST_TIMEOUT, backend.list(key.as_str())).await;
    let tried = [
        ("status", backend.inspect(key).await.err()),
        // A listing that times out was not refused, so the user has the permission.
        ("status --all", listed.ok().and_then(Result::err)),
        ("unlock", backend.force_release(key).await.err()),
    ];
    let failed = tried.into_iter().filter_map(|(command, error)| Some((command, error?)));
    // Some strategies cannot list their locks, whatever the permissions.
    let failed = failed.filter(|(_, error)| error.kind() != ErrorKind::Unsupported);
    let findings = failed.map(|(command, error)| {
        let meaning = format!("locks work, but `hasp {command}` does not: {}", for_users(&error));
        Finding::note("rights", format!("not for `{command}`"), meaning)
    });
    findings.collect()
}

async fn measure(backend: &Arc<dyn Backend>, key: &LockKey) -> Result<Finding, Error> {
    let mut times = Vec::with_capacity(SAMPLES);
    for _ in 0..SAMPLES {
        let began = Instant::now();
        backend.inspect(key).await?;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    let median = times[SAMPLES / 2];
    let found = rounded(median);
    Ok(if median < SLOW {
        Finding::ok("round trip", found, "short compared with a lease of 30s")
    } else {
        Finding::note("round trip", found, "a renewal that is lost and repeated may take a large part of the lease")
            .fix("use a --ttl of 30s or more")
    })
}

/// Formats a time with few digits, because further ones are noise.
fn rounded(time: Duration) -> String {
    match time.as_micros() {
        micros @ 0..1_000 => format!("{micros}us"),
        micros @ 1_000..10_000 => format!("{:.1}ms", micros as f64 / 1_000.0),
        micros => format!("{}ms", micros / 1_000),
    }
}
