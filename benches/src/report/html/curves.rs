//! A workload over its parameter: a small chart for each store, all with the same axes.

use maud::{Markup, html};

use super::dots::percent;
use super::group::Group;
use super::scale::Scale;
use crate::comparison::data::{Measurement, WorkloadInfo};
use crate::report::number::{quantity, round};

/// The height of a chart, and of a line of text, in pixels.
const HEIGHT: f64 = 150.0;
const LINE: f64 = 15.0;

/// The line of a strategy, peer or floor.
struct Curve<'a> {
    subject: &'a str,
    kind: &'static str,
    /// The values of the parameter, and the medians of the main figure.
    points: Vec<(u32, f64)>,
}

pub(super) fn curves<'a>(
    workload: &WorkloadInfo,
    measured: &[&Measurement],
    groups: &'a [Group<'a>],
    parameters: &[u32],
) -> Markup {
    let curve = |subject, kind| Curve { subject, kind, points: points(workload, measured, subject) };
    let x = Scale::new(parameters.iter().map(|value| f64::from(*value)));
    let y = Scale::new(measured.iter().filter_map(|entry| Some(entry.figures.get(&workload.main)?.median)));
    // Stores with a single subject share a chart.
    let (many, single): (Vec<_>, Vec<_>) = groups.iter().partition(|group| group.subjects.len() > 1);
    let panels = many.into_iter().map(|group| vec![group]).chain(Some(single).filter(|single| !single.is_empty()));
    let curves_of = |group: &'a Group<'a>| {
        let subjects = group.subjects.iter().map(|subject| curve(subject.name, subject.kind));
        group.floor.map(|floor| curve(floor, "floor")).into_iter().chain(subjects).collect::<Vec<_>>()
    };
    html! {
        div.panels {
            @for panel in panels {
                (chart(workload, &panel.into_iter().flat_map(curves_of).collect::<Vec<_>>(), parameters, x, y))
            }
        }
        (table(workload, measured, groups, parameters))
    }
}

fn points(workload: &WorkloadInfo, measured: &[&Measurement], subject: &str) -> Vec<(u32, f64)> {
    let entries = measured.iter().filter(|entry| entry.subject == subject);
    let mut points: Vec<_> =
        entries.filter_map(|entry| Some((entry.at?, entry.figures.get(&workload.main)?.median))).collect();
    points.sort_by_key(|(at, _)| *at);
    points
}

fn chart(workload: &WorkloadInfo, curves: &[Curve<'_>], parameters: &[u32], x: Scale, y: Scale) -> Markup {
    let unit = workload.unit(&workload.main);
    let left = |value: u32| percent(x.percent(f64::from(value)));
    let top = |value: f64| HEIGHT * (1.0 - y.percent(value) / 100.0);
    html! {
        div.panel {
            svg aria-hidden="true" height=(HEIGHT + 24.0) {
                @for tick in y.ticks() {
                    line.grid x2="100%" y1=(px(top(tick))) y2=(px(top(tick))) {}
                    text.tick.left x="-6" y=(px(top(tick) + 4.0)) { (round(tick, unit)) }
                }
                @for value in parameters {
                    text.tick x=(left(*value)) y=(HEIGHT + 18.0) { (round(f64::from(*value), "")) }
                }
                @for curve in curves {
                    g class=(curve.kind) {
                        @for pair in curve.points.windows(2) {
                            @let [(from, before), (to, after)] = [pair[0], pair[1]];
                            line x1=(left(from)) x2=(left(to)) y1=(px(top(before))) y2=(px(top(after))) {}
                        }
                        @for (at, value) in &curve.points { circle cx=(left(*at)) cy=(px(top(*value))) r="3" {} }
                    }
                }
            }
            ul aria-hidden="true" {
                @for (curve, y) in labels(curves, top) {
                    li class=(curve.kind) style={ "top:" (px(y)) "px" } {
                        @if let Some((_, value)) = curve.points.last() {
                            (quantity(*value, unit).trim_end_matches("/s"))
                        }
                        " " (curve.subject)
                    }
                }
            }
        }
    }
}

/// The labels at the ends of the curves, from top to bottom, moved apart so that they do not overlap.
fn labels<'a>(curves: &'a [Curve<'a>], top: impl Fn(f64) -> f64) -> Vec<(&'a Curve<'a>, f64)> {
    let mut labels: Vec<_> = curves.iter().filter_map(|curve| Some((curve, top(curve.points.last()?.1)))).collect();
    labels.sort_by(|(_, one), (_, other)| one.total_cmp(other));
    let mut lowest = -LINE;
    for (_, y) in &mut labels {
        *y = y.max(lowest + LINE);
        lowest = *y;
    }
    // What no longer fits moves up again.
    let mut highest = HEIGHT + LINE;
    for (_, y) in labels.iter_mut().rev() {
        *y = y.min(highest - LINE);
        highest = *y;
    }
    labels
}

/// The same figures as numbers.
fn table(workload: &WorkloadInfo, measured: &[&Measurement], groups: &[Group<'_>], parameters: &[u32]) -> Markup {
    let subjects = groups
        .iter()
        .flat_map(|group| group.floor.into_iter().chain(group.subjects.iter().map(|subject| subject.name)));
    let unit = workload.unit(&workload.main);
    html! {
        details {
            summary { "The same data as a table" }
            table.numbers {
                thead {
                    tr {
                        th scope="col" { (workload.parameter.as_deref().unwrap_or_default()) }
                        @for value in parameters { th.v scope="col" { (round(f64::from(*value), "")) } }
                    }
                }
                tbody {
                    @for subject in subjects {
                        @let points = points(workload, measured, subject);
                        tr {
                            th.name scope="row" { (subject) }
                            @for value in parameters {
                                @let point = points.iter().find(|(at, _)| at == value);
                                td.v { (point.map_or_else(|| "–".to_owned(), |(_, figure)| quantity(*figure, unit))) }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn px(value: f64) -> String {
    format!("{value:.0}")
}
