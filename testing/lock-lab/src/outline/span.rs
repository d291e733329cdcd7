//! What lasts for some steps.

use super::step::{is_attempt, is_grant};
use crate::recording::{Event, EventKind, LaneKind, Recording, Span, SpanKind, entry_of};

/// The spans of the recording, with numbers of steps as their times.
pub(super) fn all(recording: &Recording, steps: &[&Event]) -> Vec<Span> {
    let mut spans: Vec<_> = recording.spans.iter().filter_map(|span| counted(span, steps)).collect();
    spans.extend(waits(steps));
    spans.extend(entries(recording, steps));
    spans.sort_by(|one, other| one.from_ms.total_cmp(&other.from_ms).then(one.lane.cmp(&other.lane)));
    spans
}

/// None if the span has another source, or is over before the next step.
fn counted(span: &Span, steps: &[&Event]) -> Option<Span> {
    let text = match span.kind {
        SpanKind::Wait | SpanKind::Belief => return None,
        SpanKind::Lease if span.text.is_empty() => "holds the lock",
        SpanKind::Overdue => "still acts as the holder",
        _ => &span.text,
    };
    // An event of the lane has exactly the time at which its span begins or ends. Two faults can have the same time.
    let is_own = |step: &Event| {
        let is_of_network = step.text.starts_with("the network");
        step.lane == Some(span.lane) && is_of_network == (span.kind == SpanKind::Delayed)
    };
    let own = |ms: f64| steps.iter().position(|step| is_own(step) && step.at_ms.total_cmp(&ms).is_eq());
    let from = own(span.from_ms).or_else(|| steps.iter().rposition(|step| step.at_ms <= span.from_ms))?;
    let to = own(span.to_ms).filter(|to| *to > from);
    let to = to.or_else(|| steps.iter().position(|step| step.at_ms > span.to_ms).map(|next| next - 1));
    new(span.lane, from, to.unwrap_or(steps.len()), span.kind, text)
}

/// The times in which clients wait for the lock. The recording has only those that last, which depends on the machine.
fn waits(steps: &[&Event]) -> Vec<Span> {
    let wait = |(at, step): (usize, &&Event)| {
        let is_end = |later: &&Event| {
            later.lane == step.lane && (later.kind != EventKind::Fault || later.text.starts_with("is killed"))
        };
        let to = steps[at + 1..].iter().position(is_end).map_or(steps.len(), |after| at + 1 + after);
        new(step.lane?, at, to, SpanKind::Wait, "waits")
    };
    steps.iter().enumerate().filter(|(_, step)| is_attempt(step)).filter_map(wait).collect()
}

/// The entries that the store has for the lock. The observer notices a change some milliseconds late, and may miss a
/// short one. So an entry begins with the grant that it belongs to, and ends with the step that can have ended it.
fn entries(recording: &Recording, steps: &[&Event]) -> Vec<Span> {
    let Some(store) = recording.lanes.iter().position(|lane| lane.kind == LaneKind::Store) else { return Vec::new() };
    let mut entries: Vec<Span> = Vec::new();
    for (at, step) in steps.iter().enumerate() {
        let Some(lane) = step.lane.filter(|_| is_grant(step) || is_attempt(step)) else { continue };
        let text = entry_of(&recording.lanes[lane].name);
        let later = || steps.iter().enumerate().skip(at + 1);
        let own_grant = later().find(|(_, later)| is_attempt(step) && later.lane == step.lane && is_grant(later));
        let next_grant = later().find(|(_, later)| later.lane != step.lane && is_grant(later));
        let until_ms = next_grant.map_or(f64::INFINITY, |(_, grant)| grant.at_ms);
        let is_seen = |span: &&Span| {
            let is_in_time = span.to_ms > step.at_ms && span.from_ms < until_ms;
            span.kind == SpanKind::Belief && span.text == text && is_in_time
        };
        let seen: Vec<_> = recording.spans.iter().filter(is_seen).collect();
        // Usually the entry begins with the grant. But the reply may be late, or the client killed before it arrives.
        let is_early = seen.first().is_some_and(|seen| {
            own_grant
                .is_none_or(|(_, grant)| steps.iter().any(|step| (seen.from_ms..grant.at_ms).contains(&step.at_ms)))
        });
        let has_begun = entries.last().is_some_and(|last| last.text == text && last.to_ms > at as f64);
        if has_begun || (is_attempt(step) && !is_early) {
            continue;
        }
        let seen_to_ms = seen.last().map_or(until_ms, |seen| seen.to_ms.min(until_ms));
        let has_ended = recording.events.last().is_some_and(|last| seen_to_ms < last.at_ms);
        let causes = later().take_while(|(_, later)| later.at_ms < seen_to_ms);
        let cause = causes.filter(|(_, later)| can_end_entry(recording, later)).last().or(next_grant);
        let to = cause.filter(|_| has_ended).map_or(steps.len(), |(to, _)| to);
        entries.extend(new(store, at, to, SpanKind::Belief, &text));
    }
    entries
}

/// Whether the step can have ended an entry of the store.
fn can_end_entry(recording: &Recording, step: &Event) -> bool {
    match step.kind {
        EventKind::LeaseEnds => true,
        EventKind::Act => step.text.starts_with("releases"),
        EventKind::Fault => {
            let is_of_client = step.lane.is_some_and(|lane| recording.lanes[lane].kind == LaneKind::Client);
            !is_of_client || step.text.contains("releases")
        }
        _ => false,
    }
}

/// None if it is over before the next step.
fn new(lane: usize, from: usize, to: usize, kind: SpanKind, text: &str) -> Option<Span> {
    let (from_ms, to_ms) = (from as f64, to as f64);
    (from < to).then(|| Span { lane, from_ms, to_ms, kind, text: text.to_owned(), server: None })
}
