//! Merges the events that a client repeats, as a polling client does.

use std::collections::{HashMap, HashSet};

use super::step::{Step, Who};
use crate::recording::EventKind;

/// Steps that are the same: their participant, their server, a number for the time between two acts, and their text.
type Same = (Who, Option<u16>, usize, String);

/// Keeps only the first of the steps that are repeated at least three times, with their number. The last message of each
/// kind also stays, because it may decide what follows.
pub(super) fn merge(steps: Vec<Step>) -> Vec<Step> {
    const MANY: usize = 3;

    let same = groups(&steps);
    let mut times = HashMap::<&Same, usize>::new();
    for same in same.iter().flatten() {
        *times.entry(same).or_default() += 1;
    }
    let mut shown = HashSet::new();
    let mut merged = Vec::new();
    for (mut step, same) in steps.into_iter().zip(&same) {
        if let Some(same) = same
            && let Some(times) = times.get(same).filter(|times| **times >= MANY)
        {
            if !shown.insert(same) {
                continue;
            }
            step.times = *times;
            step.port = same.1;
        }
        merged.push(step);
    }
    merged
}

/// The group of each step; none if it must stay. Two messages are the same if they differ only in their numbers and ids,
/// and if their client did nothing else in between: a GET of a poll is not the GET of the release that follows.
fn groups(steps: &[Step]) -> Vec<Option<Same>> {
    // For each participant, how often it did something else, and its last act.
    let mut acts = HashMap::<&Who, (usize, &str)>::new();
    let mut last_messages = HashMap::new();
    let mut groups = Vec::new();
    for (at, step) in steps.iter().enumerate() {
        let (since, last) = acts.entry(&step.who).or_default();
        let same = match step.kind {
            // The lab often does the same to each server of a client.
            EventKind::Fault => Some((None, 0, without_numbers(&step.text))),
            EventKind::Request | EventKind::Reply | EventKind::Push => {
                Some((step.port, *since, without_numbers(&step.text)))
            }
            EventKind::Act => {
                if *last != step.text {
                    (*since, *last) = (*since + 1, &step.text);
                }
                Some((step.port, *since, step.text.clone()))
            }
            EventKind::LeaseBegins | EventKind::LeaseEnds | EventKind::Harm | EventKind::Belief => {
                (*since, *last) = (*since + 1, "");
                None
            }
        };
        let same = same.map(|(port, since, text)| (step.who.clone(), port, since, text));
        if step.is_message() {
            last_messages.insert(same.clone(), at);
        }
        groups.push(same);
    }
    last_messages.into_values().for_each(|at| groups[at] = None);
    groups
}

/// The text without its numbers, and without the arguments that contain a random id. The second word stays: it may be the
/// digest of a script.
fn without_numbers(text: &str) -> String {
    let words = text.split(' ').enumerate().filter(|(at, word)| *at < 2 || !word.contains(".."));
    words.flat_map(|(_, word)| word.chars().filter(|letter| !letter.is_ascii_digit())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_polls_become_one_event_and_the_deciding_exchange_stays() {
        let step = |(kind, text): &(EventKind, &str)| Step::new(0, Who::Client("A".into()), *kind, (*text).to_owned());
        let (request, act) = (EventKind::Request, EventKind::Act);
        let polls = [(request, "GET 1"), (request, "GET 2"), (request, "GET 3"), (request, "GET 4")];
        let after = [(request, "UNSUBSCRIBE"), (act, "releases"), (request, "GET 5")];
        let all = [&[(act, "wants")], &polls[..], &after].concat();
        let merged = merge(all.iter().map(step).collect());
        let merged: Vec<_> = merged.iter().map(|step| (&*step.text, step.times)).collect();
        let after = [("UNSUBSCRIBE", 1), ("releases", 1), ("GET 5", 1)];
        assert_eq!(merged, [&[("wants", 1), ("GET 1", 3), ("GET 4", 1)], &after[..]].concat());
    }
}
