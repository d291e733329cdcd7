//! The rules of one lease, as a state machine without I/O. Its transitions take the time as an argument.

use std::time::Duration;

use tokio::sync::oneshot;

use super::backoff::Backoff;
use super::phase::{Event, Phase};
use super::work::Work;
use super::{STALL_TIMEOUT, Worker};
use crate::backend::{Grant, Guarantees, Renewal};
use crate::{Effect, Error, ErrorKind, LossReason, Moment, Result, lease};

#[derive(Debug)]
pub(crate) struct LeaseState {
    phase: Phase,
    /// Why the work should stop. Jobs that outlive their guard see a release, however the lease ends later.
    pub(crate) loss_for_work: Option<LossReason>,
    /// The instant until which the holder may act, unless the `cutoff` is earlier.
    deadline: Moment,
    /// Until when the store keeps the entry: by its last answer, or by a later extension that may have been applied.
    /// Later than `deadline` after the lease was shortened.
    kept_until: Moment,
    /// When the request that led to `kept_until` was sent.
    answered_at: Moment,
    cutoff: Option<Cutoff>,
    /// The ttl that the holder wants. The store may give less.
    ttl: Duration,
    /// The longest ttl that was sent to the store. A renewal is never shorter, because a delayed shorter request could
    /// overwrite a newer one.
    pub(crate) longest: Duration,
    auto_renews: bool,
    renew_at: Moment,
    /// The number of renewals, which is the id of the last one.
    renewals: u64,
    /// Whether the last renewal is in flight.
    renewing: bool,
    pub(crate) work: Work,
    rare: Option<Box<Rare>>,
}

/// The end of a lease that could still be renewed: by `max_hold`, or by a release that was planned for later.
#[derive(Clone, Copy, Debug)]
struct Cutoff {
    at: Moment,
    reason: LossReason,
}

/// What becomes of the entry of a lost lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cleanup {
    /// It is gone, expires by itself, or is already being released.
    NotNeeded,
    /// It would outlive the lease, so the caller must schedule its release.
    Release,
}

/// What follows from the answer to a renewal.
pub(crate) struct EndedRenewal {
    pub(crate) phase: Phase,
    pub(crate) cleanup: Cleanup,
    /// What was left of the lease; `None` if it had already ended.
    pub(crate) margin: Option<Duration>,
    /// The ttl that the holder wanted.
    pub(crate) ttl: Duration,
    /// The callers of `extend` that get this answer, once the mutex is unlocked.
    pub(crate) callers: Vec<ExtensionReply>,
}

/// How a holder's time with a lock has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HoldEnd {
    Released,
    /// A fixed lease ended on time.
    Expired,
    ShutDown,
    /// The holder did not expect the end.
    Lost(LossReason),
}

/// The end of a lock that stays held in the store without its client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedEnd {
    pub(crate) at: Moment,
    /// The shortest ttl of the store.
    pub(crate) min_ttl: Duration,
}

impl PlannedEnd {
    /// The lock is released at once.
    pub(crate) const NONE: Option<Self> = None;

    /// The end after `delay`, if the store can keep a lock for that time.
    pub(crate) fn after(delay: Duration, guarantees: &Guarantees, now: Moment) -> Option<Self> {
        let at = now.saturating_add(delay);
        let min_ttl = guarantees.min_ttl;
        (guarantees.outlives_client && delay >= min_ttl).then_some(Self { at, min_ttl })
    }

    /// The ttl with which the store ends the lock on time; `None` if it has to be released now.
    pub(crate) fn ttl(self, now: Moment) -> Option<Duration> {
        (now < self.at).then(|| self.at.saturating_duration_since(now).max(self.min_ttl))
    }
}

/// How much earlier than planned a lease is renewed, to share the request of another one.
#[derive(Clone, Copy, Default)]
pub(crate) enum Early {
    #[default]
    Usual,
    /// Each request occupies a connection for seconds, so more leases must share one.
    SlowStore,
}

