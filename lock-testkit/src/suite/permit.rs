//! Semaphores: the permits reach their size, and never exceed it.

use std::sync::Arc;

use futures_util::future::{Either, select};
use lock_core::{ErrorKind, Mode};

use super::exclusion::contend_in_modes;
use super::expect::{expect_error, expect_so, release_held};
use super::steps::{
    Waiter, assert_free, assert_holders, assert_refused, claim, claim_as, deadline, hold_as, key, permit, steady, take,
};
use super::trial::Suite;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { permits, entry, .. } = suite;

    suite.when(permits, "permit::they_reach_the_size_and_never_exceed_it", async |fixture| {
        let clients = [fixture.connect().await, fixture.connect().await];
        for size in [1, 3] {
            let key = key("size");
            let mode = permit(size);
            let mut holds = Vec::new();
            for client in clients.iter().cycle().take(size) {
                holds.push((client, hold_as(fixture, &**client, &key, mode).await?));
            }
            assert_refused(fixture, &*clients[1], &key, mode, "while all permits are held").await?;
            let (client, middle) = holds.remove(size / 2);
            release_held(&**client, &middle).await?;
            let _next = hold_as(fixture, &*clients[1], &key, mode).await?;
            assert_refused(fixture, &*clients[0], &key, mode, "while all permits are held again").await?;
        }
        Ok(())
    });

    suite.when(permits, "permit::each_claim_applies_its_own_size", async |fixture| {
        let client = fixture.connect().await;
        let key = key("sizes");
        let mut holds = Vec::new();
        for (size, fitting) in [(3, 3), (5, 2), (2, 0)] {
            for _ in 0..fitting {
                holds.push(hold_as(fixture, &*client, &key, permit(size)).await?);
            }
            assert_refused(fixture, &*client, &key, permit(size), &format!("beside {} holds", holds.len())).await?;
        }
        for grant in holds.drain(..3) {
            release_held(&*client, &grant).await?;
        }
        assert_refused(fixture, &*client, &key, permit(2), "beside 2 holds").await?;
        release_held(&*client, &holds[1]).await?;
        hold_as(fixture, &*client, &key, permit(2)).await.map(drop)
    });

    suite.when(permits, "permit::the_release_of_any_hold_admits_a_waiter", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        for released in 0..3 {
            let key = key("any");
            let mode = permit(3);
            let mut holds = Vec::new();
            for _ in 0..3 {
                holds.push(hold_as(fixture, &*ours, &key, mode).await?);
            }
            let waiter = Waiter::start(Arc::clone(&theirs), claim_as(fixture, &key, mode)).await;
            release_held(&*ours, &holds[released]).await?;
            release_held(&*theirs, &waiter.granted().await?).await?;
        }
        Ok(())
    });

    // The first permit stays held, so the waiters must pass the second one on among themselves.
    suite.when(permits, "permit::one_release_admits_one_of_two_waiters", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let key = key("one");
        let _staying = hold_as(fixture, &*ours, &key, permit(2)).await?;
        let leaving = hold_as(fixture, &*ours, &key, permit(2)).await?;
        let one = Waiter::start(Arc::clone(&theirs), claim_as(fixture, &key, permit(2))).await;
        let two = Waiter::start(Arc::clone(&theirs), claim_as(fixture, &key, permit(2))).await;
        release_held(&*ours, &leaving).await?;
        let (Either::Left((granted, other)) | Either::Right((granted, other))) =
            select(Box::pin(one.granted()), Box::pin(two.granted())).await;
        assert_holders(&*ours, &key, "with two waiters and one free permit", 2).await?;
        release_held(&*theirs, &granted?).await?;
        release_held(&*theirs, &other.await?).await
    });

    // The holder neither renews nor releases its permit, and another keeps the group alive.
    suite.when(permits && entry, "permit::a_waiter_gets_one_after_its_ttl_and_not_before", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let key = key("crash");
        let _staying = hold_as(fixture, &*ours, &key, permit(2)).await?;
        let dead = take(&*ours, &claim(fixture, &key, steady(fixture)).with_mode(permit(2))).await?;
        let waiter = Waiter::start(Arc::clone(&theirs), claim_as(fixture, &key, permit(2))).await;
        let grant = waiter.granted_after(dead.ttl).await?;
        let step = format!("wait for a permit of `{key}`");
        let early = deadline(dead.sent_at, dead.ttl).remaining();
        expect_so(step, early.is_zero(), "no grant before the holder's deadline", format!("one {early:?} early"));
        release_held(&*theirs, &grant).await
    });

    suite.when(permits, "permit::the_largest_size_is_granted_and_a_larger_one_refused", async |fixture| {
        let client = fixture.connect().await;
        let key = key("largest");
        release_held(&*client, &hold_as(fixture, &*client, &key, permit(Mode::MAX_PERMITS)).await?).await?;
        let larger = claim_as(fixture, &key, Mode::from_stored_size(Some(1_001)));
        let step = format!("acquire of `{key}` ({})", larger.mode);
        expect_error(step, client.try_acquire(&larger).await, ErrorKind::InvalidInput);
        assert_free(fixture, &*client, &key).await
    });

    suite.when(permits, "permit::seven_contenders_and_a_writer_never_exceed_the_size", async |fixture| {
        contend_in_modes(fixture, &[[permit(3); 7].as_slice(), &[Mode::Exclusive]].concat()).await
    });
}
