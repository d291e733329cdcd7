//! Steps of the trials: new keys, suitable leases, and checks of a lock by another client.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Claim, ClaimId, Grant, Renew, Renewal, Stop};
use lock_core::{ErrorKind, Lease, LockKey, Locks, Mode, Moment, Options, Owner, Result};
use tokio::task::JoinHandle;

use super::expect::{MARGIN, TRIAL_TIMEOUT, expect, expect_so, expect_some, output, release_held, within};
use super::fixture::Fixture;
use crate::repetition;

/// The shortest pause between two checks of a condition.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// For how long a busy machine may stand still.
const STALL: Duration = Duration::from_secs(2);

/// A key that no other trial uses.
pub(super) fn key(stem: &str) -> LockKey {
    LockKey::new(format!("{stem}-{}", nonce())).expect("a short name without control characters is valid")
}

/// Text that is unique.
pub(super) fn nonce() -> String {
    format!("{:032x}", ClaimId::random().bits())
}

/// A ttl that is short enough to wait for its end. On a busy machine it may end before the next step of the trial.
pub(super) fn short(fixture: &dyn Fixture) -> Duration {
    store_ttl(fixture, Duration::from_millis(300))
}

/// A ttl for a lease that must last until the next step. If it is renewed, it survives a [`STALL`].
pub(super) fn steady(fixture: &dyn Fixture) -> Duration {
    store_ttl(fixture, Duration::from_secs(4))
}

/// A ttl that does not end during a trial.
pub(super) fn long(fixture: &dyn Fixture) -> Duration {
    store_ttl(fixture, TRIAL_TIMEOUT)
}

/// The ttl that the store uses for this ttl: at least its minimum, rounded up to its step.
pub(super) fn store_ttl(fixture: &dyn Fixture, ttl: Duration) -> Duration {
    let guarantees = fixture.guarantees();
    let ttl = ttl.max(guarantees.min_ttl).as_nanos();
    let step = guarantees.ttl_step.as_nanos();
    let nanos = ttl.div_ceil(step) * step;
    Duration::from_nanos(u64::try_from(nanos).expect("a trial's ttl is far below 500 years"))
}

/// Until when a holder may act. This deliberately repeats lock-core's rule.
pub(super) fn deadline(sent_at: Moment, ttl: Duration) -> Moment {
    let safe = ttl.saturating_sub(ttl / 100 + Duration::from_millis(2));
    sent_at.saturating_add(Duration::from_millis(u64::try_from(safe.as_millis()).unwrap_or(u64::MAX)))
}

/// A claim of a new owner. A long lease is a renewed one, because some stores limit the ttl of fixed leases.
pub(super) fn claim(fixture: &dyn Fixture, key: &LockKey, ttl: Duration) -> Claim {
    let lease = if ttl < long(fixture) { Lease::fixed(ttl) } else { Lease::renewed(ttl) };
    Claim::new(key.clone(), Owner::random(), lease)
}

/// Another claim of the same owner.
pub(super) fn another(claim: &Claim) -> Claim {
    Claim::new(claim.key.clone(), claim.owner, claim.lease)
}

/// The mode of a permit with a valid size.
pub(super) fn permit(of: usize) -> Mode {
    Mode::permit(of).expect("a trial's sizes are valid")
}

/// A claim of a new owner with this mode. The lease does not end during the trial.
pub(super) fn claim_as(fixture: &dyn Fixture, key: &LockKey, mode: Mode) -> Claim {
    claim(fixture, key, long(fixture)).with_mode(mode)
}

/// Acquires a lock in a mode that its holders must admit. The lease does not end during the trial.
pub(super) async fn hold_as(fixture: &dyn Fixture, client: &dyn Backend, key: &LockKey, mode: Mode) -> Result<Grant> {
    let granted = client.try_acquire(&claim_as(fixture, key, mode)).await?;
    Ok(expect_some(format!("acquire of `{key}` ({mode}), which has room"), granted, "a grant"))
}

/// Checks that a claim with this mode is refused.
pub(super) async fn assert_refused(
    fixture: &dyn Fixture,
    client: &dyn Backend,
    key: &LockKey,
    mode: Mode,
    when: &str,
) -> Result<()> {
    let granted = client.try_acquire(&claim_as(fixture, key, mode)).await?;
    expect_so(format!("acquire of `{key}` ({mode}) {when}"), granted.is_none(), "no grant", &granted);
    Ok(())
}

