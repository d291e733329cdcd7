//! The locks that enclosing `hasp run` commands hold. Waiting for one of them is nearly always a deadlock.

use std::env;

use lock_core::backend::{Backend, Predecessors};
use lock_core::{Lock, LockGuard};

use crate::holder;

/// Has a line for each of these locks: the key, the fencing token and the label, with tabs between them. Different URLs
/// can lead to the same store, so a lock is recognised by its label or token instead.
const ENCLOSING: &str = "HASP_ENCLOSING";

/// Linux starts no program with a variable of more than 128 KiB. Locks beyond this length are left out.
const LIMIT: usize = 64 * 1024;

/// The variable for a command that runs under `guards`.
pub(crate) fn variable(guards: &[LockGuard]) -> (&'static str, String) {
    let own = guards.iter().map(|guard| {
        let token = guard.fencing_token().map_or_default(|token| token.to_string());
        format!("{}\t{token}\t{}", guard.key(), guard.grant().claim.label.as_deref().unwrap_or_default())
    });
    let mut length = 0;
    let lines = env::var(ENCLOSING).into_iter().chain(own).take_while(|line| {
        length += line.len() + 1;
        length <= LIMIT
    });
    (ENCLOSING, lines.collect::<Vec<_>>().join("\n"))
}

/// Whether an enclosing `hasp run` holds this lock in a conflicting mode. Asks the store only if an enclosing lock has
/// the same key.
pub(crate) async fn blocks(backend: &dyn Backend, lock: &Lock) -> bool {
    let key = lock.key();
    let enclosing = env::var(ENCLOSING).unwrap_or_default();
    let same_key = enclosing.lines().filter_map(|line| line.strip_prefix(key.as_str())?.strip_prefix('\t'));
    let candidates: Vec<_> = same_key.filter_map(|rest| rest.split_once('\t')).collect();
    if candidates.is_empty() {
        return false;
    }
    // If the store fails, the acquisition reports the error.
    let Ok(found) = backend.inspect(key).await else { return false };
    let is_group = holder::is_group(&found);
    if is_group && (Predecessors { writers: 0, others: candidates.len() }).admit(lock.mode()) {
        return false;
    }
    found.held
        && candidates.iter().any(|(token, label)| match &found.label {
            // A group's label does not identify each of its holders, so a group is compared by its token.
            Some(found) if !is_group => **found == **label,
            _ => found.fencing_token.is_some_and(|found| found.to_string() == *token),
        })
}
