//! The contract of `Backend::renew`.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use lock_core::backend::{Backend, Grant, Renew, Renewal};
use lock_core::{ErrorKind, Lease, Moment, Result};

use super::acquire::expect_no_more_than_the_store_keeps;
use super::expect::{MARGIN, expect, expect_error, expect_lost, expect_ok, expect_so, release_held};
use super::fixture::Fixture;
use super::steps::{
    another, assert_free, assert_held, claim, deadline, hold, hold_after, hold_shortly, hold_soon, hold_until_it_ends,
    key, long, renew, short, steady, store_ttl, take,
};
use super::trial::Suite;
use crate::repetition;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { stride, entry, reentrant, checked_renewal, .. } = suite;
    // On a distant store, it takes too long to acquire a large batch one by one. The quick tier has only local stores,
    // and spares them for the other trials.
    let at_once = if stride == 1 { 8 } else { 1 };

    // No other client gets the lock before the renewal's deadline, and one does soon after it.
    suite.when(entry, "renew::it_restarts_the_ttl_from_its_own_send", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let ttl = short(fixture);
        let (held, before, renewal) = held_and_renewed(fixture, &*ours, ttl / 2, ttl).await?;
        let step = format!("renewal of `{}`", held.claim.key);
        expect_so(&step, renewal.sent_at >= before, "sent_at from its own send", renewal.sent_at);
        expect(format!("ttl of a {step} for {ttl:?}"), &renewal.ttl, &held.ttl);
        hold_after(fixture, &*theirs, &held.claim.key, renewal.sent_at, renewal.ttl).await
    });

    // The lease has ended, and the lock is free. The renewal answers "lost", and the lock stays free.
    suite.when(checked_renewal && entry, "renew::an_expired_grant_is_lost_and_never_recreated", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold_shortly(fixture, &*ours, &key("expired")).await?;
        // Another client acquires and releases the lock, so the lease has certainly ended.
        let next = hold_soon(fixture, &*theirs, &held.claim.key, held.ttl + MARGIN).await?;
        release_held(&*theirs, &next).await?;
        let step = format!("renewal of `{}` after its lease has ended", held.claim.key);
        expect_lost(step, renew(&*ours, &held, long(fixture)).await);
        assert_free(fixture, &*theirs, &held.claim.key).await
    });

    // The lease has ended, and no client has accessed the lock since. A store that detects ended leases only on access
    // must detect it now.
    suite.when(
        checked_renewal && entry,
        "renew::an_expired_grant_without_an_access_since_is_lost_and_never_recreated",
        async |fixture| {
            let ours = fixture.connect().await;
            let theirs = fixture.connect().await;
            let held = hold_until_it_ends(fixture, &*ours, &key("untouched")).await?;
            let step = format!("renewal of `{}` after its lease has ended, without an access since", held.claim.key);
            expect_lost(step, renew(&*ours, &held, long(fixture)).await);
            assert_free(fixture, &*theirs, &held.claim.key).await
        },
    );

    // The lease has ended, and another client has the lock. The renewal answers "lost", and does not extend the other
    // client's lease.
    suite.when(
        checked_renewal && entry,
        "renew::a_lock_that_another_has_taken_is_lost_and_left_alone",
        async |fixture| {
            let ours = fixture.connect().await;
            let theirs = fixture.connect().await;
            let held = hold_shortly(fixture, &*ours, &key("other")).await?;
            let next = hold_soon(fixture, &*theirs, &held.claim.key, held.ttl + MARGIN).await?;
            release_held(&*theirs, &next).await?;
            let next = hold_shortly(fixture, &*theirs, &held.claim.key).await?;
            let step = format!("renewal of `{}` after another has taken it", held.claim.key);
            expect_lost(step, renew(&*ours, &held, long(fixture)).await);
            // The other lease ends earlier than the ttl of the renewal.
            hold_soon(fixture, &*ours, &held.claim.key, next.ttl + MARGIN).await?;
            Ok(())
        },
    );

    // Without an owner check, the renewal of an old grant extends the next holder's lease.
    suite.when(!checked_renewal && entry, "renew::unchecked_it_prolongs_the_lock_of_another", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold_shortly(fixture, &*ours, &key("blind")).await?;
        let next = hold_soon(fixture, &*theirs, &held.claim.key, held.ttl + MARGIN).await?;
        release_held(&*theirs, &next).await?;
        let next = take(&*theirs, &claim(fixture, &held.claim.key, steady(fixture))).await?;
        let step = format!("renewal of `{}` after another has taken it", held.claim.key);
        expect_ok(step, renew(&*ours, &held, long(fixture)).await);
        tokio::time::sleep(next.ttl + Duration::from_millis(200)).await;
        assert_held(fixture, &*theirs, &held.claim.key).await
    });

    suite.when(entry, "renew::the_new_ttl_replaces_the_old_one_and_is_never_added_to_it", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let ttl = steady(fixture);
        let held = take(&*ours, &claim(fixture, &key("replace"), ttl)).await?;
        for _ in 0..10 {
            let renewal = renew(&*ours, &held, ttl).await?;
            expect(format!("ttl of a renewal of `{}`", held.claim.key), &renewal.ttl, &ttl);
        }
        if let Some(remaining) = ours.inspect(&held.claim.key).await?.remaining {
            let step = format!("remaining lease of `{}` after ten renewals of {ttl:?}", held.claim.key);
            expect_so(step, remaining <= ttl, "no more than one of them", remaining);
        }
        hold_soon(fixture, &*theirs, &held.claim.key, ttl + MARGIN).await.map(drop)
    });

    // A ttl that is longer than the current one takes effect in the store at once.
    suite.when(entry, "renew::a_longer_ttl_is_kept", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let longer = store_ttl(fixture, short(fixture) * 3);
        let (held, _, renewal) = held_and_renewed(fixture, &*ours, Duration::ZERO, longer).await?;
        expect(format!("ttl of a longer renewal of `{}`", held.claim.key), &renewal.ttl, &longer);
        hold_after(fixture, &*theirs, &held.claim.key, renewal.sent_at, longer).await
    });

    // Re-entrant: a released hold cannot be renewed, even if its owner has another hold.
    suite.when(reentrant && checked_renewal, "renew::a_released_hold_of_a_reentrant_lock_is_lost", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let outer = hold(fixture, &*ours, &key("holds")).await?;
        let inner = take(&*ours, &another(&outer.claim)).await?;
        release_held(&*ours, &inner).await?;
        let step = format!("renewal of a released hold of `{}`, whose owner has another", outer.claim.key);
        expect_lost(step, renew(&*ours, &inner, inner.ttl).await);
        renew(&*ours, &outer, outer.ttl).await?;
        assert_held(fixture, &*theirs, &outer.claim.key).await?;
        release_held(&*ours, &outer).await
    });

    // `Locks` relies on the answer. So the answer may be less than requested, but never more than the store gave.
    suite.when(entry, "renew::the_answer_is_what_the_store_gave", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        for ttl in [long(fixture), Duration::from_secs(86_400), Lease::MAX_TTL] {
            let held = hold(fixture, &*ours, &key("answer")).await?;
            let renewal = renew(&*ours, &held, store_ttl(fixture, ttl)).await?;
            expect_no_more_than_the_store_keeps(&*ours, &held, renewal.sent_at, renewal.ttl).await?;
            release_held(&*ours, &held).await?;
        }
        let longer = store_ttl(fixture, short(fixture) * 3);
        let (held, _, renewal) = held_and_renewed(fixture, &*ours, Duration::ZERO, longer).await?;
        hold_after(fixture, &*theirs, &held.claim.key, renewal.sent_at, renewal.ttl).await
    });

    // Each grant is renewed with a different ttl, so that swapped answers are detected. The second grant is lost.
    suite.when(checked_renewal && entry, "renew::one_failed_renewal_does_not_fail_the_others", async |fixture| {
        let client = fixture.connect().await;
        let mut grants = Vec::new();
        for place in 0..5 {
            grants.push(hold(fixture, &*client, &key(&format!("batch-{place}"))).await?);
        }
        release_held(&*client, &grants[1]).await?;
        let ttls: Vec<_> =
            (1..=5).map(|place| store_ttl(fixture, long(fixture) + Duration::from_secs(10 * place))).collect();
        let batch: Vec<_> = grants.iter().zip(&ttls).map(|(grant, ttl)| Renew::new(grant, *ttl)).collect();
        let before = Moment::now();
        let answers = client.renew(&batch).await;
        expect(format!("answers to a batch from `{}` on", grants[0].claim.key), &answers.len(), &grants.len());
        for (place, answer) in answers.into_iter().enumerate() {
            let step = format!("renewal of `{}` at position {place} of a batch", grants[place].claim.key);
            if place == 1 {
                expect_lost(step, answer);
                assert_free(fixture, &*client, &grants[place].claim.key).await?;
                continue;
            }
            expect(format!("ttl of a {step}"), &answer?.ttl, &ttls[place]);
            if let Some(remaining) = client.inspect(&grants[place].claim.key).await?.remaining {
                let passed = Moment::now().saturating_duration_since(before);
                let its_own = remaining + passed > ttls[place].saturating_sub(Duration::from_secs(9));
                expect_so(format!("remaining lease after a {step}"), its_own, format!("{:?}", ttls[place]), remaining);
            }
            release_held(&*client, &grants[place]).await?;
        }
        Ok(())
    });

    // The batch contains more grants than a client would send in one request.
    suite.when(checked_renewal, "renew::a_large_batch_is_answered_in_order", async move |fixture| {
        let client = fixture.connect().await;
        let grants = many_grants(fixture, &*client, 300, at_once, |place| [0, 130, 299].contains(&place)).await?;
        let batch: Vec<_> = grants.iter().map(|grant| Renew::new(grant, grant.ttl)).collect();
        let lost: Vec<_> = client.renew(&batch).await.iter().map(Result::is_err).collect();
        let places: Vec<_> = lost.iter().enumerate().filter(|(_, lost)| **lost).map(|(place, _)| place).collect();
        let step = format!("positions of the lost locks in a batch of 300 renewals from `{}` on", grants[0].claim.key);
        expect(step, &(lost.len(), places), &(300, vec![0, 130, 299]));
        Ok(())
    });

    // The contract allows this many grants in one call, although `Locks` sends at most 256. The grants differ,
    // because conditional writes to one record would conflict. Only the quick tier of our own backends repeats one.
    // Most are released at once, because each held lock may need a connection.
    suite.always("renew::the_largest_batch_of_the_driver_is_renewed", async move |fixture| {
        let client = fixture.connect().await;
        // 37 divides 999, so the first and the last one stay held.
        let (count, spacing) = if stride == 1 { (1_000, 37) } else { (1, 1) };
        let grants = many_grants(fixture, &*client, count, at_once, |place| place % spacing != 0).await?;
        let batch: Vec<_> = grants.iter().cycle().take(1_000).map(|grant| Renew::new(grant, grant.ttl)).collect();
        let answers = client.renew(&batch).await;
        expect(format!("answers to a thousand renewals from `{}` on", grants[0].claim.key), &answers.len(), &1_000);
        for (renewal, answer) in batch.iter().zip(answers).step_by(spacing) {
            expect_ok(format!("renewal of `{}` in a batch of a thousand", renewal.grant.claim.key), answer);
        }
        for held in grants.iter().step_by(spacing) {
            release_held(&*client, held).await?;
        }
        Ok(())
    });

    // Re-entrant: `Locks` renews all holds of a lock in one batch, and each hold must get its own renewal.
    suite.when(reentrant && entry, "renew::two_holds_of_a_lock_in_one_batch_live_on", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let play = async |ends_first: usize| -> Result<()> {
            let outer = take(&*ours, &claim(fixture, &key("both"), steady(fixture))).await?;
            let mut holds = [take(&*ours, &another(&outer.claim)).await?, outer];
            for answer in ours.renew(&holds.each_ref().map(|hold| Renew::new(hold, long(fixture)))).await {
                answer?;
            }
            tokio::time::sleep(holds[0].ttl + Duration::from_millis(50)).await;
            holds.rotate_left(ends_first);
            release_held(&*ours, &holds[0]).await?;
            assert_held(fixture, &*theirs, &holds[1].claim.key).await?;
            release_held(&*ours, &holds[1]).await
        };
        tokio::try_join!(play(0), play(1)).map(drop)
    });

    // The middle grant is lost. The trial checks the others by trying to acquire their locks, because a store may not
    // report the remaining ttl.
    suite.when(checked_renewal && entry, "renew::the_others_of_a_batch_live_on", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let grants = renewed_beside_a_lost_one(fixture, &*ours).await?;
        tokio::time::sleep(grants[1].ttl + Duration::from_millis(50)).await;
        for grant in &grants {
            assert_held(fixture, &*theirs, &grant.claim.key).await?;
            release_held(&*ours, grant).await?;
        }
        Ok(())
    });

    suite.always("renew::an_empty_batch_has_no_answers", async |fixture| {
        expect("answers to an empty batch of renewals", &fixture.connect().await.renew(&[]).await.len(), &0);
        Ok(())
    });

    // A renewal with a ttl of zero must not delete the lock.
    suite.always("renew::a_ttl_that_the_store_cannot_keep_is_refused", async |fixture| {
        let client = fixture.connect().await;
        let held = hold(fixture, &*client, &key("zero")).await?;
        for ttl in [Duration::ZERO, Duration::MAX] {
            let step = format!("renewal of `{}` with a ttl of {ttl:?}", held.claim.key);
            let error = expect_error(&step, renew(&*client, &held, ttl).await, ErrorKind::InvalidInput);
            expect(format!("key in the error of the {step}"), &error.key(), &Some(&held.claim.key));
        }
        assert_held(fixture, &*client, &held.claim.key).await?;
        let renewal = renew(&*client, &held, held.ttl).await?;
        expect(format!("ttl of a renewal of `{}` after refused ones", held.claim.key), &renewal.ttl, &held.ttl);
        release_held(&*client, &held).await
    });
}

