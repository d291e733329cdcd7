//! The contract of `Backend::inspect`.

use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{LockKey, Options, Result};

use super::expect::{expect, expect_so, release_held};
use super::steps::{Waiter, claim, eventually, hold, hold_until_it_ends, key, long, renew, take};
use super::trial::Suite;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { entry, .. } = suite;

    // Checks whether the lock is held, and that everything else that the store reports is correct. Another client
    // inspects the lock, after a renewal and a failed attempt. The label has the maximum length.
    suite.always("inspect::it_reports_whether_the_lock_is_held_and_what_the_store_knows", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let label = "é".repeat(Options::MAX_LABEL_LEN / 2);
        let claim = claim(fixture, &key("look"), long(fixture)).with_label(label.as_str());
        let step = format!("inspect of `{}`", claim.key);
        let before = format!("{step} before its first grant");
        expect_so(before, !theirs.inspect(&claim.key).await?.held, "not held", "held");
        let grant = take(&*ours, &claim).await?;
        renew(&*ours, &grant, grant.ttl).await?;
        let failed = self::claim(fixture, &claim.key, long(fixture)).with_label("another");
        expect(format!("acquire of `{}` by another", claim.key), &theirs.try_acquire(&failed).await?.is_some(), &false);
        let seen = theirs.inspect(&claim.key).await?;
        let right = |remaining: Duration| !remaining.is_zero() && remaining <= grant.ttl;
        let held = format!("{step} while it is held");
        expect_so(&held, seen.held, "held", &seen);
        expect_so(&held, seen.holder.as_ref().is_none_or(|holder| !holder.is_empty()), "no empty holder", &seen);
        expect_so(&held, seen.label.as_ref().is_none_or(|seen| *seen == label), format!("the label {label:?}"), &seen);
        let token = seen.fencing_token.or(grant.fencing_token);
        expect(format!("token in an {held}"), &token, &grant.fencing_token);
        expect_so(&held, seen.remaining.is_none_or(right), format!("at most {:?} remaining", grant.ttl), &seen);
        expect_so(&held, seen.waiters.is_none_or(|waiters| waiters == 0), "no waiters", &seen);
        release_held(&*ours, &grant).await?;
        expect_nothing(&*theirs, &claim.key, "after its release").await
    });

    suite.when(entry, "inspect::a_lease_that_has_ended_is_seen_as_free", async |fixture| {
        let client = fixture.connect().await;
        let held = hold_until_it_ends(fixture, &*client, &key("ended")).await?;
        let when = "after its lease has ended, without an access since";
        expect_nothing(&*client, &held.claim.key, when).await
    });

    suite.always("inspect::it_counts_the_waiters_or_omits_their_number", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold(fixture, &*ours, &key("count")).await?;
        // A waiter may report that it waits before the store counts it, and its subscription may outlast the wait.
        let counted = async |count| {
            eventually(&format!("{count} waiters for `{}` are counted", held.claim.key), async || {
                ours.inspect(&held.claim.key)
                    .await
                    .is_ok_and(|seen| seen.waiters.is_none_or(|waiters| waiters == count))
            })
            .await;
        };
        counted(0).await;
        let waiter = Waiter::start(theirs, claim(fixture, &held.claim.key, long(fixture))).await;
        counted(1).await;
        waiter.stop();
        waiter.ended_empty().await?;
        counted(0).await;
        release_held(&*ours, &held).await
    });
}

/// Checks that the lock is not held, and that the store reports nothing about a former holder.
async fn expect_nothing(client: &dyn Backend, key: &LockKey, when: &str) -> Result<()> {
    let seen = client.inspect(key).await?;
    let nothing = !seen.held && seen.holder.is_none() && seen.label.is_none() && seen.remaining.is_none();
    expect_so(format!("inspect of `{key}` {when}"), nothing, "not held, and no holder", &seen);
    Ok(())
}
