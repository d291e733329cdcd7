//! Acquiring: the turn in the local queue, the calls of the backend, and the retries during an outage.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use tokio::task::coop::consume_budget;
use tracing::Instrument;

use super::backoff::Backoff;
use super::call::Call;
use super::fairness::{Contest, Demand};
use super::pending::{OrphanedCall, PendingRelease};
use super::queue::{Delay, Outage, QueueEntry};
use super::report::Reporter;
use super::timeouts::{Timeouts, timed_out};
use super::turn::{try_for_turn, wait_for_turn};
use super::{Driver, HeldLease, InFlight, Retries, nested};
use crate::backend::wait::End;
use crate::backend::{Claim, ClaimId, Grant, Stop};
use crate::clock::sleep_until;
use crate::owner::random_bits;
use crate::{Advice, Effect, Error, ErrorKind, Lease, LockKey, Mode, Moment, Owner, Remedy, Result, lease, options};

/// An acquisition: its claim, its entry in the local queue, and the backend call in flight.
///
/// It exists before the first request is sent. If it is dropped, the keeper continues the call in flight and releases
/// what the call acquires.
pub(crate) struct Acquisition<'a> {
    driver: &'a Arc<Driver>,
    claim: Claim,
    /// The owner that the caller passed, if any.
    owner: Option<Owner>,
    stop: Stop,
    call: Option<Call<Result<Option<Grant>>>>,
    entry: Option<QueueEntry>,
    /// Whether a request of this claim may have been applied, or may still be applied.
    uncertain: bool,
    /// Whether a request of any claim of this acquisition may have been applied.
    has_effect: bool,
    /// Whether the store has answered that the lock is busy, to this task or to one ahead of it.
    has_waited: bool,
    /// Counts this acquisition as running until it is dropped.
    _blocks_shutdown: InFlight<'a>,
}

/// What a caller wants to lock.
#[derive(Debug)]
pub(crate) struct LockRequest<'a> {
    pub(crate) key: &'a LockKey,
    pub(crate) owner: Option<Owner>,
    pub(crate) lease: Lease,
    pub(crate) mode: Mode,
    pub(crate) is_after_work: bool,
}

impl<'a> Acquisition<'a> {
    /// Waits for the lock, until the caller's timeout `within`. A timeout of zero means one attempt.
    pub(crate) async fn acquire(
        driver: &'a Arc<Driver>,
        request: &LockRequest<'_>,
        within: Option<Duration>,
    ) -> Result<Arc<HeldLease>> {
        let report = driver.report.acquisition(request.key);
        let held = Self::acquire_within(driver, request, within).instrument(report.span()).await;
        report.end(held.as_ref().map(|held| Some(&held.grant)));
        held
    }

    async fn acquire_within(
        driver: &'a Arc<Driver>,
        request: &LockRequest<'_>,
        within: Option<Duration>,
    ) -> Result<Arc<HeldLease>> {
        // Without this, a loop of attempts that need no I/O would never yield its thread.
        consume_budget().await;
        if within.is_some_and(|within| within.is_zero()) {
            let held = Self::try_once(driver, request, "acquire", Duration::ZERO).await?;
            return held.ok_or_else(|| timed_out(driver, request.key, request.mode, Duration::ZERO));
        }
        let in_flight = InFlight::begin(driver, "acquire")?;
        check(driver, request, "acquire")?;
        let mut timeouts = Timeouts::new(within);
        let entry = match request.owner {
            None => wait_for_turn(driver, request.key, request.mode, &mut timeouts).await?,
            // Two tasks of one owner would wait for each other.
            Some(_) => driver.queue.bypass(request.key),
        };
        let mut acquisition = Self::new(driver, in_flight, request, entry);
        let was_behind_other_tasks = timeouts.arrived.is_some();
        acquisition.has_waited = was_behind_other_tasks && acquisition.entry().was_ever_answered();
        let held = acquisition.wait(timeouts).await;
        held.map_err(|error| acquisition.with_effect(error).after_wait(acquisition.has_waited))
    }

