//! What readers and permits have in common: each has its own lease, and to a writer they look like one holder.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Grant, Renew};
use lock_core::{Effect, ErrorKind, Lease, LockKey, Mode, Moment, Owner, Release, Result};

use super::expect::{
    MARGIN, expect, expect_error, expect_force, expect_lost, expect_ok, expect_release, expect_so, release_guard,
    release_held, within,
};
use super::fixture::Fixture;
use super::steps::{
    Waiter, assert_free, assert_held, assert_holders, assert_refused, claim, claim_as, deadline, eventually, hold,
    hold_after, hold_as, key, locks, long, permit, renew, renew_last, short, steady, take,
};
use super::trial::Suite;

pub(super) fn trials(suite: &mut Suite) {
    suite.always("group::a_mode_that_the_backend_lacks_is_refused_and_leaves_nothing", async |fixture| {
        let locks = locks(fixture).await;
        let key = key("lacks");
        for mode in [Mode::Shared, permit(2)] {
            let answer =
                locks.lock(&key)?.with_mode(mode).with_lease(Lease::renewed(long(fixture))).try_acquire().await;
            let step = format!("acquire of `{key}` ({mode})");
            if locks.backend().supports(mode) {
                if let Some(guard) = expect_ok(step, answer) {
                    release_guard(guard).await?;
                }
            } else {
                let error = expect_error(&step, answer, ErrorKind::Unsupported);
                expect(format!("effect of an {step}"), &error.effect(), &Effect::None);
            }
        }
        assert_free(fixture, &**locks.backend(), &key).await
    });

    let &mut Suite { entry, fenced, idempotent, outlives_client, .. } = suite;
    suite.in_both_modes(true, no_writer_enters_until_the_last_hold_is_released);
    suite.in_both_modes(true, none_is_granted_beside_a_writer);
    suite.in_both_modes(true, one_release_of_a_writer_admits_all_that_fit);
    suite.in_both_modes(true, a_waiting_writer_follows_the_last_release);
    suite.in_both_modes(true, a_stopped_waiter_leaves_nothing);
    suite.in_both_modes(true, abandon_ends_one_hold);
    suite.in_both_modes(true, a_batch_renews_each_hold_and_no_released_one);
    suite.in_both_modes(true, inspect_counts_the_holds_and_list_names_the_key_once);
    suite.in_both_modes(true, force_release_ends_all_holds_and_none_returns);
    suite.in_both_modes(true, guards_of_one_process_hold_together_and_end_alone);
    suite.in_both_modes(idempotent, a_repeated_claim_counts_once);
    suite.in_both_modes(fenced, tokens_lie_between_those_of_the_writers);
    suite.in_both_modes(entry, a_hold_ends_with_its_own_ttl_while_another_is_renewed);
    suite.in_both_modes(entry, a_renewal_keeps_writers_out_for_its_ttl);
    suite.in_both_modes(entry, the_group_ends_with_the_holds_that_are_left);
    suite.in_both_modes(outlives_client, a_last_renewal_sets_the_end_of_one_hold);
}

/// Two clients, and a hold of each on a new key.
async fn two_holds(fixture: &dyn Fixture, mode: Mode) -> Result<([Arc<dyn Backend>; 2], LockKey, [Grant; 2])> {
    let clients = [fixture.connect().await, fixture.connect().await];
    let key = key("group");
    let holds = [hold_as(fixture, &*clients[0], &key, mode).await?, hold_as(fixture, &*clients[1], &key, mode).await?];
    Ok((clients, key, holds))
}

async fn no_writer_enters_until_the_last_hold_is_released(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    for order in [[0, 1], [1, 0]] {
        let (clients, key, holds) = two_holds(fixture, mode).await?;
        for at in order {
            assert_held(fixture, &*clients[at], &key).await?;
            release_held(&*clients[at], &holds[at]).await?;
            expect_release(&*clients[at], &holds[at], "for the second time", Release::NotHeld).await?;
        }
        assert_free(fixture, &*clients[0], &key).await?;
    }
    Ok(())
}

