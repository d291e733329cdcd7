//! The time line of each play: why it ended as it did, what happened, and what would change it. A few telling ones are
//! always visible. The others appear when a link leads to them, which needs no script.

use std::collections::BTreeSet;

use lock_lab::invocation;
use maud::{Markup, html};

use super::events::{Detail, events};
use super::lanes::lanes;
use super::own_lock::with_code;
use super::{effect, text};
use crate::comparison::data::{Effect, FaultResult, Profile};
use crate::report::circumstances;
use crate::report::findings::{Findings, Mark};
use crate::report::number::capitalised;
use crate::report::own_lock::name_of;

/// How many time lines are always visible, and printed.
const TELLING: usize = 3;

pub(super) fn timelines(findings: &Findings<'_>) -> Markup {
    let telling = if findings.run.verdicts.is_empty() { telling(findings) } else { of_own_locks(findings) };
    let is_telling = |cell: &FaultResult| telling.iter().any(|one| std::ptr::eq(*one, cell));
    let others = findings.run.faults.iter().filter(|cell| !is_telling(cell));
    html! {
        p {
            "Recorded while the faults were played. These are the most instructive; "
            @if findings.run.has_only_a_verdict() {
                a href="#top" { "each link of the verdict" }
            } @else {
                a href="#faults" { "each cell of the matrix" }
            }
            " opens its time line here. Time is to scale between the hatched stretches, in which nothing happened."
        }
        (legend())
        @for cell in others { (timeline(findings, cell, false)) }
        @for cell in &telling { (timeline(findings, cell, true)) }
    }
}

/// The plays of all that the user must fix. If there is nothing, the first few of the others, with the breaks first.
fn of_own_locks<'a>(findings: &Findings<'a>) -> Vec<&'a FaultResult> {
    let mut open = Vec::new();
    for verdict in &findings.run.verdicts {
        let own =
            findings.run.faults.iter().filter(|cell| cell.strategy == verdict.strategy && cell.recording.is_some());
        let (mut to_fix, mut others): (Vec<_>, Vec<_>) =
            own.partition(|cell| verdict.fix.iter().any(|entry| entry.scenario == cell.scenario));
        others.sort_by_key(|cell| !cell.broke());
        others.truncate(TELLING);
        to_fix.sort_by_key(|cell| cell.observed == Effect::Stuck);
        open.extend(if to_fix.is_empty() { others } else { to_fix });
    }
    open
}

/// The plays that show the most: surprises, then what breaks every lock and its remedy, then what the choice decides.
fn telling<'a>(findings: &Findings<'a>) -> Vec<&'a FaultResult> {
    let played = || findings.run.faults.iter().filter(|cell| cell.recording.is_some());
    let surprises = played().filter(|cell| !cell.as_documented);
    let first_of = |mark| {
        let mut cells = findings.run.strategies.iter().flat_map(move |strategy| {
            played().filter(move |cell| cell.strategy == strategy.name && findings.mark(cell) == mark)
        });
        cells.next()
    };
    let paused = first_of(Mark::BreaksAll);
    let fenced = paused.and_then(|cell| findings.cell(&format!("{}+f", cell.scenario), &cell.strategy));
    let mut telling: Vec<&FaultResult> = Vec::new();
    for cell in surprises.chain(paused).chain(fenced).chain(first_of(Mark::Breaks)) {
        if telling.len() < TELLING && cell.recording.is_some() && !telling.iter().any(|one| std::ptr::eq(*one, cell)) {
            telling.push(cell);
        }
    }
    telling
}

fn legend() -> Markup {
    let bar = |class, message| {
        html! {
            li { svg width="22" height="11" aria-hidden="true" { rect.(class) width="22" height="11" {} } " " (message) }
        }
    };
    html! {
        ul.legend {
            (bar("lease", "holds the lock"))
            (bar("overdue", "acts after its lease"))
            (bar("wait", "waits"))
            (bar("stopped", "paused or delayed"))
            (bar("belief", "what the store believes"))
            (bar("overlap", "two holders"))
            li { span.harm { "✕" } " harm" }
            li { "● reads or writes the resource" }
        }
    }
}