impl Early {
    pub(crate) fn of(self, ttl: Duration) -> Duration {
        match self {
            Self::Usual => ttl / 30,
            Self::SlowStore => ttl / 6,
        }
    }
}

/// Identifies one renewal of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RenewalId(u64);

/// State that most leases never need. It is allocated on first use, because a program may hold 100,000 leases.
#[derive(Debug, Default)]
struct Rare {
    extensions: Vec<Extension>,
    /// The longest ttl of the extensions that the last renewal carries; zero if it carries none.
    carried: Duration,
    /// Set while renewals fail.
    failure: Option<Failure>,
    /// When the store may have lost the lock. Set until the store answers a later renewal.
    doubted_at: Option<Moment>,
    /// Set when the holder has released a lock that stays held in the store for some time.
    planned_end: Option<PlannedEnd>,
}

/// Why the last renewal failed, and the pauses until the next ones.
#[derive(Debug)]
struct Failure {
    error: Error,
    backoff: Backoff,
}

#[derive(Debug)]
struct Extension {
    ttl: Duration,
    asked_at: Moment,
    /// The renewal that carries this extension.
    sent_with: Option<RenewalId>,
    /// Whether the lease was shortened after this request. If so, the extension does not change the deadline.
    replaced: bool,
    answer: ExtensionReply,
}

type ExtensionReply = oneshot::Sender<Result<()>>;

pub(crate) enum Extended {
    /// The deadline is earlier now. This needed no request.
    Shortened,
    /// The result arrives with the next renewal, unless the lease ends first.
    Requested(oneshot::Receiver<Result<()>>),
}

impl LeaseState {
    pub(crate) fn new(grant: &Grant, max_hold: Option<Duration>, now: Moment) -> Self {
        let ttl = grant.claim.lease.ttl();
        let given = ttl.min(grant.ttl);
        Self {
            phase: Phase::Held,
            loss_for_work: None,
            deadline: lease::deadline(grant.sent_at, given),
            kept_until: lease::deadline(grant.sent_at, grant.ttl),
            answered_at: grant.sent_at,
            cutoff: max_hold
                .and_then(|limit| now.checked_add(limit))
                .map(|at| Cutoff { at, reason: LossReason::MaxHold }),
            ttl,
            longest: ttl,
            auto_renews: grant.claim.lease.is_renewed(),
            renew_at: grant.sent_at.saturating_add(given / 3),
            renewals: 0,
            renewing: false,
            work: Work::new(Worker::current()),
            rare: None,
        }
    }

    pub(crate) fn deadline(&self) -> Moment {
        self.cutoff.map_or(self.deadline, |cutoff| cutoff.at.min(self.deadline))
    }

    /// The phase as of the last [`expire`](Self::expire).
    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// The only way to change the phase. Returns whether it has changed.
    pub(crate) fn apply(&mut self, event: Event) -> bool {
        let Some(next) = self.phase.after(event) else { return false };
        self.phase = next;
        self.loss_for_work.get_or_insert_with(|| next.loss().unwrap_or(LossReason::Released));
        true
    }

    /// Ends the lease if it is over by `now`.
    pub(crate) fn expire(&mut self, now: Moment) {
        if let Some(cutoff) = self.cutoff.filter(|cutoff| cutoff.at <= now) {
            self.apply(Event::Lose(cutoff.reason));
        } else if self.deadline <= now {
            self.apply(Event::Lose(LossReason::Expired));
        }
    }

    /// Ends the lease because its holder releases it, and returns the phase before. With a planned end, the lock stays
    /// held in the store until then, unless it was lost.
    pub(crate) fn release(&mut self, planned_end: Option<PlannedEnd>) -> Phase {
        let before = self.phase;
        if planned_end.is_some() && before.loss().is_none() {
            self.rare().planned_end = planned_end;
        }
        self.apply(Event::Release);
        self.work.end_body();
        before
    }

    pub(crate) fn hold_end(&self) -> Option<HoldEnd> {
        Some(match self.phase.loss()? {
            LossReason::Released => HoldEnd::Released,
            LossReason::ShutDown => HoldEnd::ShutDown,
            LossReason::Expired if !self.auto_renews => HoldEnd::Expired,
            reason => HoldEnd::Lost(reason),
        })
    }

