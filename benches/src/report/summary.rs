//! A comparison on one screen of a terminal.

use comfy_table::presets::NOTHING;
use comfy_table::{Cell, ColumnConstraint, ContentArrangement};

use super::document::{COLUMNS, Document};
use super::findings::{Findings, Mark};
use super::overview::{Overview, wrap};
use super::{drivers, own_lock, text};
use crate::comparison::data::{Comparison, FaultResult, StoreInfo};
use crate::table::{Medium, good, number, weak, wrong};

/// What `./x compare` prints at its end.
pub(crate) fn summary(run: &Comparison) -> String {
    let findings = Findings::new(run);
    let overview = Overview::new(&findings);
    let mut document = Document::new(Medium::Output);
    let left_out = run.left_out.iter().map(|sentence| format!("Left out: {sentence}"));
    let warnings = left_out.chain(drivers::warnings(run)).chain(findings.noise());
    document.lines(warnings.flat_map(|line| wrap(line.split(' '), " ", COLUMNS)));
    own_lock::write(&mut document, &findings);
    let mut summary = document.into_text();
    if !run.verdicts.is_empty() {
        summary.push('\n');
    }
    summary.push_str(&table(&findings, &overview));
    summary.push('\n');

    let mut document = Document::new(Medium::Output);
    document.lines(legend(run, &overview));
    document.lines(drivers::notes(&findings).iter().flat_map(|note| wrap(note.split(' '), " ", COLUMNS)));
    text::changes(&mut document, run);
    text::unexpected(&mut document, run);
    summary + &document.into_text()
}

fn table(findings: &Findings<'_>, overview: &Overview<'_>) -> String {
    let shown = |text: &str| Medium::Output.escape(text);
    let ids = overview.faults.iter().map(|info| Cell::new(shown(&info.id)));
    let header = [Cell::new(""), Cell::new("store"), number("cost"), number("hand-over")];
    let mut table = Medium::Output.table(header.into_iter().chain(ids));
    table.load_style(NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    for row in &overview.rows {
        let figures = [row.cost.clone(), findings.hand_over(&row.strategy.name)];
        let figures = figures.map(|figure| number(figure.as_deref().unwrap_or("-")));
        let marks = row.cells.iter().map(|cell| cell.map_or_else(|| Cell::new(""), |cell| mark(findings, cell)));
        let names = [&row.strategy.name, &row.store].map(|name| Cell::new(shown(name)));
        table.add_row(names.into_iter().chain(figures).chain(marks));
    }
    for (at, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, if at < 4 { 2 } else { 1 }));
    }
    // Otherwise the table is too wide. The legend has the settings of the stores.
    if let Some(store) = table.column_mut(1).filter(|_| overview.has_many_faults()) {
        store.set_constraint(ColumnConstraint::Hidden);
    }
    table.trim_fmt()
}

fn mark(findings: &Findings<'_>, cell: &FaultResult) -> Cell {
    let (sign, style): (_, fn(String) -> Cell) = match findings.mark(cell) {
        Mark::Breaks | Mark::BreaksAll => ("X", weak),
        Mark::Stuck => ("o", weak),
        Mark::Overlaps => ("=", weak),
        Mark::Holds => ("✓", good),
        Mark::NotPlayed => ("-", Cell::new),
        Mark::Inconclusive => ("?", Cell::new),
    };
    if cell.as_documented { style(format!(" {sign}")) } else { wrong(format!(" {sign}!")) }
}

/// What the columns mean, and the settings of the stores.
fn legend(run: &Comparison, overview: &Overview<'_>) -> Vec<String> {
    let cost = overview.cost_title().map(|title| format!("cost: {title}."));
    let marks = "X breaks, o stuck, ✓ holds, - not played.".to_owned();
    let faults = overview.faults.iter().map(|info| format!("{} {}", info.id, info.name));
    let more = (overview.more_faults > 0).then(|| format!("{} more faults are in the report", overview.more_faults));
    let mut stores: Vec<_> = run.environment.stores.iter().map(StoreInfo::with_settings).collect();
    stores.dedup();
    [Vec::from_iter(cost.into_iter().chain([marks])), faults.chain(more).collect(), stores]
        .into_iter()
        .flat_map(|parts| wrap(parts, "   ", COLUMNS))
        .collect()
}