/// Acquires this many new locks, and releases some of them again.
async fn many_grants(
    fixture: &dyn Fixture,
    client: &dyn Backend,
    count: usize,
    at_once: usize,
    is_released: impl Fn(usize) -> bool + Sync,
) -> Result<Vec<Grant>> {
    let grant_at = async |place| {
        let grant = hold(fixture, client, &key(&format!("large-{place}"))).await?;
        if is_released(place) {
            release_held(client, &grant).await?;
        }
        Ok(grant)
    };
    stream::iter(0..count).map(grant_at).buffered(at_once).try_collect().await
}

/// Acquires a lock with a short lease, and renews it after a pause. Also returns the moment before the renewal. If the
/// machine stalls for the whole lease, the lock is rightly lost, and the function tries again.
async fn held_and_renewed(
    fixture: &dyn Fixture,
    client: &dyn Backend,
    pause: Duration,
    ttl: Duration,
) -> Result<(Grant, Moment, Renewal)> {
    loop {
        let held = hold_shortly(fixture, client, &key("renew")).await?;
        tokio::time::sleep(pause).await;
        let before = Moment::now();
        if let Some(renewal) = unless_late(&held, renew(client, &held, ttl).await)? {
            return Ok((held, before, renewal));
        }
    }
}

/// Acquires two locks, and renews them for a long time in one batch, with a lost grant between them. Like
/// [`held_and_renewed`], it tries again after a stall.
async fn renewed_beside_a_lost_one(fixture: &dyn Fixture, client: &dyn Backend) -> Result<[Grant; 2]> {
    let lost = hold(fixture, client, &key("between")).await?;
    release_held(client, &lost).await?;
    let next_grant = async || take(client, &claim(fixture, &key("beside"), steady(fixture))).await;
    loop {
        let first = next_grant().await?;
        let last = next_grant().await?;
        let mut answers = client.renew(&[&first, &lost, &last].map(|grant| Renew::new(grant, long(fixture)))).await;
        expect(format!("answers to a batch from `{}` on", first.claim.key), &answers.len(), &3);
        let renewals = [unless_late(&last, answers.remove(2))?, unless_late(&first, answers.remove(0))?];
        if renewals.iter().all(Option::is_some) {
            return Ok([first, last]);
        }
    }
}

/// The answer to a renewal of `held`, or `None` if the renewal has failed after the lease was over.
fn unless_late(held: &Grant, answer: Result<Renewal>) -> Result<Option<Renewal>> {
    let is_late = Moment::now() >= deadline(held.sent_at, held.ttl);
    match answer {
        Err(error) if is_late && matches!(error.kind(), ErrorKind::Lost | ErrorKind::Unavailable) => {
            repetition::report("a renewal of the suite", format_args!("it ended after its lease: {error}"));
            Ok(None)
        }
        answer => answer.map(Some),
    }
}