fn timeline(findings: &Findings<'_>, cell: &FaultResult, is_telling: bool) -> Markup {
    let info = findings.run.scenarios.iter().find(|info| info.id == cell.scenario);
    let name = info.map(|info| if cell.is_of_driver() { name_of(findings.run, &info.id) } else { &info.name });
    let tone = super::matrix::class(findings.mark(cell));
    html! {
        article.telling[is_telling] id={ (cell.scenario) "/" (cell.strategy) } tabindex="-1" {
            h3 {
                (cell.scenario) " " @if let Some(name) = name { (name) ", " }
                span.name { (cell.strategy) } " " span.outcome.(tone) { (effect(cell)) }
            }
            (reasons(findings, cell))
            @if cell.observed != Effect::NotPlayed || cell.recording.is_some() { (play(findings, cell)) }
            p.back {
                @if findings.run.has_only_a_verdict() {
                    a href="#top" { "Back to the verdict" }
                } @else {
                    a href={ "#" (cell.scenario) } { "Back to the matrix" }
                }
            }
        }
    }
}

/// Why the play ended as it did.
fn reasons(findings: &Findings<'_>, cell: &FaultResult) -> Markup {
    let verdict = findings.run.verdict(&cell.strategy);
    let entry = verdict.and_then(|verdict| verdict.entries().find(|entry| entry.scenario == cell.scenario));
    // The time line marks the events that show them.
    let anomalies: BTreeSet<_> = cell.seen.iter().map(|seen| (&seen.anomaly, &seen.means)).collect();
    html! {
        @if let Some(entry) = entry {
            p { (with_code(&entry.cause)) " " (with_code(&entry.remedy)) }
        } @else {
            @if verdict.is_none() { p { (capitalised(&cell.reason)) "." } }
            @if let Some(because) = &cell.inconclusive_because { p { (capitalised(because)) "." } }
        }
        @if let Some(number) = cell.disturbed_request {
            p { "The requests of the call were disturbed in turn. This play disturbed number " (number) "." }
        }
        @if !cell.as_documented && !cell.is_of_driver() { p.warning { strong { "This is not as documented." } } }
        @for (anomaly, means) in anomalies { p.note { b { (anomaly) } ": " (means) "." } }
        @for figure in &cell.figures {
            p.note {
                (capitalised(&figure.of)) ": " (figure.value)
                @if let Some(limit) = figure.at_most { " (at most " (limit) " is good)" }
            }
        }
    }
}

fn play(findings: &Findings<'_>, cell: &FaultResult) -> Markup {
    let info = findings.run.scenarios.iter().find(|info| info.id == cell.scenario);
    let steps =
        info.map(
            |info| if cell.is_of_driver() && !info.driver_steps.is_empty() { &info.driver_steps } else { &info.steps },
        );
    let is_alone = cell.is_of_driver() && findings.run.strategies.len() == 1;
    // With all faults, the requests of the many plays that hold would make the file too large.
    let is_short = findings.run.profile == Profile::Full
        && cell.observed == Effect::Holds
        && cell.as_documented
        && !cell.is_of_driver();
    let detail = if is_short { Detail::Main } else { Detail::All };
    html! {
        @if let Some(steps) = steps.filter(|steps| !steps.is_empty()) {
            details { summary { "What is played" } ol { @for step in steps { li { (with_code(step)) } } } }
        }
        @if let Some(recording) = &cell.recording {
            (lanes(recording))
            details open {
                summary { @if is_short { "The main events" } @else { "Every event" } }
                (events(recording, detail))
            }
        }
        @if cell.observed != Effect::NotPlayed && !is_alone {
            h4 { "What would change it" }
            ul { @for circumstance in circumstances::of_play(findings, cell) { li { (text(&circumstance)) } } }
        }
        p.note {
            "To play it again: "
            @if cell.is_of_driver() {
                code { (invocation::command()) " faults " (cell.scenario) }
                ", with the same options for stores and drivers"
            } @else {
                code { (invocation::command()) " timeline " (cell.scenario) " --strategy " (cell.strategy) }
            }
        }
    }
}
