//! What each strategy costs: a chart for each workload.

use std::collections::BTreeSet;

use maud::{Markup, html};

use super::group::groups;
use super::{curves, dots};
use crate::comparison::data::{Measurement, WorkloadInfo};
use crate::report::findings::Findings;
use crate::report::number::list;

pub(super) fn cost(findings: &Findings<'_>) -> Markup {
    let workloads = findings.run.workloads.iter();
    html! {
        p {
            "Each store has a floor: the same work with raw commands, without a lock library. Compare strategies by "
            "their ratio to it (×), and only inside this run."
        }
        p.note {
            "A dot is the median. Its thick line ends at p95 and its thin line at p99; where there are none, a thin "
            "line goes from the lowest to the highest round. × is the median of the ratios of the rounds, and beside it "
            "are the lowest and the highest one. Blue: strategies to choose from. Grey: floors, other lock libraries, and "
            "what is wrong on purpose. Axes with marks of 1, 3, 10 or 1, 10, 100 are logarithmic."
        }
        table.facts #stores {
            tbody {
                @for store in &findings.run.environment.stores {
                    tr { th scope="row" { (store.name) } td { (store.in_full()) } }
                }
            }
        }
        @for workload in workloads { (chart(findings, workload)) }
    }
}

fn chart(findings: &Findings<'_>, workload: &WorkloadInfo) -> Markup {
    let measured: Vec<_> = findings.run.measurements.iter().filter(|entry| entry.workload == workload.name).collect();
    if measured.is_empty() {
        return html! {};
    }
    let groups = groups(findings, &measured);
    let mut parameters: Vec<_> = measured.iter().filter_map(|entry| entry.at).collect();
    parameters.sort_unstable();
    parameters.dedup();
    html! {
        figure id=(workload.name) {
            figcaption {
                h3 {
                    (workload.title)
                    @if let ([value], Some(parameter)) = (&parameters[..], &workload.parameter) {
                        ": " (value) " " (parameter)
                    }
                }
                p { (workload.method) }
            }
            (broken(&measured))
            @if parameters.len() > 1 {
                (curves::curves(workload, &measured, &groups, &parameters))
            } @else {
                (dots::dots(workload, &measured, &groups))
            }
        }
    }
}

/// Locks that broke although no fault was injected.
fn broken(measured: &[&Measurement]) -> Markup {
    const DAMAGE: [&str; 2] = ["lost_updates", "anomalies"];

    let broke = |entry: &&&Measurement| {
        DAMAGE.iter().any(|figure| entry.figures.get(*figure).is_some_and(|spread| spread.highest > 0.0))
    };
    let names: BTreeSet<_> = measured.iter().filter(broke).map(|entry| &*entry.subject).collect();
    html! {
        @if !names.is_empty() {
            p.warning { strong { "Broke without any fault: " } (list(&Vec::from_iter(names))) "." }
        }
    }
}
