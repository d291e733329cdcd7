use std::fmt;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;

use crate::Moment;

/// Lets one task do work that other tasks wait for, such as connecting.
///
/// It is like a mutex that expires. With an ordinary mutex, a task whose runtime stops would block the others for ever.
#[derive(Default)]
pub struct Turn {
    state: Mutex<TurnState>,
    ended: Notify,
}

#[derive(Default)]
struct TurnState {
    /// How often the turn was taken.
    number: u64,
    until: Option<Moment>,
}

/// A [`Turn`] that a task has taken. Dropping it ends the turn.
pub struct Taken<'a> {
    turn: &'a Turn,
    number: u64,
}

impl Turn {
    /// Waits for the turn, and keeps it for at most `duration`. After that another task may take the turn while the
    /// first still works, so the work must tolerate being done twice at once.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: if the future is dropped, the turn is not taken.
    pub async fn take(&self, duration: Duration) -> Taken<'_> {
        loop {
            let mut ended = pin!(self.ended.notified());
            ended.as_mut().enable();
            let until = {
                let mut state = self.state();
                let until = state.until.filter(|until| !until.remaining().is_zero());
                let Some(until) = until else {
                    state.number += 1;
                    state.until = Some(Moment::now().saturating_add(duration));
                    return Taken { turn: self, number: state.number };
                };
                until
            };
            let _ended_or_late = tokio::time::timeout(until.remaining(), ended).await;
        }
    }

    fn state(&self) -> MutexGuard<'_, TurnState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        let mut state = self.turn.state();
        if state.number == self.number {
            state.until = None;
            self.turn.ended.notify_waiters();
        }
    }
}

impl fmt::Debug for Turn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turn").finish_non_exhaustive()
    }
}

impl fmt::Debug for Taken<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Taken").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_task_that_keeps_the_turn_too_long_loses_it() {
        let turn = Turn::default();
        let stands_still = turn.take(Duration::from_millis(20)).await;
        let next = turn.take(Duration::from_secs(60)).await;
        drop(stands_still);
        assert!(turn.take(Duration::ZERO).now_or_never().is_none(), "the late drop of the first turn ended the second");
        drop(next);
        assert!(turn.take(Duration::ZERO).now_or_never().is_some());
    }
}
