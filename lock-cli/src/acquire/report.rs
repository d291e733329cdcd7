//! What a waiter says about the holder of its lock.

use std::collections::HashMap;
use std::time::Duration;

use lock_core::LockKey;
use lock_core::backend::{Backend, Inspection};
use tokio::time::Instant;
use tracing::Level;

use crate::failure::for_users;
use crate::holder;

/// How often a waiter checks who holds the lock.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How often a waiter repeats who holds the lock.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Report {
    keys: Vec<LockKey>,
    /// The label of the waiter.
    label: String,
    /// The first holder of each key that the waiter has seen.
    first_seen: HashMap<LockKey, Inspection>,
    next_check: Instant,
    printed: Option<Printed>,
}

/// The last message.
struct Printed {
    message: String,
    at: Instant,
}

impl Report {
    /// `keys` are in the order in which a set acquires them.
    pub(super) fn new(keys: Vec<LockKey>, label: &str) -> Self {
        Self { keys, label: label.to_owned(), first_seen: HashMap::new(), next_check: Instant::now(), printed: None }
    }

    /// Says which client holds the lock, if that has changed or a minute has passed.
    pub(super) async fn log_holder(&mut self, backend: &dyn Backend) {
        if !tracing::enabled!(Level::INFO) || Instant::now() < self.next_check {
            return;
        }
        if let Some(message) = self.describe(backend).await
            && !self.has_just_printed(&message)
        {
            tracing::info!("{message}");
            self.printed = Some(Printed { message, at: Instant::now() });
        }
        self.next_check = Instant::now() + CHECK_INTERVAL;
    }

    fn has_just_printed(&self, message: &str) -> bool {
        self.printed.as_ref().is_some_and(|last| last.message == message && last.at.elapsed() < REPEAT_INTERVAL)
    }

    /// Whether the grant of `key` in `found` differs from the first one that the waiter saw.
    pub(super) fn has_changed_hands(&self, key: &LockKey, found: &Inspection) -> bool {
        // A group keeps the lock while its members change, so that is not a hand-over.
        self.first_seen.get(key).is_some_and(|first| !holder::is_group(first) && !found.has_grant_of(first))
    }

    /// Names the lock for which a set waits. The set already holds the earlier locks, so this is the first lock with
    /// another client's label. If the labels do not show that, the message names a range of locks.
    async fn describe(&mut self, backend: &dyn Backend) -> Option<String> {
        let is_first_check = self.first_seen.is_empty();
        let mut held = Vec::new();
        for key in &self.keys {
            match backend.inspect(key).await {
                Ok(found) if found.held => {
                    self.first_seen.entry(key.clone()).or_insert_with(|| found.clone());
                    held.push((key, found));
                }
                // A set acquires its locks in this order, so it does not wait for a later one.
                Ok(_) => break,
                Err(error) => return Some(format!("waiting for `{key}`: {}", for_users(&error))),
            }
        }
        let is_other = |found: &Inspection| {
            !holder::is_group(found) && found.label.as_deref().is_some_and(|other| other != self.label)
        };
        match (held.iter().find(|(_, found)| is_other(found)), &held[..]) {
            // This is probably the waiter's own grant, which waits briefly for replicas or for the lock delay. It may
            // also be another holder, because containers can have the same host name and process id.
            (None, [(key, found)]) if found.label.as_ref() == Some(&self.label) => {
                (!is_first_check).then(|| format!("waiting for `{key}`"))
            }
            (Some((key, found)), _) | (None, [(key, found)]) => {
                Some(format!("waiting for `{key}`, held by {}", holder::name(found)))
            }
            (None, [(first, _), .., (last, _)]) => {
                Some(format!("waiting for one of the locks from `{first}` to `{last}`"))
            }
            (None, []) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use lock_core::{Locks, Options};

    use super::*;

    #[tokio::test]
    async fn a_holder_with_the_waiters_label_is_not_named() {
        let locks = Locks::with_options(lock_memory::Memory::new(), Options::new().with_label("same"));
        let guard = locks.lock("a").unwrap().acquire().await.unwrap();
        let mut report = Report::new(vec![guard.key().clone()], "same");
        assert_eq!(report.describe(&**locks.backend()).await, None);
        assert_eq!(report.describe(&**locks.backend()).await.unwrap(), "waiting for `a`");
    }
}
