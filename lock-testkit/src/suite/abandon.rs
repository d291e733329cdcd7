//! The contract of `Backend::abandon`.

use std::pin::pin;
use std::sync::Arc;

use lock_core::Release;
use lock_core::backend::Stop;

use super::expect::{expect_release, expect_so, release_held};
use super::steps::{Waiter, another, assert_free, assert_held, claim, eventually, hold, key, long, take};
use super::trial::Suite;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { reentrant, .. } = suite;

    suite.always("abandon::what_the_claim_holds_is_free_afterwards", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("abandon")).await?;
        ours.abandon(&held.claim).await?;
        assert_free(fixture, &*theirs, &held.claim.key).await?;
        expect_release(&*ours, &held, "after its claim was abandoned", Release::NotHeld).await
    });

    // The reply to the acquire was lost. So another client must be able to undo the acquire with only the claim.
    suite.always("abandon::it_needs_only_the_claim", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("unknown")).await?;
        let _may_still_land_or_not = theirs.abandon(&held.claim).await?;
        assert_free(fixture, &*theirs, &held.claim.key).await
    });

    // A refused claim and a claim that never tried do not affect the holder's lock.
    suite.always("abandon::the_lock_of_another_holder_is_left_alone", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("others")).await?;
        let refused = claim(fixture, &held.claim.key, long(fixture));
        let granted = theirs.try_acquire(&refused).await?;
        expect_so(format!("acquire of `{}` while it is held", refused.key), granted.is_none(), "no grant", &granted);
        theirs.abandon(&refused).await?;
        theirs.abandon(&claim(fixture, &held.claim.key, long(fixture))).await?;
        assert_held(fixture, &*theirs, &held.claim.key).await?;
        release_held(&*ours, &held).await
    });

    suite.always("abandon::a_claim_that_holds_nothing_is_no_error", async |fixture| {
        let client = fixture.connect().await;
        let unknown = claim(fixture, &key("nothing"), long(fixture));
        client.abandon(&unknown).await?;
        assert_free(fixture, &*client, &unknown.key).await
    });

    // The last repetition comes after another client has acquired the lock.
    suite.always("abandon::it_may_be_repeated", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("repeat")).await?;
        ours.abandon(&held.claim).await?;
        ours.abandon(&held.claim).await?;
        let next = hold(fixture, &*theirs, &held.claim.key).await?;
        ours.abandon(&held.claim).await?;
        assert_held(fixture, &*ours, &held.claim.key).await?;
        release_held(&*theirs, &next).await
    });

    // Re-entrant: if an owner has two claims, only the abandoned one ends.
    suite.when(reentrant, "abandon::another_claim_of_the_owner_remains", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let outer = hold(fixture, &*ours, &key("claims")).await?;
        let inner = take(&*ours, &another(&outer.claim)).await?;
        ours.abandon(&inner.claim).await?;
        ours.abandon(&inner.claim).await?;
        assert_held(fixture, &*theirs, &outer.claim.key).await?;
        release_held(&*ours, &outer).await?;
        assert_free(fixture, &*theirs, &outer.claim.key).await
    });

    suite.always("abandon::a_waiter_gets_an_abandoned_lock", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("heir")).await?;
        let waiter = Waiter::start(Arc::clone(&theirs), claim(fixture, &held.claim.key, long(fixture))).await;
        ours.abandon(&held.claim).await?;
        let grant = waiter.granted().await?;
        release_held(&*theirs, &grant).await
    });

    // A wait whose runtime is stalled cannot remove its own queue entry. Another client that knows the claim must be
    // able to remove it, because otherwise no later waiter gets the lock.
    suite.always("abandon::the_claim_of_a_stalled_wait_leaves_the_queue", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("still")).await?;
        let still = claim(fixture, &held.claim.key, long(fixture));
        let stop = Stop::new();
        let reports = format!("the wait for `{}` is reported to Locks", still.key);
        // The wait is not polled after this, and is dropped only at the end of the trial.
        let mut wait = pin!(theirs.acquire(&still, &stop));
        tokio::select! {
            ended = &mut wait => panic!("wait for `{}` while it is held: expected to go on, got {ended:?}", still.key),
            () = eventually(&reports, async || stop.is_waiting()) => {}
        }
        let next = Waiter::start(Arc::clone(&theirs), claim(fixture, &still.key, long(fixture))).await;
        ours.abandon(&still).await?;
        release_held(&*ours, &held).await?;
        let grant = next.granted().await?;
        release_held(&*theirs, &grant).await?;
        assert_free(fixture, &*ours, &still.key).await
    });
}
