//! The contract of the last renewal of a grant, and of `LockGuard::release_after`, which uses it.

use std::sync::Arc;
use std::time::Duration;

use lock_core::{Lease, Moment, Release};

use super::expect::{expect, expect_so, release_held, soon};
use super::steps::{
    Waiter, another, assert_free, assert_held, claim, hold, hold_after, key, locks, long, renew, renew_last, short,
    steady, take,
};
use super::trial::Suite;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { outlives_client, reentrant, .. } = suite;

    // The lease was much longer before. The client is closed and dropped, as at the end of its process.
    suite.when(outlives_client, "last_renewal::the_lock_outlives_its_client_for_exactly_the_ttl", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("left")).await?;
        let key = held.claim.key.clone();
        let renewal = renew_last(&*ours, &held, steady(fixture)).await?;
        drop(held);
        soon(format!("close of the client that has left `{key}` held"), ours.close()).await?;
        drop(ours);
        hold_after(fixture, &*theirs, &key, renewal.sent_at, renewal.ttl).await
    });

    // The client had a fixed lease, and stays in use.
    suite.when(outlives_client, "last_renewal::it_can_lengthen_a_fixed_lease", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let ttl = steady(fixture);
        let longer = steady(fixture) + short(fixture);
        let held = take(&*ours, &claim(fixture, &key("longer"), ttl)).await?;
        for last_ttl in [longer, ttl] {
            // `Locks` repeats a last renewal after a lost reply, with the time that is left.
            let renewal = renew_last(&*ours, &held, last_ttl).await?;
            let step = format!("ttl of the last renewal of `{}`", held.claim.key);
            expect_so(step, renewal.ttl >= last_ttl, format!("at least {last_ttl:?}"), renewal.ttl);
        }
        let renewal = renew_last(&*ours, &held, longer).await?;
        hold_after(fixture, &*theirs, &held.claim.key, renewal.sent_at, renewal.ttl).await
    });

    // `Locks` does this if the reply to the last renewal was lost and the delay has passed meanwhile.
    suite.when(outlives_client, "last_renewal::the_grant_can_still_be_released", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("early")).await?;
        renew_last(&*ours, &held, long(fixture) * 2).await?;
        release_held(&*ours, &held).await?;
        assert_free(fixture, &*theirs, &held.claim.key).await
    });

    suite.when(outlives_client, "last_renewal::a_waiter_gets_the_lock_when_the_ttl_is_over", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("next")).await?;
        let waiter = Waiter::start(Arc::clone(&theirs), claim(fixture, &held.claim.key, long(fixture))).await;
        let renewal = renew_last(&*ours, &held, steady(fixture)).await?;
        tokio::time::sleep(renewal.ttl).await;
        release_held(&*theirs, &waiter.granted().await?).await
    });

    suite.when(
        outlives_client && reentrant,
        "last_renewal::the_owners_other_holds_do_not_end_earlier",
        async |fixture| {
            let ours = fixture.connect().await;
            let theirs = fixture.connect().await;
            let outer = hold(fixture, &*ours, &key("nested")).await?;
            let inner = take(&*ours, &another(&outer.claim)).await?;
            let renewal = renew_last(&*ours, &inner, short(fixture)).await?;
            tokio::time::sleep(renewal.ttl + Duration::from_millis(50)).await;
            assert_held(fixture, &*theirs, &outer.claim.key).await?;
            renew(&*ours, &outer, outer.ttl).await?;
            release_held(&*ours, &outer).await
        },
    );

    // If the store cannot keep the lock, `Locks` does.
    suite.always("last_renewal::a_delayed_release_frees_the_lock_after_the_delay", async |fixture| {
        let locks = locks(fixture).await;
        let others = fixture.connect().await;
        let guard = locks.lock(key("later"))?.with_lease(Lease::renewed(long(fixture))).acquire().await?;
        let key = guard.key().clone();
        let delay = steady(fixture);
        let start = Moment::now();
        let ended = async {
            let released = guard.release_after(delay).await?;
            locks.shutdown().await.map(|()| released)
        };
        let (released, next) = tokio::join!(ended, hold_after(fixture, &*others, &key, start, delay));
        expect(format!("release of `{key}` after {delay:?}"), &released?, &Release::Released);
        next
    });
}