    /// Asks for the lock without waiting for its holder. A failed request is retried for `retry_for`. No request is
    /// sent if a holder in this process excludes the claim.
    pub(crate) async fn try_acquire(
        driver: &'a Arc<Driver>,
        request: &LockRequest<'_>,
        retry_for: Duration,
    ) -> Result<Option<Arc<HeldLease>>> {
        let report = driver.report.acquisition(request.key);
        let held = Self::try_once(driver, request, "try_acquire", retry_for).instrument(report.span()).await;
        report.end(held.as_ref().map(|held| held.as_ref().map(|held| &held.grant)));
        held
    }

    async fn try_once(
        driver: &'a Arc<Driver>,
        request: &LockRequest<'_>,
        operation: &'static str,
        retry_for: Duration,
    ) -> Result<Option<Arc<HeldLease>>> {
        consume_budget().await;
        let in_flight = InFlight::begin(driver, operation)?;
        check(driver, request, operation)?;
        driver.keeper_starter().ensure_keeper();
        let entry = match request.owner {
            None => try_for_turn(driver, request.key, request.mode),
            Some(_) => Some(driver.queue.bypass(request.key)),
        };
        let Some(entry) = entry else { return Ok(None) };
        let mut acquisition = Self::new(driver, in_flight, request, entry);
        let answer = match retry_for {
            Duration::ZERO => acquisition.ask().await,
            // Boxed, so that this rare case does not enlarge the future of every acquisition.
            _ => Box::pin(acquisition.ask_with_retries(retry_for)).await,
        };
        let held = answer.and_then(|grant| grant.map(|grant| acquisition.accept_grant(grant, None)).transpose());
        held.map_err(|error| acquisition.with_effect(error))
    }

    fn new(driver: &'a Arc<Driver>, in_flight: InFlight<'a>, request: &LockRequest<'_>, entry: QueueEntry) -> Self {
        Self {
            driver,
            claim: claim(driver, request),
            owner: request.owner,
            stop: Stop::new(),
            call: None,
            entry: Some(entry),
            uncertain: false,
            has_effect: false,
            has_waited: false,
            _blocks_shutdown: in_flight,
        }
    }

    async fn wait(&mut self, mut timeouts: Timeouts) -> Result<Arc<HeldLease>> {
        let mut backoff = Backoff::of_outage();
        // The first call may take as long as the backend allows, even in an outage that other tasks have already seen,
        // because the store may be back.
        let mut call_timeouts = Timeouts { has_outage_timeout: false, ..timeouts };
        let arrived_at = Moment::now();
        let contest = self.enter_contest(arrived_at, timeouts);
        let mut since = arrived_at;
        loop {
            self.driver.check_open("acquire")?;
            self.driver.keeper_starter().ensure_keeper_at(since);
            let error = match self.wait_once(call_timeouts).await {
                Ok(grant) => {
                    let demand = contest.as_ref().map_or_else(
                        || Demand::since(arrived_at),
                        |contest| self.driver.fairness.note_grant(&self.claim.key, contest, arrived_at, &self.stop),
                    );
                    match self.accept_grant(grant, Some(demand)) {
                        Ok(held) => return Ok(held),
                        Err(error) => error,
                    }
                }
                Err(error) => error,
            };
            self.has_waited |= self.stop.is_waiting();
            // If the call is still running, the error is a timeout of the acquisition or a shutdown.
            if !error.is_worth_retrying(self.has_waited) || self.call.is_some() {
                return Err(error);
            }
            if !error.is_temporary() && self.entry().outage().is_none() {
                self.driver.report.waiter_refused(&self.claim.key, &error);
            }
            timeouts.arrived.get_or_insert(since);
            call_timeouts = timeouts;
            // The store told this call that the lock was busy, so count the outage from the failure and not from the
            // start of the call.
            if self.stop.is_waiting() {
                backoff = Backoff::of_outage();
                since = Moment::now();
            }
            self.stop = Stop::new();
            let outage = self.entry_mut().note_failure(since, &error);
            // Boxed, so that this rare case does not enlarge the future of every acquisition.
            let has_time_left = Box::pin(pause(self.driver, &outage, timeouts, &mut backoff)).await;
            if !has_time_left
                && let Some(cause) = timeouts.cause(self.driver, self.entry().outage(), Delay::Outage(outage))
            {
                return Err(timeouts.error(self.driver, &self.claim.key, self.claim.mode, &cause));
            }
            since = Moment::now();
        }
    }

