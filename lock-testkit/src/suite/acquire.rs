//! The contract of `Backend::try_acquire`.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Stop};
use lock_core::{Effect, ErrorKind, Lease, Moment, Owner, Result};

use super::expect::{MARGIN, expect, expect_error, expect_so, expect_some, release_held};
use super::steps::{
    another, assert_free, assert_held, claim, deadline, hold, hold_after, hold_shortly, hold_soon, key, long, renew,
    short, steady, store_ttl, take,
};
use super::trial::Suite;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { entry, remote, idempotent, reentrant, checked_renewal, .. } = suite;

    suite.always("acquire::a_free_lock_is_granted_and_a_held_one_is_not", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let key = key("free");
        let grant = hold(fixture, &*ours, &key).await?;
        assert_held(fixture, &*ours, &key).await?;
        assert_held(fixture, &*theirs, &key).await?;
        release_held(&*ours, &grant).await?;
        assert_free(fixture, &*theirs, &key).await
    });

    // The ttl is the requested one, rounded up to the store's step. `sent_at` is between the client's send and the
    // start of the ttl in the store.
    suite.when(entry, "acquire::the_grant_carries_the_ttl_that_the_store_gave_and_sent_at", async |fixture| {
        let client = fixture.connect().await;
        let asked = short(fixture) + fixture.guarantees().ttl_step / 2;
        let claim = claim(fixture, &key("honest"), asked);
        let before = Moment::now();
        let grant = take(&*client, &claim).await?;
        expect_sent_since(before, &grant);
        expect(format!("ttl of a grant of `{}` for {asked:?}", claim.key), &grant.ttl, &store_ttl(fixture, asked));
        expect(format!("claim in the grant of `{}`", claim.key), &grant.claim.id, &claim.id);
        expect_no_more_than_the_store_keeps(&*client, &grant, grant.sent_at, grant.ttl).await?;
        // A number in the store could truncate the longest ttls.
        let odd = long(fixture) + Duration::from_millis(999);
        for asked in [long(fixture), odd, Duration::from_secs(86_400), Lease::MAX_TTL] {
            let mut claim = self::claim(fixture, &key("honest-long"), long(fixture));
            claim.lease = Lease::renewed(asked);
            let grant = take(&*client, &claim).await?;
            expect_no_more_than_the_store_keeps(&*client, &grant, grant.sent_at, grant.ttl).await?;
            release_held(&*client, &grant).await?;
        }
        Ok(())
    });

    // As other clients see it: no other client gets the lock before the holder's deadline, and one does soon after it.
    suite.when(entry, "acquire::the_lock_is_taken_until_the_deadline_and_no_longer", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let key = key("until");
        let held = hold_shortly(fixture, &*ours, &key).await?;
        hold_after(fixture, &*theirs, &key, held.sent_at, held.ttl).await
    });

    suite.when(idempotent, "acquire::the_same_claim_again_finds_its_own_grant_and_counts_once", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let claim = claim(fixture, &key("again"), long(fixture));
        let first = take(&*ours, &claim).await?;
        let second = take(&*ours, &claim).await?;
        let step = format!("repeated acquire of `{}` by the same claim", claim.key);
        expect_so(&step, second.sent_at >= first.sent_at, "a later sent_at", second.sent_at);
        expect(format!("token of a {step}"), &second.fencing_token, &first.fencing_token);
        assert_held(fixture, &*theirs, &claim.key).await?;
        release_held(&*ours, &second).await?;
        assert_free(fixture, &*theirs, &claim.key).await
    });

    // The first grant's ttl passes, and no other client gets the lock before the second grant's deadline.
    suite.when(idempotent && entry, "acquire::the_same_claim_again_restarts_its_ttl", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let claim = claim(fixture, &key("restart"), short(fixture));
        let first = take(&*ours, &claim).await?;
        tokio::time::sleep(first.ttl / 2).await;
        let second = take(&*ours, &claim).await?;
        let step = format!("repeated acquire of `{}` by the same claim", claim.key);
        expect_so(step, second.sent_at > first.sent_at, "a later sent_at", second.sent_at);
        hold_after(fixture, &*theirs, &claim.key, second.sent_at, second.ttl).await
    });

    // The store remembers the claim for as long as the lock exists, also if a renewal has extended the lock beyond its
    // first ttl.
    suite.when(
        idempotent && checked_renewal && entry,
        "acquire::the_same_claim_again_after_a_renewal_counts_once",
        async |fixture| {
            let ours = fixture.connect().await;
            let theirs = fixture.connect().await;
            let claim = claim(fixture, &key("again"), steady(fixture));
            let first = take(&*ours, &claim).await?;
            renew(&*ours, &first, long(fixture)).await?;
            tokio::time::sleep(first.ttl + Duration::from_millis(50)).await;
            let second = take(&*ours, &claim).await?;
            release_held(&*ours, &second).await?;
            assert_free(fixture, &*theirs, &claim.key).await
        },
    );

    // Not idempotent: after a lost reply, the claim finds the lock held by itself.
    suite.when(!idempotent, "acquire::the_same_claim_again_is_locked_out", async |fixture| {
        let client = fixture.connect().await;
        let claim = claim(fixture, &key("lockout"), long(fixture));
        let grant = take(&*client, &claim).await?;
        let again = client.try_acquire(&claim).await?;
        let step = format!("repeated acquire of `{}` by the same claim", claim.key);
        expect_so(step, again.is_none(), "no grant", &again);
        release_held(&*client, &grant).await
    });

    suite.when(reentrant, "acquire::the_same_owner_under_another_claim_is_granted_again", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let outer = hold(fixture, &*ours, &key("reenter")).await?;
        let inner = take(&*theirs, &another(&outer.claim)).await?;
        expect(format!("token of a re-entry of `{}`", outer.claim.key), &inner.fencing_token, &outer.fencing_token);
        assert_held(fixture, &*theirs, &outer.claim.key).await?;
        // The grants may be released in any order, here the first one first.
        release_held(&*ours, &outer).await?;
        assert_held(fixture, &*theirs, &outer.claim.key).await?;
        renew(&*theirs, &inner, inner.ttl).await?;
        release_held(&*theirs, &inner).await?;
        assert_free(fixture, &*theirs, &outer.claim.key).await
    });

    suite.when(!reentrant, "acquire::the_same_owner_under_another_claim_is_refused", async |fixture| {
        let client = fixture.connect().await;
        let grant = hold(fixture, &*client, &key("refuse")).await?;
        let again = client.try_acquire(&another(&grant.claim)).await?;
        expect_so(format!("acquire of `{}` by its own holder", grant.claim.key), again.is_none(), "no grant", &again);
        release_held(&*client, &grant).await?;
        assert_free(fixture, &*client, &grant.claim.key).await
    });

    // Re-entrant: a repeated claim of an inner hold counts once, even if that hold has outlived the outer one.
    suite.when(reentrant && idempotent && entry, "acquire::a_longer_re_entry_again_counts_once", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let outer = hold_shortly(fixture, &*ours, &key("longer")).await?;
        let mut claim = another(&outer.claim);
        claim.lease = Lease::renewed(long(fixture));
        take(&*ours, &claim).await?;
        tokio::time::sleep(outer.ttl + Duration::from_millis(50)).await;
        let inner = take(&*ours, &claim).await?;
        release_held(&*ours, &inner).await?;
        // The outer hold ends with its own ttl, or lasts as long as the inner one.
        let _ended_or_not = ours.release(&outer).await?;
        assert_free(fixture, &*theirs, &claim.key).await
    });

    // Re-entrant: an inner hold with a shorter ttl does not shorten the lease of the outer hold.
    suite.when(reentrant && entry, "acquire::a_shorter_re_entry_does_not_shorten_the_lease", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let outer = hold(fixture, &*ours, &key("shorter")).await?;
        let mut claim = another(&outer.claim);
        claim.lease = Lease::fixed(short(fixture));
        let inner = take(&*ours, &claim).await?;
        tokio::time::sleep(inner.ttl + Duration::from_millis(50)).await;
        assert_held(fixture, &*theirs, &outer.claim.key).await?;
        release_held(&*ours, &outer).await
    });

    // Re-entrant: when the outer hold has ended by its own ttl, the inner hold still holds the lock, and is inspected
    // and listed.
    suite.when(reentrant && entry, "acquire::an_inner_hold_outlives_the_outer_one", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let outer = hold_shortly(fixture, &*ours, &key("outlives")).await?;
        let mut claim = another(&outer.claim);
        claim.lease = Lease::renewed(long(fixture));
        let inner = take(&*ours, &claim).await?;
        tokio::time::sleep(outer.ttl + Duration::from_millis(50)).await;
        let when = format!("`{}` after the end of its outer hold", claim.key);
        let seen = theirs.inspect(&claim.key).await?;
        let right = seen.held && seen.remaining.is_none_or(|remaining| remaining > inner.ttl / 2);
        expect_so(format!("inspect of {when}"), right, "held, for as long as the inner hold", &seen);
        if let Ok(listed) = theirs.list(claim.key.as_str()).await {
            expect(format!("list of {when}"), &listed.as_slice(), &std::slice::from_ref(&claim.key));
        }
        assert_held(fixture, &*theirs, &claim.key).await?;
        release_held(&*ours, &inner).await
    });

    // A store that truncates owners would take two owners for the same one.
    suite.always("acquire::owners_that_differ_in_one_bit_are_distinct", async |fixture| {
        let client = fixture.connect().await;
        let claim = claim(fixture, &key("bit"), long(fixture));
        let held = take(&*client, &claim).await?;
        for bit in [0, 31, 32, 63, 64, 127] {
            let owner = Owner::from_bits(claim.owner.bits() ^ (1 << bit));
            let granted = client.try_acquire(&Claim::new(claim.key.clone(), owner, claim.lease)).await?;
            let step = format!("acquire of `{}` by an owner that differs in bit {bit}", claim.key);
            expect_so(step, granted.is_none(), "no grant", &granted);
        }
        release_held(&*client, &held).await
    });

    // A late repetition of a claim whose lock has ended finds the lock held, and gets a new grant when the lock is free
    // again.
    suite.when(entry, "acquire::a_claim_that_has_ended_is_refused_while_another_holds", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let old = hold_shortly(fixture, &*ours, &key("stale")).await?;
        let next = hold_soon(fixture, &*theirs, &old.claim.key, old.ttl + MARGIN).await?;
        let repeated = ours.try_acquire(&old.claim).await?;
        let step = format!("acquire of `{}` by a claim that has ended, while another holds", old.claim.key);
        expect_so(step, repeated.is_none(), "no grant", &repeated);
        release_held(&*theirs, &next).await?;
        let again = take(&*ours, &old.claim).await?;
        let grows = next.fencing_token.is_none() || again.fencing_token > next.fencing_token;
        let step = format!("token of `{}` for a claim that had ended", old.claim.key);
        expect_so(step, grows, format!("more than {:?}", next.fencing_token), again.fencing_token);
        Ok(())
    });

    // One of twenty calls must show this, because a busy machine may delay any call before its send.
    suite.when(entry && remote, "acquire::sent_at_is_before_the_reply", async |fixture| {
        let client = fixture.connect().await;
        let key = key("sent");
        let mut shown = [("try_acquire", false), ("acquire", false), ("renew", false)];
        for _ in 0..20 {
            let (held, times) = CallTimes::of(hold(fixture, &*client, &key)).await?;
            shown[0].1 |= times.has_request_after(held.sent_at);
            release_held(&*client, &held).await?;
            let claim = claim(fixture, &key, long(fixture));
            let (granted, times) = CallTimes::of(client.acquire(&claim, &Stop::new())).await?;
            let held = expect_some(format!("wait for `{key}`, which is free"), granted, "a grant");
            shown[1].1 |= times.has_request_after(held.sent_at);
            let (renewal, times) = CallTimes::of(renew(&*client, &held, held.ttl)).await?;
            shown[2].1 |= times.has_request_after(renewal.sent_at);
            release_held(&*client, &held).await?;
            if shown.iter().all(|(_, is_shown)| *is_shown) {
                break;
            }
        }
        for (call, is_shown) in shown {
            let step = format!("sent_at in twenty calls of {call} for `{key}`");
            expect_so(step, is_shown, "a moment before the last request", format_args!("the end of each call"));
        }
        Ok(())
    });

    suite.when(entry, "acquire::a_failed_attempt_changes_nothing", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let held = hold_shortly(fixture, &*ours, &key("fail")).await?;
        let before = ours.inspect(&held.claim.key).await?;
        for _ in 0..3 {
            let attempt = claim(fixture, &held.claim.key, long(fixture));
            if let Some(early) = theirs.try_acquire(&attempt).await? {
                let ended = Moment::now() >= deadline(held.sent_at, held.ttl);
                expect_so(format!("acquire of `{}` while it is held", held.claim.key), ended, "no grant", early);
                return Ok(());
            }
        }
        let after = ours.inspect(&held.claim.key).await?;
        if after.held {
            let step = format!("inspect of `{}` after failed attempts", held.claim.key);
            expect(&step, &(&after.holder, after.fencing_token), &(&before.holder, before.fencing_token));
            let shorter = after.remaining <= before.remaining;
            expect_so(step, shorter, format!("at most {:?} remaining", before.remaining), after.remaining);
        }
        // The failed attempts also leave nothing that would keep the lock beyond the holder's own ttl.
        hold_soon(fixture, &*theirs, &held.claim.key, held.ttl + MARGIN).await.map(drop)
    });

    // The ttl is refused before a request is sent. The error names the backend and the key.
    suite.always("acquire::a_ttl_that_the_store_cannot_keep_is_refused", async |fixture| {
        let client = fixture.connect().await;
        let key = key("range");
        let below = fixture.guarantees().min_ttl.saturating_sub(Duration::from_nanos(1));
        for ttl in
            [Duration::ZERO, Duration::from_nanos(1), below, Lease::MAX_TTL + Duration::from_secs(1), Duration::MAX]
        {
            let mut claim = claim(fixture, &key, ttl);
            for lease in [Lease::fixed(ttl), Lease::renewed(ttl)] {
                claim.lease = lease;
                let step = format!("acquire of `{key}` with a ttl of {ttl:?}");
                let tried = expect_error(&step, client.try_acquire(&claim).await, ErrorKind::InvalidInput);
                let waited = client.acquire(&claim, &Stop::new()).await;
                let waited = expect_error(format!("waiting {step}"), waited, ErrorKind::InvalidInput);
                for error in [tried, waited] {
                    expect(format!("effect of the {step}"), &error.effect(), &Effect::None);
                    expect(format!("backend in the error of the {step}"), &error.backend(), &client.name());
                    expect(format!("key in the error of the {step}"), &error.key(), &Some(&key));
                }
            }
        }
        assert_free(fixture, &*client, &key).await
    });

    suite.when(entry, "acquire::the_shortest_ttl_is_granted", async |fixture| {
        let client = fixture.connect().await;
        let minimum = fixture.guarantees().min_ttl;
        let grant = take(&*client, &claim(fixture, &key("minimum"), minimum)).await?;
        expect(format!("ttl of a grant of `{}`", grant.claim.key), &grant.ttl, &store_ttl(fixture, minimum));
        hold_after(fixture, &*client, &grant.claim.key, grant.sent_at, grant.ttl).await
    });
}

