use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::Notify;

use crate::backend::{
    Backend, Claim, ClaimId, DoubtSignal, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, LossSignal,
    NodeFailure, OwnerCheck, Renew, Renewal, Stop, Undone, WakeUp, async_trait,
};
use crate::{Advice, Effect, Error, ErrorKind, FencingToken, LockKey, Mode, Moment, Owner, Release, Remedy, Result};

/// A scripted store in memory: each call takes the next step of the script for its operation. Without a step it answers
/// at once.
#[derive(Clone, Debug)]
pub(crate) struct Store(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    state: Mutex<StoreState>,
    changed: Notify,
}

#[derive(Debug)]
struct StoreState {
    guarantees: Guarantees,
    /// How often each call yields, before and again after it takes effect.
    yields: usize,
    entries: HashMap<LockKey, Entry>,
    steps: HashMap<&'static str, VecDeque<Step>>,
    default_steps: HashMap<&'static str, Step>,
    calls: Vec<Call>,
    token: u64,
    /// The ttl that the current call gets, if it is not the requested ttl.
    ttl_override: Option<Duration>,
    waiting: usize,
    /// How many calls of each operation are in flight, and the maximum so far.
    in_flight: HashMap<&'static str, (usize, usize)>,
    /// Whether a call of `guarantees` panics.
    guarantees_panic: bool,
    signal: Option<LossSignal>,
    doubt: Option<DoubtSignal>,
    has_modes: bool,
    renews_alone: bool,
    /// The deadline of the first renewal of the last call.
    renewal_deadline: Option<Moment>,
    grown_limit: Option<Duration>,
}

#[derive(Debug)]
struct Entry {
    /// `None` for a group.
    owner: Option<Owner>,
    claims: Vec<ClaimId>,
    until: Moment,
    token: u64,
}

/// The outcome of one call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Answer,
    /// Applied after the first pause, answered after the second.
    Slow(Duration, Duration),
    /// Wakes itself, as a call that waits for others to share a request. Answered after the pause.
    Batched(Duration),
    /// Never sent, so it has no effect.
    Refused,
    /// Applied, but the reply is lost. The caller notices after a pause.
    ReplyLost(Duration),
    /// Not applied. The caller notices a missing reply after a pause, so it does not know the effect.
    RequestLost(Duration),
    /// Answered with this ttl instead of the requested one.
    AnswerWithTtl(Duration),
    /// Refused with an error that only a waiter retries.
    Rejected,
    /// Refused for a cause that a restart could cure.
    RejectedUntilRestart(Remedy),
    /// Refused for a cause that can pass.
    Full,
    UnknownError,
    Panic,
}

/// A call that the store has received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) operation: &'static str,
    pub(super) key: String,
    pub(super) claim: Option<ClaimId>,
    pub(super) at: Moment,
    pub(super) ttl: Duration,
    /// How many leases were renewed together.
    pub(super) batch: usize,
}

/// The guarantees of the scripted store.
pub(super) const GUARANTEES: Guarantees = Guarantees {
    exclusion: Exclusion::WhileLeaseHolds,
    fencing: Fencing::ProcessLife,
    fair: false,
    reentrant: true,
    idempotent_acquire: true,
    release_check: OwnerCheck::Atomic,
    renew_check: OwnerCheck::Atomic,
    frees_after_crash: true,
    trusts_client_clock: false,
    wake_up: WakeUp::Push,
    node_failure: NodeFailure::EndsHolders,
    expiry: Expiry::Entry,
    outlives_client: true,
    min_ttl: Duration::from_millis(10),
    ttl_step: Duration::from_millis(1),
    request_limit: Duration::from_secs(1),
};

impl Store {
    pub(crate) fn new() -> Self {
        let state = StoreState {
            guarantees: GUARANTEES,
            yields: 0,
            entries: HashMap::new(),
            steps: HashMap::new(),
            default_steps: HashMap::new(),
            calls: Vec::new(),
            token: 0,
            ttl_override: None,
            waiting: 0,
            in_flight: HashMap::new(),
            guarantees_panic: false,
            signal: None,
            doubt: None,
            has_modes: false,
            renews_alone: false,
            renewal_deadline: None,
            grown_limit: None,
        };
        Self(Arc::new(Inner { state: Mutex::new(state), changed: Notify::new() }))
    }

    pub(super) fn with_guarantees(self, change: impl FnOnce(&mut Guarantees)) -> Self {
        change(&mut self.state().guarantees);
        self
    }

    pub(super) fn with_modes(self) -> Self {
        self.state().has_modes = true;
        self
    }