async fn none_is_granted_beside_a_writer(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let ours = fixture.connect().await;
    let theirs = fixture.connect().await;
    let key = key("writer");
    let writer = hold(fixture, &*ours, &key).await?;
    assert_refused(fixture, &*theirs, &key, mode, "beside a writer").await?;
    expect(format!("holders in an inspect of `{key}` with a writer"), &theirs.inspect(&key).await?.holders, &None);
    release_held(&*ours, &writer).await?;
    assert_free(fixture, &*ours, &key).await
}

async fn one_release_of_a_writer_admits_all_that_fit(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let clients = [fixture.connect().await, fixture.connect().await];
    let key = key("admit");
    let writer = hold(fixture, &*clients[0], &key).await?;
    let mut waiters = Vec::new();
    for client in [&clients[0], &clients[1], &clients[1]] {
        waiters.push((client, Waiter::start(Arc::clone(client), claim_as(fixture, &key, mode)).await));
    }
    release_held(&*clients[0], &writer).await?;
    let mut holds = Vec::new();
    for (client, waiter) in waiters {
        holds.push((client, waiter.granted().await?));
    }
    assert_holders(&*clients[0], &key, "after three grants", 3).await?;
    for (client, grant) in holds {
        release_held(&**client, &grant).await?;
    }
    assert_free(fixture, &*clients[0], &key).await
}

/// The later hold is released first, so a writer that watches only its predecessor would get the lock too early.
async fn a_waiting_writer_follows_the_last_release(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let ([ours, theirs], key, [first, second]) = two_holds(fixture, mode).await?;
    let writer = Waiter::start(Arc::clone(&theirs), claim(fixture, &key, long(fixture))).await;
    release_held(&*theirs, &second).await?;
    // These two requests give a wrong grant time to arrive.
    renew(&*ours, &first, first.ttl).await?;
    assert_holders(&*theirs, &key, "with one hold and a waiting writer", 1).await?;
    writer.assert_waiting();
    release_held(&*ours, &first).await?;
    release_held(&*theirs, &writer.granted().await?).await
}

async fn a_stopped_waiter_leaves_nothing(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let ours = fixture.connect().await;
    let theirs = fixture.connect().await;
    let key = key("stopped");
    let writer = hold(fixture, &*ours, &key).await?;
    let first = Waiter::start(Arc::clone(&theirs), claim_as(fixture, &key, mode)).await;
    let second = Waiter::start(Arc::clone(&theirs), claim_as(fixture, &key, mode)).await;
    first.stop();
    first.ended_empty().await?;
    release_held(&*ours, &writer).await?;
    release_held(&*theirs, &second.granted().await?).await?;
    assert_free(fixture, &*ours, &key).await
}

/// As after a lost reply, only the claim is known.
async fn abandon_ends_one_hold(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let ([ours, theirs], key, [first, second]) = two_holds(fixture, mode).await?;
    for claim in [&first.claim, &first.claim, &claim_as(fixture, &key, mode)] {
        theirs.abandon(claim).await?;
        assert_holders(&*theirs, &key, "after one of two holds was abandoned", 1).await?;
    }
    expect_release(&*ours, &first, "after its claim was abandoned", Release::NotHeld).await?;
    assert_held(fixture, &*ours, &key).await?;
    theirs.abandon(&second.claim).await?;
    assert_free(fixture, &*ours, &key).await
}

async fn a_batch_renews_each_hold_and_no_released_one(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let client = fixture.connect().await;
    let other = key("other");
    let key = key("batch");
    let grants = [
        hold_as(fixture, &*client, &key, mode).await?,
        hold(fixture, &*client, &other).await?,
        hold_as(fixture, &*client, &key, mode).await?,
        hold_as(fixture, &*client, &key, mode).await?,
    ];
    release_held(&*client, &grants[2]).await?;
    let answers = client.renew(&grants.each_ref().map(|grant| Renew::new(grant, grant.ttl))).await;
    let errors: Vec<_> = answers.iter().map(|answer| answer.as_ref().err().map(lock_core::Error::kind)).collect();
    let step = format!("errors of a batch with a writer and three holds of `{key}`, of which one is released");
    expect(step, &errors, &vec![None, None, Some(ErrorKind::Lost), None]);
    assert_holders(&*client, &key, "after the batch", 2).await
}

