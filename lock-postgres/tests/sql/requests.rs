//! The requests of writers, readers and permits, against a model. Any claim may send any request at any time, so many
//! are repeated or stale.

mod batches;
mod calls;
mod model;
mod play;
mod races;

use lock_testkit::tier::quick_or_full;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use self::model::Claim;
use self::play::Step::{self, Force, ForceRow, Leave, OtherKey, Pass, Read, Release, Renew, RenewLast, Try, Wait};

const W: Claim = Claim("w");
const X: Claim = Claim("x");
const R: Claim = Claim("~0.r");
const S: Claim = Claim("~0.s");
const O1: Claim = Claim("~1.o");
const P2: Claim = Claim("~2.p");
const Q2: Claim = Claim("~2.q");
const T3: Claim = Claim("~3.t");

/// Orders that a short random run seldom has. A waiter's entry lasts 20 s.
const RARE: &[&[Step]] = &[
    // Writers with late requests, and with waiters that are gone.
    &[Try(W, 60), Try(W, 5), Renew(W, 5), RenewLast(W, 5), Renew(X, 5), Pass(9), Read(W), Renew(W, 5), Release(W)],
    &[Try(W, 60), Wait(X, 5), Pass(30), Wait(X, 5), Pass(21), Read(W), Wait(R, 5), Release(W), Leave(W), Try(X, 5)],
    &[Try(W, 60), Wait(R, 5), Pass(30), Wait(X, 5), Wait(S, 5), Wait(P2, 5), Release(W), Leave(P2), Leave(X)],
    &[Try(W, 5), Wait(R, 5), Wait(X, 5), Wait(S, 5), Pass(9), Leave(X), Wait(X, 5), Wait(W, 5), Pass(6), Wait(W, 5)],
    &[Try(W, 5), Wait(X, 5), Pass(9), Leave(W), Try(X, 60), Release(X), Try(W, 5)],
    // The holds of a group whose row was released count for nothing.
    &[Try(R, 60), ForceRow, Read(R), Renew(R, 5), Release(R), Try(O1, 5), Read(R), Force(R), Try(S, 5)],
    &[Try(P2, 60), ForceRow, Try(W, 5), Renew(P2, 5), Release(P2), Wait(O1, 5), Try(P2, 5), Pass(9), Try(P2, 5)],
    // A hold ends before its group.
    &[Try(R, 5), Try(S, 60), Pass(9), Read(R), Renew(R, 5), Release(P2), Try(P2, 5), Try(P2, 5), Wait(Q2, 5)],
    &[Try(P2, 5), Try(S, 60), Pass(9), Wait(W, 5), Try(P2, 5), Try(S, 5), Leave(W), Wait(O1, 5), Force(P2)],
    &[Try(P2, 5), Try(T3, 5), Try(R, 60), Try(S, 30), Pass(9), Wait(P2, 5), Release(S), Release(R)],
    &[Try(P2, 5), Try(T3, 5), Try(R, 60), Try(S, 30), Pass(9), Release(S), Release(P2), RenewLast(R, 5)],
    &[Try(R, 5), Try(S, 60), Wait(P2, 5), Wait(Q2, 5), Pass(9), Leave(T3), Leave(T3), Pass(1), Wait(Q2, 5)],
    &[Try(R, 5), Try(P2, 60), Pass(9), Try(P2, 5), Try(S, 5), Release(S), Force(S), RenewLast(P2, 0)],
    // There is room, but the waiters have no message.
    &[Try(R, 60), Wait(W, 5), Wait(P2, 5), Leave(W), Wait(Q2, 5), Wait(P2, 5)],
    &[Try(R, 60), Wait(W, 5), Wait(T3, 5), Wait(S, 5), Leave(W), Wait(T3, 5)],
    &[Try(R, 60), Wait(W, 5), Wait(S, 5), Leave(W), Try(T3, 5), Release(T3), Wait(O1, 5), Try(P2, 5)],
    &[Try(R, 60), Wait(W, 5), Wait(S, 5), Wait(T3, 5), Leave(W), Wait(S, 5)],
    &[Try(R, 60), Try(T3, 90), Wait(W, 5), Wait(S, 5), Leave(W), Release(T3)],
    &[Try(R, 1), Wait(W, 5), Release(R), Leave(S), Wait(S, 5), Pass(1), Wait(S, 5)],
    &[Try(W, 5), Wait(P2, 5), Wait(T3, 5), Wait(R, 5), Pass(9), Leave(S), Pass(30), Try(S, 5), Try(Q2, 5)],
    &[Try(W, 5), Wait(R, 5), Wait(X, 5), Wait(S, 5), Pass(9), Leave(P2), Leave(P2)],
];

#[tokio::test]
async fn chosen_requests_agree_with_the_model_and_leave_another_lock_alone() {
    let session = play::session("chosen").await;
    let crowd = [Try(S, 1), Try(R, 900), Wait(O1, 5), Wait(X, 5), Wait(P2, 5), Pass(2)];
    for steps in RARE {
        play::check(&session, &[&[OtherKey], &crowd[..], &[OtherKey], steps].concat()).await;
    }
}

#[tokio::test]
async fn random_requests_agree_with_the_model() {
    let (session, mut runner) = (play::session("random").await, TestRunner::deterministic());
    let claims = subsequence(vec![W, X, R, S, O1, P2, Q2, T3], 3..=5);
    let steps = claims.prop_flat_map(|claims| prop::collection::vec(step(claims), 50));
    for _ in 0..quick_or_full(24, 600) {
        let steps = steps.new_tree(&mut runner).unwrap().current();
        play::check(&session, &steps).await;
    }
}

fn step(claims: Vec<Claim>) -> impl Strategy<Value = Step> {
    (0..24, select(claims), select(vec![3, 10, 60])).prop_map(|(kind, claim, ttl)| match kind {
        0..3 => Try(claim, ttl),
        3..10 => Wait(claim, ttl),
        10 => Renew(claim, ttl),
        11 => RenewLast(claim, ttl),
        12..15 => Release(claim),
        15 => Force(claim),
        16 => ForceRow,
        17..19 => Leave(claim),
        19 => Read(claim),
        20..22 => Pass(ttl / 2),
        _ => OtherKey,
    })
}
