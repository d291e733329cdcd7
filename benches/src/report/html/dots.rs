//! A table with one drawn column: a dot for the median of each strategy, and lines for its spread.

use maud::{Markup, html};

use super::group::Group;
use super::scale::{Scale, anchor, on_a_phone};
use crate::comparison::data::{FigureInfo, Measurement, Spread, WorkloadInfo};
use crate::report::number::{quantity, ratio, ratio_range, round};

/// How many other figures have a column beside the main one.
const OTHERS: usize = 3;
/// The columns of the ratio to the floor. Without a floor, other figures take their place.
const RATIO_COLUMNS: usize = 2;
/// How much was done in a round says something about the method, and nothing about a strategy.
const ROUND_SIZE: &str = "ops";

/// The drawn figures of a workload.
struct Dots<'a> {
    workload: &'a WorkloadInfo,
    measured: &'a [&'a Measurement],
    scale: Scale,
    /// The figures that end the thick and the thin line, if the main figure is the median of a distribution.
    tail: Option<[String; 2]>,
    columns: Vec<&'a FigureInfo>,
    has_ratios: bool,
}

pub(super) fn dots(workload: &WorkloadInfo, measured: &[&Measurement], groups: &[Group<'_>]) -> Markup {
    let chart = Dots::new(workload, measured);
    html! {
        table.dots {
            thead { (chart.head()) }
            @for group in groups {
                tbody {
                    @if let Some(floor) = group.floor.and_then(|floor| chart.find(floor)) {
                        (chart.row(floor, "floor", None))
                    }
                    @for subject in &group.subjects {
                        @if let Some(entry) = chart.find(subject.name) {
                            (chart.row(entry, subject.kind, group.floor))
                        }
                    }
                }
            }
        }
    }
}

impl<'a> Dots<'a> {
    fn new(workload: &'a WorkloadInfo, measured: &'a [&'a Measurement]) -> Self {
        let has = |name: &String| workload.figures.iter().any(|info| info.name == *name);
        let tail = ["p95", "p99"].map(|percentile| workload.main.replacen("p50", percentile, 1));
        let tail = Some(tail).filter(|tail| workload.main.contains("p50") && tail.iter().all(has));
        let is_drawn = |info: &&FigureInfo| tail.as_ref().is_some_and(|[p95, _]| info.name == *p95);
        let has_ratios = measured.iter().any(|entry| !entry.ratios.is_empty());
        let columns = workload.figures.iter().filter(|info| info.name == workload.main).chain(
            workload
                .figures
                .iter()
                .filter(|info| info.name != workload.main && info.name != ROUND_SIZE && !is_drawn(info))
                .take(if has_ratios { OTHERS } else { OTHERS + RATIO_COLUMNS }),
        );
        let columns = columns.collect();
        let mut chart = Self { workload, measured, scale: Scale::new([]), tail, columns, has_ratios };
        chart.scale = Scale::new(measured.iter().flat_map(|entry| {
            let main = entry.figures.get(&workload.main);
            let ends = main.map(|main| [main.median, chart.ends(entry, main)[0], chart.ends(entry, main)[1]]);
            ends.into_iter().flatten()
        }));
        chart
    }

    fn find(&self, subject: &str) -> Option<&'a Measurement> {
        self.measured.iter().find(|entry| entry.subject == subject).copied()
    }

    /// Where the line of a row begins and ends.
    fn ends(&self, entry: &Measurement, main: &Spread) -> [f64; 2] {
        let end = self.tail.as_ref().and_then(|[_, p99]| entry.figures.get(p99));
        end.map_or([main.lowest, main.highest], |p99| [main.median, p99.median])
    }

    fn head(&self) -> Markup {
        let unit = self.workload.unit(&self.workload.main);
        let ticks = self.scale.ticks();
        let places: Vec<_> = ticks.iter().map(|tick| self.scale.percent(*tick)).collect();
        html! {
            tr {
                th.name scope="col" { span.hidden { "subject" } }
                td.plot {
                    svg aria-hidden="true" {
                        @for ((tick, place), stays) in ticks.iter().zip(&places).zip(on_a_phone(&places, 45.0)) {
                            text.tick.wide[!stays] text-anchor=[anchor(*place)] x=(percent(*place)) y="13" {
                                (round(*tick, unit))
                            }
                        }
                    }
                }
                @for (at, info) in self.columns.iter().enumerate() {
                    th.v.wide[at > 0] scope="col" title=(info.what) { (info.short_name()) }
                }
                @if self.has_ratios {
                    th.v scope="col" { "× floor" }
                    th.v.wide.range scope="col" { "rounds" }
                }
            }
        }
    }

    /// The row of a strategy, or of a floor. The line of the floor goes through the rows below it.
    fn row(&self, entry: &Measurement, kind: &str, floor: Option<&str>) -> Markup {
        let at = |value: f64| percent(self.scale.percent(value));
        let main = entry.figures.get(&self.workload.main);
        let p95 = self.tail.as_ref().and_then(|[p95, _]| entry.figures.get(p95));
        let main_of = |floor| self.find(floor)?.figures.get(&self.workload.main);
        let floor_at = if kind == "floor" { main } else { floor.and_then(main_of) };
        html! {
            tr class=(kind) {
                th.name scope="row" { (entry.subject) }
                td.plot {
                    svg aria-hidden="true" {
                        @for tick in self.scale.ticks() { line.grid x1=(at(tick)) x2=(at(tick)) y2="22" {} }
                        @if let Some(floor) = floor_at {
                            @let (x, top) = (at(floor.median), if kind == "floor" { 11 } else { 0 });
                            line.at-floor x1=(x) x2=(x) y1=(top) y2="22" {}
                        }
                        @if let Some(main) = main {
                            @let [from, to] = self.ends(entry, main);
                            line.thin x1=(at(from)) x2=(at(to)) y1="11" y2="11" {}
                            @if let Some(p95) = p95 {
                                line.thick x1=(at(main.median)) x2=(at(p95.median)) y1="11" y2="11" {}
                            }
                            circle cx=(at(main.median)) cy="11" r="4" {}
                        }
                    }
                }
                @for (column, info) in self.columns.iter().enumerate() {
                    td.v.wide[column > 0] {
                        @match entry.figures.get(&info.name) {
                            Some(spread) => (quantity(spread.median, &info.unit)),
                            None => "–",
                        }
                    }
                }
                @if self.has_ratios {
                    @let own = entry.ratios.first().filter(|_| kind != "floor");
                    td.v { (own.map_or_else(String::new, |own| ratio(own.spread.median))) }
                    td.v.wide.range { (own.map_or_else(String::new, |own| ratio_range(own.spread, "–"))) }
                }
            }
        }
    }
}

/// A place on an axis, as SVG wants it.
pub(super) fn percent(share: f64) -> String {
    let text = format!("{share:.1}%");
    text.replace(".0%", "%")
}
