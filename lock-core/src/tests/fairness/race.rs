//! A store whose waiters race for one released lock, and its clients at different distances.

use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use crate::backend::wait::{self, Attempt, Signal};
use crate::backend::{
    Backend, Claim, Fencing, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, WakeUp, async_trait,
};
use crate::tests::store::GUARANTEES;
use crate::tests::{ms, pass, since};
use crate::{FencingToken, Lock, LockKey, Locks, Moment, Release, Result};

#[derive(Clone, Debug)]
pub(super) struct Race {
    state: Arc<Mutex<State>>,
    began_at: Moment,
    wake_up: WakeUp,
    /// How long each message takes.
    distance: Duration,
}

#[derive(Debug, Default)]
pub(super) struct State {
    holder: Option<FencingToken>,
    waiters: Vec<(Weak<Signal>, Duration)>,
    /// Waiters that each release counts, and that never take the lock.
    pub(super) stopped: u64,
    /// Whether a release cannot count the waiters.
    pub(super) is_blind: bool,
    /// Whether the tokens only count up, as they do after the store's clock was set back.
    pub(super) is_clock_behind: bool,
    /// Whether all grants look alike to an inspection, like those of one foreign owner.
    pub(super) hides_tokens: bool,
    /// What inspections show instead of the truth.
    pub(super) shown: Option<Inspection>,
    pub(super) grants: u64,
    pub(super) requests: u64,
    /// Calls that wait for their reply, or were dropped before it.
    pub(super) unanswered: u64,
}

impl State {
    /// Sends the message of a release, and returns the number of its receivers.
    pub(super) fn announce(&mut self) -> u64 {
        self.waiters.retain(|(signal, _)| signal.strong_count() > 0);
        for (signal, distance) in self.waiters.clone() {
            tokio::spawn(async move {
                pass(distance).await;
                drop(signal.upgrade().inspect(|signal| signal.wake_after_release()));
            });
        }
        self.waiters.len() as u64
    }
}

impl Race {
    pub(super) fn new(wake_up: WakeUp) -> Self {
        Self { state: Arc::default(), began_at: Moment::now(), wake_up, distance: ms(1) }
    }

    /// A new client, which is this many milliseconds `further` away than the nearest.
    pub(super) fn client(&self, further: u64) -> Locks {
        Locks::new(Self { distance: ms(1 + further), ..self.clone() })
    }

    pub(super) fn lock(&self, further: u64) -> Lock {
        self.client(further).lock("hot").unwrap()
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    async fn request<T: Send>(&self, apply: impl FnOnce(&mut State) -> T + Send) -> T {
        self.state().unanswered += 1;
        pass(self.distance).await;
        self.state().requests += 1;
        let answer = apply(&mut self.state());
        pass(self.distance).await;
        self.state().unanswered -= 1;
        answer
    }
}

#[async_trait]
impl Backend for Race {
    fn name(&self) -> &'static str {
        "race"
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees { fencing: Fencing::ServerClock, wake_up: self.wake_up, ..GUARANTEES }
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let grant = Grant::new(claim.clone(), Moment::now(), claim.lease.ttl());
        let take = |state: &mut State| {
            state.holder.is_none().then(|| {
                state.grants += 1;
                let token = if state.is_clock_behind { state.grants } else { since(self.began_at).as_micros() as u64 };
                grant.with_fencing_token(*state.holder.insert(FencingToken::new(token)))
            })
        };
        Ok(self.request(take).await)
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let busy = || Attempt::Busy { remaining: None };
        let attempt = || async { Ok(self.try_acquire(claim).await?.map_or_else(busy, Attempt::Granted)) };
        let subscribe = || async {
            let signal = Arc::new(Signal::new());
            self.request(|state| state.waiters.push((Arc::downgrade(&signal), self.distance))).await;
            signal.prove(Moment::now(), Duration::MAX);
            Ok(signal)
        };
        wait::notified(stop, attempt, subscribe).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        batch.iter().map(|renew| Ok(Renewal::new(Moment::now(), renew.ttl))).collect()
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        let free = |state: &mut State| {
            assert_eq!(state.holder.take(), grant.fencing_token);
            state.announce() + state.stopped
        };
        let waiters = self.request(free).await;
        if self.state().is_blind {
            grant.assume_waiters(5, 1);
        } else {
            grant.report_waiters(waiters, 1);
        }
        Ok(Release::Released)
    }

    async fn abandon(&self, _: &Claim) -> Result<Undone> {
        Ok(Undone::Settled)
    }

    async fn inspect(&self, _: &LockKey) -> Result<Inspection> {
        let holder = self.request(|state| state.holder).await;
        let fencing_token = holder.filter(|_| !self.state().hides_tokens);
        let (held, remaining) = (holder.is_some(), Some(ms(30_000)));
        let truth = Inspection { held, fencing_token, remaining, ..Inspection::default() };
        Ok(self.state().shown.clone().unwrap_or(truth))
    }

    async fn list(&self, _: &str) -> Result<Vec<LockKey>> {
        unreachable!("`Locks` lists no locks")
    }

    async fn force_release(&self, _: &LockKey) -> Result<Release> {
        unreachable!("`Locks` forces no release")
    }

    async fn close(&self) -> Result<()> {
        Ok(())
    }
}
