use std::collections::{HashMap, HashSet};

use super::claims::{Hold, by_key, holds};
use super::event::{Event, Evidence, Op, Phase};
use super::maxima::Rivals;

/// Probes that did not succeed by their deadline.
pub(super) fn stuck<'a>(events: &[&'a Event]) -> Vec<Evidence<'a>> {
    let mut found = Vec::new();
    let mut open: HashMap<(&str, &str), &'a Event> = HashMap::new();
    for &event in events.iter().filter(|event| event.op == Op::Probe) {
        let probe = (&*event.key, &*event.actor);
        if event.phase == Phase::Invoke {
            // If one client starts a second probe before the first is answered, the first one counts as failed.
            found.extend(open.insert(probe, event).map(|unanswered| vec![unanswered]));
        } else if let Some(invoked) = open.remove(&probe) {
            let in_time = invoked.deadline_ns.is_none_or(|deadline| event.t_ns <= deadline);
            if event.phase != Phase::Ok || !in_time {
                found.push(vec![invoked, event]);
            }
        }
    }
    found.extend(open.into_values().map(|invoked| vec![invoked]));
    found.sort_by_key(|evidence| evidence[0].t_ns);
    found
}

/// Holds that were answered with "not held" before their deadline.
pub(super) fn stolen<'a>(events: &[&'a Event]) -> Vec<Evidence<'a>> {
    let mut found = Vec::new();
    for hold in holds(events) {
        // If the first reply to a release was lost, a second release may find the lock already released.
        let release = hold.claim.releases.iter().copied().find(|answer| answer.phase != Phase::Fail);
        let release = release.filter(|answer| answer.phase == Phase::NotHeld);
        if let Some(answer) = hold.claim.loss().or(release)
            && answer.t_ns < hold.deadline_at(answer.t_ns)
        {
            found.push(vec![hold.granted, answer]);
        }
    }
    found
}

/// Releases and acquires with a false answer.
pub(super) fn dishonest<'a>(events: &[&'a Event]) -> Vec<Evidence<'a>> {
    let holds = holds(events);
    let mut found = Vec::new();
    for key in by_key(&holds, |hold| &hold.granted.key) {
        found.extend(released_again(&key));
        found.extend(released_anothers_lock(&key));
    }
    found.extend(held_after_refusal_or_release(events));
    found.sort_by_key(|evidence| evidence.last().map(|event| event.t_ns));
    found
}

/// "Released" after an earlier answer, to a renewal or a release, that the lock was gone.
fn released_again<'a>(key: &[&Hold<'a>]) -> Vec<Evidence<'a>> {
    let mut found = Vec::new();
    for hold in key {
        let mut gone = hold.claim.loss();
        for answer in &hold.claim.releases {
            match (gone, answer.phase) {
                (Some(before), Phase::Ok) => found.push(vec![hold.granted, before, answer]),
                (None, Phase::Ok | Phase::NotHeld) => gone = Some(answer),
                _ => {}
            }
        }
    }
    found
}

/// "Released" for a holder past its deadline, while another client held the lock from before the release until after
/// it. One of the two must be a writer: a store may keep a reader or a permit beyond its deadline, beside others.
fn released_anothers_lock<'a>(key: &[&Hold<'a>]) -> Vec<Evidence<'a>> {
    let released = |hold: &&'_ Hold<'a>| hold.claim.releases.iter().copied().find(|answer| answer.phase == Phase::Ok);
    let mut releases: Vec<_> = key.iter().filter_map(|hold| Some((hold, released(hold)?))).collect();
    releases.sort_by_key(|(hold, _)| hold.claim.stopped_ns());

    let mut found = Vec::new();
    let mut before = Rivals::new();
    let mut holds = key.iter().peekable();
    for (hold, released) in releases {
        let sent_at = hold.claim.stopped_ns();
        while let Some(other) = holds.next_if(|other| other.granted.t_ns < sent_at) {
            let stopped = other.claim.stopped_ns();
            before.add(stopped.min(other.deadline_at(stopped)), other.claim.mode(), other.claim.owner(), other);
        }
        if hold.deadline_at(sent_at) < sent_at
            && let Some((other_end, other)) = before.of(hold.claim.mode(), hold.claim.owner())
            && other_end > released.t_ns
        {
            let mut evidence = vec![hold.granted, other.granted, released];
            evidence.sort_by_key(|event| event.t_ns);
            found.push(evidence);
        }
    }
    found
}

/// Locks that the store reports as held by an actor, although every acquisition of the actor was refused or released.
fn held_after_refusal_or_release<'a>(events: &[&'a Event]) -> Vec<Evidence<'a>> {
    #[derive(Default)]
    struct KnownClaims<'a> {
        /// Acquisitions that may be in the store, by the answers that the actor got.
        possible: HashSet<u64>,
        /// The last answer that an acquisition is not in the store.
        last_gone: Option<&'a Event>,
    }
    let mut found = Vec::new();
    let is_inspected = |event: &&&'a Event| event.op == Op::Inspect;
    let mut known: HashMap<(&str, &str), KnownClaims<'a>> = events
        .iter()
        .filter(is_inspected)
        .map(|event| ((&*event.key, &*event.actor), KnownClaims::default()))
        .collect();
    if known.is_empty() {
        return found;
    }
    for &event in events {
        let Some(known) = known.get_mut(&(&*event.key, &*event.actor)) else { continue };
        match (event.op, event.phase, event.hold) {
            (Op::Acquire, Phase::Invoke | Phase::Ok, Some(hold)) => {
                known.possible.insert(hold);
            }
            (Op::Acquire, Phase::Busy | Phase::Fail, Some(hold))
            | (Op::Release, Phase::Ok | Phase::NotHeld, Some(hold)) => {
                known.possible.remove(&hold);
                known.last_gone = Some(event);
            }
            (Op::Inspect, Phase::Ok, _) if known.possible.is_empty() => {
                found.extend(known.last_gone.map(|gone| vec![gone, event]));
            }
            _ => {}
        }
    }
    found
}
