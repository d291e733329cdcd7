//! The contract of `Backend::acquire`.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::wait::FLOOR;
use lock_core::backend::{Backend, Claim, Grant, Stop};
use lock_core::{Lease, Moment, Owner, Result};

use super::acquire::expect_sent_since;
use super::expect::{MARGIN, expect, expect_so, expect_some, output, release_held, soon, within};
use super::fixture::Fixture;
use super::steps::{
    Waiter, another, assert_free, assert_held, claim, deadline, hold, hold_after, hold_shortly, key, long, steady,
    store_ttl, take,
};
use super::tiers::REQUEST_LIMIT;
use super::trial::Suite;
use crate::repetition;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { entry, session, fair, idempotent, reentrant, notified, stride, .. } = suite;

    suite.always("wait::a_free_lock_is_granted_at_once", async |fixture| {
        let client = fixture.connect().await;
        let claim = claim(fixture, &key("wait-free"), long(fixture));
        let stop = Stop::new();
        let before = Moment::now();
        let step = format!("wait for `{}`, which is free", claim.key);
        let grant = expect_some(&step, client.acquire(&claim, &stop).await?, "a grant");
        expect_sent_since(before, &grant);
        expect_so(step, !stop.is_waiting(), "no report that it waits", "one");
        assert_held(fixture, &*client, &claim.key).await?;
        release_held(&*client, &grant).await
    });

    // The first waiter gives up. The second one must get the lock, so the first one has left no queue entry.
    suite.always("wait::none_only_after_stop_and_then_the_queue_entry_is_removed", async |fixture| {
        let clients = [fixture.connect().await, fixture.connect().await, fixture.connect().await];
        let held = hold(fixture, &*clients[0], &key("stop")).await?;
        let wait = || claim(fixture, &held.claim.key, long(fixture));
        let first = Waiter::start(Arc::clone(&clients[1]), wait()).await;
        let second = Waiter::start(Arc::clone(&clients[2]), wait()).await;
        first.stop();
        first.ended_empty().await?;
        release_held(&*clients[0], &held).await?;
        let grant = second.granted().await?;
        release_held(&*clients[2], &grant).await?;
        assert_free(fixture, &*clients[0], &held.claim.key).await
    });

    suite.always("wait::a_stop_before_the_wait_ends_it", async |fixture| {
        let client = fixture.connect().await;
        let held = hold(fixture, &*client, &key("stopped")).await?;
        let stop = Stop::new();
        stop.fire();
        let wait = claim(fixture, &held.claim.key, long(fixture));
        let step = format!("wait for `{}`, which is held, with a stop that was fired before", wait.key);
        let ended = soon(&step, client.acquire(&wait, &stop)).await?;
        expect_so(step, ended.is_none(), "no grant", &ended);
        release_held(&*client, &held).await?;
        assert_free(fixture, &*client, &held.claim.key).await
    });

    // The release and the stop race, with different delays. Either the wait returns a valid grant, or it leaves nothing
    // behind.
    suite.always("wait::a_grant_on_its_way_when_stop_comes_is_returned", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let key = key("race");
        for round in 0..16 {
            let held = hold(fixture, &*ours, &key).await?;
            let waiter = Waiter::start(Arc::clone(&theirs), claim(fixture, &key, long(fixture))).await;
            let stopping = async {
                for _ in 0..round * 20 {
                    tokio::task::yield_now().await;
                }
                waiter.stop();
            };
            let (released, ()) = tokio::join!(release_held(&*ours, &held), stopping);
            released?;
            if let Some(grant) = waiter.ended().await? {
                assert_held(fixture, &*ours, &key).await?;
                release_held(&*theirs, &grant).await?;
            }
            assert_free(fixture, &*ours, &key).await?;
        }
        Ok(())
    });

    // The holder neither renews nor releases the lock.
    suite.when(entry, "wait::the_end_of_the_holders_lease_is_noticed_without_any_message", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold_shortly(fixture, &*ours, &key("vanish")).await?;
        let wait = claim(fixture, &held.claim.key, long(fixture));
        let step = format!("wait for `{}`, whose holder does not renew", wait.key);
        let grant = within(held.ttl + MARGIN, &step, theirs.acquire(&wait, &Stop::new())).await?;
        let grant = expect_some(&step, grant, "a grant");
        let early = deadline(held.sent_at, held.ttl).remaining();
        expect_so(&step, early.is_zero(), "no grant before the holder's deadline", format!("one {early:?} early"));
        let left = grant.sent_at.saturating_add(grant.ttl).remaining();
        expect_so(step, !left.is_zero(), "a grant that has not ended", &grant);
        assert_held(fixture, &*ours, &held.claim.key).await
    });

    // Two clients wait. The first one that gets the lock does not release it either, and the other one must notice the
    // end of that lease.
    suite.when(entry, "wait::the_end_of_the_next_holders_lease_is_noticed_too", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("vanish-next")).await?;
        let wait = || claim(fixture, &held.claim.key, steady(fixture));
        let first = Waiter::start(Arc::clone(&theirs), wait()).await;
        let second = Waiter::start(Arc::clone(&theirs), wait()).await;
        release_held(&*ours, &held).await?;
        let (first, second) =
            tokio::try_join!(first.granted_after(steady(fixture)), second.granted_after(steady(fixture)))?;
        let early = deadline(first.sent_at, first.ttl).min(deadline(second.sent_at, second.ttl)).remaining();
        let step = format!("wait for `{}`, whose next holder does not renew either", held.claim.key);
        let wanted = "no grant before that holder's deadline";
        expect_so(step, early.is_zero(), wanted, format!("one {early:?} early"));
        Ok(())
    });

    // The first waiter gives up. The next one must then notice the end of the lease, which only the first waiter had to
    // watch.
    suite.when(
        entry,
        "wait::the_end_of_the_holders_lease_is_noticed_when_the_first_waiter_has_left",
        async |fixture| {
            let ours = fixture.connect().await;
            let theirs = fixture.connect().await;
            // Both must be waiting before the lease ends, also on a busy machine.
            let held = take(&*ours, &claim(fixture, &key("vanish-behind"), steady(fixture))).await?;
            let wait = || claim(fixture, &held.claim.key, long(fixture));
            let first = Waiter::start(Arc::clone(&theirs), wait()).await;
            let second = Waiter::start(Arc::clone(&theirs), wait()).await;
            first.stop();
            first.ended_empty().await?;
            tokio::time::sleep(deadline(held.sent_at, held.ttl).remaining()).await;
            let grant = second.granted().await?;
            release_held(&*theirs, &grant).await
        },
    );

    // A client that has waited longer than its own ttl still gets the whole ttl.
    suite.when(entry, "wait::the_lease_of_a_waiter_begins_with_its_grant", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("patient")).await?;
        let waiter = Waiter::start(Arc::clone(&theirs), claim(fixture, &held.claim.key, steady(fixture))).await;
        tokio::time::sleep(steady(fixture)).await;
        release_held(&*ours, &held).await?;
        let grant = waiter.granted().await?;
        hold_after(fixture, &*ours, &held.claim.key, grant.sent_at, grant.ttl).await
    });

    // A grant after a wait must last as long as the grant of a free lock, so that it survives the same stall. A session
    // is renewed on its own schedule, so its grants may be as old as a lease that is due for renewal. The waits end at
    // different moments of that schedule.
    suite.always("wait::a_grant_after_a_wait_has_the_margin_of_a_free_lock", async move |fixture| {
        const STEP: Duration = Duration::from_millis(1_400);
        // For a request that was on its way at the release.
        const SLACK: Duration = Duration::from_millis(500);

        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let lease = Lease::renewed(store_ttl(fixture, Duration::from_secs(9)));
        let free = take(&*theirs, &Claim::new(key("margin"), Owner::random(), lease)).await?;
        release_held(&*theirs, &free).await?;
        let ttl = free.ttl.min(lease.ttl());
        let least = if session { ttl * 2 / 3 } else { ttl }.saturating_sub(SLACK);
        let mut waits = Vec::new();
        for _ in 0..4 {
            let held = hold(fixture, &*ours, &key("margin")).await?;
            let wait = Claim::new(held.claim.key.clone(), Owner::random(), lease);
            waits.push((held, Waiter::start(Arc::clone(&theirs), wait).await));
        }
        for (held, waiter) in waits {
            // A stall may delay the release and a request of the waiter together. So the margin counts from the
            // planned moment, and the release follows a round trip of the waiter's client.
            let released = Moment::now().saturating_add(STEP);
            tokio::time::sleep(STEP).await;
            theirs.inspect(&held.claim.key).await?;
            release_held(&*ours, &held).await?;
            let grant = waiter.granted().await?;
            let margin = grant.sent_at.saturating_add(grant.ttl.min(lease.ttl())).saturating_duration_since(released);
            let step = format!("time from the release of `{}` to the end of the waiter's lease", held.claim.key);
            expect_so(step, margin >= least, format!("at least {least:?}"), margin);
            release_held(&*theirs, &grant).await?;
        }
        Ok(())
    });

    // The backend may have stopped renewing the session after its last grant was released.
    suite.when(session, "wait::a_grant_in_an_idle_session_is_not_overdue_for_renewal", async |fixture| {
        let client = fixture.connect().await;
        let lease = Lease::renewed(store_ttl(fixture, Duration::from_secs(9)));
        let first = take(&*client, &Claim::new(key("idle"), Owner::random(), lease)).await?;
        release_held(&*client, &first).await?;
        let ttl = first.ttl.min(lease.ttl());
        tokio::time::sleep(first.sent_at.saturating_add(ttl * 9 / 20).remaining()).await;
        let asked = Moment::now();
        let grant = take(&*client, &Claim::new(key("idle"), Owner::random(), lease)).await?;
        let margin = grant.sent_at.saturating_add(grant.ttl).saturating_duration_since(asked);
        let step = format!("time from the request for `{}` to the end of its lease", grant.claim.key);
        expect_so(step, margin >= ttl * 2 / 3, format!("at least {:?}", ttl * 2 / 3), margin);
        release_held(&*client, &grant).await
    });

    // The reply to a wait was lost, and `Locks` waits again with the same claim.
    suite.when(idempotent, "wait::the_same_claim_again_finds_its_own_grant", async |fixture| {
        let client = fixture.connect().await;
        let held = hold(fixture, &*client, &key("wait-again")).await?;
        let step = format!("wait for `{}` by the claim that holds it", held.claim.key);
        let again = expect_some(&step, soon(&step, client.acquire(&held.claim, &Stop::new())).await?, "a grant");
        release_held(&*client, &again).await?;
        assert_free(fixture, &*client, &held.claim.key).await
    });

    // The lock is released. The stop comes at different moments until the waiter's next request has been answered.
    suite.always("wait::a_stop_at_any_moment_leaves_nothing", async move |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let mut rounds = tokio::task::JoinSet::new();
        for round in (0..100).step_by(stride) {
            let held = hold(fixture, &*ours, &key("any-moment")).await?;
            let waiter = Waiter::start(Arc::clone(&theirs), claim(fixture, &held.claim.key, long(fixture))).await;
            let ours = Arc::clone(&ours);
            let theirs = Arc::clone(&theirs);
            rounds.spawn(async move {
                release_held(&*ours, &held).await?;
                tokio::time::sleep(Duration::from_micros(500) * round).await;
                waiter.stop();
                if let Some(grant) = waiter.ended().await? {
                    release_held(&*theirs, &grant).await?;
                }
                Ok(held.claim.key)
            });
        }
        while let Some(key) = rounds.join_next().await {
            assert_free(fixture, &*ours, &output(key)?).await?;
        }
        Ok(())
    });

    // The trial's runtime has nothing else to do, so every wake-up of a worker is caused by the waiter.
    suite.always("wait::an_idle_waiter_rarely_wakes_up", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("idle")).await?;
        let waiter = Waiter::start(theirs, claim(fixture, &held.claim.key, long(fixture))).await;
        let metrics = tokio::runtime::Handle::current().metrics();
        let woken = || (0..metrics.num_workers()).map(|worker| metrics.worker_park_count(worker)).sum::<u64>();
        let start = Moment::now();
        let before = woken();
        tokio::time::sleep(Duration::from_secs(2)).await;
        let woken = woken() - before;
        let waited = Moment::now().saturating_duration_since(start);
        let step = format!("wait for `{}` while nothing happens", held.claim.key);
        expect_so(
            step,
            u128::from(woken) < waited.as_millis() / 5,
            "fewer than 200 wake-ups a second",
            format!("{woken} in {waited:?}"),
        );
        waiter.stop();
        waiter.ended_empty().await?;
        release_held(&*ours, &held).await
    });

    suite.always("wait::waiting_is_reported_once_the_store_has_answered_busy", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("waiting")).await?;
        // `start` returns when the wait is reported. The wait must then last longer than the request timeout.
        let waiter = Waiter::start(theirs, claim(fixture, &held.claim.key, long(fixture))).await;
        tokio::time::sleep(REQUEST_LIMIT + Duration::from_secs(1)).await;
        waiter.assert_waiting();
        waiter.stop();
        waiter.ended_empty().await?;
        release_held(&*ours, &held).await
    });

    // Several waiters share a client, including its connections and subscriptions.
    suite.always("wait::every_waiter_of_a_client_is_served", async |fixture| {
        let clients = [fixture.connect().await, fixture.connect().await];
        let key = key("served");
        let held = hold(fixture, &*clients[0], &key).await?;
        let mut waits = tokio::task::JoinSet::new();
        for place in 0..6 {
            let client = Arc::clone(&clients[place % 2]);
            let waiter = Waiter::start(Arc::clone(&client), claim(fixture, &key, long(fixture))).await;
            waits.spawn(async move {
                // The five others may start and be served first.
                let grant = waiter.granted_after(MARGIN * 5).await?;
                release_held(&*client, &grant).await
            });
        }
        release_held(&*clients[0], &held).await?;
        while let Some(served) = soon("the turn of the next waiter", waits.join_next()).await {
            output(served)?;
        }
        assert_free(fixture, &*clients[0], &key).await
    });

    // Re-entrant: an owner that waits twice gets both grants without a release between them.
    suite.when(reentrant, "wait::waiters_of_one_owner_are_served_together", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("owner")).await?;
        let first = claim(fixture, &held.claim.key, long(fixture));
        let second = Waiter::start(Arc::clone(&theirs), another(&first)).await;
        let first = Waiter::start(Arc::clone(&theirs), first).await;
        release_held(&*ours, &held).await?;
        let grants = [first.granted().await?, second.granted().await?];
        let step = format!("token of a re-entry of `{}`", held.claim.key);
        expect(step, &grants[0].fencing_token, &grants[1].fencing_token);
        for grant in &grants {
            assert_held(fixture, &*ours, &held.claim.key).await?;
            release_held(&*theirs, grant).await?;
        }
        assert_free(fixture, &*ours, &held.claim.key).await
    });

    // Fair: waiters get the lock in the order of their arrival, each with its own client.
    suite.when(fair, "wait::waiters_are_served_in_the_order_in_which_they_came", async |fixture| {
        let client = fixture.connect().await;
        let key = key("order");
        let mut held = hold(fixture, &*client, &key).await?;
        let mut waiters = Vec::new();
        for _ in 0..5 {
            waiters.push(Waiter::start(fixture.connect().await, claim(fixture, &key, long(fixture))).await);
        }
        for (place, next) in waiters.into_iter().enumerate() {
            let expected = next.claim.id;
            release_held(&*client, &held).await?;
            held = next.granted().await?;
            expect(format!("claim that gets `{key}` at position {place} of the queue"), &held.claim.id, &expected);
        }
        release_held(&*client, &held).await
    });

    // Fair: a `try_acquire` during a hand-over does not get the lock before the waiter.
    suite.when(fair, "wait::a_try_does_not_overtake_a_waiter", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let key = key("overtake");
        for _ in 0..8 {
            let held = hold(fixture, &*ours, &key).await?;
            let waiter = Waiter::start(Arc::clone(&theirs), claim(fixture, &key, long(fixture))).await;
            release_held(&*ours, &held).await?;
            assert_held(fixture, &*ours, &key).await?;
            let grant = waiter.granted().await?;
            release_held(&*theirs, &grant).await?;
        }
        Ok(())
    });

    suite.when(notified, "wait::a_release_notifies_a_waiter", async |fixture| {
        hand_over_beats_polling(fixture, "a release", async |client, held| release_held(client, held).await).await
    });
}

