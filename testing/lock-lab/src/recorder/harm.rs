//! Which event is the damage, and why.

use lock_testkit::history::{Anomaly, Event, Op, Phase, Violation};

use super::step::Who;

/// The event that completes an anomaly, and what is wrong with it. The text continues the description of the event.
pub(super) fn explain(violation: &Violation) -> Option<(&Event, String)> {
    let events = &violation.events;
    let mut last = events.last()?;
    // The client whose lock or write suffers.
    let mut other = events.iter().rev().find(|event| event.actor != last.actor);
    if let Anomaly::RawOverlap | Anomaly::InLeaseOverlap = violation.anomaly {
        // The later events are the ends of the two holds.
        let mut grants = events.iter().filter(|event| (event.op, event.phase) == (Op::Acquire, Phase::Ok));
        other = grants.next();
        last = grants.next()?;
    }
    let other = match other.map(|event| Who::client(&event.actor)) {
        Some(Who::Client(name)) => name,
        _ => "another client".to_owned(),
    };
    let explanation = match violation.anomaly {
        Anomaly::RawOverlap | Anomaly::InLeaseOverlap => format!(", but {other} holds it too"),
        Anomaly::LostUpdate => format!(": {other}'s update is lost"),
        Anomaly::StaleWriteAccepted => format!(", but {other} is the later holder"),
        Anomaly::TokenRegression => ", but an earlier holder had a greater one".into(),
        Anomaly::Stuck => ": the lock is stuck".into(),
        Anomaly::Stolen => ", but its lease was still running".into(),
        Anomaly::LostWakeup => ", but the waiter did not wake up in time".into(),
        Anomaly::CountCorruption => ", which is wrong".into(),
        Anomaly::UnjustifiedBusy => ", but no client has it".into(),
        Anomaly::DishonestOutcome => ", which is false".into(),
        _ => format!(": {}", violation.anomaly.summary()),
    };
    Some((last, explanation))
}
