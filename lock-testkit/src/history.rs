//! Records what happens to a lock, and checks the record for errors.
//!
//! A [`History`] is a list of [`Event`]s with timestamps of one clock. An [`Anomaly`] is one way in which a lock can
//! visibly fail. [`Anomaly::find`] searches the events for it, whatever their source:
//!
//! | anomaly | what it finds |
//! | --- | --- |
//! | [`RawOverlap`](Anomaly::RawOverlap) | two holders at once, unless their modes allow it |
//! | [`InLeaseOverlap`](Anomaly::InLeaseOverlap) | the same, with all of them within their leases |
//! | [`TokenRegression`](Anomaly::TokenRegression) | a later grant without a greater fencing token |
//! | [`LostUpdate`](Anomaly::LostUpdate) | a write that overwrote another client's update |
//! | [`StaleWriteAccepted`](Anomaly::StaleWriteAccepted) | a former holder's write, accepted after a later one |
//! | [`Stuck`](Anomaly::Stuck) | a lock that no client can acquire |
//! | [`Stolen`](Anomaly::Stolen) | a lock that was gone before its lease ended |
//! | [`LostWakeup`](Anomaly::LostWakeup) | a waiter that kept waiting although the lock was free |
//! | [`CountCorruption`](Anomaly::CountCorruption) | a number of holds in the store that does not match the holders |
//! | [`UnjustifiedBusy`](Anomaly::UnjustifiedBusy) | a "busy" for a lock that no other client held or wanted |
//! | [`DishonestOutcome`](Anomaly::DishonestOutcome) | a false answer |
//!
//! ```
//! use std::time::Duration;
//!
//! use lock_core::{FencingToken, Moment, Release};
//! use lock_testkit::history::{History, Anomaly};
//!
//! let history = History::new();
//! let deadline = || Moment::now().saturating_add(Duration::from_secs(30));
//!
//! let a = history.actor("a").acquiring("orders/42").granted(Some(FencingToken::new(1)), deadline());
//! // This lock is broken: it grants the same key twice.
//! let b = history.actor("b").acquiring("orders/42").granted(Some(FencingToken::new(2)), deadline());
//! a.releasing();
//! a.released(Release::Released);
//! b.releasing();
//!
//! let events = history.events();
//! assert_eq!(Anomaly::InLeaseOverlap.find(&events).len(), 1);
//! assert!(Anomaly::TokenRegression.find(&events).is_empty());
//! ```
//!
//! # Examples
//!
//! This lock is released by a DEL without an owner check. The network delays the DEL until another client has the lock:
//!
//! ```
//! use std::time::Duration;
//!
//! use lock_core::{Moment, Release};
//! use lock_testkit::RedisServer;
//! use lock_testkit::fault::{Proxy, Request};
//! use lock_testkit::history::{History, Anomaly};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let server = RedisServer::start()?;
//! let proxy = Proxy::start(server.addr())?;
//! let history = History::new();
//! let a = history.actor("a");
//! let b = history.actor("b");
//!
//! // Client A goes through the proxy, client B does not.
//! let mut a_redis = redis::Client::open(server.url_at(proxy.addr()))?.get_multiplexed_async_connection().await?;
//! let set = |ttl: &'static str| redis::cmd("SET").arg("lock").arg("x").arg("NX").arg("PX").arg(ttl).to_owned();
//! let deadline = |ttl| Moment::now().saturating_add(Duration::from_millis(ttl));
//!
//! let attempt = a.acquiring("lock");
//! let until = deadline(30);
//! set("30").exec_async(&mut a_redis).await?;
//! let a_hold = attempt.granted(None, until);
//! a_hold.releasing();
//! let held = proxy.when(Request::command("DEL")).hold_request();
//! let del = tokio::spawn(async move { redis::cmd("DEL").arg("lock").query_async::<u64>(&mut a_redis).await });
//! held.seen().await;
//!
//! let (attempt, until) = loop {
//!     let attempt = b.acquiring("lock");
//!     let until = deadline(60_000);
//!     match server.command::<Option<String>>(&["SET", "lock", "x", "NX", "PX", "60000"])? {
//!         Some(_) => break (attempt, until),
//!         None => attempt.busy(),
//!     }
//!     tokio::time::sleep(Duration::from_millis(2)).await;
//! };
//! let b_hold = attempt.granted(None, until);
//! held.release();
//! assert_eq!(del.await??, 1);
//! a_hold.released(Release::Released);
//! if server.command::<u64>(&["EXISTS", "lock"])? == 0 {
//!     b_hold.renewal_lost();
//! }
//!
//! let events = history.events();
//! assert!(Anomaly::InLeaseOverlap.find(&events).is_empty());
//! assert_eq!(Anomaly::Stolen.find(&events).len(), 1);
//! # Ok(())
//! # }
//! ```
//!
//! # Several processes
//!
//! Each process records its events in its own `History`, on a clock that all processes share. It sends each event at
//! once, so no event is missing if the process is killed. One process collects the events of the others:
//!
//! ```
//! use std::io::BufRead;
//!
//! use lock_testkit::history::{History, Anomaly, read_jsonl, write_jsonl};
//!
//! # fn lab_ns() -> u64 { 7 }
//! # fn main() -> std::io::Result<()> {
//! # let (from_the_child, mut to_the_parent) = std::io::pipe()?;
//! // The child process. Its pipe is its standard output.
//! let history = History::with_clock(lab_ns);
//! history.on_event(move |event| {
//!     // The write fails if the parent has ended.
//!     let _ = write_jsonl([event], &mut to_the_parent);
//! });
//! history.actor("a").acquiring("orders/42").busy();
//! # drop(history);
//!
//! // The parent process. If the child was killed, its last line may be incomplete.
//! let history = History::with_clock(lab_ns);
//! for line in std::io::BufReader::new(from_the_child).lines() {
//!     read_jsonl(line?.as_bytes())?.into_iter().for_each(|event| history.add(event));
//! }
//! history.ended("a");
//! assert_eq!(Anomaly::UnjustifiedBusy.find(&history.events()).len(), 1);
//! # Ok(())
//! # }
//! ```

