//! The contract of `Backend::release`.

use std::sync::Arc;

use lock_core::Release;
use lock_core::backend::{Backend, Claim};

use super::expect::{MARGIN, expect_force, expect_release, expect_so, release_held};
use super::steps::{
    Waiter, another, assert_free, assert_held, claim, hold, hold_shortly, hold_soon, hold_until_it_ends, key, long,
    take,
};
use super::trial::Suite;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { entry, reentrant, checked_release, .. } = suite;

    suite.always("release::it_frees_its_own_lock_and_wakes_a_waiter", async |fixture| {
        let ours: Arc<dyn Backend> = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("release")).await?;
        let waiter = Waiter::start(Arc::clone(&theirs), claim(fixture, &held.claim.key, long(fixture))).await;
        release_held(&*ours, &held).await?;
        let grant = waiter.granted().await?;
        let step = format!("sent_at of the waiter's grant of `{}`", grant.claim.key);
        expect_so(step, grant.sent_at > held.sent_at, "a moment after the first holder's", grant.sent_at);
        Ok(())
    });

    // The holder's lease has ended, and another client has the lock. The late release answers "not held", and changes
    // nothing.
    suite.when(checked_release && entry, "release::a_lock_that_another_has_taken_is_left_alone", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let old = hold_shortly(fixture, &*ours, &key("late")).await?;
        let next = hold_soon(fixture, &*theirs, &old.claim.key, old.ttl + MARGIN).await?;
        expect_release(&*ours, &old, "after its lease has ended and another has taken it", Release::NotHeld).await?;
        assert_held(fixture, &*ours, &old.claim.key).await?;
        release_held(&*theirs, &next).await?;
        assert_free(fixture, &*ours, &old.claim.key).await
    });

    // The lease has ended, and no client has accessed the lock since. A store that detects ended leases only on access
    // must detect it now.
    suite.when(checked_release && entry, "release::a_lock_whose_lease_has_ended_answers_not_held", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let old = hold_until_it_ends(fixture, &*ours, &key("untouched")).await?;
        let when = "after its lease has ended, without an access since";
        expect_release(&*ours, &old, when, Release::NotHeld).await?;
        assert_free(fixture, &*theirs, &old.claim.key).await
    });

    // Without an owner check, the late release releases the lock of the current holder.
    suite.when(!checked_release && entry, "release::unchecked_it_frees_the_lock_of_another", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let old = hold_shortly(fixture, &*ours, &key("mine")).await?;
        hold_soon(fixture, &*theirs, &old.claim.key, old.ttl + MARGIN).await?;
        assert_held(fixture, &*ours, &old.claim.key).await?;
        let _any_answer = ours.release(&old).await?;
        assert_free(fixture, &*ours, &old.claim.key).await
    });

    suite.always("release::a_second_one_answers_not_held", async |fixture| {
        let client = fixture.connect().await;
        let grant = hold(fixture, &*client, &key("twice")).await?;
        release_held(&*client, &grant).await?;
        expect_release(&*client, &grant, "for the second time", Release::NotHeld).await?;
        assert_free(fixture, &*client, &grant.claim.key).await
    });

    suite.when(checked_release, "release::a_second_one_changes_nothing", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let old = hold(fixture, &*ours, &key("replay")).await?;
        release_held(&*ours, &old).await?;
        let next = hold(fixture, &*theirs, &old.claim.key).await?;
        expect_release(&*ours, &old, "for the second time, when another has taken it", Release::NotHeld).await?;
        assert_held(fixture, &*ours, &old.claim.key).await?;
        release_held(&*theirs, &next).await
    });

    // Re-entrant: repeating a release ends only one hold, and the other hold remains.
    suite.when(reentrant, "release::one_ends_one_hold_of_a_reentrant_lock", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let outer = hold(fixture, &*ours, &key("holds")).await?;
        let inner = take(&*ours, &another(&outer.claim)).await?;
        release_held(&*ours, &inner).await?;
        expect_release(&*ours, &inner, "for the second time, of the inner hold", Release::NotHeld).await?;
        assert_held(fixture, &*theirs, &outer.claim.key).await?;
        release_held(&*ours, &outer).await?;
        assert_free(fixture, &*theirs, &outer.claim.key).await
    });

    // Re-entrant: releasing the inner hold does not change the lease of the outer hold.
    suite.when(reentrant && entry, "release::one_of_an_inner_hold_does_not_touch_the_lease", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let outer = hold_shortly(fixture, &*ours, &key("inner")).await?;
        let inner = take(&*ours, &another(&outer.claim)).await?;
        let _ended_in_time_or_not = ours.release(&inner).await?;
        hold_soon(fixture, &*theirs, &outer.claim.key, outer.ttl + MARGIN).await.map(drop)
    });

    // One owner has two locks. Ending one of them in any way does not affect the other.
    suite.always("release::the_owners_other_lock_remains", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let other = hold(fixture, &*ours, &key("stands")).await?;
        for way in ["release", "abandon", "force_release"] {
            let ending = take(&*ours, &Claim::new(key("ends"), other.claim.owner, other.claim.lease)).await?;
            match way {
                "release" => release_held(&*ours, &ending).await?,
                "abandon" => drop(ours.abandon(&ending.claim).await?),
                _ => expect_force(&*theirs, &ending.claim.key, "while it is held", Release::Released).await?,
            }
            assert_held(fixture, &*theirs, &other.claim.key).await?;
        }
        release_held(&*ours, &other).await
    });
}
