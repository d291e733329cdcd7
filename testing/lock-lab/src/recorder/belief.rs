//! Whose entry the store had for the lock, by its own account.

use std::collections::HashMap;

use lock_testkit::fault::Message;

use super::span::Period;
use super::step::{Step, Who};
use crate::observer::{Change, Entry};
use crate::recording::{EventKind, SpanKind, entry_of};
use crate::strategy::kind::Store;
use crate::transcript::Log;

/// The store's new belief.
pub(super) struct Belief {
    pub(super) t_ns: u64,
    /// The port of the server, if each server decides by itself.
    port: Option<u16>,
    entry: Entry,
}

/// Every change of the store's belief, in order. The entries have the names of their clients.
pub(super) fn all(store: Store, log: &Log) -> Vec<Belief> {
    let mut changes: Vec<_> = log.observations.changes.iter().collect();
    changes.sort_by_key(|change| change.t_ns);
    let beliefs = if store == Store::Redis { of_each_server(&changes, log) } else { of_the_majority(&changes, log) };
    let name = |belief: Belief| match belief.entry {
        Entry::Of(value) => Belief { entry: Entry::Of(writer(&value, log)), ..belief },
        _ => belief,
    };
    beliefs.into_iter().map(name).collect()
}

/// One Redis server decides. If there are several, for example after a failover, each has its own belief.
fn of_each_server(changes: &[&Change], log: &Log) -> Vec<Belief> {
    let believe = |change: &&Change| {
        let port = log.servers.get(change.source).copied();
        Belief { t_ns: change.t_ns, port, entry: change.entry.clone() }
    };
    changes.iter().map(believe).collect()
}

/// A majority of the servers decides to which a client connected last. A cluster counts as one server, because its
/// members agree.
fn of_the_majority(changes: &[&Change], log: &Log) -> Vec<Belief> {
    let mut entries: HashMap<usize, &Entry> = HashMap::new();
    let mut beliefs: Vec<Belief> = Vec::new();
    for change in changes {
        entries.insert(change.source, &change.entry);
        let earlier = log.observations.views.iter().rev().find(|(t_ns, _)| *t_ns <= change.t_ns);
        let Some((_, servers)) = earlier else { continue };
        let votes = |entry: &Entry| servers.iter().filter(|server| entries.get(server) == Some(&entry)).count();
        let elected = servers.iter().filter_map(|server| entries.get(server).copied());
        let elected = elected.filter(|entry| **entry != Entry::Unknown).find(|entry| votes(entry) * 2 > servers.len());
        let entry = elected.unwrap_or(&Entry::None);
        if beliefs.last().is_none_or(|last| last.entry != *entry) {
            beliefs.push(Belief { t_ns: change.t_ns, port: None, entry: entry.clone() });
        }
    }
    beliefs
}

/// The client that first sent this value to the store.
fn writer(value: &str, log: &Log) -> String {
    // ZooKeeper appends a number to the name that the client has sent.
    let sent = value.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let sent = if sent.ends_with("-lock-") { sent } else { value };
    let has_sent = |message: &Message| match message {
        Message::Request(words) => words.iter().any(|word| String::from_utf8_lossy(word).contains(sent)),
        _ => false,
    };
    let first = log.messages.iter().filter(|sent| has_sent(&sent.message)).min_by_key(|sent| sent.t_ns);
    match first.map(|first| Who::client(&first.client)) {
        Some(Who::Client(name)) if !value.is_empty() => name,
        _ => "another client".into(),
    }
}

/// An event for each new answer. At first, the store has no entry.
pub(super) fn steps(beliefs: &[Belief]) -> Vec<Step> {
    let mut last: HashMap<Option<u16>, &Entry> = HashMap::new();
    let mut steps = Vec::new();
    for belief in beliefs {
        let text = match &belief.entry {
            Entry::Unknown => continue,
            Entry::None => "has no entry".to_owned(),
            Entry::Of(client) => format!("has {}", entry_of(client)),
        };
        if last.insert(belief.port, &belief.entry).unwrap_or(&Entry::None) != &belief.entry {
            steps.push(Step { port: belief.port, ..Step::new(belief.t_ns, Who::Store, EventKind::Belief, text) });
        }
    }
    steps
}

/// The time for which the store had each entry.
pub(super) fn periods(beliefs: &[Belief]) -> Vec<Period> {
    let mut periods = Vec::new();
    for (at, belief) in beliefs.iter().enumerate() {
        if let Entry::Of(client) = &belief.entry {
            let next = beliefs[at + 1..].iter().find(|next| next.port == belief.port);
            let time = (belief.t_ns, next.map_or(u64::MAX, |next| next.t_ns));
            periods.push(Period {
                port: belief.port,
                text: entry_of(client),
                ..Period::new(Who::Store, time, SpanKind::Belief)
            });
        }
    }
    periods
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observer::Observations;

    #[test]
    fn a_majority_of_the_servers_decides_and_one_server_decides_for_itself() {
        let entry = |text: &str| Entry::Of(text.into());
        let changes = [(1, 0, entry("x")), (2, 1, entry("x")), (3, 0, Entry::Unknown), (4, 2, entry("x"))];
        let changes = changes.map(|(t_ns, source, entry)| Change { t_ns, source, entry });
        let observations = Observations { changes: changes.into(), views: vec![(0, vec![0, 1, 2])] };
        let log = Log { servers: vec![7, 8, 9], observations, ..Log::default() };
        let steps = |store| {
            let steps = steps(&all(store, &log)).into_iter();
            steps.map(|step| (step.t_ns, step.port, step.text)).collect::<Vec<_>>()
        };
        let (has, none) = ("has another client's entry".to_owned(), "has no entry".to_owned());
        assert_eq!(steps(Store::Nodes), [(2, None, has.clone()), (3, None, none), (4, None, has.clone())]);
        assert_eq!(steps(Store::Redis), [(1, Some(7), has.clone()), (2, Some(8), has.clone()), (4, Some(9), has)]);
    }
}
