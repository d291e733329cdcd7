use std::collections::HashSet;
use std::fmt;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::Method;
use lock_core::Moment;
use lock_core::cli::NO_DANGER;

/// Which requests the server has allowed lately. If it refuses one of them, a deploy is probably replacing a Role or a
/// policy. Any other refusal is a mistake in the set-up.
#[derive(Default)]
pub(crate) struct AllowedRequests(Mutex<State>);

#[derive(Default)]
struct State {
    /// Hashes of methods and paths. When this set is full, it replaces `older`.
    recent: HashSet<u64>,
    older: HashSet<u64>,
    last_read: Option<String>,
    next_warning: Option<Moment>,
}

impl AllowedRequests {
    const REMEMBERED: usize = 4_096;

    pub(crate) fn note(&self, method: &Method, path: &str) {
        let mut state = self.state();
        if state.recent.len() >= Self::REMEMBERED {
            state.older = std::mem::take(&mut state.recent);
        }
        state.recent.insert(hash(method, path));
    }

    pub(crate) fn contains(&self, method: &Method, path: &str) -> bool {
        let state = self.state();
        let request = hash(method, path);
        state.recent.contains(&request) || state.older.contains(&request)
    }

    /// Notes that a Lease could be read.
    pub(crate) fn note_read(&self, path: String) {
        self.state().last_read = Some(path);
    }

    /// A request that is harmless to repeat, to see whether the client still has its permissions.
    pub(crate) fn last_read(&self) -> Option<String> {
        self.state().last_read.clone()
    }

    /// Warns of a revoked permission, at most once a minute.
    pub(crate) fn warn(&self) {
        let next = &mut self.state().next_warning;
        if next.is_none_or(|next| next <= Moment::now()) {
            *next = Some(Moment::now().saturating_add(Duration::from_secs(60)));
            tracing::warn!(
                name: NO_DANGER,
                "this client has lost a permission for Leases, which counts as an outage; check its RoleBinding"
            );
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Omits the paths, which may contain a key.
impl fmt::Debug for AllowedRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AllowedRequests").finish_non_exhaustive()
    }
}

fn hash(method: &Method, path: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((method, path))
}