    pub(super) fn renewing_alone(self) -> Self {
        self.state().renews_alone = true;
        self
    }

    pub(super) fn renewal_deadline(&self) -> Option<Moment> {
        self.state().renewal_deadline
    }

    pub(super) fn with_yields(self, yields: usize) -> Self {
        self.state().yields = yields;
        self
    }

    pub(super) fn grow_limit(&self, limit: Duration) {
        self.state().grown_limit = Some(limit);
    }

    /// Adds this signal to every later grant.
    pub(crate) fn set_signal(&self, signal: &LossSignal) {
        self.state().signal = Some(signal.clone());
    }

    /// Adds this signal to every later grant.
    pub(super) fn set_doubt_signal(&self, signal: &DoubtSignal) {
        self.state().doubt = Some(signal.clone());
    }

    /// Sets the steps of the next calls of `operation`.
    pub(crate) fn script(&self, operation: &'static str, steps: impl IntoIterator<Item = Step>) {
        self.state().steps.entry(operation).or_default().extend(steps);
    }

    /// Sets the step of every call of `operation` that has no step in the script.
    pub(super) fn always(&self, operation: &'static str, step: Step) {
        self.state().default_steps.insert(operation, step);
    }

    /// Does the same for every operation.
    pub(super) fn always_all(&self, step: Step) {
        for operation in ["try_acquire", "acquire", "renew", "release", "abandon"] {
            self.always(operation, step);
        }
    }

    pub(super) fn calls(&self, operation: &'static str) -> Vec<Call> {
        self.state().calls.iter().filter(|call| call.operation == operation).cloned().collect()
    }

    pub(super) fn operations(&self) -> Vec<&'static str> {
        self.state().calls.iter().map(|call| call.operation).collect()
    }

    pub(super) fn holds(&self, key: &str) -> bool {
        self.remaining(key).is_some()
    }

    pub(super) fn remaining(&self, key: &str) -> Option<Duration> {
        let mut state = self.state();
        let key = LockKey::new(key).unwrap();
        state.expire(&key);
        state.entries.get(&key).map(|entry| entry.until.remaining())
    }

    /// Whether no lock is held and no call is waiting or in flight.
    pub(super) fn is_empty(&self) -> bool {
        let mut state = self.state();
        state.entries.retain(|_, entry| entry.until > Moment::now());
        state.entries.is_empty() && state.waiting == 0 && state.in_flight.values().all(|(now, _)| *now == 0)
    }

    pub(super) fn waiting(&self) -> usize {
        self.state().waiting
    }

    /// The maximum number of calls of `operation` that were in flight at once.
    pub(super) fn most_in_flight(&self, operation: &'static str) -> usize {
        self.state().in_flight.get(operation).map_or(0, |(_, most)| *most)
    }

    /// Makes every later call of `guarantees` panic.
    pub(super) fn refuse_guarantees(&self) {
        self.state().guarantees_panic = true;
    }

    /// Gives the lock to another client, even if it is held.
    pub(super) fn seize(&self, key: &str, ttl: Duration) {
        let mut state = self.state();
        state.token += 1;
        let (until, token) = (Moment::now().saturating_add(ttl), state.token);
        let entry = Entry { owner: Some(Owner::random()), claims: vec![ClaimId::random()], until, token };
        state.entries.insert(LockKey::new(key).unwrap(), entry);
    }

    /// Frees the lock, even if it is held.
    pub(super) fn clear(&self, key: &str) {
        self.state().entries.remove(&LockKey::new(key).unwrap());
        self.0.changed.notify_waiters();
    }

    fn state(&self) -> MutexGuard<'_, StoreState> {
        self.0.state.lock().unwrap()
    }

    async fn yields(&self) {
        let yields = self.state().yields;
        for _ in 0..yields {
            tokio::task::yield_now().await;
        }
    }

    /// Records the call and runs its step. `apply` is the effect on the store.
    async fn step<T>(
        &self,
        operation: &'static str,
        claim: Option<&Claim>,
        ttl: Duration,
        batch: usize,
        apply: impl FnOnce(&mut StoreState) -> T,
    ) -> Result<T> {
        let step = {
            let mut state = self.state();
            let key = claim.map_or(String::new(), |claim| claim.key.to_string());
            let claim = claim.map(|claim| claim.id);
            state.calls.push(Call { operation, key, claim, at: Moment::now(), ttl, batch });
            let step = state.steps.get_mut(operation).and_then(VecDeque::pop_front);
            step.or_else(|| state.default_steps.get(operation).copied()).unwrap_or(Step::Answer)
        };
        let _in_flight = InFlight::new(self, operation);
        let failed = |kind, effect| {
            let error = Error::new(kind, effect, "scripted", operation, "refused by the script");
            Err(error.with_source(std::io::Error::from(std::io::ErrorKind::ConnectionRefused)))
        };
        self.yields().await;
        let (before, after) = match step {
            Step::Answer | Step::AnswerWithTtl(_) => (Duration::ZERO, Duration::ZERO),
            Step::Slow(before, after) => (before, after),
            Step::Batched(after) => {
                let mut next = Poll::Pending;
                let wake = |context: &mut Context<'_>| {
                    context.waker().wake_by_ref();
                    std::mem::replace(&mut next, Poll::Ready(()))
                };
                std::future::poll_fn(wake).await;
                (Duration::ZERO, after)
            }
            Step::Refused => return failed(ErrorKind::Unavailable, Effect::None),
            Step::ReplyLost(after) => (Duration::ZERO, after),
            Step::RequestLost(pause) => {
                tokio::time::sleep(pause).await;
                return failed(ErrorKind::Unavailable, Effect::Unknown);
            }
            Step::Rejected => return failed(ErrorKind::Rejected, Effect::None),
            Step::RejectedUntilRestart(remedy) => {
                let refusal = failed(ErrorKind::Rejected, Effect::None);
                return refusal.map_err(|error| error.with_advice(Advice::about(remedy, "restart")));
            }
            Step::Full => return failed(ErrorKind::Rejected, Effect::None).map_err(Error::temporary),
            Step::UnknownError => return failed(ErrorKind::Backend, Effect::None),
            Step::Panic => panic!("panic of the script"),
        };
        if !before.is_zero() {
            tokio::time::sleep(before).await;
        }
        let answer = {
            let mut state = self.state();
            state.ttl_override = if let Step::AnswerWithTtl(ttl) = step { Some(ttl) } else { None };
            apply(&mut state)
        };
        if matches!(operation, "release" | "abandon") {
            self.0.changed.notify_waiters();
        }
        if !after.is_zero() {
            tokio::time::sleep(after).await;
        }
        self.yields().await;
        match step {
            Step::ReplyLost(_) => failed(ErrorKind::Unavailable, Effect::Unknown),
            _ => Ok(answer),
        }
    }

    async fn try_once(&self, operation: &'static str, claim: &Claim) -> Result<Option<Grant>> {
        let sent_at = Moment::now();
        let ttl = claim.lease.ttl();
        self.step(operation, Some(claim), ttl, 1, |state| state.grant(claim, sent_at)).await
    }
}

