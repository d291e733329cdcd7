//! One time line as an SVG file, for the documentation. Its steps have numbers, and a sentence for each number follows
//! below the lanes. It needs no other file, and looks right on a light and on a dark page.

use lock_lab::outline::Outline;
use lock_lab::recording::{Event, EventKind, Lane, LaneKind, Recording, Span, SpanKind};
use maud::{Markup, PreEscaped, html};

use super::dots::percent;
use super::lanes::{LANE, MIDDLE, Widths, bars, marks};
use super::time_axis::TimeAxis;

const STYLE: [&str; 3] = [include_str!("colours.css"), include_str!("lanes.css"), include_str!("picture.css")];

/// Sizes in pixels: the usual width of the picture, the column of the names, the edge, and the height of a line of text.
const WIDTH: usize = 800;
const NAMES: usize = 104;
const EDGE: usize = 14;
const LINE: usize = 22;
/// The upper edge of the first lane. The numbers are above it.
const TOP: usize = EDGE + LINE;

/// The time line of a play as an SVG file. `store` is the name of the store.
pub(crate) fn picture(title: &str, store: &str, recording: &Recording) -> String {
    let Outline { recording, commands, .. } = Outline::new(recording);
    let (lanes, steps) = (&recording.lanes, &recording.events);
    // The numbers need room.
    let width = WIDTH.max(NAMES + EDGE + LINE * steps.len());
    let bottom = TOP + LANE * lanes.len();
    let height = bottom + LINE * steps.len() + 2 * EDGE;
    let sentences: Vec<_> = steps.iter().map(|step| format!("{}.", step.text)).collect();
    let svg = html! {
        svg xmlns="http://www.w3.org/2000/svg" viewBox=(format!("0 0 {width} {height}")) role="img" {
            title { (title) }
            desc { (sentences.join(" ")) }
            style { @for part in STYLE { (PreEscaped(part)) } }
            rect.ground width=(width) height=(height) rx="6" {}
            @for (at, lane) in lanes.iter().enumerate() {
                text x=(EDGE) y=(TOP + LANE * at + MIDDLE + 5) { (name(lane, store)) }
            }
            svg.chart x=(NAMES) width=(width - NAMES - EDGE) height=(bottom) overflow="visible" {
                (chart(&recording, width - NAMES - EDGE))
            }
            @for (at, (step, commands)) in steps.iter().zip(&commands).enumerate() {
                g transform=(format!("translate({} {})", EDGE + 9, bottom + LINE * at + 2 * EDGE)) {
                    (number(at + 1, step))
                    text.damage[is_damage(step)] x="18" y="5" {
                        (step.text) @if !commands.is_empty() { tspan.command dx="10" { (commands) } }
                    }
                }
            }
        }
    };
    svg.into_string() + "\n"
}

/// The lanes, and above them the numbers of the steps. A line leads from each number to its step.
fn chart(recording: &Recording, width: usize) -> Markup {
    let axis = TimeAxis::new(recording);
    let bottom = TOP + LANE * recording.lanes.len();
    let steps = || recording.events.iter().map(|step| (step, percent(axis.percent(step.at_ms))));
    html! {
        @for (step, x) in steps() {
            line.step.damage[is_damage(step)] x1=(x) x2=(x) y1=(EDGE) y2=(bottom) {}
        }
        (bars(recording, &axis, TOP, Widths { narrow: width as f64, wide: width as f64 }))
        (marks(recording, &axis, TOP))
        @for (at, (step, x)) in steps().enumerate() {
            // A bar shows its steps.
            @if let Some(lane) = step.lane.filter(|lane| !is_damage(step) && !has_bar(recording, *lane, step.at_ms)) {
                circle.use cx=(x) cy=(TOP + LANE * lane + MIDDLE) r="3" {}
            }
            svg x=(x) y=(EDGE) overflow="visible" { (number(at + 1, step)) }
        }
    }
}

/// Whether the client of this lane has a bar at this step.
fn has_bar(recording: &Recording, lane: usize, at_ms: f64) -> bool {
    let is_bar = |span: &&Span| matches!(span.kind, SpanKind::Lease | SpanKind::Overdue | SpanKind::Wait);
    recording.spans.iter().filter(is_bar).any(|span| span.lane == lane && (span.from_ms..=span.to_ms).contains(&at_ms))
}

fn name(lane: &Lane, store: &str) -> String {
    match lane.kind {
        LaneKind::Client if lane.name.len() <= 2 => format!("client {}", lane.name),
        LaneKind::Store => store.to_owned(),
        _ => lane.name.clone(),
    }
}

/// The number of a step, in a circle.
fn number(number: usize, step: &Event) -> Markup {
    html! { g.number.damage[is_damage(step)] { circle r="9" {} text y="4" { (number) } } }
}

fn is_damage(step: &Event) -> bool {
    step.kind == EventKind::Harm
}
