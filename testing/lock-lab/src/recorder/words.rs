//! The events of a history in plain words.

use lock_testkit::history::{Event, Op, Phase};

use super::Play;
use super::hold::Hold;
use super::step::{Step, Who, lock_name};
use crate::recording::EventKind;

/// Describes an event. None for one that another event of the recording shows better.
pub(super) fn step(play: &Play<'_>, event: &Event, holds: &[Hold]) -> Option<Step> {
    let mut text = match (play.driver, event.op, event.phase) {
        // A driver has no guard, and its probe may begin while a lease is still running.
        (Some(_), Op::Affirm, _) => return None,
        (Some(_), Op::Probe, Phase::Invoke) => "wants the lock".to_owned(),
        _ => describe(event)?,
    };
    let is_access = matches!(event.op, Op::Read | Op::Write);
    let lock = if is_access { String::new() } else { lock_name(&event.key, play.key) };
    if !lock.is_empty() {
        text.push_str(&format!(" ({lock})"));
    }
    let kind = match (event.op, event.phase) {
        (Op::Acquire | Op::Renew | Op::Probe, Phase::Ok) => EventKind::LeaseBegins,
        (Op::Free | Op::Count, _) => EventKind::Belief,
        _ if holds.iter().any(|hold| hold.ended_with(event)) => EventKind::LeaseEnds,
        _ => EventKind::Act,
    };
    Some(Step { is_access, ..Step::new(event.t_ns, who(event), kind, text) })
}

/// The participant that an event is about.
pub(super) fn who(event: &Event) -> Who {
    if matches!(event.op, Op::Free | Op::Count) { Who::Store } else { Who::client(&event.actor) }
}

fn describe(event: &Event) -> Option<String> {
    let value = event.value.map_or_else(String::new, |value| format!(" {value}"));
    let token = event.token.map_or_else(String::new, |token| format!(", token {token}"));
    let time = event.deadline_ns.map_or_else(String::new, |deadline| {
        format!(" for {:.0} ms", deadline.saturating_sub(event.t_ns) as f64 / 1e6)
    });
    Some(match (event.op, event.phase) {
        (Op::Acquire, Phase::Invoke) => "wants the lock".into(),
        (Op::Acquire, Phase::Ok) => format!("holds the lock{time}{token}"),
        (Op::Acquire, Phase::Busy) => "does not get the lock: busy".into(),
        (Op::Acquire, Phase::Fail) => "does not get the lock: error, without effect".into(),
        (Op::Acquire, _) => "does not get the lock: error, effect unknown".into(),
        (Op::Renew, Phase::Ok) => format!("extends its lease: holds the lock{time}"),
        (Op::Renew, Phase::NotHeld) => "cannot extend its lease: the lock is not its own".into(),
        (Op::Renew, _) => "cannot extend its lease: error".into(),
        (Op::Affirm, _) => "checks its guard: held".into(),
        (Op::Release, Phase::Invoke) => "releases the lock".into(),
        (Op::Release, Phase::Ok) => "gets the answer: released".into(),
        (Op::Release, Phase::NotHeld) => "gets the answer: not held".into(),
        (Op::Release, _) => "gets no answer to the release".into(),
        // Without a hold, the actor has ended. The lab's action shows that.
        (Op::Stop, _) => event.hold.map(|_| "checks its guard: lost".to_owned())?,
        (Op::Read, _) => format!("reads{value} from the resource"),
        (Op::Write, Phase::Ok) => format!("writes{value} to the resource{token}"),
        (Op::Write, _) => format!("writes to the resource, which refuses it{token}"),
        (Op::Probe, Phase::Invoke) => "wants the lock, which must be free".into(),
        (Op::Probe, Phase::Ok) => "holds the lock".into(),
        (Op::Probe, _) => "gives up".into(),
        (Op::Free, _) => "the lock is free".into(),
        (Op::Count, _) => format!("counts the holds of the owner:{value}"),
        _ => return None,
    })
}