    /// For a writer, returns what our last release learnt about other clients that wait for this lock. If they should
    /// go first (see `fairness.rs`), tells the first backend call to step back. Boxed, because most locks have no
    /// contest.
    fn enter_contest(&self, now: Moment, timeouts: Timeouts) -> Option<Box<Contest>> {
        let Self { driver, claim, stop, .. } = self;
        let contest = driver.fairness.enter(&claim.key, now).filter(|_| claim.mode.is_exclusive())?;
        let is_re_entry =
            || driver.queue.holders(&claim.key, 1).iter().any(|held| held.grant.claim.owner == claim.owner);
        let step_back = contest.step_back(&driver.backend, &claim.key, self.owner.is_some(), timeouts.gives_up_at());
        if let Some((step_back, allowance)) = step_back.filter(|_| !is_re_entry()) {
            if let Some(allowance) = allowance {
                self.entry().note_step_back(allowance);
            }
            // The store has just answered our release. So a timeout now means contention, not an outage.
            if contest.may_outlast_task() && now < step_back.released_at.saturating_add(step_back.gap) {
                stop.report_waiting();
            }
            if Moment::now() < *step_back.ends_at.borrow() {
                stop.notes().step_back = Some(Box::new(step_back));
            } else {
                step_back.progress.end(End::OutOfTime);
            }
        }
        Some(Box::new(contest))
    }

    /// Runs one waiting call of the backend, within the timeouts.
    async fn wait_once(&mut self, timeouts: Timeouts) -> Result<Grant> {
        let backend = Arc::clone(&self.driver.backend);
        let claim = self.claim.clone();
        let stop = self.stop.clone();
        let step_back = stop.notes().step_back.take_if(|step_back| !step_back.has_messages);
        self.call = Some(Call::new(async move {
            if let Some(step_back) = step_back {
                Box::pin(step_back.poll_store(&stop)).await;
                if stop.is_fired() {
                    return Ok(None);
                }
            }
            backend.acquire(&claim, &stop).await
        }));
        let driver = self.driver;
        let mut waiting = false;
        loop {
            let outage = if timeouts.are_set() && !waiting { self.entry().outage() } else { None };
            let call = self.call.as_mut().expect("the call is removed only after it has ended");
            let key = &self.claim.key;
            tokio::select! {
                biased;
                answer = call => {
                    self.call = None;
                    return self.take(answer);
                }
                event = Event::next(driver, key, &self.stop, waiting, timeouts, outage.as_ref()) => match event {
                    Event::Waiting => {
                        driver.report.waiting(key, "another client");
                        let stop = self.stop.clone();
                        self.entry_mut().note_waiting(&stop);
                        waiting = true;
                    }
                    Event::Closing => return Err(driver.closed_error("acquire")),
                    Event::TimedOut => {
                        if let Some(cause) = timeouts.cause(driver, self.entry().outage(), self.entry().delay()) {
                            return Err(timeouts.error(driver, &self.claim.key, self.claim.mode, &cause));
                        }
                    }
                },
            }
        }
    }

    fn take(&mut self, answer: Result<Option<Grant>>) -> Result<Grant> {
        match answer {
            Ok(Some(grant)) => Ok(grant),
            Ok(None) => {
                let message = "the backend ended its wait without a grant and without being stopped; this is a bug in \
                               the backend, report it";
                Err(self.driver.error(ErrorKind::Backend, "acquire", message).with_key(&self.claim.key))
            }
            Err(error) => {
                self.note_failure(&error);
                Err(error)
            }
        }
    }

    fn note_failure(&mut self, error: &Error) {
        self.driver.report.store_failed(error);
        self.uncertain |= error.effect() == Effect::Unknown;
        self.has_effect |= self.uncertain;
    }

    /// Marks the error's effect as unknown if any request of this acquisition may have been applied or is in flight.
    fn with_effect(&self, error: Error) -> Error {
        if self.has_effect || self.call.is_some() { error.with_effect(Effect::Unknown) } else { error }
    }

    /// Calls the backend's `try_acquire` once.
    async fn ask(&mut self) -> Result<Option<Grant>> {
        let backend = Arc::clone(&self.driver.backend);
        let claim = self.claim.clone();
        let answer = self.call.insert(Call::new(async move { backend.try_acquire(&claim).await })).await;
        self.call = None;
        match &answer {
            Ok(Some(_)) => {}
            Ok(None) => self.entry().note_answer(),
            Err(error) => self.note_failure(error),
        }
        answer
    }

