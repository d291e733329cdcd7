//! A backend that reads and then writes must make each write depend on what it has read.
//!
//! These trials put another client between the two requests. They check only what must hold in every order of the
//! requests. So a slow machine can hide a flaw, but cannot fail a sound backend.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{join_all, maybe_done, try_join_all};
use lock_core::backend::{Backend, Expiry, Grant};
use lock_core::{ErrorKind, LockKey, Release, Result};

use super::exclusion::CONTENDERS;
use super::expect::{expect_release, expect_so};
use super::fixture::Fixture;
use super::steps::{claim, hold, hold_until_it_ends, key, long, renew};
use super::trial::Suite;

/// The greatest number of waits at which a call is paused. A request waits once or a few times.
const MOST_WAITS: usize = 16;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { entry, excludes, idempotent, atomic_release, atomic_renewal, .. } = suite;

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
}

/// Pauses a holder's call at its first wait, then another at its second, and so on. In each pause the lock passes to
/// another client, which must still have it after the call.
async fn pause_at_each_wait<T>(
    fixture: &dyn Fixture,
    name: &str,
    call: impl AsyncFn(&dyn Backend, &Grant) -> Result<T>,
) -> Result<()> {
    let (ours, theirs) = (fixture.connect().await, fixture.connect().await);
    // The paused call may block the other client, as with a transaction. It must go on before either times out.
    let longest_pause = (fixture.guarantees().request_limit / 4).min(Duration::from_secs(2));
    for waits in 1..=MOST_WAITS {
        let key = key("paused");
        let old = hold(fixture, &*ours, &key).await?;
        let mut call = pin!(call(&*ours, &old));
        if let Some(_any_answer) = run_for(waits, call.as_mut()).await {
            return ours.abandon(&old.claim).await.map(drop);
        }
        let mut takeover = pin!(maybe_done(take_by_force(fixture, &*theirs, &key)));
        let _in_time_or_not = tokio::time::timeout(longest_pause, takeover.as_mut()).await;
        // The call may have been applied before the takeover or refused after it.
        let (_any_answer, ()) = tokio::join!(call, takeover.as_mut());
        if let Some(next) = unless_in_conflict(takeover.take_output().expect("the takeover has ended"))? {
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

/// A store may answer the loser of a race with a transient error, after which the driver would try again.
fn unless_in_conflict(answer: Result<Option<Grant>>) -> Result<Option<Grant>> {
    answer.or_else(|error| if error.kind() == ErrorKind::Unavailable { Ok(None) } else { Err(error) })
}
