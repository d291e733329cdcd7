//! A comparison as Markdown: the file of every run, and what `./x faults` prints.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use lock_lab::invocation;

use super::advice::use_when;
use super::document::{Document, Entry, plain};
use super::findings::{Findings, Mark};
use super::number::{quantity, ratio, ratio_range};
use super::own_lock;
use crate::comparison::data::{
    Changes, Comparison, Documented, Effect, FaultResult, FigureInfo, Measurement, PeerInfo, Spread, StrategyInfo,
    WorkloadInfo,
};
use crate::table::{Medium, good, number, weak, wrong};

/// Up to this many faults fit on a terminal as the columns of a table. With more, the faults are the rows.
const MANY_FAULTS: usize = 11;

/// The file with all results.
pub(crate) fn markdown(run: &Comparison) -> String {
    let (findings, mut document) = (Findings::new(run), Document::new(Medium::File));
    opening(&mut document, &findings);
    if !run.measurements.is_empty() {
        verdicts(&mut document, &findings);
    }
    stores(&mut document, run);
    faults(&mut document, &findings);
    run.workloads.iter().for_each(|workload| figures(&mut document, run, workload));
    peers(&mut document, run);
    changes(&mut document, run);
    unexpected(&mut document, run);
    document.paragraph(&conclusion(run));
    document.into_text()
}

/// The effects of all faults, for a terminal.
pub(crate) fn effects(run: &Comparison) -> String {
    let (findings, mut document) = (Findings::new(run), Document::new(Medium::Output));
    opening(&mut document, &findings);
    faults(&mut document, &findings);
    unexpected(&mut document, run);
    let versions: BTreeSet<_> = run.environment.stores.iter().map(|store| &*store.version).collect();
    document.lines((!versions.is_empty()).then(|| format!("{}.", Vec::from_iter(versions).join(", "))));
    document.into_text()
}

/// The warnings, and the verdicts on the user's own locks.
fn opening(document: &mut Document, findings: &Findings<'_>) {
    let run = findings.run;
    run.left_out.iter().for_each(|sentence| document.paragraph(&format!("Left out: {sentence}")));
    super::drivers::warnings(run).chain(findings.noise()).for_each(|warning| document.paragraph(&warning));
    own_lock::write(document, findings);
}

/// A table to compare the strategies.
fn verdicts(document: &mut Document, findings: &Findings<'_>) {
    let row = |strategy: &StrategyInfo| {
        let name = &strategy.name;
        let pair = figure(findings.pair(name).map(|ratio| ratio_range(ratio.spread, "-")));
        vec![
            plain(name),
            pair,
            figure(findings.hand_over(name)),
            plain(breaks(findings, name)),
            plain(use_when(findings.run, strategy)),
        ]
    };
    document.heading(if findings.run.verdicts.is_empty() { "Verdict" } else { "Beside the other locks" });
    let header = ["", "pair, x raw", "hand-over", "what breaks it", "use it when"];
    document.table(header, findings.run.strategies.iter().map(row));
    document.paragraph(
        "pair, x raw: the time of an acquire and a release, as a multiple of SET NX PX and a script that compares and \
         deletes, on one Redis. Lowest and highest round.",
    );
}

fn stores(document: &mut Document, run: &Comparison) {
    let stores = run.environment.stores.iter();
    document.list(stores.map(|store| match &store.strategies[..] {
        [] => format!("{}; {}", store.in_full(), store.name),
        strategies => format!("{}; for {}", store.in_full(), strategies.join(", ")),
    }));
}

/// The faults that broke a strategy, apart from those that break all.
fn breaks(findings: &Findings<'_>, strategy: &str) -> String {
    const MOST: usize = 4;

    let broke = findings.breaks(strategy);
    let (shared, own): (Vec<_>, Vec<_>) = broke.into_iter().partition(|info| findings.breaks_all(&info.id));
    let only_stuck = |id| if findings.was_only_stuck(id, strategy) { ", only stuck" } else { "" };
    let mut names: Vec<_> =
        own.iter().take(MOST).map(|info| format!("{} ({}{})", info.name, info.id, only_stuck(&info.id))).collect();
    if own.len() > MOST {
        names.push(format!("{} more", own.len() - MOST));
    }
    match (names.is_empty(), shared.is_empty()) {
        (true, true) => "nothing in this run".to_owned(),
        (true, false) => "only what breaks every strategy".to_owned(),
        _ => names.join(", "),
    }
}

