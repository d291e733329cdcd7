//! The verdict on the user's own lock, with which every report begins.

use lock_lab::verdict::{self, Entry, Strict, Verdict};

use super::document::Document;
use super::findings::Findings;
use crate::comparison::data::{Comparison, FaultResult};
use crate::table::Medium;

/// Who the causes speak of.
pub(super) const CLIENTS: &str = "A is the client that has the lock first, and B and C are its rivals.";

/// The title of the faults that are in no group.
pub(super) const SURVIVED: &str = "Survived";

/// One of the three groups of a verdict.
pub(super) struct Group<'a> {
    pub(super) title: &'static str,
    /// The words in front of a remedy.
    pub(super) remedy_label: &'static str,
    /// The worst comes first.
    pub(super) items: Vec<Item<'a>>,
}

impl<'a> Group<'a> {
    pub(super) fn all(findings: &Findings<'_>, verdict: &'a Verdict) -> [Self; 3] {
        let harm = |entry: &Entry| {
            let is_stuck = findings.was_only_stuck(&entry.scenario, &verdict.strategy);
            Some(if is_stuck { Harm::LostTime } else { Harm::TwoHolders })
        };
        [
            Self::new("Fix in your code", "Fix:", &verdict.fix, harm),
            Self::new("Limits of this store, or of any lease", "What helps:", &verdict.limits, |_| None),
            Self::new("Not tested", "To test it:", &verdict.not_tested, |_| None),
        ]
    }

    fn new(
        title: &'static str,
        remedy_label: &'static str,
        entries: &'a [Entry],
        harm_of: impl Fn(&Entry) -> Option<Harm>,
    ) -> Self {
        let mut items: Vec<Item<'_>> = Vec::new();
        for entry in entries {
            let harm = harm_of(entry);
            let says_the_same =
                |item: &&mut Item<'_>| item.harm == harm && item.cause == entry.cause && item.remedy == entry.remedy;
            match items.iter_mut().find(says_the_same) {
                Some(item) => item.entries.push(entry),
                None => items.push(Item { entries: vec![entry], harm, cause: &entry.cause, remedy: &entry.remedy }),
            }
        }
        items.sort_by_key(|item| item.harm);
        Self { title, remedy_label, items }
    }
}

/// The entries of a group that say the same.
pub(super) struct Item<'a> {
    pub(super) entries: Vec<&'a Entry>,
    /// Only what is to be fixed has one.
    pub(super) harm: Option<Harm>,
    pub(super) cause: &'a str,
    pub(super) remedy: &'a str,
}

impl Item<'_> {
    /// Whether it counts for `--strict`, or one of its plays went wrong.
    fn needs_attention(&self, findings: &Findings<'_>, verdict: &Verdict) -> bool {
        let went_wrong = |entry: &Entry| findings.is_surprise(&entry.scenario, &verdict.strategy);
        self.entries.iter().any(|entry| entry.strict != Strict::Passes || went_wrong(entry))
    }

    fn lines(&self, remedy_label: &str) -> [String; 3] {
        let harm = self.harm.map_or_default(|harm| format!("{}: ", harm.in_words()));
        let titles: Vec<_> = self.entries.iter().copied().map(title).collect();
        let heading = format!("{harm}{}:", titles.join("; "));
        [heading, self.cause.to_owned(), format!("{remedy_label} {}", self.remedy)]
    }
}

/// What a flaw causes, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Harm {
    TwoHolders,
    LostTime,
}

impl Harm {
    pub(super) const fn in_words(self) -> &'static str {
        match self {
            Self::TwoHolders => "Two holders",
            Self::LostTime => "Only time is lost",
        }
    }
}

/// The plays in which the lock held.
pub(super) fn survived<'a>(findings: &Findings<'a>, verdict: &Verdict) -> Vec<&'a FaultResult> {
    let plays = findings.run.faults.iter().filter(|cell| cell.strategy == verdict.strategy);
    let is_in_a_group = |id: &str| verdict.entries().any(|entry| entry.scenario == id);
    plays.filter(|cell| findings.held(&cell.scenario, &cell.strategy) && !is_in_a_group(&cell.scenario)).collect()
}

/// The name of a fault in a verdict.
pub(super) fn name_of<'a>(run: &'a Comparison, id: &'a str) -> &'a str {
    let of_catalogue = run.scenarios.iter().find(|info| info.id == id).map_or(id, |info| &info.name);
    verdict::own_name(id).unwrap_or(of_catalogue)
}

/// As in "mine: 3 faults to fix".
pub(super) fn headline(verdict: &Verdict) -> String {
    let to_fix = match verdict.fix.len() {
        0 => "found nothing to fix".to_owned(),
        1 => "1 fault to fix".to_owned(),
        count => format!("{count} faults to fix"),
    };
    match verdict.not_tested.len() {
        0 => format!("{}: {to_fix}", verdict.strategy),
        count => format!("{}: {to_fix}, {count} not tested", verdict.strategy),
    }
}

/// As in "lost reply to an acquire (S04, allowed)".
pub(super) fn title(entry: &Entry) -> String {
    format!("{} ({}{})", entry.name, entry.scenario, if entry.strict == Strict::Allowed { ", allowed" } else { "" })
}

/// What `--strict` makes of a verdict, and the options with which the whole run would pass.
pub(super) fn strict(run: &Comparison, verdict: &Verdict) -> (&'static str, Option<String>) {
    if run.interrupted {
        return ("The run was interrupted, so this verdict is incomplete.", None);
    }
    if verdict.passes() {
        return ("This lock passes --strict with the faults that were played.", None);
    }
    let counted = run.verdicts.iter().flat_map(Verdict::entries).filter(|entry| entry.strict != Strict::Passes);
    let mut ids: Vec<_> = counted.map(|entry| &*entry.scenario).collect();
    ids.sort_unstable();
    ids.dedup();
    ("This lock fails --strict. To accept it as it is:", Some(format!("--strict --allow {}", ids.join(","))))
}

/// The verdicts. A terminal explains only what needs attention, and gives the rest of each group one line.
pub(super) fn write(document: &mut Document, findings: &Findings<'_>) {
    let is_brief = document.medium == Medium::Output;
    for verdict in &findings.run.verdicts {
        document.heading(&headline(verdict));
        document.lines((!verdict.fix.is_empty()).then(|| CLIENTS.to_owned()));
        let mut summaries = Vec::new();
        for Group { title, remedy_label, items } in Group::all(findings, verdict) {
            let (explained, named): (Vec<_>, Vec<_>) =
                items.iter().partition(|item| !is_brief || item.needs_attention(findings, verdict));
            if !explained.is_empty() {
                document.paragraph(&format!("{title}:"));
                document.list_of_lines(explained.iter().map(|item| item.lines(remedy_label)));
            }
            let ids = named.iter().flat_map(|item| &item.entries).map(|entry| &*entry.scenario);
            let title = if explained.is_empty() { title.to_owned() } else { format!("{title} either") };
            summaries.extend(summary(&title, ids).map(|line| line + " See the report."));
        }
        summaries.extend(summary(SURVIVED, survived(findings, verdict).iter().map(|cell| &*cell.scenario)));
        document.lines(summaries);
        let (sentence, options) = strict(findings.run, verdict);
        document.paragraph(format!("{sentence} {}", options.unwrap_or_default()).trim_end());
    }
}

/// As in "Survived: S01, S11.", unless there are no faults.
fn summary<'a>(title: &str, ids: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut ids: Vec<_> = ids.collect();
    ids.sort_unstable();
    (!ids.is_empty()).then(|| format!("{title}: {}.", ids.join(", ")))
}
