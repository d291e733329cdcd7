//! Tests of how often a waiter tries to acquire, without a store.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinHandle;

use super::{ms, settle};
use crate::backend::Stop;
use crate::backend::wait::{self, Attempt, FLOOR, MAX_FLOOR, PROOF_INTERVAL, Signal};
use crate::{Moment, Result};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// A waiter for a lock that stays held.
struct Waiter {
    signal: Arc<Signal>,
    stop: Stop,
    attempts: Arc<Mutex<Vec<Moment>>>,
    wait: JoinHandle<Result<Option<crate::backend::Grant>>>,
}

impl Waiter {
    /// Starts a waiter that has tried twice, before and after it subscribed, and now sleeps.
    async fn start(signal: Signal, remaining: Option<Duration>) -> Self {
        let (signal, stop, attempts) = (Arc::new(signal), Stop::new(), Arc::new(Mutex::new(Vec::new())));
        let wait = tokio::spawn({
            let (signal, stop, attempts) = (Arc::clone(&signal), stop.clone(), Arc::clone(&attempts));
            async move {
                let attempt = || {
                    attempts.lock().unwrap().push(Moment::now());
                    std::future::ready(Ok(Attempt::Busy { remaining }))
                };
                wait::notified(&stop, attempt, || std::future::ready(Ok(signal))).await
            }
        });
        settle().await;
        let waiter = Self { signal, stop, attempts, wait };
        assert_eq!(waiter.take_attempts().len(), 2);
        waiter
    }

    /// Lets `time` pass, and proves the connection as often as a backend does.
    async fn pass_proven(&self, time: Duration) {
        let end = Moment::now().saturating_add(time);
        while !end.remaining().is_zero() {
            self.signal.prove(Moment::now(), REQUEST_TIMEOUT);
            tokio::time::sleep(end.remaining().min(PROOF_INTERVAL)).await;
        }
        settle().await;
    }

    fn take_attempts(&self) -> Vec<Moment> {
        std::mem::take(&mut self.attempts.lock().unwrap())
    }

    /// Returns the sleep before each attempt since the last call. The first sleep started at `since`.
    fn sleeps(&self, mut since: Moment) -> Vec<Duration> {
        let attempts = self.take_attempts();
        attempts
            .into_iter()
            .map(|attempt| attempt.saturating_duration_since(std::mem::replace(&mut since, attempt)))
            .collect()
    }

    async fn end(self) {
        self.stop.fire();
        assert!(self.wait.await.unwrap().unwrap().is_none());
    }
}

/// Whether a sleep fits this idle interval.
fn is_of(sleep: Duration, interval: Duration) -> bool {
    (interval * 3 / 4..=interval + ms(2)).contains(&sleep)
}

