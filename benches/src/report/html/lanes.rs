//! The picture of a play: a lane for each client, for the store and for the resource, over time.

use lock_lab::recording::{Event, EventKind, Recording, Span, SpanKind};
use maud::{Markup, html};

use super::dots::percent;
use super::scale::{anchor, on_a_phone};
use super::time_axis::TimeAxis;
use crate::report::number::quantity;
use crate::report::overview::wrap;

/// Heights in pixels, from the top of a lane to the middle of its bars, of a lane, and of a fault's label.
pub(super) const MIDDLE: usize = 13;
pub(super) const LANE: usize = 30;
const LABEL: usize = 16;
/// The usual width of a letter in pixels, on a bar and in the bold label of a fault. They suit a wide font.
const LETTER: f64 = 6.5;
const BOLD_LETTER: f64 = 8.5;
/// The distances in pixels from the start of a bar to its text, and from the line of a fault to its label.
const INDENT: f64 = 12.0;
const GAP: f64 = 4.0;
/// These follow from the layouts of `style.css`, less a scroll bar.
const IN_THE_REPORT: Widths = Widths { narrow: 580.0, wide: 940.0 };
/// The room for a label of the axis in percent, on a phone.
const TICK_ROOM: f64 = 24.0;

/// The least widths of a chart in pixels. A chart shrinks with the window, but its texts keep their size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Widths {
    /// While it shows the texts of bars and faults.
    pub(super) narrow: f64,
    /// While it also shows the texts of the class `wide`.
    pub(super) wide: f64,
}

/// The text of a fault, above the lanes.
struct Label {
    lines: Vec<String>,
    /// The place of the fault, in percent.
    x: f64,
    first_row: usize,
    /// Whether it stands to the left of the fault.
    is_left: bool,
}

pub(super) fn lanes(recording: &Recording) -> Markup {
    let axis = TimeAxis::new(recording);
    let (labels, rows) = labels(recording, &axis);
    let mut ticks = axis.ticks();
    // At the very end, a label would leave the chart or run into its neighbour.
    ticks.retain(|tick| axis.percent(*tick) < 96.0);
    let places: Vec<_> = ticks.iter().map(|tick| axis.percent(*tick)).collect();
    let top = LABEL * rows + 4;
    let bottom = top + LANE * recording.lanes.len();
    html! {
        div.lanes {
            ul style={ "padding-top:" (top) "px" } { @for lane in &recording.lanes { li { (lane.name) } } }
            svg aria-hidden="true" height=(bottom + 20) {
                (bars(recording, &axis, top, IN_THE_REPORT))
                @for Label { lines, x, first_row, is_left } in labels {
                    line.fault x1=(percent(x)) x2=(percent(x)) y1=(LABEL * first_row + 4) y2=(bottom) {}
                    @let beside = if is_left { -GAP } else { GAP };
                    @for (row, line) in (first_row..).zip(lines) {
                        text.fault.end[is_left] x=(percent(x)) dx=(beside) y=(LABEL * row + 14) { (line) }
                    }
                }
                (marks(recording, &axis, top))
                @for ((tick, place), stays) in ticks.iter().zip(&places).zip(on_a_phone(&places, TICK_ROOM)) {
                    @let sticks_out = place + TICK_ROOM / 2.0 > 100.0;
                    @let needs_width = !stays || sticks_out;
                    text.tick.wide[needs_width] text-anchor=[anchor(*place)] x=(percent(*place)) y=(bottom + 15) {
                        (tick) @if *tick > 0.0 { " ms" }
                    }
                }
            }
        }
    }
}

/// What lasted for a while, in the lane of each participant. `top` is the upper edge of the first lane.
pub(super) fn bars(recording: &Recording, axis: &TimeAxis, top: usize, widths: Widths) -> Markup {
    let height = LANE * recording.lanes.len();
    html! {
        @for (left, width) in axis.folds() {
            rect.fold x=(percent(left)) width=(percent(width)) y=(top) height=(height) {}
        }
        @for lane in 1..=recording.lanes.len() {
            line.grid x2="100%" y1=(top + lane * LANE) y2=(top + lane * LANE) {}
        }
        @for span in &recording.spans { (bar(axis, span, top, widths)) }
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
fn fault_text(recording: &Recording, event: &Event) -> String {
    let Some(lane) = event.lane.and_then(|lane| recording.lanes.get(lane)) else { return event.text.clone() };
    // Some texts have a subject of their own, such as "the network" or "its clock".
    let has_subject = ["the ", "its "].iter().any(|article| event.text.starts_with(article));
    format!("{}{} {}", lane.name, if has_subject { ":" } else { "" }, event.text)
}

/// The labels of the faults, placed so that they fit the narrowest chart. Also returns the number of rows.
fn labels(recording: &Recording, axis: &TimeAxis) -> (Vec<Label>, usize) {
    let width = IN_THE_REPORT.narrow;
    let length = |text: &String| GAP + BOLD_LETTER * text.chars().count() as f64;
    // Where the last label of each row ends.
    let mut ends: Vec<f64> = Vec::new();
    let mut labels = Vec::new();
    for fault in recording.events.iter().filter(|event| event.kind == EventKind::Fault) {
        let (text, x) = (fault_text(recording, fault), axis.percent(fault.at_ms));
        let at = width * x / 100.0;
        let is_left = x > 50.0 && at + length(&text) > width;
        let room = if is_left { at } else { width - at };
        let lines = lines(&text, ((room - GAP) / BOLD_LETTER) as usize);
        let longest = lines.iter().map(length).fold(0.0, f64::max);
        let from = if is_left { at - longest } else { at };
        let is_free = |first: &usize| ends[*first..].iter().take(lines.len()).all(|end| *end <= from);
        let first_row = (0..ends.len()).find(is_free).unwrap_or(ends.len());
        let rows = first_row..first_row + lines.len();
        ends.resize(ends.len().max(rows.end), 0.0);
        ends[rows].fill(from + longest);
        labels.push(Label { lines, x, first_row, is_left });
    }
    (labels, ends.len())
}

/// Breaks a text into lines of at most so many letters. A longer word, such as a key, is broken too.
fn lines(text: &str, letters: usize) -> Vec<String> {
    let words: Vec<Vec<char>> = text.split(' ').map(|word| word.chars().collect()).collect();
    wrap(words.iter().flat_map(|word| word.chunks(letters).map(String::from_iter)), " ", letters)
}

fn bar(axis: &TimeAxis, span: &Span, top: usize, widths: Widths) -> Markup {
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
    let share = (axis.percent(span.to_ms) - left) / 100.0;
    let fits = |chart: f64| share * chart > INDENT + LETTER * text.chars().count() as f64;
    let y = top + LANE * span.lane + y;
    html! {
        rect.(class) x=(percent(left)) width=(width(axis, span)) y=(y) height=(height) {}
        @if fits(widths.wide) && !text.is_empty() && height > 10 {
            text.(class).wide[!fits(widths.narrow)] x=(percent(left)) dx=(INDENT) y=(y + 11) { (text) }
        }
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
