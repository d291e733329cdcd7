//! The picture of a play: a lane for each client, for the store and for the resource, over time.

use lock_lab::recording::{Event, EventKind, Recording, Span, SpanKind};
use maud::{Markup, html};

use super::dots::percent;
use super::scale::{anchor, on_a_phone};
use super::time_axis::TimeAxis;
use crate::report::number::quantity;

/// Heights in pixels, from the top of a lane to the middle of its bars, of a lane, and of a fault's label.
pub(super) const MIDDLE: usize = 13;
pub(super) const LANE: usize = 30;
const LABEL: usize = 16;
/// The width of a letter in percent, on a wide screen.
const LETTER: f64 = 0.7;
/// The room for a label of the axis in percent, on a phone.
const TICK_ROOM: f64 = 24.0;

pub(super) fn lanes(recording: &Recording) -> Markup {
    let axis = TimeAxis::new(recording);
    let faults: Vec<_> = recording.events.iter().filter(|event| event.kind == EventKind::Fault).collect();
    let texts: Vec<_> = faults.iter().map(|event| label(recording, event)).collect();
    let (labels, rows) = label_places(&axis, &faults, &texts);
    let ticks = axis.ticks();
    let places: Vec<_> = ticks.iter().map(|tick| axis.percent(*tick)).collect();
    let top = LABEL * rows + 4;
    let bottom = top + LANE * recording.lanes.len();
    html! {
        div.lanes {
            ul style={ "padding-top:" (top) "px" } { @for lane in &recording.lanes { li { (lane.name) } } }
            svg aria-hidden="true" height=(bottom + 20) {
                (bars(recording, &axis, top, LETTER))
                @for (text, (x, row, is_right)) in texts.iter().zip(&labels) {
                    line.fault x1=(percent(*x)) x2=(percent(*x)) y1=(LABEL * row + 4) y2=(bottom) {}
                    @let beside = if *is_right { -4 } else { 4 };
                    text.fault.end[*is_right] x=(percent(*x)) dx=(beside) y=(LABEL * row + 14) { (text) }
                }
                (marks(recording, &axis, top))
                @for ((tick, place), stays) in ticks.iter().zip(&places).zip(on_a_phone(&places, TICK_ROOM)) {
                    @let sticks_out = anchor(*place).is_none() && place + TICK_ROOM / 2.0 > 100.0;
                    @let needs_width = !stays || sticks_out;
                    text.tick.wide[needs_width] text-anchor=[anchor(*place)] x=(percent(*place)) y=(bottom + 15) {
                        (tick) @if *tick > 0.0 { " ms" }
                    }
                }
            }
        }
    }
}

/// What lasted for a while, in the lane of each participant. `top` is the upper edge of the first lane, and `letter` the
/// width of a letter in percent.
pub(super) fn bars(recording: &Recording, axis: &TimeAxis, top: usize, letter: f64) -> Markup {
    let height = LANE * recording.lanes.len();
    html! {
        @for (left, width) in axis.folds() {
            rect.fold x=(percent(left)) width=(percent(width)) y=(top) height=(height) {}
        }
        @for lane in 1..=recording.lanes.len() {
            line.grid x2="100%" y1=(top + lane * LANE) y2=(top + lane * LANE) {}
        }
        @for span in &recording.spans { (bar(axis, span, top, letter)) }
    }
}

/// The damage, and each use of the resource.
pub(super) fn marks(recording: &Recording, axis: &TimeAxis, top: usize) -> Markup {
    html! {
        @for (span, last_lane) in overlaps(recording) {
            rect.overlap x=(percent(axis.percent(span.from_ms))) width=(width(axis, span))
                y=(top + LANE * span.lane + 3) height=(LANE * (last_lane - span.lane) + 20) {}
        }
        @for event in &recording.events { (mark(axis, event, top)) }
    }
}