/// Checks that the store notifies a waiter. Without a notification, a new waiter would sleep for at least three
/// quarters of [`FLOOR`]. So one hand-over in less than half of it is the proof, and a busy machine may delay the
/// others.
pub(super) async fn hand_over_beats_polling(
    fixture: &dyn Fixture,
    by: &str,
    end: impl AsyncFn(&dyn Backend, &Grant) -> Result<()>,
) -> Result<()> {
    let ours = fixture.connect().await;
    let theirs = fixture.connect().await;
    let key = key("notified");
    let mut quickest = Duration::MAX;
    for slow_before in 0..30 {
        let held = hold(fixture, &*ours, &key).await?;
        let waiter = Waiter::start(Arc::clone(&theirs), claim(fixture, &key, long(fixture))).await;
        // The backend reports the wait before it subscribes. This is time for the subscription.
        let released = Moment::now().saturating_add(Duration::from_millis(100));
        tokio::time::sleep(released.remaining()).await;
        end(&*ours, &held).await?;
        let grant = waiter.granted().await?;
        quickest = quickest.min(Moment::now().saturating_duration_since(released));
        release_held(&*theirs, &grant).await?;
        if quickest < FLOOR / 2 {
            // Only now is it known that the machine was slow, and not the backend.
            for _ in 0..slow_before {
                repetition::report(format_args!("a hand-over by {by}"), "it was too slow to prove a notification");
            }
            break;
        }
    }
    let step = format!("the fastest of thirty hand-overs of `{key}` to a waiter by {by}");
    expect_so(step, quickest < FLOOR / 2, "less than half of the shortest polling interval", quickest);
    Ok(())
}
