//! A backend that reads and then writes must make each write depend on what it has read.
//!
//! These trials put another call between the two requests. They check only what must hold in every order of the
//! requests. So a slow machine can hide a flaw, but cannot fail a sound backend.

use std::future::poll_fn;
use std::iter::repeat;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{join_all, maybe_done, try_join_all};
use lock_core::backend::{Backend, Expiry, Grant};
use lock_core::{ErrorKind, LockKey, Mode, Release, Result};

use super::exclusion::CONTENDERS;
use super::expect::{expect_release, expect_so, release_held};
use super::fixture::Fixture;
use super::steps::{claim, deadline, hold, hold_until_it_ends, key, long, renew, renew_last, steady, take};
use super::trial::Suite;

/// The greatest number of waits at which a call is paused. A request waits once or a few times.
const MOST_WAITS: usize = 16;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { entry, outlives_client, excludes, idempotent, atomic_release, atomic_renewal, .. } = suite;

    // Nobody need win, because contenders can split the votes of several servers. There are several locks, because
    // the first race may also open connections, which spreads the contenders.
    suite.when(excludes && entry, "race::an_expired_lock_goes_to_at_most_one_of_eight", async |fixture| {
        let mut clients = Vec::new();
        for _ in 0..CONTENDERS / 2 {
            clients.push(fixture.connect().await);
        }
        let keys = ["takeover"; 4].map(key);
        try_join_all(keys.iter().map(|key| hold_until_it_ends(fixture, &*clients[0], key))).await?;
        for key in &keys {
            let contenders = clients.iter().cycle().take(CONTENDERS);
            let claims: Vec<_> = contenders.map(|client| (client, claim(fixture, key, long(fixture)))).collect();
            let mut grants = Vec::new();
            for answer in join_all(claims.iter().map(|(client, claim)| client.try_acquire(claim))).await {
                grants.extend(unless_in_conflict(answer)?);
            }
            let step = format!("{CONTENDERS} simultaneous acquires of `{key}` after its lease has ended");
            expect_so(step, grants.len() <= 1, "at most one grant", grants.len());
            for (client, claim) in &claims {
                client.abandon(claim).await?;
            }
        }
        Ok(())
    });

    suite.when(excludes && atomic_renewal, "race::a_paused_renewal_leaves_the_next_holder_alone", async |fixture| {
        // The ttl is much longer, so the trial notices if the store applies it to the next holder's lock.
        let factor = if fixture.guarantees().expiry == Expiry::Entry { 10 } else { 1 };
        pause_at_each_wait(fixture, "renewal", async |client, old| renew(client, old, old.ttl * factor).await).await
    });

    suite.when(excludes && atomic_release, "race::a_paused_release_leaves_the_next_holder_alone", async |fixture| {
        pause_at_each_wait(fixture, "release", async |client, old| client.release(old).await).await
    });

    suite.when(excludes && atomic_release, "race::a_paused_abandon_leaves_the_next_holder_alone", async |fixture| {
        pause_at_each_wait(fixture, "abandon", async |client, old| client.abandon(&old.claim).await).await
    });

    suite.when(excludes && idempotent, "race::a_paused_acquire_leaves_the_next_holder_alone", async |fixture| {
        pause_at_each_wait(fixture, "repeated acquire", async |client, old| client.try_acquire(&old.claim).await).await
    });

    // Where only a session keeps the entry, no renewal changes its ttl.
    let has_own_ttl = excludes && (entry || outlives_client);
    suite.when(has_own_ttl, "race::an_overtaken_renewal_does_not_shorten_the_lease", async |fixture| {
        an_overtaken_renewal_does_not_shorten_the_lease(fixture, Mode::Exclusive).await
    });
    suite.in_both_modes(has_own_ttl, an_overtaken_renewal_does_not_shorten_the_lease);
}