impl StoreState {
    fn expire(&mut self, key: &LockKey) {
        if self.entries.get(key).is_some_and(|entry| entry.until <= Moment::now()) {
            self.entries.remove(key);
        }
    }

    fn grant(&mut self, claim: &Claim, sent_at: Moment) -> Option<Grant> {
        self.expire(&claim.key);
        let ttl = self.ttl_override.unwrap_or_else(|| claim.lease.ttl());
        let until = Moment::now().saturating_add(ttl);
        let (next, owner) = (self.token + 1, claim.mode.is_exclusive().then_some(claim.owner));
        let entry = self.entries.entry(claim.key.clone()).or_insert_with(|| Entry {
            owner,
            claims: Vec::new(),
            until,
            token: next,
        });
        let is_full = matches!(claim.mode, Mode::Permit { of } if entry.claims.len() >= of.get().into());
        if entry.owner != owner || is_full {
            return None;
        }
        self.token = self.token.max(entry.token);
        if !entry.claims.contains(&claim.id) {
            entry.claims.push(claim.id);
        }
        entry.until = entry.until.max(until);
        let grant = Grant::new(claim.clone(), sent_at, ttl).with_fencing_token(FencingToken::new(entry.token));
        let grant = if self.renews_alone { grant.renewed_alone() } else { grant };
        let grant = self.doubt.iter().fold(grant, Grant::with_doubt_signal);
        Some(match &self.signal {
            Some(signal) => grant.with_loss_signal(signal.clone()),
            None => grant,
        })
    }

    /// Returns the ttl of the renewal, or `None` if the claim does not hold the lock.
    fn renew(&mut self, claim: &Claim, ttl: Duration) -> Option<Duration> {
        self.expire(&claim.key);
        let ttl = self.ttl_override.unwrap_or(ttl);
        let entry = self.entries.get_mut(&claim.key).filter(|entry| entry.claims.contains(&claim.id))?;
        entry.until = Moment::now().saturating_add(ttl);
        Some(ttl)
    }

