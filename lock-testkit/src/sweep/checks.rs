use std::fmt::Display;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::FutureExt;
use lock_core::backend::{Backend, Inspection};
use lock_core::{FencingToken, LockGuard, LockKey, LossReason, Moment, Watch};
use tokio::time::sleep;

use super::timeline::{Timeline, lock};
use crate::history::{Anomaly, History, Hold};

/// Records what the guards of one key promise, and finds the promises that are broken.
pub(super) struct Checks {
    pub(super) key: LockKey,
    /// What the time line calls the key, such as "the lock".
    pub(super) name: &'static str,
    timeline: Timeline,
    history: History,
    /// One for each grant, in their order; `None` after its end.
    promises: Mutex<Vec<Option<Promise>>>,
    violations: Mutex<Vec<String>>,
}

struct Promise {
    client: &'static str,
    token: Option<FencingToken>,
    hold: Hold,
    /// `None` for a record, whose guard the sweep never sees.
    watch: Option<Watch>,
    /// The end of a delayed release or of a record, which replaces the guard's deadline.
    until: Option<Moment>,
}

impl Checks {
    pub(super) fn new(key: LockKey, name: &'static str, timeline: Timeline) -> Self {
        Self { key, name, timeline, history: History::new(), promises: Mutex::default(), violations: Mutex::default() }
    }

    /// Records a new guard, and returns its number.
    pub(super) fn granted(&self, client: &'static str, guard: &LockGuard) -> usize {
        let (token, left) = (guard.fencing_token(), guard.remaining());
        let value = token.map(FencingToken::value);
        self.timeline.note(client, format_args!("holds {} for {left:.1?}, with the token {value:?}", self.name));
        let mut promises = lock(&self.promises);
        update(&mut promises);
        // Valid guards follow each other, so their tokens must grow even if they were requested at the same time.
        let hold = || self.history.actor(client).acquiring("lock").granted(token, guard.deadline());
        promises.push(guard.is_held().then(|| Promise {
            client,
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
            Promise { client, token: None, hold, watch: None, until: Some(until) }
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

    pub(super) fn is_latest(&self, number: usize) -> bool {
        lock(&self.promises).len() == number + 1
    }

    /// The oldest hold that is valid.
    pub(super) fn holder(&self) -> Option<Holder> {
        let mut promises = lock(&self.promises);
        update(&mut promises);
        let (number, promise) = promises.iter().enumerate().find_map(|(at, promise)| Some((at, promise.as_ref()?)))?;
        Some(Holder { number, client: promise.client, token: promise.token, deadline: promise.deadline() })
    }

    /// Checks that the store keeps the holder's entry until its deadline. A replica may answer with an old state, so a
    /// finding counts only if it lasts.
    pub(super) async fn entry(&self, store: &dyn Backend) {
        for pause in [0, 50, 100, 200] {
            sleep(Duration::from_millis(pause)).await;
            let Some(before) = self.holder() else { return };
            let found = store.inspect(&self.key).await;
            let Some(after) = self.holder().filter(|after| after.number == before.number) else { return };
            let (client, needed) = (before.client, before.deadline.min(after.deadline).remaining());
            match found {
                Ok(found) if before.has(&found, needed.saturating_sub(store.guarantees().ttl_step)) => return,
                Ok(found) if pause == 200 => {
                    let name = self.name;
                    self.violated(format!("{client} relies on {name} for {needed:.1?}, but the store has {found:?}"));
                }
                Ok(found) => self.timeline.note("rival", format_args!("finds {found:?}")),
                Err(error) => self.timeline.note("rival", error),
            }
        }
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
    token: Option<FencingToken>,
    pub(super) deadline: Moment,
}

impl Holder {
    /// Whether this is its entry, and lasts long enough. An entry with another token belongs to another grant.
    fn has(&self, found: &Inspection, needed: Duration) -> bool {
        found.held
            && found.label.as_ref().is_none_or(|label| label == self.client)
            && found.fencing_token.zip(self.token).is_none_or(|(stored, own)| stored == own)
            && found.remaining.is_none_or(|remaining| remaining >= needed)
    }
}
