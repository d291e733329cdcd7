//! Prints the recording of one play as a time line: what the clients did, their messages to the store, and what the lab
//! did to clients, servers and clocks.

mod shorten;

use std::fmt::Write as _;
use std::path::Path;

use self::shorten::Line;
use crate::contender::prove;
use crate::failure::Failure;
use crate::recording::{Event, EventKind, LaneKind, Recording};
use crate::scenario::{Expected, Observed, Outcome, Scenario};
use crate::strategy::Strategy;

/// The height of the terminal that a shortened time line fits on, in lines.
const SCREEN: usize = 40;
/// The number of lines around the time line: title, strategy, blank lines and verdict.
const FRAME: usize = 6;

/// How a time line is printed.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "the program decides both")]
pub struct Style {
    /// Whether to colour the actors and the verdict.
    pub colours: bool,
    /// Whether to leave out lines so that it fits on a screen of 40 lines. Each gap is marked.
    pub fits_screen: bool,
}

/// A play, for people.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Timeline {
    /// The title, the steps, what happened, and the verdict.
    pub text: String,
    /// What happened. None if the scenario does not apply to the strategy.
    pub recording: Option<Recording>,
    /// Whether the outcome is as documented.
    pub as_documented: bool,
}

/// Plays the scenario. `program` is the executable of the contenders.
///
/// # Errors
///
/// If the lab cannot be started.
///
/// # Cancel safety
///
/// Cancel safe: the servers end with the future.
pub async fn timeline(
    program: &Path,
    scenario: &Scenario,
    strategy: &Strategy,
    style: Style,
) -> Result<Timeline, Failure> {
    let mut text = format!("{}  {}\n{}: {}\n\n", scenario.id, scenario.title, strategy.name(), strategy.summary());
    let expected = scenario.expect(strategy.kind());
    if let Expected::CannotApply(reason) = expected {
        writeln!(text, "This fault does not apply to {}: {reason}.", strategy.name())?;
        return Ok(Timeline { text, recording: None, as_documented: true });
    }
    for (at, step) in scenario.steps.iter().enumerate() {
        writeln!(text, "  {}. {step}", at + 1)?;
    }
    text.push('\n');
    let lab = prove::start_lab(program).await?;
    let outcome = scenario.run(&lab, strategy).await;
    let anomalies = outcome.anomalies();
    let mut lines = outcome.recording.iter().flat_map(|recording| lines(recording, style.colours)).collect();
    if style.fits_screen {
        let room = SCREEN.saturating_sub(FRAME + scenario.steps.len() + anomalies.len());
        lines = shorten::to(lines, room);
    }
    text.extend(lines.into_iter().map(|line| line.text));
    text.push_str(&verdict(&outcome, style.colours));
    for anomaly in anomalies {
        writeln!(text, "{anomaly}: {}", anomaly.summary())?;
    }
    let as_documented = outcome.is_as_documented();
    Ok(Timeline { text, recording: outcome.recording, as_documented })
}

fn verdict(outcome: &Outcome, colours: bool) -> String {
    let (reason, observed) = (outcome.expected.reason(), &outcome.observed);
    let why = if let Observed::Inconclusive(why) = observed { format!(": {why}") } else { String::new() };
    let colour = match (outcome.is_as_documented(), &outcome.observed) {
        (true, Observed::Holds) => GREEN,
        (true, _) => YELLOW,
        (false, _) => RED,
    };
    let agrees = if outcome.is_as_documented() { "as documented" } else { "NOT as documented" };
    let mut seen: Vec<_> = outcome.anomalies().iter().map(ToString::to_string).collect();
    seen.extend(outcome.figures.iter().map(|figure| format!("{}: {}", figure.of, figure.value)));
    let seen = if seen.is_empty() { String::new() } else { format!(" ({})", seen.join(", ")) };
    format!("\n{}, {agrees}: {reason}\n", coloured(&format!("The lock {observed}{why}{seen}"), colour, colours))
}

const GREEN: &str = "32";
const YELLOW: &str = "33";
const RED: &str = "1;31";
/// The colours of the lanes, in their order.
const LANES: [&str; 4] = ["36", "35", "34", "32"];

/// The text in a colour (ECMA-48, SGR).
fn coloured(text: &str, colour: &str, colours: bool) -> String {
    if colours { format!("\x1b[{colour}m{text}\x1b[0m") } else { text.to_owned() }
}

/// A line for each event.
fn lines(recording: &Recording, colours: bool) -> Vec<Line> {
    const ALL: &str = "all";

    let Recording { lanes, events, .. } = recording;
    // The resource has no events of its own.
    let actors = lanes.iter().filter(|lane| lane.kind != LaneKind::Resource);
    let width = actors.map(|lane| lane.name.len()).max().unwrap_or_default().max(ALL.len());
    let print = |event: &Event| {
        let Event { at_ms, text, .. } = event;
        let lane = event.lane.map_or(ALL, |lane| &lanes[lane].name);
        let colour = match event.kind {
            EventKind::Fault | EventKind::Harm => RED,
            _ => event.lane.map_or(RED, |lane| LANES[lane % LANES.len()]),
        };
        let lane = coloured(&format!("{lane:width$}"), colour, colours);
        let server = event.server.map_or_else(String::new, |server| server.to_string());
        let mark = mark(event.kind);
        let times = if event.times > 1 { format!(" ({} times in all)", event.times) } else { String::new() };
        format!("{at_ms:9.1} ms  {lane} {server:1} {mark}{text}{times}\n")
    };
    let is_minor = minor(events);
    events.iter().zip(is_minor).map(|(event, is_minor)| Line { text: print(event), is_minor }).collect()
}

/// What precedes the text of an event.
const fn mark(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Request => "-> ",
        EventKind::Reply => "   <- ",
        EventKind::Push => "   <- push: ",
        EventKind::Fault => "-- ",
        EventKind::Harm => "!! ",
        EventKind::Act | EventKind::LeaseBegins | EventKind::LeaseEnds | EventKind::Belief => "",
    }
}

/// Which events a shortened time line leaves out first: the messages, unless they decide whether their client gets the
/// lock.
fn minor(events: &[Event]) -> Vec<bool> {
    let is_message = |event: &Event| matches!(event.kind, EventKind::Request | EventKind::Reply);
    let mut is_minor: Vec<_> = events.iter().map(is_message).collect();
    for (at, event) in events.iter().enumerate() {
        if let EventKind::LeaseBegins | EventKind::Harm = event.kind {
            let before = events[..at].iter().enumerate().rev().filter(|(_, before)| before.lane == event.lane);
            for (before, _) in before.take(2) {
                is_minor[before] = false;
            }
        }
    }
    is_minor
}
