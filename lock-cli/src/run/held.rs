//! The locks under which the command runs: their environment variables, their deadlines, and their release.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use lock_core::cli::NO_DANGER;
use lock_core::{LockGuard, LockKey, LockSetGuard, LossReason, Release};
use tokio::time::timeout;

use super::command::{FENCING_TOKEN, FENCING_TOKENS};
use crate::acquire::granted_ttl;
use crate::enclosing;
use crate::failure::for_users;

/// The lock of the key, and those of `--also`.
pub(super) struct Held {
    pub(super) set: LockSetGuard,
}

/// What a release has found out about the time in which the command ran.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    NoLoss,
    /// The store had lost a lock.
    Lost,
}

impl Held {
    pub(super) fn check(&self) -> lock_core::Result<()> {
        self.set.check()
    }

    /// A lock that is lost, if there is one.
    pub(super) fn lost(&self) -> Option<&LockGuard> {
        self.set.guards().iter().find(|guard| !guard.is_held())
    }

    /// The time until the first deadline.
    pub(super) fn remaining(&self) -> Duration {
        self.set.guards().iter().map(LockGuard::remaining).min().unwrap_or_default()
    }

    /// The variables that describe the locks to the command. `keys` are in the order of the command line.
    pub(super) fn variables(&self, keys: &[LockKey]) -> Vec<(&'static str, String)> {
        let deadline =
            (SystemTime::now() + self.remaining()).duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let mut variables = vec![
            ("HASP_KEY", keys[0].to_string()),
            ("HASP_DEADLINE_UNIX_MS", deadline.to_string()),
            enclosing::variable(self.set.guards()),
        ];
        let token = |key| Some(self.set.guard(key)?.fencing_token()?.value().to_string());
        if let Some(tokens) = keys.iter().map(token).collect::<Option<Vec<_>>>() {
            variables.extend([(FENCING_TOKEN, tokens[0].clone()), (FENCING_TOKENS, tokens.join(" "))]);
        }
        variables
    }

    /// The shortest ttl that the store has granted.
    pub(super) fn ttl(&self, max_hold: Option<Duration>) -> Duration {
        self.set.guards().iter().map(|guard| granted_ttl(guard, max_hold)).min().unwrap_or_default()
    }

    /// Waits until a lock has at most `margin` left, and returns it. A lost one comes first, because it is more urgent.
    pub(super) async fn expires_within(&self, margin: Duration) -> &LockGuard {
        let ends = self.set.guards().iter().map(async |guard| {
            guard.watch().expires_within(margin).await;
            guard
        });
        let first = ends.collect::<FuturesUnordered<_>>().next().await.expect("a set is never empty");
        self.lost().unwrap_or(first)
    }

    /// Releases the locks after `delay`. Without a delay, it waits for the store for at most `limit`.
    ///
    /// `kept_here` means that this process holds the locks during the delay. A lock that goes missing in that time
    /// does not count as lost, because the command has ended.
    pub(super) async fn release(self, delay: Duration, kept_here: bool, limit: Duration) -> Found {
        let releases = self.set.into_guards().into_iter().map(async |guard| {
            let key = guard.key().clone();
            let deadline = guard.deadline();
            // A renewal may have found the loss while the run was being recorded, which can last until the deadline.
            let is_reported_lost = !guard.is_held() && guard.lost().await == LossReason::NotHeld;
            if is_reported_lost {
                return report_loss(&key);
            }
            let released = if !delay.is_zero() {
                guard.release_after(delay).await
            } else if let Ok(released) = timeout(limit, guard.release()).await {
                released
            } else {
                tracing::warn!(
                    name: NO_DANGER,
                    "the store does not answer; the lock `{key}` is free when its lease ends"
                );
                return Found::NoLoss;
            };
            match released {
                Ok(Release::NotHeld) if !kept_here && !deadline.remaining().is_zero() => return report_loss(&key),
                Err(error) if !delay.is_zero() => {
                    tracing::warn!("{}; the lock `{key}` may be free before the end of --min-hold", for_users(&error));
                }
                Err(error) => {
                    tracing::warn!(
                        name: NO_DANGER,
                        "{}; the lock `{key}` is free when its lease ends",
                        for_users(&error)
                    );
                }
                Ok(_) => {}
            }
            Found::NoLoss
        });
        if join_all(releases).await.contains(&Found::Lost) { Found::Lost } else { Found::NoLoss }
    }
}

fn report_loss(key: &LockKey) -> Found {
    tracing::error!("the lock `{key}` was lost while the command ran: the store did not have it any more");
    Found::Lost
}
