//! What would change the verdict, or the outcome of a single play. All of it is computed from the plays of the run.

use std::collections::BTreeMap;

use super::advice::{Piece, Text, play, words};
use super::findings::Findings;
use super::number::list;
use crate::comparison::data::{FaultResult, ScenarioInfo, StrategyInfo};

/// A circumstance that changes the verdict.
#[derive(Clone, Debug)]
pub(crate) struct Circumstance {
    pub(crate) when: String,
    pub(crate) then: String,
    /// The plays that show it.
    pub(crate) seen: Text,
}

/// A fault, the scenario that plays it with a remedy, and the remedy.
const REMEDIES: [(&str, &str, &str); 9] = [
    ("S07", "S07+f", "the resource checks fencing tokens"),
    ("S46", "S46+f", "the resource checks fencing tokens, and a write is late"),
    ("S56", "S56+f", "the resource checks fencing tokens, and the store ends a session early"),
    ("S15", "S15+f", "the resource checks fencing tokens, and a server's clock jumps"),
    ("S33", "S34a", "every replica confirms an acquire"),
    ("S36", "S36reach", "the holder can reach a server that has restarted"),
    ("S36", "S38", "a node that lost its data stays down for the longest ttl"),
    ("S37", "S37always", "Redis writes each command to the disk (appendfsync always)"),
    ("S39", "S26a", "a full Redis refuses writes instead of evicting locks (noeviction)"),
];

/// What would change the verdict: remedies that helped in this run, and faults for which the choice matters.
pub(crate) fn of_verdict(findings: &Findings<'_>) -> Vec<Circumstance> {
    let remedies = REMEDIES.iter().filter_map(|(fault, remedy, when)| helped(findings, fault, remedy, when));
    let choices = findings.run.scenarios.iter().filter_map(|info| choice(findings, info));
    remedies.chain(choices).collect()
}

fn helped(findings: &Findings<'_>, fault: &str, remedy: &str, when: &str) -> Option<Circumstance> {
    let serious = findings.run.strategies.iter().filter(|strategy| strategy.is_serious());
    let broke = serious.map(|strategy| &*strategy.name).filter(|name| findings.broke(fault, name));
    let (safe, mut others): (Vec<_>, Vec<_>) = broke.partition(|name| findings.held(remedy, name));
    // A remedy that was not run with a driver may help it, too.
    others.retain(|name| findings.cell(remedy, name).is_none_or(|cell| !cell.is_of_driver() || cell.broke()));
    let first = safe.first()?;
    let name = findings.run.scenarios.iter().find(|info| info.id == fault).map_or(fault, |info| &info.name);
    let mut then = format!("“{name}” no longer breaks {}.", list(&safe));
    if !others.is_empty() {
        then.push_str(&format!(" It still breaks {}.", list(&others)));
    }
    let seen = vec![play(fault, first), words(", "), play(remedy, first)];
    Some(Circumstance { when: when.to_owned(), then, seen })
}

/// A fault that breaks some strategies and not others.
fn choice(findings: &Findings<'_>, info: &ScenarioInfo) -> Option<Circumstance> {
    let played = findings.played(&info.id).filter(|(strategy, _)| strategy.is_serious());
    let (broke, held): (Vec<_>, Vec<_>) = played.partition(|(_, cell)| cell.broke());
    let (first, safe) = (broke.first()?, held.first()?);
    let names = |cells: &[(&StrategyInfo, _)]| {
        let names: Vec<_> = cells.iter().map(|(strategy, _)| &*strategy.name).collect();
        list(&names)
    };
    let seen = plays(&info.id, &[&first.0.name, &safe.0.name]);
    let then = format!(
        "{} still {}. It harms {}.",
        names(&held),
        if held.len() == 1 { "holds" } else { "hold" },
        names(&broke)
    );
    Some(Circumstance { when: format!("your locks must survive “{}”", info.name), then, seen })
}

/// What would change the outcome of a play: a remedy, or another strategy, with the reason.
pub(crate) fn of_play(findings: &Findings<'_>, cell: &FaultResult) -> Vec<Text> {
    let (scenario, strategy) = (&*cell.scenario, &*cell.strategy);
    let mut texts = Vec::new();
    for (fault, remedy, when) in REMEDIES {
        if fault == scenario && cell.broke() && findings.held(remedy, strategy) {
            texts.push(vec![words(&format!("It holds if {when} (")), play(remedy, strategy), words(").")]);
        }
    }
    let mut by_reason: BTreeMap<Option<&str>, Vec<&str>> = BTreeMap::new();
    for (other, played) in findings.played(scenario).filter(|(_, played)| played.broke() != cell.broke()) {
        by_reason.entry((!played.is_of_driver()).then_some(&played.reason)).or_default().push(&other.name);
    }
    for (reason, others) in by_reason {
        let mut text = plays(scenario, &others);
        let verb = match (cell.broke(), others.len()) {
            (true, 1) => "holds",
            (true, _) => "hold",
            (false, 1) => "fails",
            (false, _) => "fail",
        };
        text.push(words(&reason.map_or_else(|| format!(" {verb}."), |reason| format!(" {verb}: {reason}."))));
        texts.push(text);
    }
    if texts.is_empty() {
        let outcome = if cell.broke() { "It harms" } else { "It holds with" };
        texts.push(vec![words(&format!("{outcome} every strategy that was played."))]);
    }
    texts
}

/// A list of strategies, each with a reference to its play.
fn plays(scenario: &str, strategies: &[&str]) -> Text {
    let mut text: Vec<Piece> = Vec::new();
    for (at, strategy) in strategies.iter().enumerate() {
        match at {
            0 => {}
            _ if at + 1 == strategies.len() => text.push(words(" and ")),
            _ => text.push(words(", ")),
        }
        text.push(Piece::Strategy { name: (*strategy).to_owned(), scenario: scenario.to_owned() });
    }
    text
}

#[cfg(test)]
mod tests {
    use lock_lab::scenario::catalogue;

    use super::*;

    #[test]
    fn the_remedies_are_about_existing_faults() {
        for id in REMEDIES.iter().flat_map(|(fault, remedy, _)| [fault, remedy]) {
            assert!(catalogue::find(id).is_ok(), "{id}");
        }
    }
}