async fn inspect_counts_the_holds_and_list_names_the_key_once(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let ([ours, theirs], key, [first, second]) = two_holds(fixture, mode).await?;
    assert_holders(&*ours, &key, "with two holds", 2).await?;
    let seen = ours.inspect(&key).await?;
    let step = format!("inspect of `{key}` with two holds");
    expect_so(step, seen.waiters.is_none_or(|waiters| waiters == 0), "no waiters", &seen);
    match ours.list(key.as_str()).await {
        Err(error) if error.kind() == ErrorKind::Unsupported => {}
        listed => expect(format!("list of `{key}` with two holds"), &listed?, &vec![key.clone()]),
    }
    release_held(&*ours, &first).await?;
    assert_holders(&*ours, &key, "with one hold left", 1).await?;
    release_held(&*theirs, &second).await?;
    let seen = ours.inspect(&key).await?;
    expect(format!("held and holders in an inspect of `{key}` at the end"), &(seen.held, seen.holders), &(false, None));
    Ok(())
}

async fn force_release_ends_all_holds_and_none_returns(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let (clients, key, holds) = two_holds(fixture, mode).await?;
    expect_force(&*clients[0], &key, "with two holds", Release::Released).await?;
    assert_free(fixture, &*clients[0], &key).await?;
    let next = hold_as(fixture, &*clients[1], &key, mode).await?;
    for (client, old) in clients.iter().zip(&holds) {
        expect_lost(format!("renewal of `{key}` after a forced release"), renew(&**client, old, old.ttl).await);
        expect_release(&**client, old, "after a forced release", Release::NotHeld).await?;
    }
    assert_holders(&*clients[0], &key, "with one hold after a forced release", 1).await?;
    release_held(&*clients[1], &next).await
}

/// Through `Locks`, so it also applies to a store whose entries end with a session.
async fn guards_of_one_process_hold_together_and_end_alone(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let locks = locks(fixture).await;
    let others = fixture.connect().await;
    let key = key("guards");
    let lock = locks.lock(&key)?.with_mode(mode).with_lease(Lease::renewed(long(fixture)));
    let step = format!("acquire of `{key}` ({mode}) with an owner");
    expect_error(step, lock.clone().with_owner(&Owner::random()).try_acquire().await, ErrorKind::Unsupported);
    let staying = lock.acquire_within(MARGIN).await?;
    let delayed = lock.acquire_within(MARGIN).await?;
    let ending = lock.with_lease(Lease::fixed(steady(fixture))).acquire_within(MARGIN).await?;
    let released = delayed.release_after(steady(fixture)).await?;
    expect(format!("delayed release of `{key}`"), &released, &Release::Released);
    within(steady(fixture) + MARGIN, format!("fixed lease of `{key}`"), ending.lost()).await;
    eventually(&format!("one hold of `{key}` is left"), async || {
        others.inspect(&key).await.is_ok_and(|seen| seen.holders == Some(1))
    })
    .await;
    assert_held(fixture, &*others, &key).await?;
    release_guard(staying).await?;
    assert_free(fixture, &*others, &key).await
}

async fn a_repeated_claim_counts_once(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let ([ours, theirs], key, [first, second]) = two_holds(fixture, mode).await?;
    // Neither a full semaphore nor a waiting writer keeps a claim from its own grant.
    let third = hold_as(fixture, &*theirs, &key, mode).await?;
    let writer = Waiter::start(Arc::clone(&theirs), claim(fixture, &key, long(fixture))).await;
    let again = take(&*ours, &first.claim).await?;
    expect(format!("token of a repeated claim for `{key}`"), &again.fencing_token, &first.fencing_token);
    assert_holders(&*ours, &key, "after a repeated claim", 3).await?;
    for (client, grant) in [(&ours, &again), (&theirs, &second), (&theirs, &third)] {
        release_held(&**client, grant).await?;
    }
    release_held(&*theirs, &writer.granted().await?).await
}

