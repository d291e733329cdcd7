//! Shared locks: readers and writers wait in one queue, so neither starves.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::backend::{Backend, Grant};
use lock_core::{Mode, Moment, Result};

use super::Fixture;
use super::exclusion::contend_in_modes;
use super::expect::{expect_so, release_held};
use super::steps::{Waiter, assert_free, assert_holders, assert_refused, claim_as, hold, hold_as, key, permit};
use super::trial::Suite;

/// After this time, a strategy that is not fair may pass over a waiter that has not taken the free lock. It cannot tell
/// a slow waiter from a dead one.
const TURN: Duration = Duration::from_millis(500);

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { shared, permits, .. } = suite;

    suite.when(shared, "shared::a_reader_does_not_overtake_a_waiting_writer", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let key = key("overtake");
        let first = hold_as(fixture, &*ours, &key, Mode::Shared).await?;
        let writer = Waiter::start_in_place(Arc::clone(&theirs), claim_as(fixture, &key, Mode::Exclusive), 1).await;
        assert_refused(fixture, &*ours, &key, Mode::Shared, "behind a waiting writer").await?;
        let reader = Waiter::start_in_place(Arc::clone(&ours), claim_as(fixture, &key, Mode::Shared), 2).await;
        serve_in_order(fixture, &*ours, &first, vec![(&*theirs, writer)], reader).await
    });

    suite.when(shared, "shared::a_reader_does_not_wait_for_a_later_writer", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let key = key("later");
        let first = hold(fixture, &*ours, &key).await?;
        let one = Waiter::start_in_place(Arc::clone(&theirs), claim_as(fixture, &key, Mode::Shared), 1).await;
        let two = Waiter::start_in_place(Arc::clone(&ours), claim_as(fixture, &key, Mode::Shared), 2).await;
        let writer = Waiter::start_in_place(Arc::clone(&ours), claim_as(fixture, &key, Mode::Exclusive), 3).await;
        serve_in_order(fixture, &*ours, &first, vec![(&*theirs, one), (&*ours, two)], writer).await
    });

    suite.when(shared, "shared::a_reader_joins_when_the_writer_before_it_gives_up", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let key = key("gives-up");
        let first = hold_as(fixture, &*ours, &key, Mode::Shared).await?;
        let writer = Waiter::start_in_place(Arc::clone(&theirs), claim_as(fixture, &key, Mode::Exclusive), 1).await;
        let reader = Waiter::start_in_place(Arc::clone(&ours), claim_as(fixture, &key, Mode::Shared), 2).await;
        writer.stop();
        writer.ended_empty().await?;
        release_held(&*ours, &reader.granted().await?).await?;
        release_held(&*ours, &first).await?;
        assert_free(fixture, &*theirs, &key).await
    });

    suite.when(shared && permits, "shared::readers_use_up_permits_but_have_no_limit", async |fixture| {
        let client = fixture.connect().await;
        let key = key("mixed");
        let _holds =
            [hold_as(fixture, &*client, &key, Mode::Shared).await?, hold_as(fixture, &*client, &key, permit(2)).await?];
        assert_refused(fixture, &*client, &key, permit(2), "beside a reader and a permit").await?;
        let _reader = hold_as(fixture, &*client, &key, Mode::Shared).await?;
        assert_holders(&*client, &key, "with two readers and a permit", 3).await
    });

    suite.when(shared && permits, "shared::later_readers_and_larger_permits_do_not_delay_a_permit", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        for mode in [Mode::Shared, permit(10)] {
            let key = key("smaller");
            let first = hold_as(fixture, &*ours, &key, mode).await?;
            let small = Waiter::start_in_place(Arc::clone(&theirs), claim_as(fixture, &key, permit(1)), 1).await;
            // A store either refuses this claim, or does not count it against the waiter.
            let later = ours.try_acquire(&claim_as(fixture, &key, mode)).await?;
            release_held(&*ours, &first).await?;
            release_held(&*theirs, &small.granted().await?).await?;
            if let Some(later) = later {
                release_held(&*ours, &later).await?;
            }
        }
        Ok(())
    });

    suite.when(shared, "shared::six_readers_and_two_writers_never_overlap", async |fixture| {
        contend_in_modes(fixture, &[[Mode::Shared; 6].as_slice(), &[Mode::Exclusive; 2]].concat()).await
    });
}

/// Releases `held`, and checks that the `earlier` waiters hold the lock together before the `later` one gets it. `held`
/// and `later` belong to `client`.
async fn serve_in_order(
    fixture: &dyn Fixture,
    client: &dyn Backend,
    held: &Grant,
    earlier: Vec<(&dyn Backend, Waiter)>,
    later: Waiter,
) -> Result<()> {
    let turn_ends = Moment::now().saturating_add(TURN);
    let are_served = AtomicBool::new(false);
    release_held(client, held).await?;
    let serve_earlier = async {
        let mut holds = Vec::new();
        for (client, waiter) in earlier {
            holds.push((client, waiter.granted().await?));
        }
        are_served.store(true, Ordering::Relaxed);
        for (client, grant) in holds {
            release_held(client, &grant).await?;
        }
        Ok(())
    };
    let serve_later = async {
        let grant = later.granted().await?;
        let were_slow = !fixture.guarantees().fair && turn_ends.remaining().is_zero();
        let is_in_order = are_served.load(Ordering::Relaxed) || were_slow;
        let step = format!("wait for `{}` ({})", grant.claim.key, grant.claim.mode);
        expect_so(step, is_in_order, "a grant after those of the earlier waiters", "one before them");
        release_held(client, &grant).await
    };
    // The later one is polled first, so that a grant beside the earlier ones is noticed.
    tokio::try_join!(biased; serve_later, serve_earlier).map(drop)
}
