//! The main steps of a play, for readers who see their first time line. They have an order, but no times. So they are the
//! same whenever a scenario is played with the same strategy.

mod sentence;
mod span;
mod step;

use crate::recording::{Event, EventKind, Recording, Span, SpanKind};

/// The main steps of a play.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Outline {
    /// The same play, in which each event is a step, and its text a sentence. All times are numbers of steps, and the
    /// first step has the number 0. What lasts beyond the last step ends one step later.
    pub recording: Recording,
    /// The commands of Redis that each step consists of, such as "SETNX, EXPIRE". They may be empty.
    pub commands: Vec<String>,
}

impl Outline {
    /// The main steps until the first damage, or until the end of a play without damage.
    #[must_use]
    pub fn new(recording: &Recording) -> Self {
        let all = &recording.events;
        let end = all.iter().position(|event| event.kind == EventKind::Harm).map_or(all.len(), |harm| harm + 1);
        let steps = step::main(&all[..end]);
        let chosen: Vec<_> = steps.iter().map(|at| &all[*at]).collect();
        let spans = span::all(recording, &chosen);
        let (sentences, commands): (Vec<_>, Vec<_>) = sentence::all(recording, &steps).into_iter().unzip();
        let events = chosen.into_iter().zip(sentences).enumerate().map(|(number, (event, mut text))| {
            let at_ms = number as f64;
            let has_ended = |span: &&Span| span.kind == SpanKind::Belief && span.to_ms.total_cmp(&at_ms).is_eq();
            if event.kind == EventKind::Fault
                && let Some(entry) = spans.iter().find(|span| has_ended(span) && Some(span.lane) == event.lane)
            {
                text.push_str(&format!(": {} is gone", entry.text));
            }
            Event { at_ms, text, ..event.clone() }
        });
        let mut recording = Recording { lanes: recording.lanes.clone(), events: events.collect(), spans };
        remove_unused_lanes(&mut recording);
        Self { recording, commands }
    }
}

/// Removes the participants that appear only after the last step.
fn remove_unused_lanes(recording: &mut Recording) {
    let Recording { lanes, spans, events } = recording;
    for unused in (0..lanes.len()).rev() {
        let is_used = events.iter().any(|event| [event.lane, event.affects].contains(&Some(unused)))
            || spans.iter().any(|span| span.lane == unused);
        if is_used {
            continue;
        }
        lanes.remove(unused);
        let numbers = events.iter_mut().flat_map(|event| [&mut event.lane, &mut event.affects]).flatten();
        let numbers = numbers.chain(spans.iter_mut().map(|span| &mut span.lane));
        numbers.filter(|lane| **lane > unused).for_each(|lane| *lane -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recording::{Lane, LaneKind};

    /// S18 with a blind DEL. `slow` is by how many milliseconds each request takes longer.
    fn recording(slow: f64, beliefs: &[(&str, f64, f64)]) -> Recording {
        let lane = |(name, kind): (&str, LaneKind)| Lane { name: name.into(), kind };
        let clients = ["A", "B", "C"].map(|name| (name, LaneKind::Client));
        let lanes = clients.into_iter().chain([("store", LaneKind::Store)]).map(lane).collect();
        let event = |(at_ms, lane, kind, text): (f64, usize, EventKind, &str)| {
            let text = text.to_owned();
            Event { at_ms, lane: Some(lane), affects: None, kind, text, server: None, times: 1 }
        };
        let events = [
            (0.0, 0, EventKind::Act, "wants the lock"),
            (1.0, 0, EventKind::Request, "SET hasp:LOCK 285be8.. NX PX 400"),
            (2.0 + slow, 0, EventKind::LeaseBegins, "holds the lock for 392 ms"),
            (40.0, 0, EventKind::Fault, "is paused (SIGSTOP)"),
            (50.0, 1, EventKind::Act, "wants the lock"),
            (400.0, 0, EventKind::LeaseEnds, "its lease ends"),
            (470.0 - slow, 1, EventKind::Request, "SET hasp:LOCK 9b5d6b.. NX PX 14000"),
            (470.0, 1, EventKind::LeaseBegins, "holds the lock for 13857 ms"),
            (471.0, 0, EventKind::Fault, "continues (SIGCONT)"),
            (472.0, 0, EventKind::Act, "releases the lock"),
            (473.0, 0, EventKind::Request, "DEL hasp:LOCK"),
            (475.0, 2, EventKind::Act, "wants the lock"),
            (476.0, 2, EventKind::Harm, "holds the lock for 13857 ms, but B holds it too"),
            (480.0, 2, EventKind::Act, "releases the lock"),
        ];
        let span = |lane, (from_ms, to_ms): (f64, f64), kind, text: &str| {
            let text = text.to_owned();
            Span { lane, from_ms, to_ms, kind, text, server: None }
        };
        let mut spans = vec![
            span(0, (2.0 + slow, 400.0), SpanKind::Lease, ""),
            span(0, (40.0, 471.0), SpanKind::Stopped, "paused"),
            span(1, (50.0, 470.0), SpanKind::Wait, ""),
            span(1, (470.0, 480.0), SpanKind::Lease, ""),
            span(2, (476.0, 480.0), SpanKind::Lease, ""),
        ];
        // Only waits that last are recorded.
        spans.extend((slow > 20.0).then(|| span(0, (0.0, 2.0 + slow), SpanKind::Wait, "")));
        spans.extend(beliefs.iter().map(|(text, from, to)| span(3, (*from, *to), SpanKind::Belief, text)));
        Recording { lanes, spans, events: events.map(event).into() }
    }

    #[test]
    fn the_outline_does_not_depend_on_the_speed_of_the_machine() {
        let exact = [("A's entry", 1.5, 401.0), ("B's entry", 469.9, 473.5), ("C's entry", 475.9, 480.0)];
        let outline = Outline::new(&recording(0.0, &exact));
        let sentences: Vec<_> = outline.recording.events.iter().map(|event| &*event.text).collect();
        let expected = [
            "A gets the lock",
            "A is paused",
            "B wants the lock",
            "A's lease ends",
            "B gets the lock",
            "A continues",
            "A releases the lock",
            "C gets the lock, but B holds it too",
        ];
        assert_eq!(sentences, expected);
        assert_eq!(outline.commands, ["SET NX PX", "", "", "", "SET NX PX", "", "DEL", ""]);
        let entries = outline.recording.spans.iter().filter(|span| span.kind == SpanKind::Belief);
        let entries: Vec<_> = entries.map(|span| (&*span.text, span.from_ms, span.to_ms)).collect();
        assert_eq!(entries, [("A's entry", 0.0, 3.0), ("B's entry", 4.0, 6.0), ("C's entry", 7.0, 8.0)]);

        // The observer of the store notices changes late, or not at all.
        let late = [("A's entry", 45.0, 409.0), ("B's entry", 471.5, 477.0), ("C's entry", 477.0, 480.0)];
        let missed = [("A's entry", 3.0, 478.0)];
        for (slow, beliefs) in [(0.0, &late[..]), (30.0, &late), (0.0, &missed)] {
            assert_eq!(Outline::new(&recording(slow, beliefs)), outline, "{slow} {beliefs:?}");
        }
    }
}
