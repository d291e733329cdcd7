//! The rules of a lease, tested through `Locks` on the real store.

use std::time::Duration;

use lock_core::{ErrorKind, Lease, LockGuard, LockKey, Locks, LossReason, Moment, Options, Release, Result};

use super::expect::{
    MARGIN, expect, expect_error, expect_force, expect_lost, expect_so, release_guard, release_held, within,
};
use super::steps::{assert_free, assert_held, deadline, hold_soon, key, locks, long, short, steady, store_ttl};
use super::trial::Suite;
use crate::support::{self, TEST_LIMIT};

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { entry, fenced, checked_release, checked_renewal, .. } = suite;

    // The deadline counts from the client's send and not from the reply, and is reduced by the drift allowance.
    suite.when(entry, "lease::the_deadline_is_the_send_plus_the_ttl_less_the_drift", async |fixture| {
        let locks = locks(fixture).await;
        for ttl in [
            steady(fixture),
            store_ttl(fixture, Duration::from_millis(12_345)),
            store_ttl(fixture, Duration::from_secs(35)),
        ] {
            let before = Moment::now();
            let guard = take(&locks, &key("deadline"), Lease::fixed(ttl)).await?;
            let earliest = deadline(before, ttl);
            let latest = deadline(Moment::now(), ttl);
            let found = guard.deadline();
            let step = format!("deadline of `{}` with a ttl of {ttl:?}", guard.key());
            let wanted = format!("{:?} to {:?} from now", earliest.remaining(), latest.remaining());
            expect_so(step, (earliest..=latest).contains(&found), wanted, found.remaining());
            release_guard(guard).await?;
        }
        Ok(())
    });

    // `Locks` allows for drift, so a minimum of 3 ms would leave no time to hold the lock. A busy machine may delay
    // some grants, but not all of them.
    suite.always("lease::the_shortest_ttl_can_be_held", async |fixture| {
        let locks = locks(fixture).await;
        let minimum = fixture.guarantees().min_ttl;
        for lease in [Lease::fixed(minimum), Lease::renewed(minimum)] {
            let lock = locks.lock(key("shortest"))?.with_lease(lease);
            support::eventually(
                &format!("`{}` is held with the shortest ttl, {minimum:?}", lock.key()),
                async || matches!(lock.try_acquire().await, Ok(Some(guard)) if guard.is_held()),
            )
            .await;
        }
        Ok(())
    });

    suite.always("lease::a_fixed_one_ends_by_itself", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let guard = take(&locks, &key("fixed"), Lease::fixed(short(fixture))).await?;
        let end = guard.deadline();
        expect_loss(&guard, short(fixture) + MARGIN, LossReason::Expired).await;
        let early = end.remaining();
        expect_so(format!("loss of `{}`", guard.key()), early.is_zero(), "none before the deadline", early);
        expect_at_most(&guard, Duration::ZERO);
        hold_soon(fixture, &*others, guard.key(), short(fixture) + MARGIN).await.map(drop)
    });

    suite.always("lease::a_renewed_one_outlives_several_ttls", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let ttl = steady(fixture);
        let guard = take(&locks, &key("renewed"), Lease::renewed(ttl)).await?;
        let first = guard.deadline();
        tokio::time::sleep(ttl * 2).await;
        expect_held(&guard, "after two ttls of a renewed lease", true);
        let later = guard.deadline() > first;
        expect_so(format!("deadline of `{}` after two ttls", guard.key()), later, "a later one", guard.deadline());
        expect_at_most(&guard, ttl);
        assert_held(fixture, &*others, guard.key()).await?;
        let key = guard.key().clone();
        release_guard(guard).await?;
        assert_free(fixture, &*others, &key).await
    });

    suite.when(entry, "lease::extending_replaces_it_and_never_adds", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let ttl = steady(fixture);
        let guard = take(&locks, &key("extend"), Lease::fixed(ttl)).await?;
        for _ in 0..10 {
            guard.extend(ttl).await?;
            expect_at_most(&guard, ttl);
        }
        if let Some(remaining) = others.inspect(guard.key()).await?.remaining {
            let step = format!("what the store keeps of `{}` after ten extensions", guard.key());
            expect_so(step, remaining <= ttl, format!("at most {ttl:?}"), remaining);
        }
        expect_loss(&guard, ttl + MARGIN, LossReason::Expired).await;
        hold_soon(fixture, &*others, guard.key(), ttl + MARGIN).await.map(drop)
    });

    suite.when(entry, "lease::an_extended_one_is_longer", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let guard = take(&locks, &key("extended"), Lease::fixed(steady(fixture))).await?;
        let before = guard.deadline();
        guard.extend(long(fixture)).await?;
        let later = guard.deadline() > before;
        expect_so(format!("deadline of `{}` after an extension", guard.key()), later, "a later one", guard.deadline());
        tokio::time::sleep(steady(fixture) + Duration::from_millis(100)).await;
        expect_held(&guard, "after the first ttl of an extended lease", true);
        assert_held(fixture, &*others, guard.key()).await?;
        release_guard(guard).await
    });

    // `Locks` shortens a lease locally: the deadline moves at once, and `Locks` releases the lock when it passes.
    suite.when(entry, "lease::a_shortened_one_ends_early_and_is_released", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let guard = take(&locks, &key("shorten"), Lease::fixed(long(fixture))).await?;
        guard.extend(short(fixture)).await?;
        expect_at_most(&guard, short(fixture));
        expect_loss(&guard, short(fixture) + MARGIN, LossReason::Expired).await;
        hold_soon(fixture, &*others, guard.key(), MARGIN).await.map(drop)
    });

    // A lost lock stays lost: extending it returns an error, and does not acquire the lock again.
    suite.always("lease::extending_a_lost_one_does_not_revive_it", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let guard = take(&locks, &key("revive"), Lease::fixed(short(fixture))).await?;
        expect_loss(&guard, short(fixture) + MARGIN, LossReason::Expired).await;
        let next = hold_soon(fixture, &*others, guard.key(), short(fixture) + MARGIN).await?;
        release_held(&*others, &next).await?;
        expect_lost(format!("extension of `{}` after its loss", guard.key()), guard.extend(long(fixture)).await);
        expect_held(&guard, "after an extension that came too late", false);
        assert_free(fixture, &*others, guard.key()).await
    });

    suite.always("lease::a_ttl_out_of_range_is_refused_and_changes_nothing", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let lock = locks.lock(key("out"))?;
        let below = fixture.guarantees().min_ttl.saturating_sub(Duration::from_nanos(1));
        for ttl in [Duration::ZERO, below, Duration::MAX] {
            for lease in [Lease::fixed(ttl), Lease::renewed(ttl)] {
                let lock = lock.clone().with_lease(lease);
                let step = format!("acquire of `{}` with a ttl of {ttl:?}", lock.key());
                expect_error(&step, lock.acquire().await, ErrorKind::InvalidInput);
                expect_error(&step, lock.try_acquire().await, ErrorKind::InvalidInput);
                expect_error(&step, lock.acquire_within(MARGIN).await, ErrorKind::InvalidInput);
            }
        }
        assert_free(fixture, &*others, lock.key()).await?;
        let guard = lock.with_lease(Lease::renewed(long(fixture))).acquire().await?;
        for ttl in [Duration::ZERO, below, Duration::MAX] {
            let step = format!("extension of `{}` by a ttl of {ttl:?}", guard.key());
            expect_error(step, guard.extend(ttl).await, ErrorKind::InvalidInput);
        }
        expect_held(&guard, "after extensions that were refused", true);
        assert_held(fixture, &*others, guard.key()).await?;
        release_guard(guard).await
    });

    // A former holder releases a lock that another client now holds. The new holder keeps it.
    suite.when(checked_release && entry, "lease::an_old_guard_leaves_the_new_holder_alone", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let old = take(&locks, &key("zombie"), Lease::fixed(short(fixture))).await?;
        let next = hold_soon(fixture, &*others, old.key(), short(fixture) + MARGIN).await?;
        let step = format!("release of the guard of `{}` after another has taken it", old.key());
        expect(step, &old.release().await?, &Release::NotHeld);
        assert_held(fixture, &*others, &next.claim.key).await?;
        // The same when the guard is only dropped.
        release_held(&*others, &next).await?;
        let old = take(&locks, &next.claim.key, Lease::fixed(short(fixture))).await?;
        let next = hold_soon(fixture, &*others, old.key(), short(fixture) + MARGIN).await?;
        drop(old);
        locks.shutdown().await?;
        assert_held(fixture, &*others, &next.claim.key).await?;
        release_held(&*others, &next).await
    });

    // Without an owner check, `Locks` sends the former holder's release, and the store releases the new holder's
    // lock.
    suite.when(!checked_release && entry, "lease::unchecked_an_old_guard_frees_the_new_holder", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let old = take(&locks, &key("blind"), Lease::fixed(short(fixture))).await?;
        let next = hold_soon(fixture, &*others, old.key(), short(fixture) + MARGIN).await?;
        assert_held(fixture, &*others, &next.claim.key).await?;
        let _any_answer = old.release().await?;
        assert_free(fixture, &*others, &next.claim.key).await
    });

    suite.when(checked_renewal, "lease::a_forced_release_is_a_loss", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let guard = take(&locks, &key("forced"), Lease::renewed(steady(fixture))).await?;
        expect_force(&*others, guard.key(), "while it is held", Release::Released).await?;
        expect_loss(&guard, steady(fixture) + MARGIN, LossReason::NotHeld).await;
        assert_free(fixture, &*others, guard.key()).await
    });

    // The keeper renews in batches. The loss of one lock does not affect the others.
    suite.when(checked_renewal, "lease::one_loss_does_not_end_the_others", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let ttl = steady(fixture);
        let mut guards = Vec::new();
        for _ in 0..8 {
            guards.push(take(&locks, &key("batch"), Lease::renewed(ttl)).await?);
        }
        let taken = guards.remove(3);
        expect_force(&*others, taken.key(), "while it is held", Release::Released).await?;
        expect_loss(&taken, ttl + MARGIN, LossReason::NotHeld).await;
        tokio::time::sleep(ttl).await;
        for guard in guards {
            expect_held(&guard, "after the loss of another lock", true);
            release_guard(guard).await?;
        }
        Ok(())
    });

    suite.always("lease::a_maximum_hold_ends_the_lock", async |fixture| {
        let others = fixture.connect().await;
        let options =
            Options::new().with_max_hold(Duration::from_millis(300)).with_lease(Lease::renewed(long(fixture)));
        let locks = Locks::with_options(fixture.connect().await, options);
        let guard = locks.lock(key("max"))?.acquire().await?;
        expect_loss(&guard, MARGIN, LossReason::MaxHold).await;
        // This is long before the end of the ttl. So `Locks` has released the lock, although the guard still exists.
        hold_soon(fixture, &*others, guard.key(), MARGIN).await.map(drop)
    });

    suite.always("lease::run_releases_and_is_cancelled_by_loss", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let lock = locks.lock(key("run"))?;
        let value =
            lock.run(async |guard| (guard.is_held(), assert_held(fixture, &*others, guard.key()).await)).await?;
        expect(format!("is_held of `{}` within `run`", lock.key()), &value.0, &true);
        value.1?;
        assert_free(fixture, &*others, lock.key()).await?;
        let brief = lock.with_lease(Lease::fixed(short(fixture)));
        let endless = brief.run(async |_| std::future::pending::<()>().await);
        let step = format!("run of endless work under `{}`, whose lease ends", brief.key());
        expect_lost(&step, within(short(fixture) + MARGIN, &step, endless).await);
        Ok(())
    });

    suite.when(fenced, "lease::a_guard_carries_a_growing_token", async |fixture| {
        let locks = [locks(fixture).await, locks(fixture).await];
        let key = key("token");
        let mut last = None;
        for round in 0..10 {
            let guard = locks[round % 2].lock(&key)?.acquire_within(MARGIN).await?;
            let step = format!("token of the guard of `{key}` in round {round}");
            expect_so(step, guard.fencing_token() > last, format!("more than {last:?}"), guard.fencing_token());
            last = guard.fencing_token();
            release_guard(guard).await?;
        }
        Ok(())
    });

    // If the store has room for a label, other clients can see it.
    suite.always("lease::a_label_can_be_seen_or_is_left_out", async |fixture| {
        let others = fixture.connect().await;
        let locks = Locks::with_options(fixture.connect().await, Options::new().with_label("host 7, pid 42"));
        let guard = locks.lock(key("label"))?.acquire().await?;
        let seen = others.inspect(guard.key()).await?;
        let right = seen.held && seen.label.as_ref().is_none_or(|label| label == "host 7, pid 42");
        let step = format!("inspect of `{}`", guard.key());
        expect_so(step, right, "held, by `host 7, pid 42` or without a label", &seen);
        release_guard(guard).await
    });
}

async fn take(locks: &Locks, key: &LockKey, lease: Lease) -> Result<LockGuard> {
    // If the machine stalls for a whole lease, the grant arrives too late, and `Locks` tries again.
    locks.lock(key)?.with_lease(lease).acquire_within(TEST_LIMIT).await
}

/// Waits until the guard's lock is lost, and checks the reason. The loss must come within `max_wait`.
async fn expect_loss(guard: &LockGuard, max_wait: Duration, wanted: LossReason) {
    let step = format!("loss of `{}`", guard.key());
    expect(&step, &within(max_wait, &step, guard.lost()).await, &wanted);
    expect_held(guard, &format!("after its {wanted:?} loss"), false);
}

fn expect_held(guard: &LockGuard, when: &str, wanted: bool) {
    expect(format!("is_held of `{}` {when}", guard.key()), &guard.is_held(), &wanted);
}

fn expect_at_most(guard: &LockGuard, ttl: Duration) {
    let step = format!("remaining lease of the guard of `{}`", guard.key());
    expect_so(step, guard.remaining() <= ttl, format!("at most {ttl:?}"), guard.remaining());
}
