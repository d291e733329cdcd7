//! The algorithm: compare-and-swap on the name of a file.
//!
//! Each key has a directory with one file, whose name is the state of the lock. Every request takes three steps:
//!
//! 1. List the directory, and then read the clock.
//! 2. Decide on the next state.
//! 3. Rename the file. If its old name is gone, another process was faster: start again.
//!
//! No process holds anything between two steps, so one that is stopped or killed blocks no other. A process may be
//! paused after the listing and before it reads the clock, and the holder may renew meanwhile. So a lease that seems to
//! have ended counts as ended only if the name still exists afterwards.
//!
//! All functions here block their thread.

use std::path::Path;
use std::time::Duration;

use lock_core::backend::{Claim, Inspection};
use lock_core::{FencingToken, LockKey, Release};

use crate::clock::Time;
use crate::directory::Directory;
use crate::entry::{ATTEMPTS, Entry};
use crate::error::{Failure, Result};
use crate::record::Record;
use crate::state::State;

/// Grants the lock if it is free. If `claim` holds it already, its lease does not get shorter.
pub(crate) fn acquire(directory: &Directory, claim: &Claim, ttl: Duration) -> Result<Acquired> {
    let entry = entry_of(directory, &claim.key);
    let id = claim.id.bits();
    retry(directory, &entry, |state, now| {
        let Some(state) = state else {
            return directory.create(&entry, claim.key.as_str()).map(|()| Step::Again);
        };
        let next = match state.remaining(now) {
            None => State::held(now.date.max(state.token + 1), id, now.plus(ttl)),
            Some(remaining) if state.belongs_to(id) => State::held(state.token, id, now.plus(ttl.max(remaining))),
            Some(_) => return Ok(Step::Done(Acquired::Busy { holders_token: state.token })),
        };
        if !entry.replace(&state, &next)? {
            return Ok(Step::Again);
        }
        // Write the record even without a label, because a power failure may have emptied the file.
        let record = Record::new(&directory.options.prefix, claim.key.as_str(), next.token, claim.label.as_deref());
        entry.write(&next, &record).map_err(Failure::with_unknown_effect)?;
        Ok(Step::Done(Acquired::Granted { token: next.token }))
    })
}

/// Returns the new state, or `None` if the grant is lost. Only the `last` renewal may shorten the lease, because any
/// other may be late.
pub(crate) fn renew(
    directory: &Directory,
    key: &LockKey,
    of: Holder,
    ttl: Duration,
    last: bool,
) -> Result<Option<State>> {
    let entry = entry_of(directory, key);
    retry(directory, &entry, |state, now| {
        let Some(state) = state.filter(|state| of.has(state)) else { return Ok(Step::Done(None)) };
        let Some(hold) = state.hold else { return Ok(Step::Done(None)) };
        let renewed = state.remaining(now).map(|remaining| {
            let ttl = if last { ttl } else { ttl.max(remaining) };
            State::held(state.token, hold.claim, now.plus(ttl))
        });
        // A lease that has ended is released.
        let next = renewed.unwrap_or_else(|| State::free(state.token));
        Ok(if entry.replace(&state, &next)? { Step::Done(renewed) } else { Step::Again })
    })
}

/// Frees the lock if it belongs to the holder `of`. This also replaces an expired state, so that a renewal whose thread
/// was paused cannot revive it.
pub(crate) fn release(directory: &Directory, key: &LockKey, of: Holder) -> Result<Release> {
    let entry = entry_of(directory, key);
    retry(directory, &entry, |state, now| {
        let Some(state) = state.filter(|state| of.has(state)) else { return Ok(Step::Done(Release::NotHeld)) };
        let answer = if state.remaining(now).is_some() { Release::Released } else { Release::NotHeld };
        Ok(if entry.replace(&state, &State::free(state.token))? { Step::Done(answer) } else { Step::Again })
    })
}

