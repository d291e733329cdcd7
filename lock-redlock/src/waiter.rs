//! How a claim waits for a busy lock: it subscribes to the releases (`listeners.rs`), and tries again when it is woken.
//! Waiters that try at the same time *split the votes*, so that none gets a majority. Random pauses keep them apart.
//!
//! A client that keeps taking the lock sometimes *steps back*: it waits without trying, so that others get a turn.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{Claim, Grant, Stop, WakeUp};
use lock_core::{Moment, Result};
use lock_redis::Ttl;

use crate::algorithm::{Algorithm, Caller, Outcome};
use crate::ask::{self, Calls};
use crate::entry::Entry;
use crate::latency::Speed;
use crate::listeners::Listeners;
use crate::merge::Refusals;

/// The longest random pause before a woken waiter tries, in round trips per waiter. A shorter pause splits the votes
/// more often. A longer one helps the former holder to take the lock again, so fewer clients get a turn.
const ROUND_TRIPS_PER_WAITER: u32 = 8;

/// The longest random pause after a split vote, in round trips. It can be short, because only a few waiters took part.
const ROUND_TRIPS_AFTER_SPLIT: u32 = 4;

/// A waiter is *overdue* once it has waited this long for each waiter of the lock. It then shortens its pause to fit
/// into `STEP_BACK_GAP`. Short pauses cost requests, so a waiter among many becomes overdue later.
const OVERDUE_AFTER: Duration = Duration::from_millis(50);

/// With at least this many waiters, a client that steps back subscribes on one node instead of all. A release may then
/// miss this client when it counts the waiters, but it sends far fewer messages.
const LARGE_CROWD: u64 = 8;

/// Clients that step back leave the lock free for a little longer than this. To get the lock in that time, an overdue
/// waiter must pause, read the lock on one node, and run a round. A waiter that is too distant runs only the round.
const STEP_BACK_GAP: Duration = Duration::from_millis(60);

/// A claim that waits for its lock.
pub(crate) struct Waiter<'a> {
    pub(crate) algorithm: &'a Algorithm,
    pub(crate) claim: &'a Claim,
    pub(crate) ttl: &'a Ttl,
    pub(crate) entry: &'a Arc<Entry>,
    pub(crate) stop: &'a Stop,
}

/// The state of a waiter whose nodes announce releases. A waiter that polls does not need it.
struct SubscribedWaiter<'a> {
    waiter: &'a Waiter<'a>,
    listeners: &'a Listeners<'a>,
    last: Mutex<LastRound>,
    began_at: Moment,
}

struct LastRound {
    took: Duration,
    refusals: Refusals,
    /// Whether this is the round before the wait. The first `attempt` reports its refusal instead of asking again.
    is_unreported: bool,
}

impl Waiter<'_> {
    /// Waits for the lock. `refusals` come from the first round, or only count the waiters if the claim steps back.
    pub(crate) async fn wait(self, refusals: Refusals) -> Result<Option<Grant>> {
        let Self { algorithm, claim, ttl, entry, stop } = self;
        let nodes = &algorithm.nodes;
        let options = &algorithm.settings.options;
        if nodes.wake_up() == WakeUp::Push {
            let listeners =
                &Listeners::new(nodes, options, nodes.timeout_for(options, ttl.given), entry.names.channel());
            let last = Mutex::new(LastRound {
                took: Duration::ZERO,
                refusals,
                is_unreported: stop.steps_back_for().is_none(),
            });
            let subscribed = SubscribedWaiter { waiter: &self, listeners, last, began_at: Moment::now() };
            return wait::notified(stop, || subscribed.attempt(), || subscribed.listen()).await;
        }
        // Not `wait::poll`: after a split vote, the clients' pauses must differ by more than its jitter.
        loop {
            stop.report_waiting();
            tokio::select! {
                biased;
                () = stop.fired() => return Ok(None),
                () = tokio::time::sleep(options.retry_delay()) => {}
            }
            if let Outcome::Granted(grant) = algorithm.acquire(claim, ttl, entry, Caller::Waiter).await? {
                return Ok(Some(grant));
            }
        }
    }
}

