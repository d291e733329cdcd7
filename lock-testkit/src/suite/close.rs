//! The contract of `Backend::close`.

use std::sync::Arc;

use lock_core::{Lease, Locks, Options};

use super::expect::{expect_so, release_guard, release_held, soon};
use super::steps::{Waiter, assert_free, assert_held, claim, eventually, hold, key, long, steady};
use super::trial::Suite;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { session, .. } = suite;

    // One client is closed. The locks of another client remain.
    suite.always("close::it_ends_in_bounded_time_and_leaves_other_clients_alone", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("close")).await?;
        let gone = hold(fixture, &*theirs, &key("closed")).await?;
        release_held(&*theirs, &gone).await?;
        soon(format!("close of a client that has used `{}`", gone.claim.key), theirs.close()).await?;
        assert_held(fixture, &*ours, &held.claim.key).await?;
        release_held(&*ours, &held).await
    });

    // Two `Locks` share one backend, and one of them is shut down. The other one keeps its locks, and its waiter keeps
    // its queue entry.
    suite.always("close::it_leaves_other_users_of_the_backend_alone", async |fixture| {
        let shared = fixture.connect().await;
        let stranger = fixture.connect().await;
        let [ending, going_on] = [(); 2].map(|()| Locks::with_options(Arc::clone(&shared), Options::new()));
        let held = key("shared");
        let wanted = key("waited");
        let guard = going_on.lock(held.as_str())?.with_lease(Lease::renewed(steady(fixture))).acquire().await?;
        let theirs = hold(fixture, &*stranger, &wanted).await?;
        let waiter = Waiter::start(Arc::clone(&shared), claim(fixture, &wanted, long(fixture))).await;
        let other = ending.lock(key("ending").as_str())?.acquire().await?;

        soon("shutdown of one of two `Locks` on one backend", ending.shutdown()).await?;
        let step = format!("lock `{}` of the `Locks` that was shut down", other.key());
        expect_so(step, !other.is_held(), "lost", "held");
        for _renewal in 0..2 {
            let before = guard.deadline();
            eventually("the other's lock is renewed", async || guard.deadline() > before).await;
            assert_held(fixture, &*stranger, &held).await?;
        }
        expect_so(format!("lock `{held}` of the other `Locks`"), guard.is_held(), "held", "lost");
        let late = match fixture.guarantees().fair {
            true => Some(Waiter::start(Arc::clone(&stranger), claim(fixture, &wanted, long(fixture))).await),
            false => None,
        };
        release_held(&*stranger, &theirs).await?;
        let granted = waiter.granted().await?;
        late.as_ref().inspect(|late| late.assert_waiting());
        release_held(&*shared, &granted).await?;
        if let Some(late) = late {
            release_held(&*stranger, &late.granted().await?).await?;
        }
        release_guard(guard).await?;
        assert_free(fixture, &*stranger, &held).await?;

        // The backend can be used again, and then closed again.
        assert_free(fixture, &*shared, &held).await?;
        going_on.shutdown().await
    });

    // Session stores: closing the client ends its session, and a lock of that session goes to the next waiter. The
    // grant is dropped first, because a session does not end while it has a grant.
    suite.when(session, "close::a_lock_of_the_closed_session_goes_to_the_next_waiter", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("session")).await?;
        let key = held.claim.key.clone();
        let waiter = Waiter::start(Arc::clone(&theirs), claim(fixture, &key, long(fixture))).await;
        drop(held);
        soon(format!("close of the client that held `{key}`"), ours.close()).await?;
        let grant = waiter.granted().await?;
        release_held(&*theirs, &grant).await?;
        assert_free(fixture, &*theirs, &key).await
    });
}
