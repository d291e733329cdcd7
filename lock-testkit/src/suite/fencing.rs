//! Fencing tokens, as the backend returns them.

use std::time::Duration;

use lock_core::backend::{Expiry, Fencing, Grant};
use lock_core::{FencingToken, Moment, Release};

use super::expect::{MARGIN, expect, expect_force, expect_so, expect_some, release_held};
use super::steps::{another, hold, hold_shortly, hold_soon, hold_until_it_ends, key, renew, take};
use super::trial::Suite;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { entry, fenced, server_clock, stride, .. } = suite;

    // Tokens grow with every kind of hand-over. A double holds them exactly, unless they come from consensus.
    suite.when(fenced, "fencing::tokens_strictly_grow_over_hand_overs", async move |fixture| {
        let clients = [fixture.connect().await, fixture.connect().await];
        let key = key("grow");
        let mut tokens = Vec::new();
        for round in 0..100 / stride {
            let client = &clients[round % 2];
            let grant = hold(fixture, &**client, &key).await?;
            tokens.push(token(&grant));
            match round % 10 {
                7 => expect_force(&**client, &key, "while it is held", Release::Released).await?,
                8 => drop(client.abandon(&grant.claim).await?),
                _ => release_held(&**client, &grant).await?,
            }
        }
        let expiring = hold_shortly(fixture, &*clients[0], &key).await?;
        tokens.push(token(&expiring));
        let ttl = expiring.ttl;
        if fixture.guarantees().expiry == Expiry::Session {
            // The entry lives as long as its session, and the session lives as long as the grant.
            drop(expiring);
            clients[0].close().await?;
        }
        let next = hold_soon(fixture, &*clients[1], &key, ttl + MARGIN).await?;
        tokens.push(token(&next));
        release_held(&*clients[1], &next).await?;
        for (round, pair) in tokens.windows(2).enumerate() {
            let step = format!("token of `{key}` at grant {} of {}", round + 2, tokens.len());
            expect_so(step, pair[0] < pair[1], format!("more than {}", pair[0]), pair[1]);
        }
        // The revisions of a cluster may begin at any number, and need only fit into a `BIGINT`.
        let bits = if fixture.guarantees().fencing == Fencing::Consensus { 63 } else { 53 };
        expect_so(format!("token of `{key}`"), token(&next) < 1 << bits, format!("less than 2^{bits}"), token(&next));
        Ok(())
    });

    // A renewal does not change the token. Neither does a re-entry or a repeated acquire, if the backend supports them.
    suite.when(fenced, "fencing::a_token_stays_the_same_while_its_owner_holds", async |fixture| {
        let client = fixture.connect().await;
        let held = hold(fixture, &*client, &key("stay")).await?;
        renew(&*client, &held, held.ttl).await?;
        if fixture.guarantees().idempotent_acquire {
            same_token("repeated acquire", &held, take(&*client, &held.claim).await?.fencing_token);
        }
        if fixture.guarantees().reentrant {
            let inner = take(&*client, &another(&held.claim)).await?;
            same_token("re-entry", &held, inner.fencing_token);
            release_held(&*client, &inner).await?;
        }
        let seen = client.inspect(&held.claim.key).await?.fencing_token;
        same_token("inspect", &held, seen.or(held.fencing_token));
        release_held(&*client, &held).await
    });

    // A new client's token is greater, however the previous lock ended, and although the previous client was closed.
    suite.when(fenced, "fencing::tokens_outlive_the_lock_and_its_clients", async |fixture| {
        let key = key("outlive");
        let mut last = 0;
        let mut end = "no lock yet";
        for next_end in ["a release", "a forced release", "an abandoned claim", "a release"] {
            let client = fixture.connect().await;
            let grant = hold(fixture, &*client, &key).await?;
            let step = format!("token of `{key}` for a new client after {end}");
            expect_so(step, token(&grant) > last, format!("more than {last}"), token(&grant));
            (last, end) = (token(&grant), next_end);
            match end {
                "a forced release" => expect_force(&*client, &key, "while it is held", Release::Released).await?,
                "an abandoned claim" => drop(client.abandon(&grant.claim).await?),
                _ => release_held(&*client, &grant).await?,
            }
            client.close().await?;
        }
        Ok(())
    });

    // The store still has the entry of an ended lease. An operation on the entry does not reset its token.
    suite.when(fenced && entry, "fencing::an_operation_on_an_ended_lock_does_not_reset_its_token", async |fixture| {
        let client = fixture.connect().await;
        let mut last = hold_until_it_ends(fixture, &*client, &key("looked")).await?;
        for operation in ["inspect", "list", "release", "renew", "force_release"] {
            let key = last.claim.key.clone();
            match operation {
                "inspect" => drop(client.inspect(&key).await?),
                "list" => drop(client.list(key.as_str()).await),
                "release" => drop(client.release(&last).await.map(|_not_held| ())),
                "renew" => drop(renew(&*client, &last, last.ttl).await),
                _ => expect_force(&*client, &key, "after its lease has ended", Release::NotHeld).await?,
            }
            let next = hold_until_it_ends(fixture, &*client, &key).await?;
            let step = format!("token of `{key}` after {operation} on an entry that had ended");
            expect_so(step, token(&next) > token(&last), format!("more than {}", token(&last)), token(&next));
            last = next;
        }
        Ok(())
    });

    // If a name has no last token, for example after a loss of all data, its first token is the server's time. The
    // difference between two such tokens is the time that has passed, whatever the clock shows. A correct clock never
    // shows a time before 2020.
    suite.when(server_clock, "fencing::a_new_name_gets_the_servers_time", async |fixture| {
        const YEAR_2020: u64 = 1_577_836_800_000_000;
        let client = fixture.connect().await;
        let before = Moment::now();
        let keys = [key("clock"), key("clock")];
        let first = hold(fixture, &*client, &keys[0]).await?;
        let first_ended = Moment::now();
        let step = format!("token of the new name `{}`", keys[0]);
        expect_so(step, token(&first) > YEAR_2020, "microseconds since 1970", token(&first));
        tokio::time::sleep(Duration::from_millis(300)).await;
        let second_began = Moment::now();
        let second = hold(fixture, &*client, &keys[1]).await?;
        let at_least = second_began.saturating_duration_since(first_ended).mul_f64(0.98);
        let at_most = Moment::now().saturating_duration_since(before).mul_f64(1.02) + Duration::from_millis(2);
        let between = Duration::from_micros(token(&second).saturating_sub(token(&first)));
        let step = format!("time between the tokens of the new names `{}` and `{}`", keys[0], keys[1]);
        expect_so(step, (at_least..=at_most).contains(&between), format!("{at_least:?} to {at_most:?}"), between);
        release_held(&*client, &first).await?;
        release_held(&*client, &second).await
    });

    suite.when(!fenced, "fencing::without_a_source_there_is_no_token", async |fixture| {
        let client = fixture.connect().await;
        let held = hold(fixture, &*client, &key("none")).await?;
        expect(format!("token of a grant of `{}`", held.claim.key), &held.fencing_token, &None);
        let seen = client.inspect(&held.claim.key).await?.fencing_token;
        expect(format!("token in an inspect of `{}`", held.claim.key), &seen, &None);
        release_held(&*client, &held).await
    });
}

fn token(grant: &Grant) -> u64 {
    expect_some(format!("token of a grant of `{}`", grant.claim.key), grant.fencing_token, "a token").value()
}

fn same_token(step: &str, held: &Grant, got: Option<FencingToken>) {
    expect(format!("token of `{}` at {step}", held.claim.key), &got, &held.fencing_token);
}
