//! The rules of one lease, as a state machine without I/O. Its transitions take the time as an argument.

use std::time::Duration;

use tokio::sync::oneshot;

use super::backoff::Backoff;
use super::work::Work;
use super::{STALL_TIMEOUT, Worker};
use crate::backend::{Grant, Guarantees, Renewal};
use crate::{Effect, Error, ErrorKind, LossReason, Moment, Result, lease};

#[derive(Debug)]
pub(crate) struct LeaseState {
    pub(crate) phase: Phase,
    /// The instant until which the holder may act, unless `ends_at` is earlier.
    deadline: Moment,
    /// Until when the store keeps the entry: by its last answer, or by a later extension that may have been applied.
    /// Later than `deadline` after the lease was shortened.
    kept_until: Moment,
    /// When the request that led to `kept_until` was sent.
    answered_at: Moment,
    /// When the lease ends although it could be renewed: by `max_hold`, or by a release that was planned for later.
    ends_at: Option<(Moment, LossReason)>,
    /// The ttl that the holder wants. The store may give less.
    ttl: Duration,
    /// The longest ttl that was sent to the store. A renewal is never shorter, because a delayed shorter request could
    /// overwrite a newer one.
    pub(crate) longest: Duration,
    renewed: bool,
    renew_at: Moment,
    /// The number of renewals, which is the id of the last one.
    renewals: u64,
    /// Whether the last renewal is in flight.
    renewing: bool,
    pub(crate) work: Work,
    rare: Option<Box<Rare>>,
    /// Whether a copy of an acquiring request may still be applied.
    pub(crate) uncertain: bool,
    /// Whether the keeper already has to release the lease.
    pub(crate) release_pending: bool,
    /// Whether the loss was handled.
    finished: bool,
    /// Whether waiting tasks must check the state again.
    changed: bool,
    /// How the lease has ended, until that is reported.
    unreported: Option<HoldEnd>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Held,
    Lost(LossReason),
    Released,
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
    /// The end after `delay`, if the store can keep a lock for that time.
    pub(crate) fn after(delay: Duration, guarantees: &Guarantees) -> Option<Self> {
        let (at, min_ttl) = (Moment::now().saturating_add(delay), guarantees.min_ttl);
        (guarantees.outlives_client && delay >= min_ttl).then_some(Self { at, min_ttl })
    }

    /// The ttl with which the store ends the lock on time; `None` if it has to be released now.
    pub(crate) fn ttl(self) -> Option<Duration> {
        Some(self.at.remaining()).filter(|left| !left.is_zero()).map(|left| left.max(self.min_ttl))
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
    /// Set when the holder has released a lock that stays held in the store for some time.
    planned_end: Option<PlannedEnd>,
    /// Until when a lost lease is renewed for work that has yet to stop.
    grace_ends: Option<Moment>,
}

/// Why the last renewal failed, and the pauses until the next ones.
#[derive(Debug)]
struct Failure {
    error: Error,
    backoff: Backoff,
}

#[derive(Debug)]
pub(crate) struct Extension {
    ttl: Duration,
    asked_at: Moment,
    /// The renewal that carries this extension.
    sent_with: Option<RenewalId>,
    /// Whether the lease was shortened after this request. If so, the extension does not change the deadline.
    replaced: bool,
    answer: ExtensionReply,
}

type ExtensionReply = oneshot::Sender<ExtensionOutcome>;

/// The result of an extension: success, or either its error or the reason of the loss.
type ExtensionOutcome = Result<(), Result<Error, LossReason>>;

pub(crate) enum Extended {
    /// The deadline is earlier now. This needed no request.
    Shortened,
    /// The result arrives with the next renewal.
    Requested(oneshot::Receiver<ExtensionOutcome>),
}

impl LeaseState {
    pub(crate) fn new(grant: &Grant, max_hold: Option<Duration>, uncertain: bool) -> Self {
        let ttl = grant.claim.lease.ttl();
        let given = ttl.min(grant.ttl);
        Self {
            phase: Phase::Held,
            deadline: lease::deadline(grant.sent_at, given),
            kept_until: lease::deadline(grant.sent_at, grant.ttl),
            answered_at: grant.sent_at,
            ends_at: max_hold.and_then(|limit| Some((Moment::now().checked_add(limit)?, LossReason::MaxHold))),
            ttl,
            longest: ttl,
            renewed: grant.claim.lease.is_renewed(),
            renew_at: grant.sent_at.saturating_add(given / 3),
            renewals: 0,
            renewing: false,
            work: Work::new(Worker::current()),
            rare: None,
            uncertain,
            release_pending: false,
            finished: false,
            changed: false,
            unreported: None,
        }
    }

