use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;

use crate::backend::{Backend, Inspection};
use crate::clock::sleep_until;
use crate::{LockKey, Moment, Result};

/// How many locks are read at once.
const READ_AT_ONCE: usize = 64;

/// With many locks, a pause is at least this many times as long as a reading, so that the store is not kept busy.
const PAUSE_FACTOR: u32 = 10;

/// The quickest of this many readings estimates their cost. Slower readings may have waited for a stalled store.
const DURATION_SAMPLES: usize = 16;

/// Reports who holds locks, without acquiring them. [`Lock::follow`](crate::Lock::follow) creates one for a single
/// lock.
///
/// **Its result is only a hint.** The holder may have changed before you act, and a holder that comes and goes between
/// two readings is missed. Use a follower to show the leader or to send it requests; the leader must still check its
/// own guard.
///
/// It works on every store, because it only [inspects](crate::Locks::inspect) the locks, once a second by default. It
/// has no background task.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> lock_core::Result<()> {
/// # use lock_core::{Locks, Options};
/// # let store = lock_memory::Memory::new();
/// # let locks = Locks::new(store.clone());
/// # let candidate = Locks::with_options(store, Options::new().with_label("web-1"));
/// let mut follower = locks.lock("billing-leader")?.follow();
/// assert!(!follower.changed().await?.state.held);
///
/// let guard = candidate.lock("billing-leader")?.acquire().await?;
/// let leader = follower.changed().await?.state;
/// assert_eq!(leader.label.as_deref(), Some("web-1"));
/// assert_eq!(leader.fencing_token, guard.fencing_token());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "this reads nothing; call `changed` or `read`"]
pub struct Follower {
    backend: Arc<dyn Backend>,
    selection: Selection,
    interval: Duration,
    next_reading: Option<Moment>,
    /// The last successful reading.
    known: BTreeMap<LockKey, Inspection>,
    has_failed: bool,
    /// How long the last successful readings took.
    durations: VecDeque<Duration>,
    /// What [`changed`](Self::changed) has still to return.
    changes: VecDeque<Sighting>,
}

#[derive(Debug)]
enum Selection {
    Keys(Vec<LockKey>),
    Prefix(String),
}

/// One lock, as a [`Follower`] has seen it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sighting {
    /// The lock's key.
    pub key: LockKey,
    /// Its state, with the holder's label and fencing token as far as the store knows them.
    pub state: Inspection,
    /// Its state at the previous reading, if that reading included this lock.
    pub before: Option<Inspection>,
}

impl Follower {
    /// Follows these locks. No I/O.
    pub fn new(backend: Arc<dyn Backend>, keys: impl IntoIterator<Item = LockKey>) -> Self {
        Self::of(backend, Selection::Keys(keys.into_iter().collect()))
    }

    /// Follows the held locks whose keys begin with `prefix`. A lock that becomes free is reported once more. No I/O.
    pub fn of_prefix(backend: Arc<dyn Backend>, prefix: impl Into<String>) -> Self {
        Self::of(backend, Selection::Prefix(prefix.into()))
    }

    fn of(backend: Arc<dyn Backend>, selection: Selection) -> Self {
        let interval = Duration::from_secs(1);
        let known = BTreeMap::new();
        let changes = VecDeque::new();
        Self {
            backend,
            selection,
            interval,
            next_reading: None,
            known,
            has_failed: false,
            durations: VecDeque::new(),
            changes,
        }
    }

    /// Sets the pause between two readings. For a prefix or more than 64 locks, it is at least ten times as long as the
    /// quickest of the last readings took.
    pub const fn with_interval(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// Waits until a lock is acquired, is freed, or has another holder or number of holders. A renewal is not a change.
    /// The first calls return the present state of each lock, and so do the first calls after an error.
    ///
    /// # Errors
    ///
    /// As for [`read`](Self::read). The holders are unknown then. To go on, call it again.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no change is lost.
    pub async fn changed(&mut self) -> Result<Sighting> {
        loop {
            if let Some(change) = self.changes.pop_front() {
                return Ok(change);
            }
            let has_failed = self.has_failed;
            let reading = self.read().await?;
            self.changes.extend(reading.into_iter().filter(|seen| has_failed || seen.has_other_holder()));
        }
    }

    /// Waits until the next reading is due, and returns every lock, whether it has changed or not. The first reading is
    /// due at once. Do not mix it with [`changed`](Self::changed), which skips the changes that `read` has seen.
    ///
    /// # Errors
    ///
    /// As for [`Backend::inspect`], and for [`Backend::list`] if it follows a prefix.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the next call reads again.
    pub async fn read(&mut self) -> Result<Vec<Sighting>> {
        if let Some(due) = self.next_reading {
            sleep_until(due).await;
        }
        let began = Moment::now();
        let states = self.states().await;
        self.has_failed = states.is_err();
        let cost = if self.has_failed { Duration::ZERO } else { self.cost(began) };
        let pause = self.interval.max(cost.saturating_mul(PAUSE_FACTOR)).max(Duration::from_millis(1));
        self.next_reading = Some(Moment::now().saturating_add(pause));

        let states = states?;
        let known = std::mem::replace(&mut self.known, states.iter().cloned().collect());
        let gone = known.keys().filter(|key| !self.known.contains_key(*key));
        let states = states.into_iter().chain(gone.map(|key| (key.clone(), Inspection::default())));
        Ok(states.map(|(key, state)| Sighting { before: known.get(&key).cloned(), key, state }).collect())
    }

    /// Records the duration of a successful reading, and estimates how long a reading keeps the store busy.
    fn cost(&mut self, began: Moment) -> Duration {
        self.durations.truncate(DURATION_SAMPLES - 1);
        self.durations.push_front(Moment::now().saturating_duration_since(began));
        let is_cheap = matches!(&self.selection, Selection::Keys(keys) if keys.len() <= READ_AT_ONCE);
        let quickest = self.durations.iter().copied().min();
        quickest.filter(|_| !is_cheap && self.durations.len() > 1).unwrap_or_default()
    }

    async fn states(&self) -> Result<Vec<(LockKey, Inspection)>> {
        let keys = match &self.selection {
            Selection::Keys(keys) => keys.clone(),
            Selection::Prefix(prefix) => {
                let mut keys = self.backend.list(prefix).await?;
                keys.sort();
                keys
            }
        };
        let mut states = Vec::new();
        for keys in keys.chunks(READ_AT_ONCE) {
            states.extend(try_join_all(keys.iter().map(|key| self.backend.inspect(key))).await?);
        }
        // A listed lock may have been released since.
        let is_named = matches!(self.selection, Selection::Keys(_));
        Ok(keys.into_iter().zip(states).filter(|(_, state)| is_named || state.held).collect())
    }
}

impl Sighting {
    fn has_other_holder(&self) -> bool {
        let holder = |state: &Inspection| {
            state.held.then(|| (state.holder.clone(), state.label.clone(), state.fencing_token, state.holders))
        };
        self.before.as_ref().is_none_or(|before| holder(before) != holder(&self.state))
    }
}
