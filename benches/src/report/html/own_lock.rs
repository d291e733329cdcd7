//! The verdict on the user's own lock, at the top of the page.

use lock_lab::verdict::{Entry, Verdict};
use maud::{Markup, html};

use super::link;
use crate::report::findings::Findings;
use crate::report::own_lock::{CLIENTS, Group, SURVIVED, headline, name_of, strict, survived, title};

pub(super) fn verdict(findings: &Findings<'_>, verdict: &Verdict) -> Markup {
    let (sentence, options) = strict(findings.run, verdict);
    html! {
        div.own.to-fix[!verdict.fix.is_empty()] {
            h2 { (headline(verdict)) }
            @if !verdict.fix.is_empty() { p.note { (CLIENTS) " Each link opens its time line." } }
            div.groups { @for one in Group::all(findings, verdict) { (group(findings, &verdict.strategy, &one)) } }
            (plays_that_held(findings, verdict))
            p { (sentence) @if let Some(options) = options { " " code.options { (options) } } }
        }
    }
}

fn group(findings: &Findings<'_>, strategy: &str, group: &Group<'_>) -> Markup {
    let linked = |entry: &Entry| match findings.cell(&entry.scenario, strategy) {
        Some(cell) => html! { a href=(link(cell)) { (title(entry)) } },
        None => html! { (title(entry)) },
    };
    html! {
        div {
            h3 { (group.title) }
            @if group.items.is_empty() { p { "Nothing." } }
            dl {
                @for item in &group.items {
                    @for entry in &item.entries {
                        dt { @if let Some(harm) = item.harm { (harm.in_words()) ": " } (linked(entry)) }
                    }
                    dd { (with_code(item.cause)) }
                    dd { b { (group.remedy_label) } " " (with_code(item.remedy)) }
                }
            }
        }
    }
}

fn plays_that_held(findings: &Findings<'_>, verdict: &Verdict) -> Markup {
    let plays = survived(findings, verdict);
    html! {
        @if !plays.is_empty() {
            p {
                b { (SURVIVED) ":" }
                @for (at, cell) in plays.iter().enumerate() {
                    (if at == 0 { " " } else { "; " })
                    a href=(link(cell)) { (name_of(findings.run, &cell.scenario)) " (" (cell.scenario) ")" }
                }
                "."
            }
        }
    }
}

/// Shows what stands between backticks as code.
pub(super) fn with_code(text: &str) -> Markup {
    html! { @for (at, part) in text.split('`').enumerate() { @if at % 2 == 1 { code { (part) } } @else { (part) } } }
}