    pub(crate) fn deadline(&self) -> Moment {
        self.ends_at.map_or(self.deadline, |(end, _)| end.min(self.deadline))
    }

    /// Why the lease is no longer held, as of the last [`expire`](Self::expire).
    pub(crate) fn loss(&self) -> Option<LossReason> {
        match self.phase {
            Phase::Held => None,
            Phase::Lost(reason) => Some(reason),
            Phase::Released => Some(LossReason::Released),
        }
    }

    /// Ends the lease if it is over by `now`.
    pub(crate) fn expire(&mut self, signalled: bool, now: Moment) {
        if signalled {
            self.end(Phase::Lost(LossReason::NotHeld));
        } else if let Some((_, reason)) = self.ends_at.filter(|(end, _)| *end <= now) {
            self.end(Phase::Lost(reason));
        } else if self.deadline <= now {
            self.end(Phase::Lost(LossReason::Expired));
        }
    }

    /// Ends the lease because its holder releases it. An earlier loss then counts as handled. With a planned end, the
    /// lock stays held in the store until then.
    pub(crate) fn release(&mut self, planned_end: Option<PlannedEnd>) {
        if planned_end.is_some() {
            self.rare().planned_end = planned_end;
        }
        self.end(Phase::Released);
        self.changed |= self.work.end_body();
        self.finished = true;
    }

    /// Ends the lease, unless it has already ended: the first reason counts.
    pub(crate) fn end(&mut self, phase: Phase) {
        if self.phase != Phase::Held {
            return;
        }
        self.phase = phase;
        self.changed = true;
        self.unreported = match phase {
            Phase::Held => None,
            Phase::Released | Phase::Lost(LossReason::Released) => Some(HoldEnd::Released),
            Phase::Lost(LossReason::ShutDown) => Some(HoldEnd::ShutDown),
            Phase::Lost(LossReason::Expired) if !self.renewed => Some(HoldEnd::Expired),
            Phase::Lost(reason) => Some(HoldEnd::Lost(reason)),
        };
    }

    /// Returns whether waiting tasks must check again, and an end to report, with the last error of a renewal.
    pub(crate) fn take_changes(&mut self) -> (bool, Option<(HoldEnd, Option<Error>)>) {
        let changed = std::mem::take(&mut self.changed);
        let end = self.unreported.take().map(|end| match end {
            HoldEnd::Lost(_) => (end, self.last_error().cloned()),
            _ => (end, None),
        });
        (changed, end)
    }

    /// What is left until the deadline, regardless of `max_hold`, and the ttl that the holder wants.
    pub(crate) fn margin(&self, now: Moment) -> (Duration, Duration) {
        (self.deadline.saturating_duration_since(now), self.ttl)
    }

    /// When a task that waits for the loss has to check again: at the deadline, or earlier if a renewal or its answer
    /// is late, because then the keeper may not be running.
    pub(crate) fn next_check(&self, now: Moment) -> Moment {
        let end = self.deadline();
        if self.is_renewing() {
            return end.min(now.saturating_add(STALL_TIMEOUT));
        }
        let late = self.renew_at.saturating_add(STALL_TIMEOUT);
        if self.renewed && late > now { late.min(end) } else { end }
    }

    /// Renews the lease from now on, even a fixed one, and even beyond `max_hold`. With `until`, the lease ends then,
    /// and the keeper releases the lock.
    pub(crate) fn keep(&mut self, until: Option<Moment>) {
        self.renewed = true;
        self.ends_at = until.map(|end| (end, LossReason::Released));
    }

    /// Moves the end that `max_hold` has set, unless the lease has ended.
    pub(crate) fn move_end(&mut self, ends_at: Option<Moment>) {
        if self.phase == Phase::Held {
            self.ends_at = ends_at.map(|end| (end, LossReason::MaxHold));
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
            self.renew_at = now.saturating_add(ttl / 3);
            self.changed = true;
            return Extended::Shortened;
        }
        let (answer, answered) = oneshot::channel();
        self.rare().extensions.push(Extension { ttl, asked_at: now, sent_with: None, replaced: false, answer });
        Extended::Requested(answered)
    }