/// Returns the grant that a forced release has to end. Its lease may have ended already.
pub(crate) fn last_grant(directory: &Directory, key: &LockKey) -> Result<Option<Holder>> {
    let state = entry_of(directory, key).state()?;
    Ok(state.and_then(|state| Some(Holder::Grant { claim: state.hold?.claim, token: state.token })))
}

/// Writes a state to the disk, so that it survives a power failure.
pub(crate) fn sync(directory: &Directory, key: &LockKey, state: &State) -> Result<()> {
    entry_of(directory, key).sync(state).map_err(Failure::with_unknown_effect)
}

pub(crate) fn inspect(directory: &Directory, key: &LockKey) -> Result<Inspection> {
    let mut seen = Inspection::default();
    if let Some((state, remaining, record)) = read_held(directory, &entry_of(directory, key))? {
        seen.held = true;
        seen.holder = state.hold.map(|hold| format!("{:032x}", hold.claim));
        seen.label = record.label(state.token);
        seen.fencing_token = Some(FencingToken::new(state.token));
        seen.remaining = Some(remaining);
    }
    Ok(seen)
}

/// Returns the held keys of one shard.
pub(crate) fn list(directory: &Directory, shard: &Path) -> Result<Vec<LockKey>> {
    let mut keys = Vec::new();
    for entry in Directory::entries(shard)? {
        let Some((state, _, record)) = read_held(directory, &entry)? else { continue };
        let named = record.prefix_and_key().filter(|(prefix, key)| directory.entry(prefix, key) == entry);
        match named.map(|(prefix, key)| (prefix, LockKey::new(key))) {
            Some((prefix, Ok(key))) => keys.extend((prefix == directory.options.prefix).then_some(key)),
            _ => return Err(Failure::foreign(&entry.file(&state))),
        }
    }
    Ok(keys)
}

/// The answer of [`acquire`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acquired {
    Granted { token: u64 },
    Busy { holders_token: u64 },
}

/// Whose lock a request may change.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Holder {
    /// One grant. Its claim may be granted again after the lease has ended, but then with another token.
    Grant { claim: u128, token: u64 },
    /// Every grant of a claim.
    Claim(u128),
}

impl Holder {
    /// Returns the grant that [`inspect`] has found.
    pub(crate) fn shown_by(seen: &Inspection) -> Option<Self> {
        let claim = u128::from_str_radix(seen.holder.as_deref()?, 16).ok()?;
        Some(Self::Grant { claim, token: seen.fencing_token?.value() })
    }

    fn has(self, state: &State) -> bool {
        match self {
            Self::Grant { claim, token } => state.belongs_to(claim) && state.token == token,
            Self::Claim(claim) => state.belongs_to(claim),
        }
    }
}

enum Step<T> {
    Done(T),
    /// The state has changed since it was listed.
    Again,
}

/// Passes the state and the time to `attempt`, until it is done.
fn retry<T>(
    directory: &Directory,
    entry: &Entry,
    attempt: impl Fn(Option<State>, Time) -> Result<Step<T>>,
) -> Result<T> {
    for _ in 0..ATTEMPTS {
        // List first, and then read the clock. A new token comes from the date, and a date from before the listing
        // could be lower than a token that a clean-up has since removed.
        let state = entry.state()?;
        if let Step::Done(answer) = attempt(state, directory.clock.now()?)? {
            return Ok(answer);
        }
    }
    Err(Failure::contended(&entry.path))
}

/// Returns the state of a held lock, with its remaining time and the content of its file.
fn read_held(directory: &Directory, entry: &Entry) -> Result<Option<(State, Duration, Record)>> {
    retry(directory, entry, |state, now| {
        let Some(state) = state.filter(|state| state.hold.is_some()) else { return Ok(Step::Done(None)) };
        let Some(record) = entry.read(&state)? else { return Ok(Step::Again) };
        Ok(Step::Done(state.remaining(now).map(|remaining| (state, remaining, record))))
    })
}

pub(crate) fn entry_of(directory: &Directory, key: &LockKey) -> Entry {
    directory.entry(&directory.options.prefix, key.as_str())
}