/// Checks how many readers and permits the store counts.
pub(super) async fn assert_holders(client: &dyn Backend, key: &LockKey, when: &str, wanted: u64) -> Result<()> {
    let seen = client.inspect(key).await?;
    expect(
        format!("held and holders in an inspect of `{key}` {when}"),
        &(seen.held, seen.holders),
        &(true, Some(wanted)),
    );
    Ok(())
}

/// Acquires a lock that must be free, or held by the same owner.
pub(super) async fn take(client: &dyn Backend, claim: &Claim) -> Result<Grant> {
    let granted = loop {
        let end = deadline(Moment::now(), claim.lease.ttl());
        match client.try_acquire(claim).await {
            // A backend may refuse to return a grant that has already ended.
            Err(error)
                if error.kind() == ErrorKind::Unavailable && Moment::now() >= end && claim.lease.ttl() < STALL =>
            {
                repetition::report("an acquire of the suite", format_args!("it took longer than its lease: {error}"));
                client.abandon(claim).await?;
            }
            answer => break answer?,
        }
    };
    Ok(expect_some(format!("acquire of `{}`, which is free or the owner's own", claim.key), granted, "a grant"))
}

/// Acquires a free lock for a new owner. The lease does not end during the trial.
pub(super) async fn hold(fixture: &dyn Fixture, client: &dyn Backend, key: &LockKey) -> Result<Grant> {
    take(client, &claim(fixture, key, long(fixture))).await
}

/// Acquires a free lock for a new owner with a short lease that is never renewed.
pub(super) async fn hold_shortly(fixture: &dyn Fixture, client: &dyn Backend, key: &LockKey) -> Result<Grant> {
    take(client, &claim(fixture, key, short(fixture))).await
}

/// Acquires a free lock for a new owner, and waits until its lease has ended. No client accesses the lock meanwhile. So
/// a store that removes ended entries only on access still has this entry.
pub(super) async fn hold_until_it_ends(fixture: &dyn Fixture, client: &dyn Backend, key: &LockKey) -> Result<Grant> {
    let held = hold_shortly(fixture, client, key).await?;
    // The store's ttl started before its reply arrived. The extra time is for clocks that count coarsely or run slow.
    tokio::time::sleep(held.ttl + held.ttl / 50 + Duration::from_millis(20) + fixture.expiry_lag()).await;
    Ok(held)
}

/// Acquires the lock for a new owner as soon as it is free, which must be the case `within` this time.
pub(super) async fn hold_soon(
    fixture: &dyn Fixture,
    client: &dyn Backend,
    key: &LockKey,
    within: Duration,
) -> Result<Grant> {
    let claim = claim(fixture, key, long(fixture));
    let start = Moment::now();
    loop {
        let waited = Moment::now().saturating_duration_since(start);
        if let Some(grant) = client.try_acquire(&claim).await? {
            return Ok(grant);
        }
        assert!(waited < within, "acquire of `{key}` by another: expected a grant within {within:?}, got none");
        pause(waited).await;
    }
}

/// Like [`hold_soon`], after a lease that its holder does not renew. Also checks that the grant does not come before
/// the holder's deadline.
pub(super) async fn hold_after(
    fixture: &dyn Fixture,
    client: &dyn Backend,
    key: &LockKey,
    sent_at: Moment,
    ttl: Duration,
) -> Result<()> {
    let claim = claim(fixture, key, long(fixture));
    let end = deadline(sent_at, ttl);
    while Moment::now() < end {
        if client.try_acquire(&claim).await?.is_some() {
            let step = format!("acquire of `{key}` by another while a lease of {ttl:?} runs");
            let early = end.remaining();
            expect_so(step, early.is_zero(), "no grant before the holder's deadline", format!("one {early:?} early"));
            return Ok(());
        }
        // A lock that ends early stays free, so only the attempts near the deadline must be close together.
        tokio::time::sleep(MIN_POLL_INTERVAL.max(end.remaining() / 2)).await;
    }
    hold_soon(fixture, client, key, MARGIN).await.map(drop)
}

/// Checks that the lock is held: `client` tries to acquire it for a new owner, and must be refused.
pub(super) async fn assert_held(fixture: &dyn Fixture, client: &dyn Backend, key: &LockKey) -> Result<()> {
    let other = claim(fixture, key, short(fixture));
    let granted = client.try_acquire(&other).await?;
    expect_so(format!("acquire of `{key}` by another while it is held"), granted.is_none(), "no grant", &granted);
    Ok(())
}

/// Checks that the lock is free, by acquiring and releasing it.
pub(super) async fn assert_free(fixture: &dyn Fixture, client: &dyn Backend, key: &LockKey) -> Result<()> {
    let granted = client.try_acquire(&claim(fixture, key, long(fixture))).await?;
    let grant = expect_some(format!("acquire of `{key}`, which must be free"), granted, "a grant");
    release_held(client, &grant).await
}