    /// Handles a loss. Returns whether a release must be sent, and the extensions that will get no result. The caller
    /// drops these after it has unlocked the mutex.
    ///
    /// While work still runs, this only starts the `grace` and returns `None`. The guard releases the lock when the
    /// work has stopped. If the work does not stop, the entry expires.
    pub(crate) fn take_loss(
        &mut self,
        has_sessions: bool,
        grace: Duration,
        now: Moment,
    ) -> Option<(bool, Vec<Extension>)> {
        let Phase::Lost(reason) = self.phase else { return None };
        if self.work.is_running() && !self.finished && reason != LossReason::NotHeld && now < self.kept_until {
            self.rare().grace_ends.get_or_insert_with(|| now.saturating_add(grace));
            return None;
        }
        let outlives = match reason {
            LossReason::NotHeld => false,
            _ if self.work.is_running() => has_sessions,
            LossReason::Expired => has_sessions || self.deadline < self.kept_until,
            LossReason::MaxHold | LossReason::ShutDown | LossReason::Released => true,
        };
        let needs_release = outlives && !self.release_pending;
        self.release_pending |= needs_release;
        self.changed |= !self.finished;
        self.finished = true;
        Some((needs_release, self.take_extensions()))
    }

    /// The end of the grace, if the lease is lost and its entry is kept for work that has yet to stop.
    fn grace_ends(&self) -> Option<Moment> {
        self.rare.as_ref()?.grace_ends.filter(|_| !self.finished)
    }

    /// Whether a lost lease is renewed once more during its grace. A lease that has expired is not.
    fn renews_in_grace(&self, now: Moment) -> bool {
        let is_in_time = self.grace_ends().is_some_and(|end| self.renew_at.max(now) < end.min(self.kept_until));
        is_in_time && self.renewed && self.phase != Phase::Lost(LossReason::Expired)
    }

    pub(crate) fn is_over(&self) -> bool {
        match self.phase {
            Phase::Held => false,
            Phase::Lost(_) => self.finished,
            Phase::Released => true,
        }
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
        let due = self.has_pending_extension() || (self.renewed && self.renew_at <= soon);
        if (self.phase != Phase::Held && !self.renews_in_grace(now)) || self.renewing || !due {
            return None;
        }
        self.renewals += 1;
        self.renewing = true;
        let id = RenewalId(self.renewals);
        if let Some(rare) = &mut self.rare {
            rare.carried = rare.extensions.iter().map(|extension| extension.ttl).max().unwrap_or_default();
            rare.extensions.iter_mut().for_each(|extension| extension.sent_with = Some(id));
        }
        Some((id, self.ttl_in_flight()))
    }

    /// The ttl that the last renewal asks for.
    fn ttl_in_flight(&self) -> Duration {
        self.rare.as_ref().map_or(self.longest, |rare| self.longest.max(rare.carried))
    }

    /// Handles the answer to a renewal. Returns whether a release must be sent because a late renewal made the entry
    /// outlive a lost lease, and the results of the extensions that the renewal carried.
    pub(crate) fn end_renewal(
        &mut self,
        id: RenewalId,
        answer: Result<Renewal>,
        now: Moment,
    ) -> (bool, Vec<(ExtensionReply, ExtensionOutcome)>) {
        let ended = self.is_renewed_by(id).then(|| self.ttl_in_flight());
        self.renewing &= ended.is_none();
        self.changed = true;
        if let Some(ttl) = ended
            && answer.as_ref().err().is_none_or(|error| error.effect() == Effect::Unknown)
        {
            self.note_sent(ttl, now);
        }
        if answer.as_ref().is_ok_and(|renewal| self.predates_extension(id, renewal)) {
            self.send_extensions_again(id);
        }
        let mut answered = Vec::new();
        if let Some(rare) = &mut self.rare {
            answered.extend(rare.extensions.extract_if(.., |extension| extension.sent_with == Some(id)));
        }
        let extended = answered.iter().rfind(|extension| !extension.replaced).map(|extension| extension.ttl);
        let (outcome, needs_release) = match (self.loss(), answer) {
            (Some(reason), answer) if self.work.is_running() => {
                self.note_answer_in_grace(answer, now);
                (Err(Err(reason)), false)
            }
            (Some(reason), answer) => {
                let outlives = answer.is_ok() || self.deadline < self.kept_until;
                let needs_release = outlives && reason != LossReason::Released && !self.release_pending;
                self.release_pending |= needs_release;
                (Err(Err(reason)), needs_release)
            }
            (None, Ok(renewal)) if ended.is_none() && renewal.sent_at < self.answered_at => {
                self.apply_overtaken(&renewal, now);
                (Ok(()), false)
            }
            (None, Ok(renewal)) => {
                self.restart(renewal, extended, now);
                (Ok(()), false)
            }
            (None, Err(error)) => {
                let backoff = self.take_failure().map(|failure| failure.backoff);
                let given = self.given();
                let mut backoff = backoff.unwrap_or_else(|| Backoff::of_renewal(given));
                if error.kind() == ErrorKind::Lost {
                    self.end(Phase::Lost(LossReason::NotHeld));
                } else if ended.is_some() {
                    self.renew_at = now.saturating_add(backoff.pause());
                }
                self.rare().failure = Some(Failure { error: error.clone(), backoff });
                (Err(Ok(error)), false)
            }
        };
        (needs_release, answered.into_iter().map(|extension| (extension.answer, outcome.clone())).collect())
    }