mod actor;
mod anomaly;
mod busy;
mod claims;
mod count;
mod counter;
mod event;
mod log;
mod maxima;
mod outcome;
mod overlap;
mod token;
mod wake_up;
mod write;

use std::sync::Arc;
use std::time::Duration;

use lock_core::Moment;

pub use self::actor::{Actor, Attempt, Hold, Probe};
pub use self::anomaly::{Anomaly, Violation};
pub use self::counter::GuardedCounter;
use self::event::nanos;
pub use self::event::{Event, Op, Phase, read_jsonl, write_jsonl};
use self::log::Log;
use crate::system::shared_time;

/// A list of events with timestamps of one clock. Many tasks and threads can write to it. Clones share the list.
///
/// An event takes about 150 bytes, and is kept until the list is dropped.
#[derive(Clone, Debug)]
pub struct History(Log);

impl History {
    /// An empty history on `CLOCK_BOOTTIME`, which all processes of a machine share, and which counts suspend. Under
    /// tokio's paused time, the history's clock is paused too. Outside Linux, the clock starts at the current date.
    #[must_use]
    pub fn new() -> Self {
        let (start, start_ns) = same_instant();
        Self::with_clock(move || start_ns.saturating_add(nanos(Moment::now().saturating_duration_since(start))))
    }

    /// An empty history on another clock. `clock` returns the nanoseconds since a fixed instant, and never goes
    /// backwards. Histories whose events are combined must use the same clock.
    #[must_use]
    pub fn with_clock(clock: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self(Log::with_clock(clock))
    }

    /// Calls `listener` with each event that is recorded or added from now on, in order, before the recording method
    /// returns. There is one listener; a second call replaces it.
    ///
    /// The list is locked during the call. So the listener must not use this history, and while it blocks, all
    /// recording methods block too.
    pub fn on_event(&self, listener: impl FnMut(&Event) + Send + 'static) {
        self.0.on_event(Box::new(listener));
    }

    /// Adds an event that another history recorded on the same clock. Events may be added in any order.
    pub fn add(&self, event: Event) {
        self.0.add(event);
    }

    /// A client or process that records its events here. Its name must be unique.
    #[must_use]
    pub fn actor(&self, name: impl Into<Arc<str>>) -> Actor {
        Actor { log: self.0.clone(), name: name.into() }
    }

    /// The events so far, sorted by time.
    #[must_use]
    pub fn events(&self) -> Vec<Event> {
        let mut events = self.0.events();
        events.sort_by_key(|event| event.t_ns);
        events
    }

    /// Records that `actor` has ended, for example because its process was killed. Its holds end here.
    pub fn ended(&self, actor: impl Into<Arc<str>>) {
        self.0.record(&actor.into(), &Arc::from(""), Op::Stop, Phase::Ok, |_| {});
    }

    /// Records that the store now names `actor` as the holder of `key`.
    pub fn found_held_by(&self, key: impl Into<Arc<str>>, actor: impl Into<Arc<str>>) {
        self.0.record(&actor.into(), &key.into(), Op::Inspect, Phase::Ok, |_| {});
    }

    /// Records that the store now counts `count` holds of `owner` on `key`. If an acquisition has no owner, its actor
    /// counts as the owner. Call this only while the owner neither acquires nor releases the lock.
    pub fn found_count(&self, key: impl Into<Arc<str>>, owner: impl Into<Arc<str>>, count: u64) {
        self.0.record(&Arc::from(""), &key.into(), Op::Count, Phase::Ok, |event| {
            event.owner = Some(owner.into());
            event.value = Some(count);
        });
    }

    /// Records that no client holds `key` in the store now. Do not call this while a late request of a failed
    /// acquisition, or of an actor that has ended, could still take the lock.
    pub fn found_free(&self, key: impl Into<Arc<str>>) {
        self.0.record(&Arc::from(""), &key.into(), Op::Free, Phase::Ok, |_| {});
    }

    /// Like [`found_free`](Self::found_free). Also records that the actor `waiter` is the only waiter for `key`, and
    /// must get the lock within `bound`.
    pub fn found_free_for(&self, key: impl Into<Arc<str>>, waiter: impl Into<Arc<str>>, bound: Duration) {
        self.0.record(&waiter.into(), &key.into(), Op::Free, Phase::Ok, |event| event.must_be_by(bound));
    }
}

impl Default for History {
    fn default() -> Self {
        Self::new()
    }
}

/// The same instant on both clocks. Takes the best of ten readings, because the thread may be preempted between two
/// clocks.
fn same_instant() -> (Moment, u64) {
    let readings = (0..10).map(|_| {
        let before = nanos(shared_time());
        let moment = Moment::now();
        let after = nanos(shared_time());
        (after.saturating_sub(before), moment, before.midpoint(after))
    });
    let (_, moment, nanos) = readings.min_by_key(|(width, ..)| *width).expect("there are ten readings");
    (moment, nanos)
}
