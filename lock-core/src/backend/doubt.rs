use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::Notify;

use crate::Moment;

/// Reports that the store may have lost any of its locks, for example because a connection has ended. All grants of a
/// backend [share one signal](super::Grant::with_doubt_signal). Clones are the same signal.
///
/// `Locks` then *confirms* each lock that it holds: it renews the lease at once, and retries after short pauses until
/// the store answers. A fixed lease is renewed only for the time that it has left.
#[derive(Clone, Default)]
pub struct DoubtSignal(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    raised: Notify,
}

#[derive(Default)]
struct State {
    raised_at: Option<Moment>,
    followers: Vec<Weak<Shared>>,
}

impl DoubtSignal {
    /// Creates a signal that has not been raised.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Reports that the locks may be gone, whatever the store has answered until now. It may be raised again.
    pub fn raise(&self) {
        self.0.raise(Moment::now());
    }

    /// Raises this signal whenever `source` is raised. Use it if the locks depend on several connections.
    pub fn follow(&self, source: &Self) {
        let follower = Arc::downgrade(&self.0);
        let mut source = source.0.state();
        source.followers.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&follower));
        source.followers.push(follower);
        let raised_at = source.raised_at;
        drop(source);
        raised_at.into_iter().for_each(|at| self.0.raise(at));
    }

    /// When it was last raised.
    pub(crate) fn raised_at(&self) -> Option<Moment> {
        self.0.state().raised_at
    }

    /// Waits until it is raised, or ends at once if that has happened since the last wait. Only one task is woken.
    pub(crate) async fn raised(&self) {
        self.0.raised.notified().await;
    }

    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for DoubtSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DoubtSignal").field(&self.raised_at()).finish()
    }
}

impl Shared {
    fn raise(&self, at: Moment) {
        let mut state = self.state();
        // This also ends the recursion if two signals follow each other.
        if state.raised_at >= Some(at) {
            return;
        }
        state.raised_at = Some(at);
        let followers: Vec<_> = state.followers.iter().filter_map(Weak::upgrade).collect();
        drop(state);
        self.raised.notify_one();
        followers.iter().for_each(|follower| follower.raise(at));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
