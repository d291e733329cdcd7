use std::fmt::Display;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use lock_core::backend::{Backend, Inspection, Predecessors};
use lock_core::{FencingToken, LockGuard, LockKey, LossReason, Mode, Moment, Watch};
use tokio::time::sleep;

use super::timeline::{Timeline, lock};
use crate::history::{Anomaly, History, Hold};

/// Records what the guards of one key promise, and finds the promises that are broken.
pub(super) struct Checks {
    pub(super) key: LockKey,
    /// What the timeline calls the key, such as "the lock".
    pub(super) name: &'static str,
    timeline: Timeline,
    history: History,
    /// One for each grant, in their order; `None` after its end.
    promises: Mutex<Vec<Option<Promise>>>,
    /// The number of the last exclusive grant.
    last_writer: AtomicUsize,
    violations: Mutex<Vec<String>>,
}

struct Promise {
    client: &'static str,
    mode: Mode,
    token: Option<FencingToken>,
    hold: Hold,
    /// `None` for a record, whose guard the sweep never sees.
    watch: Option<Watch>,
    /// The end of a delayed release or of a record, which replaces the guard's deadline.
    until: Option<Moment>,
}

impl Checks {
    pub(super) fn new(key: LockKey, name: &'static str, timeline: Timeline) -> Self {
        Self {
            key,
            name,
            timeline,
            history: History::new(),
            promises: Mutex::default(),
            last_writer: AtomicUsize::new(0),
            violations: Mutex::default(),
        }
    }

    /// Records a new guard for a claim with this mode, and returns its number.
    pub(super) fn granted(&self, client: &'static str, mode: Mode, guard: &LockGuard) -> usize {
        let token = guard.fencing_token();
        let left = guard.remaining();
        let name = self.name;
        let value = token.map(FencingToken::value);
        let how = if mode.is_exclusive() { String::new() } else { format!(" ({mode})") };
        self.timeline.note(client, format_args!("holds {name}{how} for {left:.1?}, with the token {value:?}"));
        let mut promises = lock(&self.promises);
        update(&mut promises);
        if mode.is_exclusive() {
            self.last_writer.store(promises.len(), Ordering::SeqCst);
        }
        // Valid guards that exclude each other follow each other, so their tokens must grow even if they were requested
        // at the same time.
        let hold = || {
            let actor = self.history.actor(client);
            let owner = guard.grant().claim.owner.bits().to_string();
            let attempt =
                if mode.is_exclusive() { actor.acquiring_for("lock", owner) } else { actor.acquiring_in("lock", mode) };
            attempt.granted(token, guard.deadline())
        };
        promises.push(guard.is_held().then(|| Promise {
            client,
            mode,
            token,
            hold: hold(),
            watch: Some(guard.watch()),
            until: None,
        }));
        promises.len() - 1
    }

    /// Records that the store has confirmed a record of this client, which lasts at least until `until`.
    pub(super) fn recorded(&self, client: &'static str, until: Moment) {
        let mut promises = lock(&self.promises);
        update(&mut promises);
        promises.push((until > Moment::now()).then(|| {
            let hold = self.history.actor(client).acquiring("lock").granted(None, until);
            Promise { client, mode: Mode::Exclusive, token: None, hold, watch: None, until: Some(until) }
        }));
    }

    /// Records that the holder stops relying on its lock at `until`, whatever its guard says.
    pub(super) fn ends(&self, number: usize, until: Moment) {
        let mut promises = lock(&self.promises);
        update(&mut promises);
        if let Some(promise) = &mut promises[number] {
            promise.until = Some(until);
        }
        update(&mut promises);
    }

    /// Whether a writer was granted the lock after the guard with this number.
    pub(super) fn has_writer_after(&self, number: usize) -> bool {
        self.last_writer.load(Ordering::SeqCst) > number
    }

    /// The holds that are valid, the oldest first.
    pub(super) fn holders(&self) -> Vec<Holder> {
        let mut promises = lock(&self.promises);
        update(&mut promises);
        let holder = |(number, promise): (usize, &Option<Promise>)| {
            let promise @ &Promise { client, mode, token, .. } = promise.as_ref()?;
            Some(Holder { number, client, mode, token, deadline: promise.deadline() })
        };
        promises.iter().enumerate().filter_map(holder).collect()
    }