    /// Retries `ask` with the same claim, so that a retry finds its own grant after a lost reply.
    async fn ask_with_retries(&mut self, retry_for: Duration) -> Result<Option<Grant>> {
        let mut retries = Retries::new(self.driver, retry_for);
        loop {
            match self.ask().await {
                // Without `idempotent_acquire`, a retry would mistake its own entry for that of another client.
                Err(error) if !self.uncertain || self.driver.guarantees().idempotent_acquire => {
                    retries.pause(error).await?;
                }
                answer => return answer,
            }
        }
    }

    /// Turns a grant into a held lease. Fails if a shutdown has begun, if the caller passed an owner to a
    /// backend that is not re-entrant, or if the deadline has passed. In the last case, `wait` tries again.
    ///
    /// `demand` is `None` after a single attempt, which has wanted the lock only since its request.
    fn accept_grant(&mut self, grant: Grant, demand: Option<Demand>) -> Result<Arc<HeldLease>> {
        let ttl = self.claim.lease.ttl().min(grant.ttl);
        if self.driver.closing.is_raised() {
            self.reject_grant(grant);
            return Err(self.driver.closed_error("acquire"));
        }
        let is_reentrant = self.driver.granted_guarantees().reentrant;
        if self.owner.is_some() && !is_reentrant {
            // Checked again, because a backend that connects lazily learns its guarantees only on first use.
            self.reject_grant(grant);
            return Err(not_reentrant(self.driver, "acquire"));
        }
        let now = Moment::now();
        if lease::deadline(grant.sent_at, ttl) <= now {
            self.reject_grant(grant);
            let message = format!("the grant arrived after its lease of {ttl:?} had ended");
            let error = self.driver.error(ErrorKind::Unavailable, "acquire", message).with_key(&self.claim.key);
            return Err(error.with_advice(Advice::about(Remedy::Ttl, "use a longer {ttl} or a faster store")));
        }
        let entry = self.entry.take().expect("the entry is kept until the lease takes it");
        let uncertain = std::mem::take(&mut self.uncertain);
        let demand = demand.unwrap_or_else(|| Demand::since(grant.sent_at));
        let held = HeldLease::new(self.driver, grant, demand, now, entry, uncertain);
        self.driver.track(&held, now);
        Ok(held)
    }

    /// Releases a grant that the caller does not get. Its claim cannot be used again, so a new one replaces it.
    fn reject_grant(&mut self, grant: Grant) {
        self.has_effect = true;
        self.driver.add_pending_release(PendingRelease::of_grant(grant, std::mem::take(&mut self.uncertain)));
        self.driver.keeper_starter().ensure_keeper();
        let Claim { ref key, lease, mode, is_after_work, .. } = self.claim;
        self.claim = claim(self.driver, &LockRequest { key, owner: self.owner, lease, mode, is_after_work });
    }

    fn entry(&self) -> &QueueEntry {
        self.entry.as_ref().expect("the entry is kept until the lease takes it")
    }

    fn entry_mut(&mut self) -> &mut QueueEntry {
        self.entry.as_mut().expect("the entry is kept until the lease takes it")
    }
}

/// Waits between two attempts. Returns false if the acquisition times out first.
async fn pause(driver: &Driver, outage: &Outage, timeouts: Timeouts, backoff: &mut Backoff) -> bool {
    let next = backoff.next_before(timeouts.end(driver, Some(outage)).unwrap_or(Moment::NEVER));
    let hurried = join(outage.retry.notified(), tokio::time::sleep(Backoff::HURRIED));
    tokio::select! {
        biased;
        () = driver.closing.raised() => true,
        () = timeouts.reached(driver, Some(outage)) => false,
        () = sleep_until(next) => true,
        _ = hurried => true,
    }
}

/// What happens before the store has granted a lock.
enum Event {
    /// The store has answered that the lock is busy.
    Waiting,
    Closing,
    TimedOut,
}