#[tokio::test(start_paused = true)]
async fn the_idle_interval_doubles_while_the_connection_is_proven_alive() {
    let since = Moment::now();
    let waiter = Waiter::start(Signal::new(), None).await;
    waiter.pass_proven(Duration::from_secs(120)).await;
    let sleeps = waiter.sleeps(since);
    let mut interval = FLOOR;
    for sleep in &sleeps {
        assert!(is_of(*sleep, interval), "{sleep:?} does not fit the interval of {interval:?}: {sleeps:?}");
        interval = (interval * 2).min(MAX_FLOOR);
    }
    assert!((15..24).contains(&sleeps.len()), "less than 0.2 attempts per second, but not none: {sleeps:?}");
    waiter.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_idle_interval_stays_without_a_proof() {
    let since = Moment::now();
    let waiter = Waiter::start(Signal::new(), None).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    let sleeps = waiter.sleeps(since);
    assert!(sleeps.iter().all(|sleep| is_of(*sleep, FLOOR)), "{sleeps:?}");
    waiter.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_tries_when_the_proof_ends_and_resets_its_idle_interval() {
    let waiter = Waiter::start(Signal::new(), None).await;
    waiter.pass_proven(Duration::from_secs(60)).await;
    waiter.signal.prove(Moment::now(), REQUEST_TIMEOUT);
    let proven_until = Moment::now().saturating_add(PROOF_INTERVAL).saturating_add(REQUEST_TIMEOUT);
    let before = waiter.take_attempts().pop().unwrap();
    tokio::time::sleep(Duration::from_secs(20)).await;
    let sleeps = waiter.sleeps(before);
    // `proven_until` is the latest moment. The waiter may happen to try just before it.
    let first_in_doubt = before.saturating_add(sleeps[0]).max(proven_until);
    assert!(sleeps[0] <= MAX_FLOOR && first_in_doubt <= proven_until.saturating_add(ms(2)), "{sleeps:?}");
    let in_doubt = if before.saturating_add(sleeps[0]) < proven_until { &sleeps[2..] } else { &sleeps[1..] };
    assert!(in_doubt.len() > 10 && in_doubt.iter().all(|sleep| is_of(*sleep, FLOOR)), "{sleeps:?}");
    waiter.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_doubt_wakes_the_waiter_and_resets_its_idle_interval() {
    let waiter = Waiter::start(Signal::new(), None).await;
    waiter.pass_proven(Duration::from_secs(60)).await;
    let _before = waiter.take_attempts();
    let since = Moment::now();
    waiter.signal.doubt();
    assert!(!waiter.signal.is_proven());
    tokio::time::sleep(Duration::from_secs(5)).await;
    let sleeps = waiter.sleeps(since);
    assert_eq!(sleeps[0], Duration::ZERO, "{sleeps:?}");
    assert!(sleeps[1..].iter().all(|sleep| is_of(*sleep, FLOOR)), "{sleeps:?}");
    waiter.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_woken_in_vain_resets_its_idle_interval() {
    let waiter = Waiter::start(Signal::new(), None).await;
    waiter.pass_proven(Duration::from_secs(60)).await;
    let _before = waiter.take_attempts();
    let since = Moment::now();
    waiter.signal.wake();
    waiter.pass_proven(Duration::from_secs(6)).await;
    let sleeps = waiter.sleeps(since);
    assert_eq!(sleeps[0], Duration::ZERO, "{sleeps:?}");
    assert!(is_of(sleeps[1], FLOOR) && is_of(sleeps[2], FLOOR * 2), "{sleeps:?}");
    waiter.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_keeps_losing_tries_once_after_each_release_and_without_a_pause() {
    for turn in [ms(1), ms(5), ms(50)] {
        let waiter = Waiter::start(Signal::new(), None).await;
        for lost in 0..100 {
            let released_at = Moment::now();
            waiter.signal.wake_after_release();
            tokio::time::sleep(turn).await;
            assert_eq!(waiter.sleeps(released_at), [Duration::ZERO], "after {lost} lost races, with turns of {turn:?}");
        }
        waiter.end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_tries_at_the_end_of_the_holders_lease_even_with_a_long_idle_interval() {
    let since = Moment::now();
    let remaining = ms(1_500);
    let waiter = Waiter::start(Signal::new(), Some(remaining)).await;
    waiter.pass_proven(Duration::from_secs(60)).await;
    let sleeps = waiter.sleeps(since);
    assert!(is_of(sleeps[0], FLOOR), "{sleeps:?}");
    assert!(sleeps[2..].iter().all(|sleep| (remaining..=remaining + ms(3)).contains(sleep)), "{sleeps:?}");
    waiter.end().await;
}

#[test]
fn the_future_of_a_wait_is_little_larger_than_that_of_one_attempt() {
    async fn attempt() -> Result<Attempt> {
        let request = [0; 1_000];
        tokio::task::yield_now().await;
        Ok(Attempt::Busy { remaining: Some(ms(request.len() as u64)) })
    }
    async fn subscribe() -> Result<Signal> {
        attempt().await.map(|_| Signal::new())
    }
    let stop = Stop::new();
    let [one, wait] = [size_of_val(&attempt()), size_of_val(&wait::notified(&stop, attempt, subscribe))];
    assert!(wait <= one + 100, "{wait} and {one} bytes");
}