/// A keeper stalls before or during a renewal. The next keeper extends the lease, or the holder sets a long delay for
/// its release. Then the first keeper goes on.
async fn an_overtaken_renewal_does_not_shorten_the_lease(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let ours = fixture.connect().await;
    let theirs = fixture.connect().await;
    let hold_for = async |ttl| take(&*ours, &claim(fixture, &key("overtaken"), ttl).with_mode(mode)).await;
    // If the store does not report the remaining time, the trial must wait until a shortened lease would have ended.
    let probe = hold_for(long(fixture)).await?;
    let must_wait = theirs.inspect(&probe.claim.key).await?.remaining.is_none();
    release_held(&*ours, &probe).await?;
    let ttl = if must_wait { steady(fixture) } else { long(fixture) };

    let mut extended = Vec::new();
    let kinds: &[_] = if fixture.guarantees().outlives_client { &[false, true] } else { &[false] };
    for (waits, &is_last) in (0..=MOST_WAITS).flat_map(|waits| repeat(waits).zip(kinds)) {
        let held = hold_for(ttl).await?;
        let mut call = pin!(renew(&*ours, &held, ttl));
        if let Some(_any_answer) = run_for(waits, call.as_mut()).await {
            ours.abandon(&held.claim).await?;
            break;
        }
        let longer = long(fixture) * 2;
        let extension = if is_last {
            overtake(fixture, call, renew_last(&*ours, &held, longer)).await
        } else {
            overtake(fixture, call, renew(&*ours, &held, longer)).await
        };
        let has_ended = deadline(held.sent_at, held.ttl).remaining().is_zero();
        match extension {
            Ok(renewal) => extended.push((held.clone(), deadline(renewal.sent_at, renewal.ttl))),
            // The machine may stall for the whole lease, and a store may report a conflict or refuse so long a ttl.
            Err(error) if has_ended || matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::InvalidInput) => {
                ours.abandon(&held.claim).await?;
            }
            Err(error) => return Err(error),
        }
    }
    if must_wait {
        tokio::time::sleep(ttl + fixture.expiry_lag() + Duration::from_millis(200)).await;
    }
    for (held, deadline) in extended {
        let seen = theirs.inspect(&held.claim.key).await?;
        let promised = deadline.remaining();
        // The allowance is for a store that rounds the remaining time down.
        let is_kept = seen.held && seen.remaining.is_none_or(|remaining| remaining + ttl / 2 > promised);
        let step = format!("inspect of `{}` after an extension has overtaken a renewal for {ttl:?}", held.claim.key);
        expect_so(step, is_kept || promised.is_zero(), format!("a lock that is held for {promised:.0?}"), seen);
        ours.abandon(&held.claim).await?;
    }
    Ok(())
}

/// Pauses a holder's call at its first wait, then another at its second, and so on. In each pause the lock passes to
/// another client, which must still have it after the call.
async fn pause_at_each_wait<T>(
    fixture: &dyn Fixture,
    name: &str,
    call: impl AsyncFn(&dyn Backend, &Grant) -> Result<T>,
) -> Result<()> {
    let ours = fixture.connect().await;
    let theirs = fixture.connect().await;
    for waits in 1..=MOST_WAITS {
        let key = key("paused");
        let old = hold(fixture, &*ours, &key).await?;
        let mut call = pin!(call(&*ours, &old));
        if let Some(_any_answer) = run_for(waits, call.as_mut()).await {
            return ours.abandon(&old.claim).await.map(drop);
        }
        if let Some(next) = unless_in_conflict(overtake(fixture, call, take_by_force(fixture, &*theirs, &key)).await)? {
            let when = format!("by a holder that took it during the former holder's {name}");
            let remaining = theirs.inspect(&key).await?.remaining;
            expect_release(&*theirs, &next, &when, Release::Released).await?;
            let is_its_own = remaining.is_none_or(|remaining| remaining < next.ttl.max(long(fixture)) * 5);
            expect_so(format!("inspect of `{key}` {when}"), is_its_own, format!("about {:?}", next.ttl), remaining);
        }
        ours.abandon(&old.claim).await?;
    }
    Ok(())
}

/// Runs `other`, and then the rest of a paused call. Returns the output of `other`.
async fn overtake<T>(fixture: &dyn Fixture, paused: impl Future, other: impl Future<Output = T>) -> T {
    // The paused call may block the other one, as with a transaction. It must go on before either times out.
    let longest_pause = (fixture.guarantees().request_limit / 4).min(Duration::from_secs(2));
    let mut other = pin!(maybe_done(other));
    let _in_time_or_not = tokio::time::timeout(longest_pause, other.as_mut()).await;
    // The paused call may have been applied before the other one, or refused after it.
    let (_any_answer, ()) = tokio::join!(paused, other.as_mut());
    other.take_output().expect("the other call has ended")
}

/// Polls a call `waits` times, and returns at its next wake-up without polling it. Returns its output if it ends first.
async fn run_for<T>(waits: usize, mut call: Pin<&mut impl Future<Output = T>>) -> Option<T> {
    let mut polls = 0..waits;
    poll_fn(|context| polls.next().map_or(Poll::Ready(None), |_| call.as_mut().poll(context).map(Some))).await
}

/// Returns `None` if a request of the former holder is in the way.
async fn take_by_force(fixture: &dyn Fixture, client: &dyn Backend, key: &LockKey) -> Result<Option<Grant>> {
    let _held_or_not = client.force_release(key).await?;
    client.try_acquire(&claim(fixture, key, long(fixture))).await
}

/// A store may answer the loser of a race with a transient error, after which `Locks` would try again.
fn unless_in_conflict(answer: Result<Option<Grant>>) -> Result<Option<Grant>> {
    answer.or_else(|error| if error.kind() == ErrorKind::Unavailable { Ok(None) } else { Err(error) })
}
