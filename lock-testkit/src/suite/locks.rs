//! The contract of `Locks` for waiting, giving up and releasing, on the real store.

use std::sync::Arc;
use std::time::Duration;

use lock_core::{ErrorKind, Lease, LockGuard, LockKey, Locks, Options, Owner, Result};
use tokio::task::JoinSet;

use super::exclusion::{CONTENDERS, Counter, ROUNDS};
use super::expect::{MARGIN, expect, expect_error, expect_so, expect_some, output, release_guard, release_held, soon};
use super::steps::{
    assert_free, assert_held, claim, eventually, hold, hold_soon, key, locks, long, short, steady, take,
};
use super::trial::Suite;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { entry, reentrant, excludes, stride, .. } = suite;

    // Four programs with two tasks each. Each task has its own lock object.
    suite.when(excludes, "locks::eight_contenders_lose_no_update", async |fixture| {
        let key = key("counter");
        let counter = Arc::new(Counter::default());
        let mut programs = Vec::new();
        for _ in 0..CONTENDERS / 2 {
            programs.push(locks(fixture).await);
        }
        let mut contenders = JoinSet::new();
        for contender in 0..CONTENDERS {
            let lock = programs[contender / 2].lock(&key)?;
            let counter = Arc::clone(&counter);
            contenders.spawn(async move {
                for _ in 0..ROUNDS {
                    let guard = lock.acquire().await?;
                    counter.add_one(lock.key(), guard.fencing_token()).await;
                    release_guard(guard).await?;
                }
                Ok(())
            });
        }
        while let Some(ended) = contenders.join_next().await {
            output(ended)?;
        }
        counter.assert_value(&key, ROUNDS * CONTENDERS as u64);
        Ok(())
    });

    suite.always("locks::a_try_does_not_wait", async |fixture| {
        let ours = locks(fixture).await;
        let theirs = locks(fixture).await;
        let key = key("try");
        let guard = try_free(&ours, &key).await?;
        for locks in [&ours, &theirs] {
            let granted = locks.lock(&key)?.try_acquire().await?;
            expect_so(format!("try_acquire of `{key}` while it is held"), granted.is_none(), "no guard", &granted);
        }
        release_guard(guard).await?;
        release_guard(try_free(&theirs, &key).await?).await
    });

    // The error reports contention and not a failure. Afterwards the wait leaves nothing behind.
    suite.always("locks::a_limit_ends_the_wait_with_timed_out", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let held = hold(fixture, &*others, &key("limit")).await?;
        let lock = locks.lock(&held.claim.key)?;
        // The store must have answered within the timeout; otherwise the error rightly reports an outage.
        let limit = steady(fixture);
        let step = format!("acquire_within {limit:?} of `{}` while it is held", lock.key());
        expect_error(step, lock.acquire_within(limit).await, ErrorKind::TimedOut);
        release_held(&*others, &held).await?;
        hold_soon(fixture, &*others, lock.key(), MARGIN).await.map(drop)
    });

    // The store answers, so the retry period for an outage does not limit how long the client waits for another holder.
    suite.always("locks::contention_is_not_an_outage", async |fixture| {
        let others = fixture.connect().await;
        let options = Options::new().with_unavailable_after(Duration::from_millis(100));
        let locks = Locks::with_options(fixture.connect().await, options);
        let held = hold(fixture, &*others, &key("busy")).await?;
        let wait = tokio::spawn({
            let lock = locks.lock(&held.claim.key)?;
            async move { lock.acquire().await }
        });
        tokio::time::sleep(Duration::from_secs(1)).await;
        let step = format!("acquire of `{}` while it is held", held.claim.key);
        expect_so(step, !wait.is_finished(), "to wait", "an end");
        release_held(&*others, &held).await?;
        let step = format!("acquire of `{}` after its release", held.claim.key);
        let guard = output(soon(step, wait).await)?;
        release_guard(guard).await
    });

    // The waits are dropped at different moments: just after the first poll, during a request, and while waiting in the
    // queue.
    suite.always("locks::a_dropped_wait_leaves_nothing", async move |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let lock = locks.lock(key("drop"))?.with_lease(Lease::renewed(long(fixture)));
        for polls in (0..40).filter(|polls| *polls < 5 || polls % stride == 0) {
            drop_after(polls, lock.acquire()).await;
            drop_after(polls, lock.try_acquire()).await;
        }
        // A lock that a dropped wait left behind would last longer than this.
        let held = hold_soon(fixture, &*others, lock.key(), MARGIN).await?;
        for polls in (0..40).filter(|polls| *polls < 5 || polls % stride == 0) {
            drop_after(polls, lock.acquire()).await;
            drop_after(polls, lock.acquire_within(MARGIN)).await;
        }
        eventually(&format!("no dropped wait keeps a queue entry for `{}`", lock.key()), async || {
            others.inspect(lock.key()).await.is_ok_and(|seen| seen.waiters.is_none_or(|waiters| waiters == 0))
        })
        .await;
        release_held(&*others, &held).await?;
        hold_soon(fixture, &*others, lock.key(), MARGIN).await.map(drop)
    });

    suite.always("locks::a_dropped_guard_frees", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let guard = locks.lock(key("guard"))?.with_lease(Lease::renewed(long(fixture))).acquire().await?;
        let key = guard.key().clone();
        drop(guard);
        hold_soon(fixture, &*others, &key, MARGIN).await.map(drop)
    });

    suite.always("locks::shutdown_releases_everything", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let mut guards = Vec::new();
        for _ in 0..4 {
            guards.push(locks.lock(key("shutdown"))?.with_lease(Lease::renewed(long(fixture))).acquire().await?);
        }
        let dropped = guards.pop().map(|guard| guard.key().clone()).expect("there are four guards");
        soon(format!("shutdown of the locks that hold `{dropped}`"), locks.shutdown()).await?;
        for key in guards.iter().map(LockGuard::key).chain([&dropped]) {
            assert_free(fixture, &*others, key).await?;
        }
        for guard in &guards {
            expect(format!("is_held of `{}` after a shutdown", guard.key()), &guard.is_held(), &false);
        }
        Ok(())
    });

    // Re-entrant: each guard is one hold, and the lock is free when the last guard is released.
    suite.when(reentrant, "locks::an_owner_enters_again_and_each_guard_counts", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let lock = locks.lock(key("owner"))?.with_owner(&Owner::random());
        let outer = lock.acquire().await?;
        let inner = expect_some(format!("re-entry of `{}`", lock.key()), lock.try_acquire().await?, "a guard");
        let step = format!("token of a re-entry of `{}`", lock.key());
        expect(step, &inner.fencing_token(), &outer.fencing_token());
        release_guard(outer).await?;
        expect(format!("is_held of `{}` after the release of the outer guard", lock.key()), &inner.is_held(), &true);
        assert_held(fixture, &*others, lock.key()).await?;
        release_guard(inner).await?;
        assert_free(fixture, &*others, lock.key()).await
    });

    suite.when(!reentrant, "locks::an_owner_is_unsupported", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let lock = locks.lock(key("unsupported"))?.with_owner(&Owner::random());
        let step = format!("acquire of `{}` for a named owner, without support for re-entry", lock.key());
        expect_error(&step, lock.acquire().await, ErrorKind::Unsupported);
        expect_error(&step, lock.try_acquire().await, ErrorKind::Unsupported);
        expect_error(&step, lock.acquire_within(MARGIN).await, ErrorKind::Unsupported);
        assert_free(fixture, &*others, lock.key()).await
    });

    // The holder's program vanishes: it never renews its claim, and no other client is notified.
    suite.when(entry, "locks::a_vanished_holder_does_not_block", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let held = take(&*others, &claim(fixture, &key("gone"), short(fixture))).await?;
        let guard = locks.lock(&held.claim.key)?.acquire_within(held.ttl + MARGIN).await?;
        expect(format!("is_held of `{}` just after its acquire", guard.key()), &guard.is_held(), &true);
        release_guard(guard).await
    });

    // A released lock is never renewed again. So another client's lease ends on time, without a renewal from the former
    // holder.
    suite.when(entry, "locks::no_renewal_follows_a_release", async move |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let lock = locks.lock(key("silence"))?.with_lease(Lease::renewed(steady(fixture)));
        for _ in 0..50 / stride {
            release_guard(lock.acquire().await?).await?;
        }
        let held = take(&*others, &claim(fixture, lock.key(), steady(fixture))).await?;
        // A renewal that continued, with or without an owner check, would extend this lease or take over the lock.
        tokio::time::sleep(held.ttl).await;
        eventually(&format!("the lease of the last holder of `{}` ends", lock.key()), async || {
            others.inspect(lock.key()).await.is_ok_and(|seen| !seen.held)
        })
        .await;
        assert_free(fixture, &*others, lock.key()).await
    });
}

async fn try_free(locks: &Locks, key: &LockKey) -> Result<LockGuard> {
    let granted = locks.lock(key)?.try_acquire().await?;
    Ok(expect_some(format!("try_acquire of `{key}`, which is free"), granted, "a guard"))
}

/// Polls `future` until this task has yielded `yields` times, and then drops it.
async fn drop_after<T>(yields: usize, future: impl Future<Output = T>) {
    let yielding = async {
        for _ in 0..yields {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        _ended = future => {}
        () = yielding => {}
    }
}