impl SubscribedWaiter<'_> {
    /// Runs rounds until this claim gets the lock, or finds that another claim has it.
    ///
    /// If several others wait too, a woken waiter first pauses for a random time, and asks one node whether the lock is
    /// still free. It does the same after a split vote, which is a refused round that shows no holder with a majority.
    async fn attempt(&self) -> Result<Attempt> {
        if std::mem::take(&mut self.last().is_unreported) {
            return Ok(Attempt::Busy { remaining: None });
        }
        let Waiter { algorithm, claim, ttl, entry, stop } = *self.waiter;
        let others = self.last().refusals.waiters.saturating_sub(1);
        let others = u32::try_from(others).unwrap_or(u32::MAX);
        // A pause is a multiple of the last round's duration. So a claim that has had no round tries at once.
        let is_woken = self.listeners.take_woken() && !self.last().refusals.nodes.is_empty();
        let took = self.last().took;
        // Two claims need no pause, and one other subscriber is often the holder, whose subscription lingers.
        let waiters = others.saturating_add(1);
        let mut pause =
            (is_woken && others > 1).then(|| took.saturating_mul(ROUND_TRIPS_PER_WAITER.saturating_mul(waiters)));
        let overdue_at = self.began_at.saturating_add(OVERDUE_AFTER.saturating_mul(waiters));
        if is_woken && overdue_at.remaining().is_zero() {
            self.listeners.leave_crowd(self.last().refusals.waiters);
            // If a read and a round do not fit into the gap, the waiter skips both the pause and the read.
            let rest_of_gap = STEP_BACK_GAP.checked_sub(took.saturating_mul(2));
            pause = pause.zip(rest_of_gap).map(|(pause, rest_of_gap)| pause.min(rest_of_gap));
        }
        loop {
            if let Some(longest) = pause
                && !self.may_be_free_after(longest).await
            {
                // The vote on that node may come from a lost round, and its undo wakes nobody. So try again soon.
                return Ok(Attempt::Busy { remaining: Some(algorithm.settings.options.retry_delay()) });
            }
            let sent_at = Moment::now();
            let refusals = match algorithm.acquire(claim, ttl, entry, Caller::Waiter).await? {
                Outcome::Granted(grant) => return Ok(Attempt::Granted(grant)),
                Outcome::Refused(refusals) => refusals,
            };
            let busy = refusals.held.as_ref().map(|held| Attempt::Busy { remaining: held.remaining });
            let took = Moment::now().saturating_duration_since(sent_at);
            *self.last() = LastRound { took, refusals, is_unreported: false };
            if let Some(busy) = busy {
                return Ok(busy);
            }
            stop.report_waiting();
            pause = Some(took.saturating_mul(ROUND_TRIPS_AFTER_SPLIT));
        }
    }

    /// Subscribes on nodes that have refused the first round, because the holder has votes there. A claim that steps
    /// back has had no round. It subscribes on all nodes in `woken`, or here on one node that is up (`LARGE_CROWD`).
    async fn listen(&self) -> Result<&Listeners<'_>> {
        let (mut holding, waiters) = {
            let LastRound { refusals, .. } = &*self.last();
            (refusals.nodes.clone(), refusals.waiters)
        };
        if holding.is_empty() && waiters >= LARGE_CROWD {
            holding.extend(self.waiter.algorithm.nodes.iter().position(|node| node.speed() != Speed::Down));
        }
        // All waiters prefer the first nodes of the list, so that these nodes can count most of the waiters.
        holding.sort_unstable();
        self.listeners.subscribe_on(holding, waiters).await
    }

    /// Pauses for a random time up to `longest`. Returns false if a random node that is up then has a vote, or if
    /// `stop` fires.
    async fn may_be_free_after(&self, longest: Duration) -> bool {
        let Waiter { algorithm: Algorithm { nodes, settings, .. }, ttl, entry, stop, .. } = *self.waiter;
        let pause = longest.mul_f64(fastrand::f64()).min(settings.options.retry_delay());
        tokio::select! {
            biased;
            () = stop.fired() => return false,
            () = tokio::time::sleep(pause) => {}
        }
        let up = Vec::from_iter((0..nodes.len()).filter(|at| nodes[*at].speed() != Speed::Down));
        let Some(at) = fastrand::choice(up) else { return true };
        let mut calls = Calls::from_iter([nodes.call(at, |nodes, at| {
            let entry = Arc::clone(entry);
            async move { nodes[at].inspect(&entry.names).await }
        })]);
        let timeout_at = Moment::now().saturating_add(nodes.timeout_for(&settings.options, ttl.given));
        let seen = ask::gather(timeout_at, &mut calls, ask::none_suffice).await;
        nodes.finish_in_background(calls);
        // If the node fails or is silent, the next round decides.
        let has_vote = seen.iter().any(|(_, view)| view.as_ref().is_ok_and(Option::is_some));
        !has_vote
    }

    fn last(&self) -> MutexGuard<'_, LastRound> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