/// The effect of each fault on each strategy.
fn faults(document: &mut Document, findings: &Findings<'_>) {
    let Comparison { scenarios, strategies, .. } = findings.run;
    if scenarios.is_empty() {
        return;
    }
    if findings.run.has_only_a_verdict() {
        return document.list(super::drivers::notes(findings));
    }
    let verdict = |id: &str, strategy: &str| {
        findings.cell(id, strategy).map_or_else(|| plain(""), |cell| verdict(findings, cell))
    };
    document.heading("Faults");
    match &strategies[..] {
        [one] if one.driver => {
            let rows =
                scenarios.iter().map(|info| vec![plain(&info.id), plain(&info.title), verdict(&info.id, &one.name)]);
            document.table(["", "fault", &one.name], rows);
        }
        [one] => {
            let rows = scenarios.iter().filter_map(|info| {
                let reason = &findings.cell(&info.id, &one.name)?.reason;
                Some(vec![plain(&info.id), plain(&info.title), verdict(&info.id, &one.name), plain(reason)])
            });
            document.table(["", "fault", &one.name, "reason"], rows);
        }
        _ if scenarios.len() > MANY_FAULTS => {
            // On a terminal the names of the strategies take several lines each.
            let hyphen = if document.medium == Medium::Output { "-\n" } else { "-" };
            let names = strategies.iter().map(|strategy| strategy.name.replace('-', hyphen));
            let rows = scenarios.iter().map(|info| {
                let cells = strategies.iter().map(|strategy| verdict(&info.id, &strategy.name));
                [plain(&info.id)].into_iter().chain(cells).collect()
            });
            document.table([String::new()].into_iter().chain(names), rows);
        }
        _ => {
            let rows = strategies.iter().map(|strategy| {
                let cells = scenarios.iter().map(|info| verdict(&info.id, &strategy.name));
                [plain(&strategy.name)].into_iter().chain(cells).collect()
            });
            document.table([""].into_iter().chain(scenarios.iter().map(|info| &*info.id)), rows);
        }
    }
    if strategies.len() > 1 {
        document.list(scenarios.iter().map(|info| format!("{}: {}", info.id, info.title)));
        document.lines([
            "breaks: data can be damaged. stuck: only time is lost. -: the fault does not apply.".to_owned(),
            "overlaps: two clients may hold the lock at once, but the data stays intact.".to_owned(),
            if strategies.iter().any(|strategy| strategy.driver) {
                "The HTML report shows each one step by step.".to_owned()
            } else {
                format!("To see one step by step, run: {} timeline ID --strategy NAME", invocation::command())
            },
        ]);
    }
    document.list(super::drivers::notes(findings));
    counts(document, findings.run);
}

fn verdict(findings: &Findings<'_>, cell: &FaultResult) -> Entry {
    let words = cell.in_words().to_owned();
    match findings.mark(cell) {
        _ if !cell.as_documented && !cell.is_of_driver() => ("UNEXPECTED".to_owned(), wrong),
        Mark::Breaks | Mark::BreaksAll | Mark::Stuck | Mark::Overlaps => (words, weak),
        Mark::Holds => (words, good),
        Mark::NotPlayed | Mark::Inconclusive => plain(words),
    }
}

/// What the plays counted, a line for each figure.
fn counts(document: &mut Document, run: &Comparison) {
    let mut lines = BTreeMap::<_, Vec<String>>::new();
    for cell in &run.faults {
        for figure in &cell.figures {
            let value = format!("{} {}", cell.strategy, figure.value);
            lines.entry((&cell.scenario, &figure.of)).or_default().push(value);
        }
    }
    for ((scenario, of), values) in lines {
        document.paragraph(&format!("{scenario}, {of}: {}.", values.join(", ")));
    }
}

/// The figures of one workload.
fn figures(document: &mut Document, run: &Comparison, workload: &WorkloadInfo) {
    const RATIOS: [&str; 2] = ["x floor", "x one raw Redis pair"];

    let WorkloadInfo { name, title, method, parameter, figures, .. } = workload;
    let measurements: Vec<_> = run.measurements.iter().filter(|one| one.workload == *name).collect();
    let ratios = measurements.iter().map(|one| one.ratios.len()).max().unwrap_or(0).min(RATIOS.len());
    let header = parameter.iter().cloned().chain(figures.iter().map(FigureInfo::short_name));
    let ratio_names = RATIOS.iter().take(ratios).map(|name| (*name).to_owned());
    let row = |measurement: &Measurement| {
        let at = measurement.at.map(|at| figure(Some(at.to_string())));
        let cells = figures
            .iter()
            .map(|info| figure(measurement.figures.get(&info.name).map(|spread| range(*spread, &info.unit))));
        let ratios = [measurement.ratios.first(), measurement.to_one_redis()]
            .into_iter()
            .take(ratios)
            .map(|ratio| figure(ratio.map(|ratio| times(&ratio.spread))));
        [plain(&measurement.subject)].into_iter().chain(at).chain(cells).chain(ratios).collect()
    };
    document.heading(title);
    document.paragraph(method);
    document.table([String::new()].into_iter().chain(header).chain(ratio_names), measurements.into_iter().map(row));
    document.list(figures.iter().map(|info| format!("{}: {}", info.short_name(), info.what)));
}

