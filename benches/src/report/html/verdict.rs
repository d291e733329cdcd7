//! The verdict: the table for a design review.

use maud::{Markup, html};

use super::{heads, link_to, number_heads, text};
use crate::comparison::data::StrategyInfo;
use crate::report::advice::use_when;
use crate::report::circumstances::Circumstance;
use crate::report::findings::Findings;
use crate::report::number::ratio_range;
use crate::report::overview::Overview;

/// How many faults a row names.
const NAMED: usize = 4;

/// The titles of the columns with costs.
const PAIR: &str = "pair, × raw";
const HAND_OVER: &str = "hand-over";

pub(super) fn verdict(findings: &Findings<'_>) -> Markup {
    let strategies = &findings.run.strategies;
    let has_costs = !findings.run.measurements.is_empty();
    // Otherwise the overview has shown all of them.
    let has_faults = Overview::new(findings).more_faults > 0;
    let shared = findings.run.scenarios.iter().filter(|info| has_faults && findings.breaks_all(&info.id));
    let shared: Vec<_> = shared.collect();
    html! {
        table.verdict role="table" {
            thead role="rowgroup" {
                tr role="row" {
                    (heads(&["strategy", "guarantee"]))
                    @if has_faults { (heads(&["what breaks it"])) }
                    @if has_costs { (number_heads(&[PAIR, HAND_OVER])) }
                    (heads(&["use it when"]))
                }
            }
            tbody role="rowgroup" { @for strategy in strategies { (row(findings, strategy, has_faults)) } }
        }
        p.note {
            @if has_costs {
                "Pair: an acquire and a release, as a multiple of the raw commands on one Redis, the same unit in "
                "every row; from the lowest to the highest round. Hand-over: from a release until the next client holds "
                "the lock, median. "
            }
            @if !shared.is_empty() {
                "The table leaves out what breaks every strategy: "
                @for (at, info) in shared.iter().enumerate() {
                    @if at > 0 { ", " }
                    (info.name) " (" a href={ "#" (info.id) } { (info.id) } ")"
                }
                "."
            }
        }
    }
}

fn row(findings: &Findings<'_>, strategy: &StrategyInfo, has_faults: bool) -> Markup {
    let pair = findings.pair(&strategy.name).map(|ratio| ratio_range(ratio.spread, "–"));
    let figure = |figure: Option<String>| figure.unwrap_or_else(|| "–".to_owned());
    html! {
        tr.naive[!strategy.is_serious()] role="row" {
            // The name of a driver could be the id of another part of the page.
            th.name role="rowheader" scope="row" id=[(!strategy.driver).then_some(&strategy.name)] { (strategy.name) }
            td role="cell" data-title="guarantee" { (strategy.guarantee) }
            @if has_faults { td role="cell" data-title="breaks" { span { (breaks(findings, &strategy.name)) } } }
            @if !findings.run.measurements.is_empty() {
                td.v role="cell" data-title=(PAIR) { (figure(pair)) }
                td.v role="cell" data-title=(HAND_OVER) { (figure(findings.hand_over(&strategy.name))) }
            }
            td role="cell" data-title="use it when" { (use_when(findings.run, strategy)) }
        }
    }
}

/// The faults that break this strategy and not every other one, the most telling first.
fn breaks(findings: &Findings<'_>, strategy: &str) -> Markup {
    let faults: Vec<_> = findings.breaks(strategy).into_iter().filter(|info| !findings.breaks_all(&info.id)).collect();
    html! {
        @if !findings.was_played(strategy) {
            "no fault of this run applies"
        } @else if faults.is_empty() {
            "nothing else in this run"
        }
        @for (at, info) in faults.iter().take(NAMED).enumerate() {
            @if at > 0 { ", " }
            (info.name) " " a href=(link_to(&info.id, strategy)) { (info.id) }
            @if findings.was_only_stuck(&info.id, strategy) { " (only stuck)" }
            @if findings.is_surprise(&info.id, strategy) { " " strong { "not as documented" } }
        }
        @if faults.len() > NAMED { ", and " a href="#faults" { (faults.len() - NAMED) " more" } }
    }
}

/// What would change the verdict.
pub(super) fn otherwise(circumstances: &[Circumstance]) -> Markup {
    html! {
        table.rows role="table" {
            thead role="rowgroup" {
                tr role="row" { (heads(&["if", "then", "seen in"])) }
            }
            tbody role="rowgroup" {
                @for circumstance in circumstances {
                    tr role="row" {
                        th role="rowheader" scope="row" { (circumstance.when) }
                        td role="cell" { (circumstance.then) }
                        td role="cell" { (text(&circumstance.seen)) }
                    }
                }
            }
        }
    }
}
