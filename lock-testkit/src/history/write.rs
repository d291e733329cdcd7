use std::collections::HashMap;

use lock_core::Mode;

use super::claims::{Hold, by_key, holds};
use super::event::{Event, Evidence, Op, Phase};
use super::maxima::Rivals;

/// Writes after a read by the same actor, with another actor's write in between. That write is lost.
pub(super) fn lost_updates<'a>(events: &[&'a Event]) -> Vec<Evidence<'a>> {
    let mut found = Vec::new();
    let mut reads: HashMap<(&str, &str), (usize, &'a Event)> = HashMap::new();
    let mut last_writes: HashMap<&str, (usize, &'a Event)> = HashMap::new();
    for (at, &event) in events.iter().enumerate() {
        let resource = &*event.key;
        let actor = &*event.actor;
        match (event.op, event.phase) {
            (Op::Read, Phase::Ok) => {
                reads.insert((resource, actor), (at, event));
            }
            (Op::Write, Phase::Ok) => {
                if let Some((read_at, read)) = reads.remove(&(resource, actor))
                    && let Some((write_at, write)) = last_writes.get(resource)
                    && *write_at > read_at
                    && write.actor != event.actor
                {
                    found.push(vec![read, write, event]);
                }
                last_writes.insert(resource, (at, event));
            }
            _ => {}
        }
    }
    found
}

/// Accepted writes after a write with a newer token. If not all writes have a token: accepted writes after one of a
/// later holder. Readers and permits have no order among themselves.
///
/// If every write has a position, the positions determine the order; otherwise the times of the events do.
pub(super) fn stale_writes<'a>(events: &[&'a Event]) -> Vec<Evidence<'a>> {
    let is_judged = |event: &&'a Event| {
        (event.op, event.phase) == (Op::Write, Phase::Ok) && (event.token.is_some() || event.hold.is_some())
    };
    let writes: Vec<&Event> = events.iter().copied().filter(is_judged).collect();
    let mut grants: HashMap<u64, Hold<'a>> = HashMap::new();
    if writes.iter().any(|write| write.token.is_none()) || events.iter().any(|event| !event.mode.is_exclusive()) {
        grants = holds(events).into_iter().filter_map(|hold| Some((hold.granted.hold?, hold))).collect();
    }
    let mut found = Vec::new();
    for mut writes in by_key(&writes, |write| &write.key) {
        if writes.iter().all(|write| write.position.is_some()) {
            writes.sort_by_key(|write| write.position);
        }
        let has_tokens = writes.iter().all(|write| write.token.is_some());
        let mut newest = Rivals::new();
        for &write in writes {
            let grant = write.hold.and_then(|hold| grants.get(&hold));
            let mode = grant.map_or(Mode::Exclusive, |grant| grant.claim.mode());
            let (age, owner) = if has_tokens {
                (write.token, None)
            } else {
                (grant.map(|grant| grant.granted.t_ns), grant.and_then(|grant| grant.claim.owner()))
            };
            let Some(age) = age else { continue };
            if let Some((newer_age, newer)) = newest.of(mode, owner)
                && newer_age > age
            {
                found.push(vec![newer, write]);
            }
            newest.add(age, mode, owner, write);
        }
    }
    found
}
