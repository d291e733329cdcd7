//! The messages that wake the waiter to which a lock was handed over. All waiters of a connection share a channel, so
//! each message names the claim that it is for.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The waiters that a lock may be handed over to, by claim.
#[derive(Default)]
pub(crate) struct HandOvers {
    waiters: Mutex<HashMap<u128, Arc<Notify>>>,
}

impl HandOvers {
    /// Wakes the waiter that `message` names. Such a message begins with a claim in hex and a space; for any other,
    /// this returns false. If the claim has acquired the lock or left the queue, the message is dropped.
    pub(crate) fn deliver(&self, message: &str) -> bool {
        let claim = message.split_once(' ').and_then(|(claim, _)| u128::from_str_radix(claim, 16).ok());
        let Some(claim) = claim else { return false };
        if let Some(waiter) = self.waiters().get(&claim) {
            waiter.notify_waiters();
        }
        true
    }

    /// Receives the hand-overs to `claim` from now on.
    pub(crate) fn expect(self: &Arc<Self>, claim: u128) -> HandOverReceiver {
        let woken = Arc::new(Notify::new());
        self.waiters().insert(claim, Arc::clone(&woken));
        HandOverReceiver { claim, woken, hand_overs: Arc::clone(self) }
    }

    fn waiters(&self) -> MutexGuard<'_, HashMap<u128, Arc<Notify>>> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Receives the hand-overs to one claim until it is dropped.
pub(crate) struct HandOverReceiver {
    claim: u128,
    woken: Arc<Notify>,
    hand_overs: Arc<HandOvers>,
}

impl HandOverReceiver {
    /// Ends at the first message after this call, even if that arrives before the future is polled.
    pub(crate) fn next(&self) -> Notified<'_> {
        self.woken.notified()
    }
}

impl Drop for HandOverReceiver {
    fn drop(&mut self) {
        self.hand_overs.waiters().remove(&self.claim);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_hand_over_wakes_only_its_waiter() {
        let hand_overs = Arc::new(HandOvers::default());
        let waiters = [hand_overs.expect(0xab), hand_overs.expect(2)];
        let woken = waiters.each_ref().map(HandOverReceiver::next);
        assert!(hand_overs.deliver("00ab 0 0") && hand_overs.deliver("0 0 0"));
        assert!(!hand_overs.deliver("2") && !hand_overs.deliver("xy 0 0"));
        assert_eq!(woken.map(FutureExt::now_or_never), [Some(()), None]);
        drop(waiters);
        assert!(hand_overs.waiters().is_empty());
    }
}
