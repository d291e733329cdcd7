//! The report for people: one HTML file that needs no network and no other file. Scripts only add keys to the matrix;
//! everything can be read and opened without them.
//! [`picture`] draws one time line as a file of its own, and [`overview_picture`] the overview.

mod baseline;
mod cost;
mod curves;
mod dots;
mod events;
mod group;
mod lanes;
mod matrix;
mod method;
mod overview;
pub(crate) mod overview_picture;
mod own_lock;
pub(crate) mod picture;
mod scale;
mod time_axis;
mod timelines;
mod verdict;

use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::advice::{self, Piece, Text};
use super::circumstances;
use super::findings::Findings;
use super::number::{capitalised, in_words};
use crate::comparison::data::{Comparison, Effect, FaultResult};

const STYLE: [&str; 3] =
    [include_str!("html/colours.css"), include_str!("html/lanes.css"), include_str!("html/style.css")];
const SCRIPT: &str = include_str!("html/script.js");

/// A part of the page.
struct Section {
    id: &'static str,
    title: &'static str,
    content: Markup,
}

/// The report of a comparison as one HTML file.
pub(crate) fn html(run: &Comparison) -> String {
    let findings = &Findings::new(run);
    let sections = sections(findings);
    let title = title(run);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { "Hasp: " (title) }
                // Otherwise browsers ask for /favicon.ico.
                link rel="icon" href="data:,";
                style { @for part in STYLE { (PreEscaped(part)) } }
            }
            body {
                @if run.verdicts.is_empty() { a.skip href="#verdict" { "Skip to the verdict" } }
                (hatching())
                header #top {
                    h1 { (title) }
                    p.run { (about_run(run)) }
                    (warnings(run))
                    @if let Some(warning) = findings.noise() { p.warning { (warning) } }
                    @for verdict in &run.verdicts { (own_lock::verdict(findings, verdict)) }
                    @if !run.has_only_a_verdict() { (overview::overview(findings)) }
                    @for note in super::drivers::notes(findings) { p.note { (note) } }
                    @if run.verdicts.is_empty() {
                        p.claim { @for sentence in advice::claim(findings) { (text(&sentence)) " " } }
                    }
                    nav aria-label="Sections" {
                        ul { @for section in &sections { li { a href={ "#" (section.id) } { (section.title) } } } }
                    }
                }
                main {
                    @for (at, section) in sections.iter().enumerate() {
                        section id=(section.id) { h2 { (at + 1) ". " (section.title) } (section.content) }
                    }
                }
                script { (PreEscaped(SCRIPT)) }
            }
        }
    };
    page.into_string()
}

/// All sections that have something to show.
fn sections(findings: &Findings<'_>) -> Vec<Section> {
    let section = |id, title, content| Section { id, title, content };
    let run = findings.run;
    let mut sections = Vec::new();
    if run.verdicts.is_empty() {
        sections.push(section("verdict", "Verdict", verdict::verdict(findings)));
    } else if run.strategies.len() > run.verdicts.len() {
        sections.push(section("verdict", "Beside the other locks", verdict::verdict(findings)));
    }
    if let Some(changes) = &run.changes {
        sections.push(section("changes", "Changes since the earlier run", baseline::changes(changes)));
    }
    if !run.measurements.is_empty() {
        sections.push(section("cost", "Cost", cost::cost(findings)));
    }
    if !run.faults.is_empty() {
        if !run.has_only_a_verdict() {
            sections.push(section("faults", "Faults", matrix::matrix(findings)));
        }
        sections.push(section("time-lines", "Time lines", timelines::timelines(findings)));
    }
    sections.push(section("method", "Method and environment", method::method(findings)));
    let circumstances = circumstances::of_verdict(findings);
    if !circumstances.is_empty() && !run.has_only_a_verdict() {
        sections.push(section("otherwise", "What would change the verdict", verdict::otherwise(&circumstances)));
    }
    sections
}

fn title(run: &Comparison) -> String {
    let has_costs = !run.measurements.is_empty();
    match &run.strategies[..] {
        [one] if has_costs => format!("{}: what it costs, and what breaks it", one.name),
        [one] => format!("{}: what breaks it", one.name),
        all if has_costs => format!("{} locks: what each costs, and what breaks it", capitalised(&in_words(all.len()))),
        all => format!("{} locks: what breaks each of them", capitalised(&in_words(all.len()))),
    }
}

