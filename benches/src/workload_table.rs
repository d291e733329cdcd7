//! The figures of a workload as a table for people.

use comfy_table::{Cell, Table};
use lock_workloads::workload::Workload;

use crate::comparison::data::{FigureInfo, Measurement, Spread};
use crate::table::{Medium, figure, number, wrong};

/// A row for each subject, with its most important figures and its ratios.
pub(crate) fn table_of(workload: Workload, measurements: &[Measurement], medium: Medium) -> Table {
    /// As many as fit on a terminal.
    const COLUMNS: usize = 7;

    let info = workload.info();
    let ratios: &[&str] =
        if measurements.iter().all(|one| one.ratios.is_empty()) { &[] } else { &["x floor", "x one Redis"] };
    let figures = &info.figures[..info.figures.len().min(COLUMNS - ratios.len())];
    let titles = figures.iter().map(title).chain(ratios.iter().copied().map(ToOwned::to_owned));
    let mut table = medium.table([info.name].into_iter().chain(titles));
    for measurement in measurements {
        let at = measurement.at.map_or_default(|at| format!(", {at}"));
        let name = format!("{}{at}", measurement.subject);
        let name = if measurement.has_broken() { wrong(format!("{name} BROKE")) } else { Cell::new(name) };
        let figures = figures.iter().map(|info| match measurement.figures.get(&info.name) {
            Some(spread) if info.name.ends_with("_ratio") => range(spread),
            Some(spread) => figure(spread.median),
            None => "-".to_owned(),
        });
        let ratios = [measurement.ratios.first(), measurement.to_one_redis()]
            .into_iter()
            .take(ratios.len())
            .map(|ratio| ratio.map_or_else(|| "-".to_owned(), |ratio| range(&ratio.spread)));
        table.add_row([name].into_iter().chain(figures.chain(ratios).map(number)));
    }
    table
}

/// The name of a figure and its unit.
pub(crate) fn title(info: &FigureInfo) -> String {
    match info.name.strip_suffix(&format!("_{}", info.unit)) {
        Some(name) if !info.unit.is_empty() => format!("{} ({})", name.replace('_', " "), info.unit),
        _ => info.name.replace('_', " "),
    }
}

fn range(spread: &Spread) -> String {
    format!("{} ({} to {})", figure(spread.median), figure(spread.lowest), figure(spread.highest))
}