impl Event {
    /// Waits for the next event. `waiting` says that `Event::Waiting` has already happened.
    async fn next(
        driver: &Arc<Driver>,
        key: &LockKey,
        stop: &Stop,
        waiting: bool,
        timeouts: Timeouts,
        outage: Option<&Outage>,
    ) -> Self {
        let after_some_time = async move {
            if !waiting && !timeouts.are_set() {
                return pending().await;
            }
            // Boxed, so that these timers do not enlarge the future of every acquisition.
            Box::pin(async move {
                tokio::select! {
                    biased;
                    () = timeouts.reached(driver, outage) => Self::TimedOut,
                    // The waiter may depend on a release that only a keeper sends.
                    never = driver.keeper_starter().keep_running(), if waiting => match never {},
                    never = nested::warn_of_long_wait(driver, key), if waiting => match never {},
                }
            })
            .await
        };
        tokio::select! {
            biased;
            () = stop.waiting(), if !waiting => Self::Waiting,
            () = driver.closing.raised() => Self::Closing,
            event = after_some_time => event,
        }
    }
}

impl Drop for Acquisition<'_> {
    fn drop(&mut self) {
        match self.call.take() {
            Some(call) => {
                self.stop.fire();
                let entry = self.entry.take().map(Arc::new);
                let pending = PendingRelease::of_claim(self.claim.clone()).with_queue_entry(entry.clone());
                let call =
                    Box::pin(finish(Arc::clone(&self.driver.report), call, self.claim.clone(), self.uncertain, entry));
                self.driver.take_over_call(OrphanedCall { call, pending });
            }
            None if self.uncertain => self.driver.add_pending_release(PendingRelease::of_claim(self.claim.clone())),
            None => {}
        }
    }
}

fn claim(driver: &Driver, request: &LockRequest<'_>) -> Claim {
    let &LockRequest { key, owner, lease, mode, is_after_work } = request;
    let [new_owner, id] = random_bits();
    Claim {
        key: key.clone(),
        owner: owner.unwrap_or_else(|| Owner::from_bits(new_owner)),
        id: ClaimId::from_bits(id),
        lease,
        label: driver.options.label.clone(),
        mode,
        is_after_work,
        keeper_thread: driver.options.keeper_thread,
    }
}

/// Finishes a call whose caller was cancelled. Returns what has to be released then, together with the queue entry.
async fn finish(
    report: Arc<Reporter>,
    call: Call<Result<Option<Grant>>>,
    claim: Claim,
    uncertain: bool,
    entry: Option<Arc<QueueEntry>>,
) -> Option<PendingRelease> {
    let Some(answer) = call.finish().await else {
        return Some(PendingRelease::of_claim(claim).with_queue_entry(entry));
    };
    let answer = answer.inspect_err(|error| report.store_failed(error));
    if let (Ok(_), Some(entry)) = (&answer, &entry) {
        entry.note_answer();
    }
    let pending = match answer {
        Ok(Some(grant)) => PendingRelease::of_grant(grant, uncertain),
        Err(error) if uncertain || error.effect() == Effect::Unknown => PendingRelease::of_claim(claim),
        Ok(None) if uncertain => PendingRelease::of_claim(claim),
        Ok(None) | Err(_) => return None,
    };
    Some(pending.with_queue_entry(entry))
}

/// Refuses what this backend does not support, before the caller queues or sends a request.
fn check(driver: &Driver, request: &LockRequest<'_>, operation: &'static str) -> Result<()> {
    let name = driver.backend.name();
    let guarantees = driver.guarantees();
    lease::check_ttl(request.lease.ttl(), guarantees.min_ttl, name, operation)
        .and_then(|()| options::check(&driver.options, name, operation))
        .and_then(|()| request.mode.check(&*driver.backend, operation))
        .map_err(|error| error.with_key(request.key))?;
    if request.owner.is_some() && !request.mode.is_exclusive() {
        let message = "shared locks and semaphores are not re-entrant; remove `with_owner`";
        return Err(driver.error(ErrorKind::Unsupported, operation, message).with_key(request.key));
    }
    if request.owner.is_some() && !guarantees.reentrant {
        return Err(not_reentrant(driver, operation).with_key(request.key));
    }
    Ok(())
}

fn not_reentrant(driver: &Driver, operation: &'static str) -> Error {
    let message = "this strategy is not re-entrant, so it does not accept an owner; remove `with_owner` or use a \
                   re-entrant strategy";
    driver.error(ErrorKind::Unsupported, operation, message)
}
