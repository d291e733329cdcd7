//! What lasted for a while, before the lanes have their numbers.

use std::collections::HashMap;

use lock_testkit::history::{Anomaly, Event, Op, Phase, Violation};

use super::hold::Hold;
use super::step::{Step, Who, lock_name};
use crate::recording::{EventKind, SpanKind};

pub(super) struct Period {
    pub(super) who: Who,
    /// The port of the server that it concerns.
    pub(super) port: Option<u16>,
    pub(super) from_ns: u64,
    /// `u64::MAX` if it did not end.
    pub(super) to_ns: u64,
    pub(super) kind: SpanKind,
    pub(super) text: String,
}

impl Period {
    pub(super) const fn new(who: Who, (from_ns, to_ns): (u64, u64), kind: SpanKind) -> Self {
        Self { who, port: None, from_ns, to_ns, kind, text: String::new() }
    }
}

/// A state that one fault begins and another one ends.
struct State {
    /// How the texts of the two faults begin.
    begins: &'static str,
    ends: &'static str,
    kind: SpanKind,
    text: &'static str,
}

const STATES: [State; 6] = [
    State { begins: "is paused", ends: "continues", kind: SpanKind::Stopped, text: "paused" },
    State { begins: "is killed", ends: "is restarted", kind: SpanKind::Stopped, text: "killed" },
    // It ends when the client acts again.
    State { begins: BLOCKS, ends: "continues", kind: SpanKind::Stopped, text: "blocked" },
    State { begins: "the network holds", ends: "the network releases", kind: SpanKind::Delayed, text: HELD_BACK },
    State {
        begins: "the network forwards nothing",
        ends: "the network forwards everything",
        kind: SpanKind::Delayed,
        text: "cut off",
    },
    State {
        begins: "the network delays",
        ends: "the network no longer delays",
        kind: SpanKind::Delayed,
        text: "messages delayed",
    },
];
const BLOCKS: &str = "blocks its only thread";
const HELD_BACK: &str = "message held back";

/// The times in which a process was stopped, or the network held back messages.
pub(super) fn states(steps: &[Step]) -> Vec<Period> {
    let mut periods: Vec<Period> = Vec::new();
    // The open period of each state, and how often the state was begun.
    let mut open: HashMap<_, (usize, usize)> = HashMap::new();
    for step in steps {
        if step.kind != EventKind::Fault {
            if !step.is_message()
                && let Some((at, _)) = open.remove(&(&step.who, None, BLOCKS))
            {
                periods[at].to_ns = step.t_ns;
            }
            continue;
        }
        // Servers stop one by one. The messages of a client are held back, whichever server they are for.
        let port = step.port.filter(|_| step.who == Who::Store);
        for State { begins, ends, kind, text } in STATES {
            let state = (&step.who, port, begins);
            if step.text.starts_with(begins) {
                let begun = open.entry(state).or_insert_with(|| {
                    let time = (step.t_ns, u64::MAX);
                    periods.push(Period { port, text: text.into(), ..Period::new(step.who.clone(), time, kind) });
                    (periods.len() - 1, 0)
                });
                begun.1 += 1;
            } else if step.text.starts_with(ends)
                && let Some((at, times)) = open.get_mut(&state)
            {
                *times -= 1;
                if *times == 0 {
                    periods[*at].to_ns = step.t_ns;
                    open.remove(&state);
                }
            }
        }
    }
    periods
}

/// The leases, and the times in which a client acted as the holder although its lease had ended. A write that the
/// network held back is late, but its client did not act late.
pub(super) fn leases(holds: &[Hold], key: &str, states: &[Period]) -> Vec<Period> {
    let mut periods = Vec::new();
    for hold in holds {
        let text = lock_name(&hold.key, key);
        let time = (hold.granted_ns, hold.ended_ns());
        periods.push(Period { text, ..Period::new(hold.who(), time, SpanKind::Lease) });
        let is_held_back = |state: &Period| {
            let time = state.from_ns..state.to_ns;
            state.text == HELD_BACK && state.who == hold.who() && time.contains(&hold.ended_ns())
        };
        if hold.acted_ns > hold.ended_ns() && !states.iter().any(is_held_back) {
            periods.push(Period::new(hold.who(), (hold.ended_ns(), hold.acted_ns), SpanKind::Overdue));
        }
    }
    periods
}

/// The times in which two clients held the lock, in the lanes of both.
pub(super) fn overlaps(holds: &[Hold], harm: &[&Violation]) -> Vec<Period> {
    let mut periods = Vec::new();
    for violation in harm.iter().filter(|violation| is_overlap(violation)) {
        let both: Vec<_> = holds.iter().filter(|hold| violation.events.iter().any(|event| hold.is_of(event))).collect();
        let [first, second] = both[..] else { continue };
        let end = |hold: &Hold| hold.ended_ns().max(hold.acted_ns);
        let time = (second.granted_ns, end(first).min(end(second)).max(second.granted_ns));
        periods.extend([first, second].map(|hold| Period::new(hold.who(), time, SpanKind::Overlap)));
    }
    periods
}

const fn is_overlap(violation: &Violation) -> bool {
    matches!(violation.anomaly, Anomaly::RawOverlap | Anomaly::InLeaseOverlap)
}

/// The times in which clients waited for the lock.
pub(super) fn waits(events: &[Event], key: &str) -> Vec<Period> {
    /// An acquisition that takes less did not wait, but was answered at once.
    const BRIEF_NS: u64 = 25_000_000;

    let mut waits: Vec<Period> = Vec::new();
    for (at, event) in events.iter().enumerate() {
        if (event.op, event.phase) != (Op::Acquire, Phase::Invoke) || !event.key.contains(key) {
            continue;
        }
        let is_end = |later: &&Event| {
            let is_killed = later.op == Op::Stop && later.hold.is_none() && later.actor == event.actor;
            is_killed || (later.op == Op::Acquire && later.hold == event.hold)
        };
        let to_ns = events[at + 1..].iter().find(is_end).map_or(u64::MAX, |end| end.t_ns);
        if to_ns - event.t_ns < BRIEF_NS {
            continue;
        }
        let wait = Period::new(Who::client(&event.actor), (event.t_ns, to_ns), SpanKind::Wait);
        // Clients that share a lane wait at the same time.
        match waits.iter_mut().find(|earlier| earlier.who == wait.who && earlier.to_ns >= wait.from_ns) {
            Some(earlier) => earlier.to_ns = earlier.to_ns.max(wait.to_ns),
            None => waits.push(wait),
        }
    }
    waits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_lasts_from_its_first_fault_until_the_last_one_has_ended() {
        let step = |(t_ns, who, text): (u64, &Who, &str)| Step::new(t_ns, who.clone(), EventKind::Fault, text.into());
        let (a, b) = (&Who::client("a"), &Who::client("b"));
        let steps = [
            (1, a, "the network holds the request"),
            (2, a, "the network holds the server's message"),
            (3, b, "is paused (SIGSTOP)"),
            (4, a, "the network releases the held message"),
            (5, b, "continues (SIGCONT)"),
            (6, a, "the network releases the held message"),
            (7, b, "is killed (SIGKILL)"),
        ];
        let periods = states(&steps.map(step));
        let times: Vec<_> = periods.iter().map(|period| (&period.who, period.from_ns, period.to_ns)).collect();
        assert_eq!(times, [(a, 1, 6), (b, 3, 5), (b, 7, u64::MAX)]);
    }
}
