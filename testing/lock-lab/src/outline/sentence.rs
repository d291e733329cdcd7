//! The steps in plain sentences, and their commands.

use super::step::{is_attempt, is_grant};
use crate::recording::{Event, EventKind, LaneKind, Recording};

/// A sentence without its full stop, and the commands of Redis, for each of these events.
pub(super) fn all(recording: &Recording, steps: &[usize]) -> Vec<(String, String)> {
    let events = &recording.events;
    // Otherwise the tokens decide nothing, and some of them are times.
    let is_fenced = steps.iter().any(|at| events[*at].affects.is_some() && events[*at].text.contains(TOKEN));
    // Their names say nothing, and the other commands of such a strategy say little.
    let has_scripts = events.iter().any(|event| event.kind == EventKind::Request && event.text.starts_with(SCRIPT));
    let mut sentences = Vec::new();
    // What the network delays.
    let mut delayed = String::new();
    for (number, at) in steps.iter().enumerate() {
        let event = &events[*at];
        let next = steps[number + 1..].iter().find(|next| events[**next].lane == event.lane);
        let subject = subject(recording, event);
        let text = match &*event.text {
            "the network holds the request" => {
                let request = events[..*at].iter().rev().find(|before| is_request_of(before, event));
                delayed = format!("{subject}'s {}", request.and_then(command).unwrap_or_else(|| "request".into()));
                format!("the network delays {delayed}")
            }
            "the network holds the server's message" => {
                delayed = format!("the reply to {subject}");
                format!("the network delays {delayed}")
            }
            "the network releases the held message" => format!("{delayed} arrives"),
            _ => sentence(&subject, event, is_fenced),
        };
        let commands = if has_scripts { Vec::new() } else { commands(events, *at, next.copied()) };
        sentences.push((capitalised(&text), commands.join(", ")));
    }
    sentences
}

const TOKEN: &str = ", token ";
/// EVAL and EVALSHA.
const SCRIPT: &str = "EVAL";

/// The participant of an event, as a sentence names it.
fn subject(recording: &Recording, event: &Event) -> String {
    let Some(lane) = event.lane.map(|lane| &recording.lanes[lane]) else { return String::new() };
    match (lane.kind, event.server) {
        (LaneKind::Client, _) if lane.name.contains(' ') => format!("the {}", lane.name),
        (LaneKind::Client, _) if lane.name.ends_with('s') => format!("one of the {}", lane.name),
        (LaneKind::Client, _) => lane.name.clone(),
        (_, Some(server)) => format!("server {server}"),
        _ => "the server".into(),
    }
}

fn sentence(subject: &str, event: &Event, is_fenced: bool) -> String {
    // The signal, and the time for which the lock is held.
    let mut text = without(&event.text, " (SIG", ")");
    text = without(&text, " for ", " ms").replacen("holds the lock", "gets the lock", 1);
    text = text.replace(", which must be free", "");
    text = if is_fenced { text.replacen(TOKEN, " with token ", 1) } else { without(&text, TOKEN, "") };
    if let Some(own) = text.strip_prefix("its ") {
        format!("{subject}'s {own}")
    } else if let Some(token) = text.strip_prefix("writes to the resource, which refuses it") {
        format!("the resource refuses {subject}'s write{token}")
    } else if let Some(does) = text.strip_prefix("the network ") {
        match event.server {
            Some(server) if does == "forwards nothing" => format!("{subject} cannot reach server {server}"),
            _ => format!("{subject}'s network {does}"),
        }
    } else if subject.is_empty() || ["the ", "an ", "another "].iter().any(|article| text.starts_with(article)) {
        text
    } else {
        format!("{subject} {text}")
    }
}

/// The text without the part from `begin`, digits or letters, and `end`.
fn without(text: &str, begin: &str, end: &str) -> String {
    let Some((before, rest)) = text.split_once(begin) else { return text.to_owned() };
    let rest = rest.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric());
    rest.strip_prefix(end).map_or_else(|| text.to_owned(), |after| format!("{before}{after}"))
}

/// The commands of the step `at`. `next` is the next step of the same participant.
fn commands(events: &[Event], at: usize, next: Option<usize>) -> Vec<String> {
    let step = &events[at];
    let is_next = |text: &str| next.is_some_and(|next| events[next].text.starts_with(text));
    if is_grant(step) {
        return last_attempt(&events[..at], step);
    }
    // A client that waits sends its commands again and again. Its grant shows them.
    let is_undecided = is_attempt(step) && is_next("the network");
    if !is_undecided && !step.text.starts_with("releases") {
        return Vec::new();
    }
    let mut commands = sent(&events[at..next.unwrap_or(events.len())], step);
    // The next step names the request that the network holds.
    if is_next("the network holds the request") {
        commands.pop();
    }
    commands
}

fn is_request_of(event: &Event, step: &Event) -> bool {
    event.kind == EventKind::Request && event.lane == step.lane
}

/// The different commands that the client of the step sent.
fn sent(events: &[Event], step: &Event) -> Vec<String> {
    let mut commands = Vec::new();
    for command in events.iter().filter(|event| is_request_of(event, step)).filter_map(command) {
        if !commands.contains(&command) {
            commands.push(command);
        }
    }
    commands
}

/// The commands with which the client got the lock. A client that waits begins each attempt with the same command.
fn last_attempt(before: &[Event], step: &Event) -> Vec<String> {
    let begin = before.iter().rposition(|event| event.lane == step.lane && is_attempt(event)).unwrap_or_default();
    let attempts = &before[begin..];
    let Some(first) = sent(attempts, step).into_iter().next() else { return Vec::new() };
    let begins = |event: &Event| is_request_of(event, step) && command(event).as_ref() == Some(&first);
    attempts.iter().rposition(begins).map_or_else(Vec::new, |last| sent(&attempts[last..], step))
}

/// The command of Redis without its arguments, such as "SET NX PX". None for scripts and for other stores.
fn command(event: &Event) -> Option<String> {
    let is_word = |word: &&str| word.len() > 1 && word.bytes().all(|letter| letter.is_ascii_uppercase());
    let words: Vec<_> = event.text.split(' ').filter(is_word).collect();
    let is_named = words.first().is_some_and(|first| event.text.starts_with(first) && !first.starts_with(SCRIPT));
    is_named.then(|| words.join(" "))
}

fn capitalised(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}