    /// Until when the answer to a renewal can be of use, also during the grace.
    pub(crate) fn kept_until(&self) -> Moment {
        self.kept_until
    }

    /// What is left until the deadline, regardless of `max_hold`.
    pub(crate) fn margin(&self, now: Moment) -> Duration {
        self.deadline.saturating_duration_since(now)
    }

    /// When a task that waits for the loss has to check again: at the deadline, or earlier if a renewal or its answer
    /// is late, because then the keeper may not be running.
    pub(crate) fn next_check(&self, now: Moment) -> Moment {
        let end = self.deadline();
        if self.is_renewing() {
            return end.min(now.saturating_add(STALL_TIMEOUT));
        }
        let late = self.renew_at.saturating_add(STALL_TIMEOUT);
        if self.auto_renews && late > now { late.min(end) } else { end }
    }

    /// Renews the lease from now on, even a fixed one, and even beyond `max_hold`. With `until`, the lease ends then,
    /// and the keeper releases the lock.
    pub(crate) fn keep(&mut self, until: Option<Moment>) {
        self.auto_renews = true;
        self.cutoff = until.map(|at| Cutoff { at, reason: LossReason::Released });
    }

    /// Moves the end that `max_hold` has set, unless the lease has ended.
    pub(crate) fn move_end(&mut self, ends_at: Option<Moment>) {
        if self.phase == Phase::Held {
            self.cutoff = ends_at.map(|at| Cutoff { at, reason: LossReason::MaxHold });
        }
    }

    /// Brings the next renewal forward by a random time. So leases that were granted or answered together, for example
    /// after an outage, are not renewed together from then on.
    pub(crate) fn spread(&mut self, now: Moment) {
        let left = self.renew_at.saturating_duration_since(now);
        self.renew_at = now.saturating_add(left.mul_f64(0.5 + fastrand::f64() / 2.0));
    }

    /// Brings the next renewal forward by at most a thousandth of the ttl, so that many leases share each moment.
    pub(crate) fn round_renewal(&mut self, now: Moment) {
        self.renew_at = self.renew_at.rounded_down(self.given() / 1_000).max(now);
    }

    /// Makes a renewal due, because the store may have lost the lock at `at`. The short pause after the last request
    /// prevents a busy loop if each request leads to a new doubt.
    pub(crate) fn doubt(&mut self, at: Moment, now: Moment) {
        if at < self.answered_at {
            return;
        }
        let was_in_doubt = self.rare().doubted_at.replace(at).is_some();
        if !was_in_doubt {
            let earliest = self.answered_at.saturating_add(Backoff::of_renewal(self.ttl).first());
            self.renew_at = earliest.max(now);
        }
    }