    /// Whether a claim with this mode may be granted beside the valid holds.
    pub(super) fn admits(&self, mode: Mode) -> bool {
        self.holders().iter().map(|holder| holder.mode).collect::<Predecessors>().admit(mode)
    }

    /// Checks that the store keeps each holder's entry until its deadline. A replica may answer with an old state, so a
    /// finding counts only if it lasts.
    pub(super) async fn entry(&self, store: &dyn Backend) {
        for pause in [0, 50, 100, 200] {
            sleep(Duration::from_millis(pause)).await;
            let before = self.holders();
            if before.is_empty() {
                return;
            }
            let found = store.inspect(&self.key).await;
            let holders = self.still_valid(&before);
            let found = match found {
                Ok(found) => found,
                Err(error) => {
                    self.timeline.note("rival", error);
                    continue;
                }
            };
            let step = store.guarantees().ttl_step;
            let Some(holder) = holders.iter().find(|holder| !holder.has(&found, holders.len(), step)) else { return };
            if pause == 200 {
                let client = holder.client;
                let name = self.name;
                let needed = holder.deadline.remaining();
                let others = if holders.len() > 1 { format!(" as one of {}", holders.len()) } else { String::new() };
                self.violated(format!(
                    "{client} relies on {name}{others} for {needed:.1?}, but the store has {found:?}"
                ));
            } else {
                self.timeline.note("rival", format_args!("finds {found:?}"));
            }
        }
    }

    /// Those of these holds that are still valid, each with the earlier of its former and its present deadline.
    fn still_valid(&self, former: &[Holder]) -> Vec<Holder> {
        let known = |holder: Holder| {
            let former = former.iter().find(|former| former.number == holder.number)?;
            Some(Holder { deadline: holder.deadline.min(former.deadline), ..holder })
        };
        self.holders().into_iter().filter_map(known).collect()
    }

    pub(super) fn violated(&self, what: impl Display) {
        self.timeline.note("WRONG", &what);
        lock(&self.violations).push(what.to_string());
    }

    pub(super) fn violations(&self) -> Vec<String> {
        let events = self.history.events();
        let anomalies = [Anomaly::InLeaseOverlap, Anomaly::TokenRegression, Anomaly::Stolen].into_iter();
        let found = anomalies.filter(|anomaly| !anomaly.find(&events).is_empty());
        found.map(|anomaly| anomaly.summary().to_owned()).chain(lock(&self.violations).clone()).collect()
    }
}

impl Promise {
    fn deadline(&self) -> Moment {
        self.until.or_else(|| self.watch.as_ref().map(Watch::deadline)).expect("a promise has a guard or an end")
    }
}

/// Writes the present deadlines into the history, and removes the promises that have ended.
fn update(promises: &mut [Option<Promise>]) {
    for slot in promises {
        let Some(promise) = slot else { continue };
        let watch = promise.watch.as_ref();
        if promise.until.map_or_else(|| watch.is_some_and(Watch::is_held), |until| until > Moment::now()) {
            promise.hold.renewed(promise.deadline());
            promise.hold.affirmed(promise.deadline());
            continue;
        }
        if watch.and_then(|watch| watch.lost().now_or_never()) == Some(LossReason::NotHeld) {
            promise.hold.renewal_lost();
        }
        promise.hold.stopped();
        *slot = None;
    }
}

/// A valid hold at one moment.
pub(super) struct Holder {
    number: usize,
    pub(super) client: &'static str,
    mode: Mode,
    token: Option<FencingToken>,
    pub(super) deadline: Moment,
}

impl Holder {
    /// Whether this is its entry, and lasts long enough. An entry with another token belongs to another grant. A group
    /// has no label or token of one hold, but must count all `holders`.
    fn has(&self, found: &Inspection, holders: usize, ttl_step: Duration) -> bool {
        let is_own = if self.mode.is_exclusive() {
            found.label.as_ref().is_none_or(|label| label == self.client)
                && found.fencing_token.zip(self.token).is_none_or(|(stored, own)| stored == own)
        } else {
            found.holders >= Some(holders as u64)
        };
        let needed = self.deadline.remaining().saturating_sub(ttl_step);
        found.held && is_own && found.remaining.is_none_or(|remaining| remaining >= needed)
    }
}