/// The other lock libraries among the figures.
fn peers(document: &mut Document, run: &Comparison) {
    let name = |peer: &PeerInfo| format!("{} {} ({})", peer.name, peer.version, peer.summary);
    let names: Vec<_> = run.peers.iter().map(name).collect();
    if !names.is_empty() {
        document.paragraph(&format!("Other lock libraries, with their default settings: {}.", names.join(", ")));
    }
}

fn figure(text: Option<String>) -> Entry {
    (text.unwrap_or_else(|| "-".to_owned()), number)
}

/// The median, with the lowest and the highest round.
fn range(spread: Spread, unit: &str) -> String {
    let [lowest, median, highest] = [spread.lowest, spread.median, spread.highest].map(|value| quantity(value, unit));
    if lowest == highest { median } else { format!("{median} ({lowest} to {highest})") }
}

fn times(spread: &Spread) -> String {
    format!("{} ({})", ratio(spread.median), ratio_range(*spread, " to "))
}

/// What has changed since an earlier run.
pub(super) fn changes(document: &mut Document, run: &Comparison) {
    let Some(changes) = &run.changes else { return };
    let Changes { since, hasp, faults_compared, faults, ratios_compared, ratios_within, ratios } = changes;
    document.heading(&format!("Changes since {since} (Hasp {hasp})"));
    document.lines([
        format!("{} of {faults_compared} effects of faults differ.", faults.len()),
        format!(
            "{ratios_within} of {ratios_compared} ratios are within the range of the earlier run, and {} differ by \
             more than their noise.",
            ratios.len()
        ),
    ]);
    document.list(faults.iter().map(|fault| {
        let [before, now] = [fault.before, fault.now].map(Effect::in_words);
        format!("{}, {}: {before} before, {now} now", fault.scenario, fault.strategy)
    }));
    if !ratios.is_empty() {
        let rows = ratios.iter().map(|change| {
            let at = change.at.map_or_else(String::new, |at| at.to_string());
            let names = [&change.workload, &change.subject, &at, &change.to].map(plain);
            names.into_iter().chain([&change.before, &change.now].map(|spread| figure(Some(times(spread))))).collect()
        });
        document.table(["workload", "strategy", "at", "x", "before", "now"], rows);
    }
}

/// Everything that is not as documented.
pub(super) fn unexpected(document: &mut Document, run: &Comparison) {
    for cell in run.faults.iter().filter(|cell| !cell.as_documented && !run.has_only_a_verdict()) {
        explain(document, cell);
    }
    for Measurement { subject, workload, at, figures, .. } in run.unsound() {
        let count = |name| figures.get(name).map_or(0.0, |spread: &Spread| spread.highest);
        document.paragraph(&format!(
            "UNEXPECTED  {subject} broke without a fault ({workload}, {}): {} lost updates, {} anomalies",
            at.unwrap_or(0),
            count("lost_updates"),
            count("anomalies")
        ));
    }
}

fn explain(document: &mut Document, cell: &FaultResult) {
    let FaultResult { scenario, strategy, reason, expected, inconclusive_because, seen, .. } = cell;
    let expected = match expected {
        Documented::Breaks => "breaks or stuck",
        Documented::Holds => "holds",
        Documented::NotApplicable => "-",
        Documented::None => {
            let why = inconclusive_because.as_deref().unwrap_or_default();
            return document.paragraph(&format!("INCONCLUSIVE  {scenario}, {strategy}: {why}"));
        }
    };
    let observed = cell.in_words();
    document.paragraph(&format!(
        "UNEXPECTED  {scenario}, {strategy}: observed '{observed}', documented '{expected}': {reason}"
    ));
    document.list(inconclusive_because.iter().chain(seen.iter().map(|seen| &seen.events)).cloned());
    document.lines(legend(seen.iter().map(|seen| (&seen.anomaly, &seen.means))).lines().map(str::to_owned));
}

/// What the names of these anomalies mean, a line for each.
pub(crate) fn legend(anomalies: impl IntoIterator<Item = (impl Display + Ord, impl Display + Ord)>) -> String {
    let anomalies: BTreeSet<_> = anomalies.into_iter().collect();
    anomalies.iter().map(|(anomaly, means)| format!("{anomaly}: {means}\n")).collect()
}