    fn is_in_doubt(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.doubted_at.is_some())
    }

    /// Whether `renew_at` applies.
    fn has_planned_renewal(&self) -> bool {
        self.auto_renews || self.is_in_doubt()
    }

    /// The ttl that the holder wants, or the shorter one that the store has granted.
    fn given(&self) -> Duration {
        self.ttl.min(self.kept_until.saturating_duration_since(self.answered_at))
    }

    pub(crate) fn extend(&mut self, ttl: Duration, now: Moment) -> Extended {
        let deadline = lease::deadline(now, ttl);
        if deadline < self.deadline {
            for earlier in self.rare.iter_mut().flat_map(|rare| &mut rare.extensions) {
                earlier.replaced = true;
            }
            self.deadline = deadline;
            self.ttl = ttl;
            if !self.is_in_doubt() {
                self.renew_at = now.saturating_add(ttl / 3);
            }
            return Extended::Shortened;
        }
        let (answer, answered) = oneshot::channel();
        self.rare().extensions.push(Extension { ttl, asked_at: now, sent_with: None, replaced: false, answer });
        Extended::Requested(answered)
    }

    /// Handles a loss, if there is one.
    ///
    /// While work still runs, this only starts the `grace` and returns `None`. The guard releases the lock when the
    /// work has stopped. If the work does not stop, the entry expires.
    pub(crate) fn take_loss(&mut self, has_sessions: bool, grace: Duration, now: Moment) -> Option<Cleanup> {
        let was_released_by_holder = self.phase == Phase::Releasing(LossReason::Released);
        let reason = self.phase.loss().filter(|_| !was_released_by_holder)?;
        let store_keeps_entry = reason != LossReason::NotHeld && now < self.kept_until;
        if self.work.is_running() && !self.phase.is_over() && store_keeps_entry {
            self.apply(Event::BeginGrace { until: now.saturating_add(grace) });
            return None;
        }
        let entry_outlives_lease = match reason {
            LossReason::NotHeld => false,
            _ if self.work.is_running() => has_sessions,
            LossReason::Expired => has_sessions || self.deadline < self.kept_until,
            LossReason::MaxHold | LossReason::ShutDown | LossReason::Released => true,
        };
        Some(self.clean_up(entry_outlives_lease))
    }

    fn clean_up(&mut self, entry_outlives_lease: bool) -> Cleanup {
        let is_new = self.apply(if entry_outlives_lease { Event::Release } else { Event::LetExpire });
        if is_new && entry_outlives_lease { Cleanup::Release } else { Cleanup::NotNeeded }
    }

    /// Whether a lost lease is renewed once more during its grace. A lease that has expired is not.
    fn renews_in_grace(&self, now: Moment) -> bool {
        let Phase::InGrace(reason, until) = self.phase else { return false };
        self.auto_renews && reason != LossReason::Expired && self.renew_at.max(now) < until.min(self.kept_until)
    }

    pub(crate) fn is_renewing(&self) -> bool {
        self.renewing
    }

    pub(crate) fn is_renewed_by(&self, id: RenewalId) -> bool {
        self.renewing && self.renewals == id.0
    }

    /// Why the last renewal failed, if it did.
    pub(crate) fn last_error(&self) -> Option<&Error> {
        self.rare.as_ref()?.failure.as_ref().map(|failure| &failure.error)
    }

    pub(crate) fn planned_end(&self) -> Option<PlannedEnd> {
        self.rare.as_ref()?.planned_end
    }

    pub(crate) fn begin_renewal(&mut self, now: Moment, early: Early) -> Option<(RenewalId, Duration)> {
        if let Some(rare) = &mut self.rare {
            // Forget extensions whose callers are gone.
            rare.extensions.retain(|extension| extension.sent_with.is_some() || !extension.answer.is_closed());
        }
        let soon = now.saturating_add(early.of(self.ttl));
        let is_held = self.phase.loss().is_none();
        let is_due = (is_held && self.has_pending_extension()) || (self.has_planned_renewal() && self.renew_at <= soon);
        let may_renew = is_held || self.renews_in_grace(now);
        if !may_renew || self.renewing || !is_due {
            return None;
        }
        self.renewals += 1;
        self.renewing = true;
        let id = RenewalId(self.renewals);
        if let Some(rare) = &mut self.rare {
            rare.carried = rare.extensions.iter().map(|extension| extension.ttl).max().unwrap_or_default();
            rare.extensions.iter_mut().for_each(|extension| extension.sent_with = Some(id));
        }
        if self.auto_renews || self.has_pending_extension() {
            return Some((id, self.ttl_in_flight()));
        }
        // The confirmation of a fixed lease must not extend it.
        Some((id, lease::ttl_that_leaves(self.margin(now)).min(self.longest)))
    }

    /// The ttl that the last renewal asks for.
    fn ttl_in_flight(&self) -> Duration {
        self.rare.as_ref().map_or(self.longest, |rare| self.longest.max(rare.carried))
    }

    /// Handles the answer to a renewal.
    pub(crate) fn end_renewal(&mut self, id: RenewalId, answer: &Result<Renewal>, now: Moment) -> EndedRenewal {
        let is_held = self.phase.loss().is_none();
        let ttl = self.ttl;
        let margin = is_held.then(|| self.margin(now));
        // False for the renewal of a keeper that was replaced.
        let is_current = self.is_renewed_by(id);
        if is_current {
            self.renewing = false;
            let was_not_applied = answer.as_ref().is_err_and(|error| error.effect() == Effect::None);
            if !was_not_applied {
                self.note_sent(self.ttl_in_flight(), now);
            }
        }
        if answer.as_ref().is_ok_and(|renewal| self.predates_extension(id, renewal)) {
            self.send_extensions_again(id);
        }
        let mut answered = Vec::new();
        if let Some(rare) = &mut self.rare {
            answered.extend(rare.extensions.extract_if(.., |extension| extension.sent_with == Some(id)));
        }
        let extended_ttl = answered.iter().rfind(|extension| !extension.replaced).map(|extension| extension.ttl);
        let mut cleanup = Cleanup::NotNeeded;
        match answer {
            _ if !is_held && self.work.is_running() => self.note_answer_in_grace(answer, now),
            _ if !is_held => {
                let entry_outlives_lease = answer.is_ok() || self.deadline < self.kept_until;
                cleanup = self.clean_up(entry_outlives_lease);
            }
            Ok(renewal) if !is_current && renewal.sent_at < self.answered_at => self.apply_overtaken(renewal, now),
            Ok(renewal) => self.restart(*renewal, extended_ttl, now),
            Err(error) => {
                let backoff = self.take_failure().map(|failure| failure.backoff);
                let mut backoff = backoff.unwrap_or_else(|| Backoff::of_renewal(self.given()));
                if error.kind() == ErrorKind::Lost {
                    self.apply(Event::Lose(LossReason::NotHeld));
                } else if is_current {
                    if self.is_in_doubt() {
                        backoff.shorten_for_doubt();
                    }
                    self.renew_at = now.saturating_add(backoff.pause());
                }
                self.rare().failure = Some(Failure { error: error.clone(), backoff });
            }
        }
        let callers = answered.into_iter().filter(|_| is_held).map(|extension| extension.answer).collect();
        EndedRenewal { phase: self.phase, cleanup, margin, ttl, callers }
    }

    /// Handles the answer to a renewal during the grace. It moves the end of the entry, but not the holder's deadline.
    fn note_answer_in_grace(&mut self, answer: &Result<Renewal>, now: Moment) {
        match answer {
            Ok(renewal) if self.answered_at <= renewal.sent_at => self.note_renewal(*renewal, now),
            Err(error) if error.kind() == ErrorKind::Lost => self.kept_until = now,
            // The renewal has failed, or a newer one has overtaken it.
            _ => self.renew_at = now.saturating_add(self.given() / 10),
        }
    }

    pub(crate) fn forget_renewal(&mut self, now: Moment) {
        if !self.renewing {
            return;
        }
        let ttl = self.ttl_in_flight();
        let id = RenewalId(self.renewals);
        self.renewing = false;
        self.note_sent(ttl, now);
        self.send_extensions_again(id);
    }

    /// Whether the answer comes from a request that was sent before `extend` was called. A backend may pass on such a
    /// late reply, and the extension would then end too soon. Only an answer that is newer than the last one counts
    /// here, because the extension might otherwise be repeated for ever.
    fn predates_extension(&self, id: RenewalId, renewal: &Renewal) -> bool {
        let is_later = |extension: &Extension| extension.sent_with == Some(id) && renewal.sent_at < extension.asked_at;
        self.answered_at < renewal.sent_at && self.extensions().iter().any(is_later)
    }

    fn send_extensions_again(&mut self, id: RenewalId) {
        for extension in self.rare.iter_mut().flat_map(|rare| &mut rare.extensions) {
            extension.sent_with.take_if(|sent| *sent == id);
        }
    }

    /// Records that a renewal with this ttl was applied, or may have been. If it carried an extension, the entry may
    /// outlive the lease.
    fn note_sent(&mut self, ttl: Duration, now: Moment) {
        self.longest = self.longest.max(ttl);
        if ttl > self.ttl {
            self.kept_until = self.kept_until.max(lease::deadline(now, ttl));
        }
    }

    /// Handles the answer to a renewal that a newer one has overtaken, because the keeper that sent it was replaced.
    /// A backend that violates the contract may have cut the newer ttl, but only after the newer request was sent. So a
    /// renewed lease is renewed at once, and a fixed lease counts the shorter ttl from that request.
    fn apply_overtaken(&mut self, overtaken: &Renewal, now: Moment) {
        if self.auto_renews {
            self.renew_at = now;
        } else {
            self.deadline = self.deadline.min(lease::deadline(self.answered_at, overtaken.ttl));
            self.expire(now);
        }
    }

    /// Handles the store's answer to a renewal. The granted ttl counts from the request and replaces the earlier
    /// answer, even if it is shorter. Apart from that, only an extension can make the deadline earlier. The deadline of
    /// a fixed lease also becomes later only by an extension.
    fn restart(&mut self, renewal: Renewal, extended_ttl: Option<Duration>, now: Moment) {
        self.ttl = extended_ttl.unwrap_or(self.ttl);
        let asked = lease::deadline(renewal.sent_at, self.ttl);
        let asked = match extended_ttl {
            Some(_) => asked,
            None if self.auto_renews => asked.max(self.deadline),
            None => self.deadline,
        };
        self.note_renewal(renewal, now);
        self.deadline = asked.min(self.kept_until);
        let doubted_at = self.rare.as_mut().and_then(|rare| rare.doubted_at.take());
        if self.take_failure().is_some() || doubted_at.is_some() {
            self.spread(now);
            // Free the memory, because an outage makes every lease allocate it.
            drop(self.rare.take_if(|rare| rare.extensions.is_empty()));
        }
        // The doubt stays if this renewal was sent before it.
        doubted_at.into_iter().for_each(|at| self.doubt(at, now));
        self.expire(now);
    }

    /// Records until when the store keeps the entry, and plans the next renewal.
    fn note_renewal(&mut self, renewal: Renewal, now: Moment) {
        self.answered_at = renewal.sent_at;
        self.kept_until = lease::deadline(renewal.sent_at, renewal.ttl);
        let given = self.ttl.min(renewal.ttl);
        // If the store gives a tiny ttl, there is still a pause before the next renewal.
        let earliest = now.saturating_add(Backoff::of_renewal(self.ttl).first());
        self.renew_at = renewal.sent_at.saturating_add(given / 3).max(earliest);
    }

    /// When the keeper has to handle the lease next. `None` if it has ended and no renewal is in flight.
    pub(crate) fn next_due(&self, now: Moment) -> Option<Moment> {
        let end = self.deadline();
        Some(match self.phase {
            Phase::Expiring(_) | Phase::Releasing(_) => return self.renewing.then_some(Moment::NEVER),
            Phase::InGrace(..) if !self.renewing && self.renews_in_grace(now) => self.renew_at,
            Phase::InGrace(..) => self.kept_until,
            Phase::Lost(_) => end,
            // Stay due during the renewal, so that a keeper that stalls meanwhile counts as late.
            Phase::Held | Phase::LeftToJobs if self.renewing => end.min(now.saturating_add(STALL_TIMEOUT)),
            Phase::Held | Phase::LeftToJobs if self.has_pending_extension() => end.min(now),
            Phase::Held | Phase::LeftToJobs if self.has_planned_renewal() => end.min(self.renew_at),
            Phase::Held | Phase::LeftToJobs => end,
        })
    }

    fn has_pending_extension(&self) -> bool {
        !self.extensions().is_empty()
    }

    fn extensions(&self) -> &[Extension] {
        self.rare.as_ref().map_or(&[], |rare| &rare.extensions)
    }

    fn take_failure(&mut self) -> Option<Failure> {
        self.rare.as_mut()?.failure.take()
    }

    fn rare(&mut self) -> &mut Rare {
        self.rare.get_or_insert_default()
    }
}