async fn tokens_lie_between_those_of_the_writers(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let client = fixture.connect().await;
    let key = key("tokens");
    let mut earlier = None;
    for modes in [&[Mode::Exclusive][..], &[mode; 3], &[Mode::Exclusive], &[mode], &[Mode::Exclusive]] {
        let mut grants = Vec::new();
        for &mode in modes {
            let grant = hold_as(fixture, &*client, &key, mode).await?;
            let step = format!("token of `{key}` ({mode})");
            let token = grant.fencing_token;
            expect_so(step, token > earlier, format!("more than {earlier:?}"), token);
            grants.push(grant);
        }
        for grant in grants {
            earlier = earlier.max(grant.fencing_token);
            release_held(&*client, &grant).await?;
        }
    }
    Ok(())
}

async fn a_hold_ends_with_its_own_ttl_while_another_is_renewed(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let ours = fixture.connect().await;
    let theirs = fixture.connect().await;
    let key = key("own-ttl");
    let staying = hold_as(fixture, &*ours, &key, mode).await?;
    let ending = take(&*theirs, &claim(fixture, &key, short(fixture)).with_mode(mode)).await?;
    // The store's ttl started before now. The extra time is for clocks that count coarsely or run slow.
    let over = Moment::now().saturating_add(ending.ttl + ending.ttl / 50 + Duration::from_millis(20));
    renew(&*ours, &staying, staying.ttl).await?;
    tokio::time::sleep(over.remaining()).await;
    assert_holders(&*ours, &key, "after the end of one of two leases", 1).await?;
    expect_lost(format!("renewal of `{key}` after its lease has ended"), renew(&*theirs, &ending, staying.ttl).await);
    expect_release(&*theirs, &ending, "after its lease has ended", Release::NotHeld).await?;
    assert_held(fixture, &*theirs, &key).await?;
    release_held(&*ours, &staying).await?;
    assert_free(fixture, &*theirs, &key).await
}

/// A later hold with a shorter ttl must not shorten the group either.
async fn a_renewal_keeps_writers_out_for_its_ttl(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let ours = fixture.connect().await;
    let theirs = fixture.connect().await;
    let key = key("renewed");
    let held = take(&*ours, &claim(fixture, &key, steady(fixture)).with_mode(mode)).await?;
    renew(&*ours, &held, long(fixture)).await?;
    tokio::time::sleep(held.ttl + Duration::from_millis(50)).await;
    assert_held(fixture, &*theirs, &key).await?;
    let brief = take(&*theirs, &claim(fixture, &key, short(fixture)).with_mode(mode)).await?;
    tokio::time::sleep(brief.ttl + Duration::from_millis(50)).await;
    assert_held(fixture, &*theirs, &key).await?;
    release_held(&*ours, &held).await
}

async fn the_group_ends_with_the_holds_that_are_left(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let ours = fixture.connect().await;
    let theirs = fixture.connect().await;
    let key = key("left");
    let longer = hold_as(fixture, &*ours, &key, mode).await?;
    let shorter = take(&*theirs, &claim(fixture, &key, short(fixture)).with_mode(mode)).await?;
    release_held(&*ours, &longer).await?;
    hold_after(fixture, &*ours, &key, shorter.sent_at, shorter.ttl).await
}

async fn a_last_renewal_sets_the_end_of_one_hold(fixture: &dyn Fixture, mode: Mode) -> Result<()> {
    let ([ours, theirs], key, [first, second]) = two_holds(fixture, mode).await?;
    let renewal = renew_last(&*ours, &first, short(fixture)).await?;
    eventually(&format!("one hold of `{key}` is left after the other's last renewal"), async || {
        theirs.inspect(&key).await.is_ok_and(|seen| seen.holders == Some(1))
    })
    .await;
    let early = deadline(renewal.sent_at, renewal.ttl).remaining();
    expect_so(format!("end of a hold of `{key}`"), early.is_zero(), "none before its last ttl is over", early);
    assert_held(fixture, &*ours, &key).await?;
    let renewal = renew_last(&*theirs, &second, short(fixture)).await?;
    hold_after(fixture, &*ours, &key, renewal.sent_at, renewal.ttl).await
}
