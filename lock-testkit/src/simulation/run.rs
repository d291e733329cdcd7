use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use fastrand::Rng;

use super::clock::{Nanos, show};
use super::network::Network;

/// One run of a world that handles one event `E` after the other: its time, its events, the faults of its messages, and
/// its trace.
///
/// # Examples
///
/// ```
/// use lock_testkit::simulation::{MILLI, Network, Run};
///
/// let mut rng = fastrand::Rng::with_seed(7);
/// let network = Network::draw(&mut rng, 1_000 * MILLI);
/// let mut run = Run::new(rng, network, 6_000 * MILLI, true);
/// run.schedule(0, "sends");
/// while let Some(event) = run.advance(12_000 * MILLI) {
///     run.note(|| format!("the client {event}"));
///     match event {
///         "sends" if run.loses(false) => run.schedule(run.now() + 100 * MILLI, "sends"),
///         "sends" => run.transmit(0..3 * MILLI, "is heard"),
///         _ => {}
///     }
/// }
/// assert!(run.into_trace().pop().unwrap().ends_with("ms the client is heard"));
/// ```
#[derive(Debug)]
pub struct Run<E> {
    rng: Rng,
    network: Network,
    faults_end: Nanos,
    now: Nanos,
    /// All events, in the order in which they were scheduled; `None` for those that have happened.
    events: Vec<Option<E>>,
    /// The times and indices of the events that are still to happen.
    due: BinaryHeap<Reverse<(Nanos, usize)>>,
    trace: Option<Vec<String>>,
}

impl<E> Run<E> {
    /// A run at the time zero, without events. From the time `faults_end` on, the `network` has no faults.
    #[must_use]
    pub fn new(rng: Rng, network: Network, faults_end: Nanos, traced: bool) -> Self {
        let trace = traced.then(Vec::new);
        Self { rng, network, faults_end, now: 0, events: Vec::new(), due: BinaryHeap::new(), trace }
    }

    /// The world's time: that of the last event.
    #[must_use]
    pub fn now(&self) -> Nanos {
        self.now
    }

    /// The generator for all random values of the run.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// Advances the time to the next event, and returns it. `None` if there is no event up to and at the time `end`.
    pub fn advance(&mut self, end: Nanos) -> Option<E> {
        let Reverse((at, index)) = *self.due.peek().filter(|Reverse((at, _))| *at <= end)?;
        self.due.pop();
        self.now = at;
        self.events[index].take()
    }

    /// Schedules an event for the time `at`, or for now if that has passed. Events of the same time happen in the order
    /// in which they were scheduled.
    pub fn schedule(&mut self, at: Nanos, event: E) {
        self.due.push(Reverse((at.max(self.now), self.events.len())));
        self.events.push(Some(event));
    }

    /// Schedules the arrival of a message after a `usual` delay, or after a [long one](Network::delayed).
    ///
    /// # Panics
    ///
    /// If the range of the delay is empty.
    pub fn transmit(&mut self, usual: Range<Nanos>, arrival: E) {
        let delay = if self.happens(self.network.delayed) { self.network.long_delay.clone() } else { usual };
        let at = self.now + self.rng.i64(delay);
        self.schedule(at, arrival);
    }

    /// Draws whether the network [refuses](Network::refused) a request.
    pub fn refuses(&mut self) -> bool {
        self.happens(self.network.refused)
    }

    /// Draws whether the network [doubles](Network::doubled) a message.
    pub fn doubles(&mut self) -> bool {
        self.happens(self.network.doubled)
    }

    /// Draws whether the network [loses](Network::lost) a message. Until the faults end, it loses each message whose
    /// path `is_blocked`.
    pub fn loses(&mut self, is_blocked: bool) -> bool {
        (is_blocked && self.now < self.faults_end) || self.happens(self.network.lost)
    }

    /// Adds a line to the trace, after the time. It calls `note` only if the run is traced.
    pub fn note(&mut self, note: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{} {}", show(self.now), note()));
        }
    }

    /// The lines for [`Report::trace`](super::Report::trace); none if the run is not traced.
    #[must_use]
    pub fn into_trace(self) -> Vec<String> {
        self.trace.unwrap_or_default()
    }

    fn happens(&mut self, chance: f64) -> bool {
        self.now < self.faults_end && self.rng.f64() < chance
    }
}

#[test]
fn events_happen_in_order_and_the_faults_end() {
    let network = Network { long_delay: 50..51, delayed: 1.0, lost: 0.0, doubled: 1.0, refused: 1.0 };
    let mut run = Run::new(Rng::with_seed(0), network, 10, false);
    assert!(run.refuses() && run.doubles() && run.loses(true) && !run.loses(false));
    run.transmit(1..2, "delayed");
    run.schedule(10, "first");
    run.schedule(10, "second");
    assert_eq!((run.advance(9), run.advance(10)), (None, Some("first")));

    assert!(!run.refuses() && !run.doubles() && !run.loses(true));
    run.transmit(1..2, "usual");
    run.schedule(0, "overdue");
    let rest: Vec<_> = std::iter::from_fn(|| Some((run.advance(50)?, run.now()))).collect();
    assert_eq!(rest, [("second", 10), ("overdue", 10), ("usual", 11), ("delayed", 50)]);
}