/// Renews a single grant.
pub(super) async fn renew(client: &dyn Backend, grant: &Grant, ttl: Duration) -> Result<Renewal> {
    let mut answers = client.renew(&[Renew::new(grant, ttl)]).await;
    expect(format!("number of answers to one renewal of `{}`", grant.claim.key), &answers.len(), &1);
    answers.remove(0)
}

/// Sends the last renewal of a grant.
pub(super) async fn renew_last(client: &dyn Backend, grant: &Grant, ttl: Duration) -> Result<Renewal> {
    let mut answers = client.renew(&[Renew::last(grant, ttl)]).await;
    expect(format!("number of answers to the last renewal of `{}`", grant.claim.key), &answers.len(), &1);
    answers.remove(0)
}

/// A wait that runs in a background task.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) claim: Claim,
    stop: Stop,
    wait: JoinHandle<Result<Option<Grant>>>,
}

impl Waiter {
    /// Starts to wait for a lock that is held. Returns when the backend has reported that it waits.
    pub(super) async fn start(client: Arc<dyn Backend>, claim: Claim) -> Self {
        let stop = Stop::new();
        let wait = tokio::spawn({
            let claim = claim.clone();
            let stop = stop.clone();
            async move { client.acquire(&claim, &stop).await }
        });
        let waiter = Self { claim, stop, wait };
        let reports = format!("the wait for `{}` is reported to Locks", waiter.claim.key);
        eventually(&reports, async || waiter.stop.is_waiting()).await;
        waiter.assert_waiting();
        waiter
    }

    /// Like [`start`](Self::start), and returns when the store counts `count` waiters, if it counts them.
    pub(super) async fn start_in_place(client: Arc<dyn Backend>, claim: Claim, count: u64) -> Self {
        let waiter = Self::start(Arc::clone(&client), claim).await;
        let key = &waiter.claim.key;
        eventually(&format!("{count} waiters for `{key}` are counted"), async || {
            client.inspect(key).await.is_ok_and(|seen| seen.waiters.is_none_or(|waiters| waiters == count))
        })
        .await;
        waiter
    }

    /// Checks that the wait has not ended.
    pub(super) fn assert_waiting(&self) {
        let step = format!("wait for `{}` while it is held", self.claim.key);
        expect_so(step, !self.wait.is_finished(), "to go on", "an end");
    }

    /// Stops the wait.
    pub(super) fn stop(&self) {
        self.stop.fire();
    }

    /// The result of the wait, which must end soon.
    pub(super) async fn ended(self) -> Result<Option<Grant>> {
        self.ended_within(MARGIN).await
    }

    async fn ended_within(self, max_wait: Duration) -> Result<Option<Grant>> {
        let step = format!("wait for `{}` after its release or its stop", self.claim.key);
        output(within(max_wait, step, self.wait).await)
    }

    /// The grant of the wait, which must come soon.
    pub(super) async fn granted(self) -> Result<Grant> {
        self.granted_after(Duration::ZERO).await
    }

    /// The grant of the wait, which must come soon after a lease with this ttl has ended.
    pub(super) async fn granted_after(self, ttl: Duration) -> Result<Grant> {
        let step = format!("wait for `{}`, without a stop", self.claim.key);
        Ok(expect_some(step, self.ended_within(ttl + MARGIN).await?, "a grant"))
    }

    /// Checks that the wait ends soon without a grant.
    pub(super) async fn ended_empty(self) -> Result<()> {
        let step = format!("wait for `{}` after its stop, while another holds it", self.claim.key);
        let ended = self.ended().await?;
        expect_so(step, ended.is_none(), "no grant", &ended);
        Ok(())
    }
}

/// Waits until the condition is true. `what` names the key.
pub(super) async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let start = Moment::now();
    loop {
        let waited = Moment::now().saturating_duration_since(start);
        if condition().await {
            return;
        }
        assert!(waited < MARGIN, "expected this condition within {MARGIN:?}: {what}");
        pause(waited).await;
    }
}

/// The pause between two checks. It grows with the wait, so that a trial that waits does not slow down the others.
async fn pause(waited: Duration) {
    tokio::time::sleep(MIN_POLL_INTERVAL.max(waited / 10)).await;
}

/// `Locks` with a new client and the default options.
pub(super) async fn locks(fixture: &dyn Fixture) -> Locks {
    Locks::with_options(fixture.connect().await, Options::default())
}