    /// Handles the answer to a renewal during the grace. It moves the end of the entry, but not the holder's deadline.
    fn note_answer_in_grace(&mut self, answer: Result<Renewal>, now: Moment) {
        match answer {
            Ok(renewal) => self.note_renewal(renewal, now),
            Err(error) if error.kind() == ErrorKind::Lost => self.kept_until = now,
            Err(_) => self.renew_at = now.saturating_add(self.given() / 10),
        }
    }

    pub(crate) fn forget_renewal(&mut self, now: Moment) {
        if !self.renewing {
            return;
        }
        let (ttl, id) = (self.ttl_in_flight(), RenewalId(self.renewals));
        self.renewing = false;
        self.note_sent(ttl, now);
        self.send_extensions_again(id);
        self.changed = true;
    }

    /// Whether the answer comes from a request that was sent before `extend` was called. A backend may pass on such a
    /// late reply, and the extension would then end too soon. Only an answer that is newer than the last one counts
    /// here, because the extension might otherwise be repeated for ever.
    fn predates_extension(&self, id: RenewalId, renewal: &Renewal) -> bool {
        let is_later = |extension: &Extension| extension.sent_with == Some(id) && renewal.sent_at < extension.asked_at;
        self.phase == Phase::Held && self.answered_at < renewal.sent_at && self.extensions().iter().any(is_later)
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
    /// The store may have applied the older one last and cut the newer ttl. So a renewed lease is renewed at once, and
    /// a fixed lease uses the earlier of the two deadlines.
    fn apply_overtaken(&mut self, overtaken: &Renewal, now: Moment) {
        if self.renewed {
            self.renew_at = now;
        } else {
            self.deadline = self.deadline.min(lease::deadline(overtaken.sent_at, overtaken.ttl));
            self.expire(false, now);
        }
    }

    /// Handles the store's answer to a renewal. The granted ttl counts from the request and replaces the earlier
    /// answer, even if it is shorter. Apart from that, only an extension can make the deadline earlier. The deadline of
    /// a fixed lease also becomes later only by an extension.
    fn restart(&mut self, renewal: Renewal, extended: Option<Duration>, now: Moment) {
        self.ttl = extended.unwrap_or(self.ttl);
        let asked = lease::deadline(renewal.sent_at, self.ttl);
        let asked = match extended {
            Some(_) => asked,
            None if self.renewed => asked.max(self.deadline),
            None => self.deadline,
        };
        self.note_renewal(renewal, now);
        self.deadline = asked.min(self.kept_until);
        if self.take_failure().is_some() {
            self.spread(now);
            // Free the memory, because an outage makes every lease allocate it.
            drop(self.rare.take_if(|rare| rare.extensions.is_empty()));
        }
        self.expire(false, now);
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
        if self.is_over() {
            return self.is_renewing().then_some(Moment::NEVER);
        }
        if self.grace_ends().is_some() {
            return Some(if !self.renewing && self.renews_in_grace(now) { self.renew_at } else { self.kept_until });
        }
        if self.phase != Phase::Held {
            return Some(end);
        }
        Some(match (self.renewing, !self.has_pending_extension(), self.renewed) {
            // Stay due during the renewal, so that a keeper that stalls meanwhile counts as late.
            (true, _, _) => end.min(now.saturating_add(STALL_TIMEOUT)),
            (false, true, false) => end,
            (false, true, true) => end.min(self.renew_at),
            (false, false, _) => end.min(now),
        })
    }

    fn has_pending_extension(&self) -> bool {
        !self.extensions().is_empty()
    }

    fn extensions(&self) -> &[Extension] {
        self.rare.as_ref().map_or(&[], |rare| &rare.extensions)
    }

    fn take_extensions(&mut self) -> Vec<Extension> {
        self.rare.as_mut().map(|rare| std::mem::take(&mut rare.extensions)).unwrap_or_default()
    }

    fn take_failure(&mut self) -> Option<Failure> {
        self.rare.as_mut()?.failure.take()
    }

    fn rare(&mut self) -> &mut Rare {
        self.rare.get_or_insert_default()
    }
}
