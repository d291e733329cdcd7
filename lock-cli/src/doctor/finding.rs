//! What `hasp doctor` has found, as a table and as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use comfy_table::{ContentArrangement, Table, presets};
use serde::Serialize;

use crate::holder::printable;

/// The width of the table if there is no terminal.
const WIDTH: u16 = 120;

/// One property of the store, and what it means for the locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    pub(super) level: Level,
    /// Programs match this name in the JSON, so it never changes.
    pub(super) check: &'static str,
    pub(super) found: String,
    /// The servers with this property; empty if it belongs to the whole store.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) servers: Vec<String>,
    /// One sentence without its full stop.
    pub(super) meaning: String,
    pub(super) fix: Option<String>,
    /// False if the check could not run. What it would find may be a danger.
    pub(super) checked: bool,
    /// When two clients may hold one lock. Completes "only one client holds a lock, unless ...".
    #[serde(skip)]
    pub(super) unless: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Ok,
    /// A limitation of this kind of store, or a problem that only costs time.
    Note,
    /// It endangers locks, and can be corrected.
    Danger,
}

impl Finding {
    pub(super) fn ok(check: &'static str, found: impl Into<String>, meaning: impl Into<String>) -> Self {
        let found = found.into();
        let meaning = meaning.into();
        Self { level: Level::Ok, check, found, servers: Vec::new(), meaning, fix: None, checked: true, unless: None }
    }

    pub(super) fn note(check: &'static str, found: impl Into<String>, meaning: impl Into<String>) -> Self {
        Self { level: Level::Note, ..Self::ok(check, found, meaning) }
    }

    pub(super) fn danger(check: &'static str, found: impl Into<String>, meaning: impl Into<String>) -> Self {
        Self { level: Level::Danger, ..Self::ok(check, found, meaning) }
    }

    /// A check that could not run. `why` is the obstacle, such as the server's error.
    pub(super) fn unchecked(check: &'static str, why: impl Display) -> Self {
        Self { checked: false, ..Self::note(check, "not checked", format!("it may hide a danger ({why})")) }
    }

    pub(super) fn fix(mut self, fix: impl Into<String>) -> Self {
        self.fix = Some(fix.into());
        self
    }

    pub(super) fn unless(mut self, event: &'static str) -> Self {
        self.unless = Some(event);
        self
    }

    fn at(mut self, server: &str) -> Self {
        self.servers.push(server.to_owned());
        self
    }
}

/// Merges the findings of several servers: those that are equal become one.
pub(super) fn merged(of_servers: Vec<(String, Vec<Finding>)>) -> Vec<Finding> {
    let count = of_servers.len();
    let mut checks = Vec::new();
    let mut merged: Vec<Finding> = Vec::new();
    for (server, findings) in of_servers {
        for finding in findings {
            if !checks.contains(&finding.check) {
                checks.push(finding.check);
            }
            let same = merged.iter_mut().find(|known| Finding { servers: Vec::new(), ..(*known).clone() } == finding);
            match same {
                Some(known) => known.servers.push(server.clone()),
                None => merged.push(finding.at(&server)),
            }
        }
    }
    for finding in merged.iter_mut().filter(|finding| finding.servers.len() == count) {
        finding.servers.clear();
    }
    merged.sort_by_key(|finding| checks.iter().position(|check| *check == finding.check));
    merged
}

/// A strategy that can use a store.
pub(super) struct Strategy {
    pub(super) name: &'static str,
    /// What it guarantees besides one holder at a time.
    pub(super) special: &'static str,
}

/// The result for a whole store.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The URL, without its password.
    pub(super) store: String,
    pub(super) endangers_locks: bool,
    /// The checks that could not run, on one server or on all.
    pub(super) unchecked: BTreeSet<&'static str>,
    pub(super) findings: Vec<Finding>,
    /// What each strategy that can use the store guarantees there.
    pub(super) guarantees: BTreeMap<&'static str, String>,
}

impl Report {
    pub(super) fn new(store: String, findings: Vec<Finding>, strategies: &[Strategy]) -> Self {
        let mut events: Vec<_> = findings.iter().filter_map(|finding| finding.unless).collect();
        events.sort_unstable();
        events.dedup();
        let events = match &*events {
            [] => String::new(),
            [event] => format!(", unless {event}"),
            [events @ .., last] => format!(", unless {} or {last}", events.join(", ")),
        };
        let unchecked: BTreeSet<_> = findings.iter().filter(|found| !found.checked).map(|found| found.check).collect();
        let doubt = match Vec::from_iter(unchecked.iter().copied()).join(", ") {
            checks if checks.is_empty() => checks,
            checks => format!("; not checked: {checks}"),
        };
        let guarantee =
            |special: &str| format!("only one client holds a lock within its lease{events}; {special}{doubt}");
        Self {
            store,
            endangers_locks: findings.iter().any(|finding| finding.level == Level::Danger),
            unchecked,
            findings,
            guarantees: strategies.iter().map(|Strategy { name, special }| (*name, guarantee(special))).collect(),
        }
    }

    pub(super) fn json(&self) -> String {
        serde_json::to_string_pretty(self).expect("text can always be written") + "\n"
    }

    pub(super) fn table(&self) -> String {
        let mut findings = table(["", "CHECK", "FOUND", "MEANING"]);
        for Finding { level, check, found, servers, meaning, fix, checked, .. } in &self.findings {
            let level = match level {
                _ if !checked => "UNKNOWN",
                Level::Ok => "ok",
                Level::Note => "note",
                Level::Danger => "DANGER",
            };
            let at = if servers.is_empty() { String::new() } else { format!(" ({})", servers.join(", ")) };
            let fix = fix.as_ref().map_or_default(|fix| format!("; {fix}"));
            let found = printable(&format!("{found}{at}"));
            let meaning = printable(&format!("{meaning}{fix}"));
            findings.add_row([level, check, &found, &meaning]);
        }
        let mut guarantees = table(["STRATEGY", "GUARANTEE HERE"]);
        for (name, guarantee) in &self.guarantees {
            guarantees.add_row([name, guarantee.as_str()]);
        }
        let [findings, guarantees] = [findings, guarantees].map(|table| {
            table
                .lines()
                .map(|line| line.strip_prefix(' ').unwrap_or(&line).trim_end().to_owned() + "\n")
                .collect::<String>()
        });
        format!("{}\n\n{findings}\n{guarantees}", printable(&self.store))
    }
}

fn table<const COLUMNS: usize>(header: [&str; COLUMNS]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic).set_header(header);
    if table.width().is_none_or(|width| width == 0) {
        table.set_width(WIDTH);
    }
    table
}