/// If the store reports the remaining ttl of an entry, checks that an answer did not claim more. The tolerance of 10 ms
/// is for clocks that count whole milliseconds.
pub(super) async fn expect_no_more_than_the_store_keeps(
    client: &dyn Backend,
    grant: &Grant,
    sent_at: Moment,
    ttl: Duration,
) -> Result<()> {
    let key = &grant.claim.key;
    let Some(remaining) = client.inspect(key).await?.remaining else { return Ok(()) };
    let step = format!("what the store keeps of `{key}` after an answer of {ttl:?}");
    expect_so(&step, remaining <= ttl, "no more than the answer", remaining);
    let ends = Moment::now().saturating_add(remaining + Duration::from_millis(10));
    let missing = sent_at.saturating_add(ttl).saturating_duration_since(ends);
    expect_so(step, missing.is_zero(), "no less than the answer", format!("{missing:?} less"));
    Ok(())
}

/// Checks that `sent_at` of a grant is a moment during the call that returned the grant.
pub(super) fn expect_sent_since(before: Moment, grant: &Grant) {
    let step = format!("sent_at of a grant of `{}`", grant.claim.key);
    expect_so(step, (before..=Moment::now()).contains(&grant.sent_at), "a moment during the call", grant.sent_at);
}

/// The times of a call that its caller can observe.
struct CallTimes {
    began: Moment,
    /// The start and the end of its last wait.
    last_wait: Option<(Moment, Moment)>,
    ended: Moment,
}

impl CallTimes {
    async fn of<T>(call: impl Future<Output = Result<T>>) -> Result<(T, Self)> {
        let mut call = pin!(call);
        let began = Moment::now();
        let mut polled = None;
        let mut last_wait = None;
        let answer = poll_fn(|context| {
            last_wait = polled.map(|since| (since, Moment::now()));
            let poll = call.as_mut().poll(context);
            polled = Some(Moment::now());
            poll
        });
        Ok((answer.await?, Self { began, last_wait, ended: Moment::now() }))
    }

    /// Whether a request fits between `sent_at` and the end of the call. Any number of reads may come before it.
    fn has_request_after(&self, sent_at: Moment) -> bool {
        let latest_share = match self.last_wait {
            Some((since, _)) if sent_at <= since => 1.0,
            // The call has not waited again, so only a request that blocks could follow.
            Some((_, until)) if sent_at >= until => 0.5,
            // Another task may send the requests, unseen by the caller. Passing on their answer takes some time, too.
            _ => 0.9,
        };
        let [before, all] = [sent_at, self.ended].map(|moment| moment.saturating_duration_since(self.began));
        before.is_zero() || before.div_duration_f64(all) < latest_share
    }
}
