//! The overview as an SVG file, for the README. It needs no other file, and looks right on a light and on a dark page.

use maud::{Markup, PreEscaped, html};

use super::matrix::{LEGEND, class, sign};
use super::overview::bar;
use super::{about_run, title};
use crate::comparison::data::{Comparison, StoreInfo};
use crate::report::findings::{Findings, Mark};
use crate::report::overview::{Overview, Row, wrap};
use crate::table::Medium;

const STYLE: [&str; 2] = [include_str!("colours.css"), include_str!("overview_picture.css")];

/// Sizes in pixels: the edge, the left ends of the columns, the width of a fault's column, and heights.
const EDGE: usize = 14;
const STORES: usize = 164;
const BARS: usize = 320;
const FAULTS: usize = 470;
const COLUMN: usize = 72;
const HEADER: usize = 76;
const ROW: usize = 25;
const LINE: usize = 15;
/// The least width, which the legend needs.
const WIDTH: usize = 720;
/// The usual width of a small letter.
const LETTER: usize = 6;

/// The overview of a comparison as an SVG file.
pub(crate) fn picture(run: &Comparison) -> String {
    let findings = Findings::new(run);
    let overview = Overview::new(&findings);
    let width = WIDTH.max(FAULTS + COLUMN * overview.faults.len() + EDGE);
    let bottom = HEADER + ROW * overview.rows.len();
    let mut settings: Vec<_> = run.environment.stores.iter().map(StoreInfo::with_settings).collect();
    settings.dedup();
    let letters = (width - 2 * EDGE) / LETTER;
    let mut notes = [wrap(overview.key().split(' '), " ", letters), wrap(settings, " · ", letters)].concat();
    notes.extend(
        run.left_out.iter().flat_map(|sentence| wrap(format!("Left out: {sentence}").split(' '), " ", letters)),
    );
    notes.push(about_run(run));
    let height = bottom + ROW + EDGE + LINE * notes.len() + EDGE;
    let svg = html! {
        svg xmlns="http://www.w3.org/2000/svg" viewBox=(format!("0 0 {width} {height}")) role="img" {
            title { (title(run)) }
            style { @for part in STYLE { (PreEscaped(part)) } }
            rect.ground width=(width) height=(height) rx="6" {}
            (heading(overview.cost_title().unwrap_or_default(), BARS - 44, 26, "start"))
            @for (at, info) in overview.faults.iter().enumerate() { (heading(&info.name, middle(at), 12, "middle")) }
            @for (at, one) in overview.rows.iter().enumerate() {
                g.naive[!one.strategy.is_serious()] transform=(format!("translate(0 {})", HEADER + ROW * at)) {
                    @if at == 0 || one.begins_group { line.rule x1=(EDGE) x2=(width - EDGE) {} }
                    (row(&findings, one))
                }
            }
            g transform=(format!("translate(0 {bottom})")) {
                line.rule x1=(EDGE) x2=(width - EDGE) {}
                g transform="translate(0 6)" { (legend()) }
                @for (at, note) in notes.iter().enumerate() {
                    text.small x=(EDGE) y=(ROW + LINE * (at + 1) + 8) { (note) }
                }
            }
        }
    };
    // XML allows no control characters.
    Medium::Output.escape(&svg.into_string()) + "\n"
}

/// The middle of a fault's column.
const fn middle(column: usize) -> usize {
    FAULTS + COLUMN * column + COLUMN / 2
}

/// The title of a column, in lines of this many letters.
fn heading(text: &str, x: usize, letters: usize, anchor: &str) -> Markup {
    let lines = wrap(text.split(' '), " ", letters);
    html! {
        @for (at, line) in lines.iter().enumerate() {
            @let y = (HEADER + 7).saturating_sub(LINE * (lines.len() - at));
            text.small x=(x) y=(y) text-anchor=(anchor) { (line) }
        }
    }
}

fn row(findings: &Findings<'_>, row: &Row<'_>) -> Markup {
    html! {
        text.name x=(EDGE) y="17" { (row.strategy.name) }
        text.small x=(STORES) y="17" { (row.store) }
        @if let Some(cost) = &row.cost { text.cost x=(BARS - 6) y="17" { (cost) } }
        svg x=(BARS) y="7" width=(FAULTS - BARS - 8) height="12" { (bar(row)) }
        @for (at, cell) in row.cells.iter().enumerate() {
            @if let Some(cell) = cell { (mark(findings.mark(cell), middle(at))) }
        }
    }
}

fn mark(mark: Mark, x: usize) -> Markup {
    html! {
        g class=(class(mark)) {
            rect x=(x - 11) y="3" width="22" height="19" rx="2" {}
            text.sign x=(x) y="17" { (sign(mark)) }
        }
    }
}

fn legend() -> Markup {
    let places = LEGEND.iter().scan(EDGE + 11, |next, (_, message)| {
        let x = *next;
        *next += 44 + LETTER * message.len();
        Some(x)
    });
    html! {
        @for ((one, message), x) in LEGEND.iter().zip(places) { (mark(*one, x)) text.small x=(x + 16) y="17" { (message) } }
    }
}
