//! The fault matrix: a row for each fault, a column for each strategy. Each cell leads to its time line.

use maud::{Markup, html};

use super::{effect, link};
use crate::comparison::data::{Effect, FaultResult, ScenarioInfo, StrategyInfo};
use crate::report::findings::{Findings, Mark};
use crate::report::number::{capitalised, in_words};

pub(super) fn matrix(findings: &Findings<'_>) -> Markup {
    let run = findings.run;
    let differ = run.scenarios.iter().filter(|info| !is_same(findings, info)).count();
    let mut families: Vec<&str> = Vec::new();
    for info in &run.scenarios {
        if !families.contains(&&*info.family) {
            families.push(&info.family);
        }
    }
    let is_long = run.scenarios.len() > 2 * families.len();
    html! {
        p { (summary(findings)) }
        (legend())
        @if differ > 0 && differ < run.scenarios.len() {
            p.filter {
                input #only type="checkbox";
                label for="only" { " Only the " (differ) " faults where strategies differ" }
            }
        }
        table #matrix role="table" style={ "--strategies:" (run.strategies.len()) } {
            thead role="rowgroup" {
                tr role="row" {
                    th.fault role="columnheader" scope="col" { span.hidden { "fault" } }
                    @for (at, strategy) in run.strategies.iter().enumerate() {
                        th.new-group[begins_group(&run.strategies, at)] role="columnheader" scope="col" {
                            span { (strategy.name) }
                        }
                    }
                }
            }
            @for family in families {
                tbody role="rowgroup" {
                    @if is_long { (family_row(findings, family)) }
                    @for info in run.scenarios.iter().filter(|info| info.family == family) { (row(findings, info)) }
                }
            }
        }
    }
}

/// Whether a fault has the same effect on all strategies that it applies to.
fn is_same(findings: &Findings<'_>, info: &ScenarioInfo) -> bool {
    let mut effects = findings.played(&info.id).map(|(_, cell)| cell.observed);
    let first = effects.next();
    effects.all(|effect| Some(effect) == first)
}

fn begins_group(strategies: &[StrategyInfo], at: usize) -> bool {
    at > 0 && strategies[at].group != strategies[at - 1].group
}

fn summary(findings: &Findings<'_>) -> String {
    let run = findings.run;
    let count = |is: fn(&FaultResult) -> bool| run.faults.iter().filter(|cell| is(cell)).count();
    let (broke, cannot) = (count(FaultResult::broke), count(FaultResult::cannot_apply));
    let held = count(|cell| cell.observed == Effect::Holds && !cell.overlaps);
    format!(
        "{} faults, played with real servers, processes and clocks. In {broke} plays the lock broke or was stuck, \
         and in {held} it held; {cannot} combinations cannot happen. Each cell opens its time line.",
        capitalised(&in_words(run.scenarios.len()))
    )
}

/// What the marks mean.
pub(super) const LEGEND: [(Mark, &str); 5] = [
    (Mark::Breaks, "breaks"),
    (Mark::BreaksAll, "breaks every strategy"),
    (Mark::Stuck, "safe, but stuck or slow"),
    (Mark::Holds, "holds"),
    (Mark::NotPlayed, "cannot happen, or not played"),
];

pub(super) fn legend() -> Markup {
    html! {
        ul.legend {
            @for (mark, message) in LEGEND { li { span.mark.(class(mark)) { (sign(mark)) } " " (message) } }
            li { span.mark.(class(Mark::Overlaps)) { (sign(Mark::Overlaps)) } " two holders, but the data is intact" }
            li { span.mark.holds.surprise { (sign(Mark::Holds)) } " not as documented" }
        }
    }
}

/// The title of a family, and how many of its faults break each strategy.
fn family_row(findings: &Findings<'_>, family: &str) -> Markup {
    let members = || findings.run.scenarios.iter().filter(|info| info.family == family);
    html! {
        tr.family role="row" {
            th role="rowheader" scope="rowgroup" { (family) " " small { (members().count()) } }
            @for (at, strategy) in findings.run.strategies.iter().enumerate() {
                @let broke = members().filter(|info| findings.broke(&info.id, &strategy.name)).count();
                td.new-group[begins_group(&findings.run.strategies, at)] role="cell" { @if broke > 0 { (broke) } }
            }
        }
    }
}

fn row(findings: &Findings<'_>, info: &ScenarioInfo) -> Markup {
    html! {
        tr.same[is_same(findings, info)] role="row" {
            th.fault role="rowheader" scope="row" id=(info.id) { span.id { (info.id) } " " (info.title) }
            @for (at, strategy) in findings.run.strategies.iter().enumerate() {
                td.new-group[begins_group(&findings.run.strategies, at)] role="cell" {
                    @if let Some(cell) = findings.cell(&info.id, &strategy.name) { (link_of(findings, cell)) }
                }
            }
        }
    }
}

pub(super) fn link_of(findings: &Findings<'_>, cell: &FaultResult) -> Markup {
    let mark = findings.mark(cell);
    let surprise = if cell.as_documented { "" } else { ", not as documented" };
    let name = format!("{}, {}: {}{surprise}", cell.scenario, cell.strategy, effect(cell));
    html! { a.mark.(class(mark)).surprise[!cell.as_documented] href=(link(cell)) aria-label=(name) { (sign(mark)) } }
}

pub(super) fn class(mark: Mark) -> &'static str {
    match mark {
        Mark::Breaks => "breaks",
        Mark::BreaksAll => "breaks-all",
        Mark::Stuck | Mark::Overlaps => "stuck",
        Mark::Holds => "holds",
        Mark::NotPlayed => "none",
        Mark::Inconclusive => "unclear",
    }
}

pub(super) fn sign(mark: Mark) -> &'static str {
    match mark {
        Mark::Breaks | Mark::BreaksAll => "✕",
        Mark::Stuck => "○",
        Mark::Overlaps => "=",
        Mark::Holds => "✓",
        Mark::NotPlayed => "–",
        Mark::Inconclusive => "?",
    }
}