/// What the user's own locks need, and whether the run has confirmed the documentation.
pub(crate) fn conclusion(run: &Comparison) -> String {
    let of_run = match (run.interrupted, run.as_documented) {
        (true, true) if !run.verdicts.is_empty() => Some("The run was interrupted."),
        (true, true) => Some("The run was interrupted. Everything until then is as documented."),
        (false, true) if !run.verdicts.is_empty() => None,
        (false, true) if run.strategies.iter().any(|strategy| strategy.driver) => {
            Some("Nothing contradicts the documentation, which expects nothing of a driver.")
        }
        (false, true) => Some("Everything is as documented."),
        (_, false) if run.verdicts.len() == run.strategies.len() => Some("A fault was inconclusive."),
        (_, false) => Some("NOT everything is as documented."),
    };
    let headlines = run.verdicts.iter().map(|verdict| own_lock::headline(verdict) + ".");
    let results = run.fails_strict().then_some("FAILED with --strict.").into_iter().chain(of_run);
    headlines.chain(results.map(str::to_owned)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use pulldown_cmark::{Event, Options, Parser, Tag};
    use serde_json::Value;

    use super::*;
    use crate::comparison::tests::sample;

    /// The kinds of the elements of a page, and all of its text.
    fn parse(markdown: &str) -> (Vec<String>, String) {
        let (mut elements, mut text) = (Vec::new(), String::new());
        for event in Parser::new_ext(markdown, Options::all() - Options::ENABLE_SMART_PUNCTUATION) {
            match event {
                Event::Text(part) => text.push_str(&part),
                Event::Start(Tag::Heading { level, .. }) => elements.push(level.to_string()),
                other => elements.push(format!("{other:?}")),
            }
        }
        (elements, text)
    }

    /// Gives one text after another this value, and returns the reports of those comparisons that are still valid.
    fn with_each_text_replaced(value: &str) -> Vec<String> {
        fn pointers(json: &Value, at: &str) -> Vec<String> {
            match json {
                Value::String(_) => vec![at.to_owned()],
                Value::Array(all) => {
                    (0..all.len()).flat_map(|key| pointers(&all[key], &format!("{at}/{key}"))).collect()
                }
                Value::Object(all) => all.iter().flat_map(|(key, one)| pointers(one, &format!("{at}/{key}"))).collect(),
                _ => Vec::new(),
            }
        }

        let mut run = sample();
        run.left_out.push("etcd".to_owned());
        run.faults[0].as_documented = false;
        let json = serde_json::to_value(run).unwrap();
        let report = |pointer: String| {
            let mut json = json.clone();
            *json.pointer_mut(&pointer).unwrap() = value.into();
            serde_json::from_value(json).ok().map(|run| markdown(&run))
        };
        pointers(&json, "").into_iter().filter_map(report).collect()
    }

    #[test]
    fn an_overlap_is_not_reported_as_a_lock_that_holds() {
        let mut run = sample();
        let cells = |run: &Comparison| ["| holds ", "| overlaps "].map(|word| markdown(run).matches(word).count());
        assert_eq!(cells(&run), [1, 0]);
        run.faults[0].overlaps = true;
        assert_eq!(cells(&run), [0, 1]);
        assert!(crate::report::html::html(&run).contains("S18, redis-token: overlaps"));
    }

    #[test]
    fn every_report_warns_if_the_rounds_disagree_widely() {
        let mut run = sample();
        let reports = [markdown, crate::report::summary::summary, crate::report::html::html];
        let warn = |run: &Comparison| reports.map(|report| report(run).contains("Do not rely on the costs"));
        assert_eq!(warn(&run), [false; 3]);
        for spread in run.measurements.iter_mut().flat_map(|one| one.figures.values_mut()) {
            spread.highest = spread.lowest * 10.0;
        }
        assert_eq!(warn(&run), [true; 3]);
    }

    #[test]
    fn text_from_a_server_or_a_file_stays_text() {
        let harmless = with_each_text_replaced("harmless");
        for (value, shown) in [
            ("<script>1</script> &amp;", None),
            ("![a](b) [c](d) *e* _f_ `g` ~~h~~ $i$ ^j^ a|b \\| {#k}", None),
            ("# a #", None),
            ("- a", None),
            ("1. a", None),
            ("> a", None),
            ("===", None),
            (": z", None),
            ("    a\n\n# b\r\x1b[2J", Some("a  # b\\r\\u{1b}[2J")),
        ] {
            let mut times_shown = 0;
            for (report, harmless) in with_each_text_replaced(value).iter().zip(&harmless) {
                let (elements, text) = parse(report);
                assert_eq!(elements, parse(harmless).0, "{report}");
                // The title of a figure has spaces for the underscores of its name.
                let is_shown = text.replace('_', " ").contains(&shown.unwrap_or(value).replace('_', " "));
                assert_eq!(is_shown, harmless.contains("harmless"), "{report}");
                times_shown += usize::from(harmless.contains("harmless"));
            }
            assert!(times_shown > 10, "{times_shown}");
        }
    }
}