    fn release(&mut self, claim: &Claim) -> Release {
        self.expire(&claim.key);
        let Some(entry) = self.entries.get_mut(&claim.key) else { return Release::NotHeld };
        let before = entry.claims.len();
        entry.claims.retain(|id| *id != claim.id);
        let released = entry.claims.len() < before;
        if entry.claims.is_empty() {
            self.entries.remove(&claim.key);
        }
        if released { Release::Released } else { Release::NotHeld }
    }
}

/// Counts a call as in flight until it is dropped.
struct InFlight<'a>(&'a Store, &'static str);

impl<'a> InFlight<'a> {
    fn new(store: &'a Store, operation: &'static str) -> Self {
        let mut state = store.state();
        let (now, most) = state.in_flight.entry(operation).or_default();
        *now += 1;
        *most = (*most).max(*now);
        Self(store, operation)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if let Some((now, _)) = self.0.state().in_flight.get_mut(self.1) {
            *now -= 1;
        }
    }
}

/// Counts a call as waiting until it is dropped.
struct Waiting<'a>(&'a Store);

impl<'a> Waiting<'a> {
    fn new(store: &'a Store) -> Self {
        store.state().waiting += 1;
        Self(store)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.state().waiting -= 1;
    }
}

#[async_trait]
impl Backend for Store {
    fn name(&self) -> &'static str {
        "scripted"
    }

    fn guarantees(&self) -> Guarantees {
        let (guarantees, panics) = {
            let state = self.state();
            (state.guarantees, state.guarantees_panic)
        };
        assert!(!panics, "the script does not allow a call of `guarantees`");
        guarantees
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.state().grown_limit
    }

    fn supports(&self, mode: Mode) -> bool {
        mode.is_exclusive() || self.state().has_modes
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        self.try_once("try_acquire", claim).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let _waiting = Waiting::new(self);
        loop {
            let changed = self.0.changed.notified();
            let mut changed = std::pin::pin!(changed);
            changed.as_mut().enable();
            if let Some(grant) = self.try_once("acquire", claim).await? {
                return Ok(Some(grant));
            }
            stop.report_waiting();
            let expiry = self.remaining(claim.key.as_str()).unwrap_or_default();
            tokio::select! {
                biased;
                () = stop.fired() => return Ok(None),
                () = changed => {}
                () = tokio::time::sleep(expiry) => {}
            }
        }
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let sent_at = Moment::now();
        let first = batch.first().map(|renew| (&renew.grant.claim, renew.ttl));
        let (claim, ttl) = first.unzip();
        self.state().renewal_deadline = batch.first().and_then(|renew| renew.deadline);
        let operation = if batch.iter().any(|renew| renew.last) { "last_renewal" } else { "renew" };
        let answer = self
            .step(operation, claim, ttl.unwrap_or_default(), batch.len(), |state| {
                batch.iter().map(|renew| state.renew(&renew.grant.claim, renew.ttl)).collect::<Vec<_>>()
            })
            .await;
        match answer {
            Err(error) => batch.iter().map(|_| Err(error.clone())).collect(),
            Ok(answers) => answers
                .into_iter()
                .map(|given| match given {
                    Some(ttl) => Ok(Renewal::new(sent_at, ttl)),
                    None => Err(Error::new(
                        ErrorKind::Lost,
                        Effect::None,
                        "scripted",
                        "renew",
                        "this claim no longer holds the lock",
                    )),
                })
                .collect(),
        }
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        let claim = &grant.claim;
        self.step("release", Some(claim), Duration::ZERO, 1, |state| state.release(claim)).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let apply = |state: &mut StoreState| {
            let _left_nothing = state.release(claim);
            Undone::MayStillLand
        };
        self.step("abandon", Some(claim), Duration::ZERO, 1, apply).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let read = |state: &mut StoreState| {
            state.expire(key);
            let fencing_token = state.entries.get(key).map(|entry| FencingToken::new(entry.token));
            Inspection { held: fencing_token.is_some(), fencing_token, ..Inspection::default() }
        };
        self.step("inspect", None, Duration::ZERO, 1, read).await
    }

    async fn list(&self, _prefix: &str) -> Result<Vec<LockKey>> {
        Ok(self.state().entries.keys().cloned().collect())
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.clear(key.as_str());
        Ok(Release::Released)
    }

    async fn close(&self) -> Result<()> {
        self.step("close", None, Duration::ZERO, 1, |_| ()).await
    }
}
