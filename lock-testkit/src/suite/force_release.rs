//! The contract of `Backend::force_release`.

use std::sync::Arc;

use lock_core::backend::{Backend, Grant};
use lock_core::{ErrorKind, Release};

use super::expect::{expect, expect_force, expect_lost, expect_release, release_held};
use super::steps::{Waiter, another, assert_free, claim, hold, hold_until_it_ends, key, long, renew, take};
use super::trial::Suite;
use super::wait::hand_over_beats_polling;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { entry, reentrant, checked_renewal, notified, .. } = suite;

    suite.always("force_release::the_lock_is_free_afterwards_and_a_free_lock_answers_not_held", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("force")).await?;
        expect_force(&*theirs, &held.claim.key, "while it is held", Release::Released).await?;
        assert_free(fixture, &*theirs, &held.claim.key).await?;
        expect_force(&*theirs, &held.claim.key, "while it is free", Release::NotHeld).await
    });

    suite.always("force_release::only_the_grant_that_was_seen_ends", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let key = key("seen");
        let free = theirs.inspect(&key).await?;
        let first = hold(fixture, &*ours, &key).await?;
        let former = theirs.inspect(&key).await?;
        release_held(&*ours, &first).await?;
        let second = hold(fixture, &*ours, &key).await?;
        let present = theirs.inspect(&key).await?;
        renew(&*ours, &second, second.ttl).await?;
        for (seen, what, wanted) in [
            (&free, "no grant", Release::NotHeld),
            (&former, "the former grant", Release::NotHeld),
            (&present, "the present grant", Release::Released),
            (&present, "that grant again", Release::NotHeld),
        ] {
            match theirs.force_release_seen(&key, seen).await {
                // The default of the trait, which must change nothing.
                Err(error) if error.kind() == ErrorKind::Unsupported => return release_held(&*ours, &second).await,
                got => expect(format!("force_release_seen of `{key}` with {what}"), &got?, &wanted),
            }
        }
        assert_free(fixture, &*theirs, &key).await
    });

    // The lease has ended, and no client has accessed the lock since.
    suite.when(entry, "force_release::a_lock_whose_lease_has_ended_answers_not_held", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold_until_it_ends(fixture, &*ours, &key("untouched")).await?;
        let when = "after its lease has ended, without an access since";
        expect_force(&*theirs, &held.claim.key, when, Release::NotHeld).await?;
        assert_free(fixture, &*ours, &held.claim.key).await
    });

    suite.when(checked_renewal, "force_release::the_former_holders_renewal_answers_lost", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("found")).await?;
        expect_force(&*theirs, &held.claim.key, "while it is held", Release::Released).await?;
        let step = format!("renewal of `{}` after a forced release", held.claim.key);
        expect_lost(step, renew(&*ours, &held, held.ttl).await);
        assert_free(fixture, &*theirs, &held.claim.key).await
    });

    suite.always("force_release::waiters_are_woken", async |fixture| {
        let clients = [fixture.connect().await, fixture.connect().await, fixture.connect().await];
        let held = hold(fixture, &*clients[0], &key("wake")).await?;
        let waiter = Waiter::start(Arc::clone(&clients[1]), claim(fixture, &held.claim.key, long(fixture))).await;
        expect_force(&*clients[2], &held.claim.key, "while it is held", Release::Released).await?;
        let grant = waiter.granted().await?;
        release_held(&*clients[1], &grant).await
    });

    suite.when(notified, "force_release::a_waiter_is_notified", async |fixture| {
        let force = async |client: &dyn Backend, held: &Grant| {
            expect_force(client, &held.claim.key, "while it is held", Release::Released).await
        };
        hand_over_beats_polling(fixture, "a forced release", force).await
    });

    // Re-entrant: all holds of the owner end.
    suite.when(reentrant, "force_release::it_ends_every_hold_of_a_reentrant_lock", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let outer = hold(fixture, &*ours, &key("every")).await?;
        let inner = take(&*ours, &another(&outer.claim)).await?;
        expect_force(&*theirs, &outer.claim.key, "while it is held", Release::Released).await?;
        let next = hold(fixture, &*theirs, &outer.claim.key).await?;
        for old in [&outer, &inner] {
            let step = format!("renewal of `{}` after a forced release", old.claim.key);
            expect_lost(step, renew(&*ours, old, old.ttl).await);
            expect_release(&*ours, old, "after a forced release", Release::NotHeld).await?;
        }
        release_held(&*theirs, &next).await
    });
}
