//! Which events are steps.

use crate::recording::{Event, EventKind};

/// The indices of the events that a reader needs.
pub(super) fn main(events: &[Event]) -> Vec<usize> {
    const ACTS: [&str; 5] = ["wants", "does not get", "cannot extend", "releases", "gives up"];

    let is_main = |event: &Event| match event.kind {
        EventKind::Fault | EventKind::LeaseBegins | EventKind::LeaseEnds | EventKind::Harm => true,
        EventKind::Act => event.affects.is_some() || ACTS.iter().any(|act| event.text.starts_with(act)),
        EventKind::Request | EventKind::Reply | EventKind::Push | EventKind::Belief => false,
    };
    let all: Vec<_> = (0..events.len()).filter(|at| is_main(&events[*at])).collect();
    let mut steps: Vec<usize> = Vec::new();
    for (at, step) in all.iter().enumerate() {
        let event = &events[*step];
        let next = all.get(at + 1).map(|next| &events[*next]);
        let is_answered_at_once = is_attempt(event)
            && next
                .is_some_and(|next| next.lane == event.lane && (is_grant(next) || next.text.starts_with("does not")));
        // The lab often does the same to several servers, and the clients of some scenarios use two resources.
        let can_repeat = event.kind == EventKind::Fault || (event.affects.is_some() && event.kind != EventKind::Harm);
        let mut before = steps.iter().rev().map(|step| &events[*step]).take_while(|before| before.lane == event.lane);
        let is_repeated = can_repeat && before.any(|before| before.text == event.text);
        if !is_answered_at_once && !is_repeated {
            steps.push(*step);
        }
    }
    steps
}

/// Whether a client gets the lock.
pub(super) fn is_grant(event: &Event) -> bool {
    event.text.starts_with("holds the lock")
}

/// Whether a client begins to acquire the lock.
pub(super) fn is_attempt(event: &Event) -> bool {
    event.text.starts_with("wants")
}