/// The pattern of folded time.
fn hatching() -> Markup {
    html! {
        svg.hidden aria-hidden="true" {
            pattern #hatching width="5" height="5" patternUnits="userSpaceOnUse" { rect.grid width="1" height="5" {} }
        }
    }
}

/// Version, machine, date and duration in one line.
fn about_run(run: &Comparison) -> String {
    let mut facts = vec![format!("Hasp {}", run.hasp)];
    let cores = run.environment.cores;
    facts.push(format!("{cores} {}", if cores == 1 { "core" } else { "cores" }));
    facts.push(readable(&run.started));
    facts.push(match run.took_s {
        seconds if seconds < 100.0 => format!("{seconds:.0} s"),
        seconds => format!("{:.0} min", seconds / 60.0),
    });
    facts.extend(run.interrupted.then(|| "interrupted".to_owned()));
    // Nothing is documented of a driver.
    if !run.strategies.iter().any(|strategy| strategy.driver) {
        facts.push(format!("{}every outcome as documented", if run.as_documented { "" } else { "NOT " }));
    }
    facts.join(" · ")
}

/// A time such as `2026-12-23T12:34:56Z`, for people.
fn readable(time: &str) -> String {
    time.replace('T', " ").replace('Z', " UTC")
}

/// What a reader must know before anything else.
fn warnings(run: &Comparison) -> Markup {
    let surprises: Vec<_> = run.faults.iter().filter(|cell| !cell.as_documented).collect();
    html! {
        @if run.interrupted {
            p.warning { strong { "This run was interrupted." } " What is missing here was not measured or played." }
        }
        @for sentence in &run.left_out { p.warning { strong { "Left out:" } " " (sentence) } }
        @for warning in super::drivers::warnings(run) { p.warning { (warning) } }
        @if !run.as_documented {
            p.warning {
                @if run.verdicts.len() == run.strategies.len() {
                    strong { "A fault was inconclusive." }
                } @else {
                    strong { "Not everything is as documented." }
                }
                @for cell in surprises {
                    " " a href=(link(cell)) { (cell.scenario) " " (cell.strategy) } ": " (effect(cell)) "."
                }
            }
        }
    }
}

/// The effect of a fault in a word or two.
fn effect(cell: &FaultResult) -> &'static str {
    match cell.observed {
        Effect::Unsafe => "breaks",
        Effect::Stuck => "stuck or slow",
        Effect::Holds => cell.in_words(),
        Effect::NotPlayed if cell.cannot_apply() => "does not apply",
        Effect::NotPlayed if cell.is_of_driver() => cell.in_words(),
        Effect::NotPlayed => "was not played",
        Effect::Inconclusive => "inconclusive",
    }
}

/// The permalink of a play.
fn link(cell: &FaultResult) -> String {
    link_to(&cell.scenario, &cell.strategy)
}

fn link_to(scenario: &str, strategy: &str) -> String {
    // The name of a driver may contain anything. Browsers encode the other characters themselves.
    format!("#{scenario}/{}", strategy.replace('%', "%25"))
}

/// The heads of columns.
fn heads(titles: &[&str]) -> Markup {
    html! { @for title in titles { th role="columnheader" scope="col" { (title) } } }
}

/// The heads of columns with numbers.
fn number_heads(titles: &[&str]) -> Markup {
    html! { @for title in titles { th.v role="columnheader" scope="col" { (title) } } }
}

fn text(text: &Text) -> Markup {
    html! {
        @for piece in text {
            @match piece {
                Piece::Words(words) => (words),
                Piece::Figure(figure) => b { (figure) },
                Piece::Play { scenario, strategy } => a href=(link_to(scenario, strategy)) { (scenario) },
                Piece::Strategy { name, scenario } => a.name href=(link_to(scenario, name)) { (name) },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::tests::sample;

    #[test]
    fn another_library_is_shown_among_the_costs_and_is_no_choice() {
        let page = html(&sample());
        let (verdict, rest) = page.split_once("<section id=\"cost\">").unwrap();
        let (cost, faults) = rest.split_once("<section id=\"faults\">").unwrap();
        assert!(cost.contains("<tr class=\"peer\"><th class=\"name\" scope=\"row\">rslock</th>"), "{cost}");
        let (matrix, method) = faults.split_once("<section id=\"method\">").unwrap();
        assert!(!verdict.contains("rslock") && !matrix.contains("rslock"), "{page}");
        assert!(method.contains("0.10.0, on one Redis"), "{method}");
    }
}