/// The text of a fault, with the name of the participant that it hits.
fn label(recording: &Recording, event: &Event) -> String {
    let Some(lane) = event.lane.and_then(|lane| recording.lanes.get(lane)) else { return event.text.clone() };
    // Some texts have a subject of their own, such as "the network" or "its clock".
    let has_subject = ["the ", "its "].iter().any(|article| event.text.starts_with(article));
    format!("{}{} {}", lane.name, if has_subject { ":" } else { "" }, event.text)
}

/// The place of each fault's label: its x in percent, its row, and whether it stands to the left of its line. Also
/// returns the number of rows.
fn label_places(axis: &TimeAxis, faults: &[&Event], texts: &[String]) -> (Vec<(f64, usize, bool)>, usize) {
    let mut taken: Vec<f64> = Vec::new();
    let mut places = Vec::new();
    for (event, text) in faults.iter().zip(texts) {
        let x = axis.percent(event.at_ms);
        let length = LETTER * text.chars().count() as f64 + 1.0;
        let is_right = x + length > 100.0;
        let (from, to) = if is_right { (x - length, x) } else { (x, x + length) };
        let row = taken.iter().position(|end| *end <= from).unwrap_or(taken.len());
        if row == taken.len() {
            taken.push(0.0);
        }
        taken[row] = to;
        places.push((x, row, is_right));
    }
    (places, taken.len())
}

fn bar(axis: &TimeAxis, span: &Span, top: usize, letter: f64) -> Markup {
    let (class, y, height) = match span.kind {
        SpanKind::Lease => ("lease", 6, 14),
        SpanKind::Overdue => ("overdue", 6, 14),
        SpanKind::Wait => ("wait", 6, 14),
        SpanKind::Belief => ("belief", 6, 14),
        SpanKind::Stopped | SpanKind::Delayed => ("stopped", 22, 5),
        _ => return html! {},
    };
    let length = span.to_ms - span.from_ms;
    let text = match span.kind {
        SpanKind::Lease if span.text.is_empty() => format!("lease, {}", quantity(length.round(), "ms")),
        _ => span.text.clone(),
    };
    let left = axis.percent(span.from_ms);
    let has_room = axis.percent(span.to_ms) - left > letter * text.chars().count() as f64 + 1.2;
    let y = top + LANE * span.lane + y;
    html! {
        rect.(class) x=(percent(left)) width=(width(axis, span)) y=(y) height=(height) {}
        @if has_room && !text.is_empty() && height > 10 { text.(class) x=(percent(left)) dx="12" y=(y + 11) { (text) } }
    }
}

/// The width of a span. A very short one is still visible.
fn width(axis: &TimeAxis, span: &Span) -> String {
    percent((axis.percent(span.to_ms) - axis.percent(span.from_ms)).max(0.3))
}

/// Each stretch with two holders, with its last lane. The recording has one span for each holder.
fn overlaps(recording: &Recording) -> Vec<(&Span, usize)> {
    let mut overlaps: Vec<(&Span, usize)> = Vec::new();
    for span in recording.spans.iter().filter(|span| span.kind == SpanKind::Overlap) {
        match overlaps.last_mut().filter(|(first, _)| first.from_ms == span.from_ms && first.lane < span.lane) {
            Some((_, last)) => *last = span.lane,
            None => overlaps.push((span, span.lane)),
        }
    }
    overlaps
}

/// The mark of a harm, or of a read or write of the resource.
fn mark(axis: &TimeAxis, event: &Event, top: usize) -> Markup {
    let x = percent(axis.percent(event.at_ms));
    let own_lane = event.lane.filter(|_| event.kind == EventKind::Harm);
    let Some(lane) = event.affects.or(own_lane) else { return html! {} };
    let y = top + LANE * lane + MIDDLE;
    html! {
        @if event.kind == EventKind::Harm {
            circle.harm cx=(x) cy=(y) r="8" {}
            text.harm x=(x) y=(y + 4) { "✕" }
        } @else {
            circle.use cx=(x) cy=(y) r="3" {}
        }
    }
}
