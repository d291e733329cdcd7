//! Busy clients step back for distant waiters, and pay little for it.

mod race;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;

use self::race::Race;
use super::{ms, pass, since};
use crate::backend::Inspection;
use crate::backend::WakeUp::{Push, Queue};
use crate::{ErrorKind, Lock, Moment, Owner};

/// Starts a task that takes the lock again as soon as it has released it.
fn keep_busy(tasks: &mut JoinSet<()>, lock: Lock, turn: Duration) {
    tasks.spawn(async move {
        loop {
            lock.run(async |_| pass(turn).await).await.unwrap();
        }
    });
}

/// Starts a request every `interval` ms, with this timeout and turn in ms. Returns the counts of their results.
fn keep_requesting(tasks: &mut JoinSet<()>, lock: Lock, interval: u64, limit: u64, turn: u64) -> Arc<Mutex<Results>> {
    let results = Arc::<Mutex<Results>>::default();
    let counted = Arc::clone(&results);
    tasks.spawn(async move {
        let mut requests = JoinSet::new();
        loop {
            pass(ms(interval)).await;
            let lock = lock.clone();
            requests.spawn(async move { lock.run_within(ms(limit), async move |_| pass(ms(turn)).await).await });
            while let Some(result) = requests.try_join_next() {
                let mut results = counted.lock().unwrap();
                match result.unwrap() {
                    Ok(()) => results.served += 1,
                    Err(_) => results.failed += 1,
                }
            }
        }
    });
    results
}

#[derive(Debug, Default)]
struct Results {
    served: u32,
    failed: u32,
}

/// Starts a task that sends messages although nobody releases the lock.
fn keep_announcing(tasks: &mut JoinSet<()>, race: Race, interval: Duration) {
    tasks.spawn(async move {
        loop {
            pass(interval).await;
            race.state().announce();
        }
    });
}

/// Takes a turn that spans the beginning of a period. So the next acquisition steps back.
async fn until_due(race: &Race, lock: &Lock) {
    race.state().stopped = 1;
    lock.run(async |_| pass(ms(2_000)).await).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_distant_waiter_needs_two_seconds_and_a_turn_of_each_other_client() {
    // A client that only looks at the lock relies on the store's queue if the turns are long.
    for (wake_up, turns) in [(Push, &[20, 45, 80, 200, 700, 5_000][..]), (Queue, &[20, 45, 80, 150])] {
        for (clients, backlog) in [(1, 1), (1, 4), (2, 1), (3, 2), (5, 1)] {
            for (&turn, further) in turns.iter().flat_map(|turn| [(turn, 1), (turn, 25)]) {
                fastrand::seed(turn);
                let (race, mut busy) = (Race::new(wake_up), JoinSet::new());
                for _ in 0..clients {
                    let lock = race.lock(0);
                    (0..backlog).for_each(|_| keep_busy(&mut busy, lock.clone(), ms(turn)));
                    pass(ms(130)).await;
                }
                let distant = race.lock(further);
                for pause in [330, 0, 1_100] {
                    pass(ms(pause)).await;
                    let turn_ends = distant.run_within(ms(2_200 + clients * (turn + 4)), async |_| ()).await;
                    let case = (wake_up, clients, backlog, turn, further, pause);
                    assert!(turn_ends.is_ok(), "{case:?}: {turn_ends:?}");
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_with_an_owner_or_with_dropped_guards_steps_back_too() {
    for owner in [None, Some(Owner::random())] {
        let (race, mut busy) = (Race::new(Push), JoinSet::new());
        let lock = race.lock(0);
        match owner {
            Some(owner) => keep_busy(&mut busy, lock.with_owner(&owner), ms(100)),
            None => drop(busy.spawn(async move {
                while let Ok(_guard) = lock.acquire().await {
                    pass(ms(100)).await;
                }
            })),
        }
        race.lock(25).run_within(ms(2_200), async |_| ()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopped_waiter_or_a_distant_client_costs_busy_ones_at_most_a_tenth() {
    for (wake_up, clients, turn) in [(Push, 1, 5), (Push, 4, 5), (Push, 3, 200), (Queue, 1, 5), (Queue, 3, 20)] {
        for (stopped, has_distant, is_clock_behind) in [(3, false, false), (0, true, false), (1, false, true)] {
            // With shorter turns, a distant client often finds the lock free by chance, which costs as much.
            let turn = if has_distant { turn.max(100) } else { turn };
            fastrand::seed(turn);
            let (race, mut busy) = (Race::new(wake_up), JoinSet::new());
            race.state().stopped = stopped;
            race.state().is_clock_behind = is_clock_behind;
            for further in (0..clients).map(|_| 0).chain(has_distant.then_some(25)) {
                keep_busy(&mut busy, race.lock(further), ms(turn));
            }
            pass(ms(10_000)).await;
            let (grants, possible) = (race.state().grants, 10_000 / (turn + 4));
            assert!(grants >= possible * 9 / 10, "{grants} of {possible}: {:?}", (wake_up, clients, turn, stopped));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_without_a_grant_takes_no_turn_from_a_distant_waiter() {
    for (clients, turn, interval) in [(1, 200, 7), (3, 200, 7), (3, 200, 30), (4, 45, 7)] {
        let (race, mut busy) = (Race::new(Push), JoinSet::new());
        keep_announcing(&mut busy, race.clone(), ms(interval));
        (0..clients).for_each(|_| keep_busy(&mut busy, race.lock(0), ms(turn)));
        let distant = race.lock(25);
        for _ in 0..8 {
            pass(ms(330)).await;
            let turn_ends = distant.run_within(ms(2_200 + clients * (turn + 4)), async |_| ()).await;
            assert!(turn_ends.is_ok(), "{:?}: {turn_ends:?}", (clients, turn, interval));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn grants_that_look_alike_count_as_turns_if_the_lock_is_free_between_them() {
    for wake_up in [Push, Queue] {
        let (race, mut busy) = (Race::new(wake_up), JoinSet::new());
        let (lock, foreign) = (race.lock(0), race.lock(0));
        (race.state().stopped, race.state().hides_tokens) = (3, true);
        // A client that only tries never steps back, and this one leaves the lock free for less than a gap.
        busy.spawn(async move {
            loop {
                pass(ms(30)).await;
                if let Some(_guard) = foreign.try_acquire().await.unwrap() {
                    pass(ms(100)).await;
                }
            }
        });
        lock.run(async |_| pass(ms(2_000)).await).await.unwrap();
        tokio::time::timeout(ms(500), lock.run(async |_| ())).await.unwrap().unwrap();
        assert_eq!(race.state().grants, 5, "{wake_up:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_messages_and_waiters_of_another_lock_cost_one_gap_in_each_period() {
    let (race, mut busy) = (Race::new(Push), JoinSet::new());
    race.state().stopped = 16;
    keep_announcing(&mut busy, race.clone(), ms(50));
    keep_busy(&mut busy, race.lock(0), ms(6));
    pass(ms(18_000)).await;
    let grants = race.state().grants;
    assert!(grants >= (18_000 - 10 * 80) / 10, "{grants}");
}

#[tokio::test(start_paused = true)]
async fn step_backs_for_assumed_waiters_become_rare_until_one_is_used() {
    for turn in [196, 1_996] {
        let (race, mut busy) = (Race::new(Push), JoinSet::new());
        race.state().is_blind = true;
        let lock = race.lock(0);
        let step_backs = async |length| {
            let (began, mut count) = (Moment::now(), 0);
            while since(began) < length {
                let asked = Moment::now();
                lock.run(async |_| pass(ms(turn)).await).await.unwrap();
                count += u32::from(since(asked) > ms(turn + 50));
            }
            count
        };
        step_backs(ms(12_000)).await;
        let count = step_backs(ms(90_000)).await;
        assert!((9..=12).contains(&count), "{count} with turns of {turn} ms");
        keep_busy(&mut busy, lock, ms(turn));
        let distant = race.lock(25);
        for limit in [9_200, 2_000, 2_000, 2_000] {
            pass(ms(330)).await;
            distant.run_within(ms(limit + turn), async |_| ()).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_behind_one_that_steps_back_gets_a_free_lock_in_time() {
    for wake_up in [Push, Queue] {
        let race = Race::new(wake_up);
        let lock = race.lock(0);
        // The lock is released after 2,004 ms, so the task arrives before the step back or during it.
        for (arrival, limit) in [(1_000, 1_030), (2_000, 50), (2_005, 20), (2_005, 80), (2_030, 50)] {
            let patient = async {
                pass(ms(500)).await;
                lock.run(async |_| ()).await
            };
            let hurried = async {
                pass(ms(arrival)).await;
                lock.run_within(ms(limit), async |_| ()).await
            };
            let ((), patient, hurried) = tokio::join!(until_due(&race, &lock), patient, hurried);
            assert!(patient.and(hurried).is_ok(), "{wake_up:?}, {arrival}, {limit}");
            pass(ms(2_000)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn short_timeouts_beside_a_busy_task_do_not_starve_a_distant_waiter() {
    for (wake_up, clients, turn) in [(Push, 1, 100), (Push, 3, 100), (Push, 1, 5_000), (Queue, 1, 100)] {
        for (interval, stopped) in [(10, 0), (103, 0), (10, 1)] {
            let (race, mut busy) = (Race::new(wake_up), JoinSet::new());
            race.state().stopped = stopped;
            for lock in (0..clients).map(|_| race.lock(0)) {
                keep_busy(&mut busy, lock.clone(), ms(turn));
                keep_requesting(&mut busy, lock, interval, 50, 1);
            }
            pass(ms(20_000)).await;
            let distant = race.lock(25);
            for _ in 0..6 {
                pass(ms(turn + 330)).await;
                // The first step back is cut short, which costs one more turn.
                let turn_ends = distant.run_within(ms(2_200 + (clients + 1) * (turn + 4)), async |_| ()).await;
                assert!(turn_ends.is_ok(), "{:?}: {turn_ends:?}", (wake_up, clients, turn, interval, stopped));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_overload_does_not_starve_a_distant_waiter() {
    for (wake_up, clients, turn) in [(Push, 1, 20), (Push, 1, 100), (Push, 3, 100), (Queue, 1, 100)] {
        let (race, mut busy) = (Race::new(wake_up), JoinSet::new());
        for _ in 0..clients {
            keep_requesting(&mut busy, race.lock(0), 17, 2_000, turn);
        }
        pass(ms(12_000)).await;
        let distant = race.lock(25);
        for _ in 0..6 {
            pass(ms(330)).await;
            let turn_ends = distant.run_within(ms(2_200 + (clients + 1) * (turn + 4)), async |_| ()).await;
            assert!(turn_ends.is_ok(), "{:?}: {turn_ends:?}", (wake_up, clients, turn));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn short_timeouts_seldom_fail_for_a_stopped_waiter() {
    for wake_up in [Push, Queue] {
        let (race, mut busy) = (Race::new(wake_up), JoinSet::new());
        race.state().stopped = 1;
        let lock = race.lock(0);
        keep_busy(&mut busy, lock.clone(), ms(5));
        let results = keep_requesting(&mut busy, lock, 23, 50, 1);
        pass(ms(90_000)).await;
        let results = results.lock().unwrap();
        assert!(results.failed * 100 < results.served, "{wake_up:?}: {results:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_timeout_fails_for_waiters_that_are_only_assumed() {
    for limit in [20, 50, 100, 250] {
        let (race, mut busy) = (Race::new(Push), JoinSet::new());
        race.state().is_blind = true;
        let lock = race.lock(0);
        for call in 0..600 {
            let result = lock.run_within(ms(limit), async |_| pass(ms(50)).await).await;
            assert!(result.is_ok(), "call {call} with {limit} ms: {result:?}");
        }
        keep_busy(&mut busy, lock.clone(), ms(5));
        let results = keep_requesting(&mut busy, lock, 23, limit, 1);
        pass(ms(30_000)).await;
        let results = results.lock().unwrap();
        assert!(results.failed == 0 && results.served > 1_000, "{limit} ms: {results:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_without_waiters_pays_nothing() {
    let race = Race::new(Push);
    let locks = race.client(0);
    let (lock, began) = (locks.lock("hot").unwrap(), Moment::now());
    for _ in 0..100 {
        lock.run(async |_| pass(ms(96)).await).await.unwrap();
    }
    assert_eq!((since(began), race.state().requests, locks.handle.driver.contests()), (ms(10_000), 200, 0));
}

#[tokio::test(start_paused = true)]
async fn a_client_with_breaks_between_short_turns_never_steps_back() {
    let race = Race::new(Push);
    race.state().stopped = 1;
    let locks = race.client(0);
    let (lock, began) = (locks.lock("hot").unwrap(), Moment::now());
    for _ in 0..100 {
        for _ in 0..2 {
            lock.run(async |_| pass(ms(10)).await).await.unwrap();
        }
        pass(ms(102)).await;
    }
    assert_eq!(since(began), ms(13_000));
    pass(ms(4_000)).await;
    let _guard = lock.acquire().await.unwrap();
    assert_eq!(locks.handle.driver.contests(), 0);
}

#[tokio::test(start_paused = true)]
async fn one_attempt_or_a_short_timeout_gets_a_free_lock_all_the_same() {
    for (wake_up, further) in [(Push, 0), (Push, 25), (Queue, 0), (Queue, 25)] {
        let race = Race::new(wake_up);
        let lock = race.lock(further);
        for limit in [0, 60, 80, 120, 500] {
            until_due(&race, &lock).await;
            lock.run_within(ms(limit), async |_| ()).await.unwrap();
        }
        until_due(&race, &lock).await;
        tokio::select! {
            biased;
            _ = lock.acquire() => panic!("the waiting call has not stepped back"),
            tried = lock.try_acquire() => assert!(tried.unwrap().is_some()),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_cancelled_while_it_steps_back_takes_no_lock() {
    for wake_up in [Push, Queue] {
        let race = Race::new(wake_up);
        let locks = race.client(0);
        let lock = locks.lock("hot").unwrap();
        until_due(&race, &lock).await;
        assert!(tokio::time::timeout(ms(30), lock.acquire()).await.is_err());
        pass(ms(5)).await;
        assert!(locks.handle.driver.is_idle());
        assert_eq!(race.state().grants, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_back_that_ends_early_drops_no_call_of_the_backend() {
    for (wake_up, delay) in (0..80).flat_map(|delay| [(Push, delay), (Queue, delay)]) {
        let race = Race::new(wake_up);
        let lock = race.lock(4);
        until_due(&race, &lock).await;
        let cancelled = tokio::time::timeout(ms(delay), lock.acquire()).await;
        assert!(cancelled.is_err());
        pass(ms(100)).await;
        assert_eq!(race.state().unanswered, 0, "{wake_up:?}, cancelled after {delay} ms");

        until_due(&race, &lock).await;
        let hurried = async {
            pass(ms(delay)).await;
            lock.run_within(ms(60), async |_| ()).await
        };
        let (patient, hurried) = tokio::join!(biased; lock.run(async |_| ()), hurried);
        patient.and(hurried).unwrap();
        assert_eq!(race.state().unanswered, 0, "{wake_up:?}, shortened after {delay} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_looks_held_is_tried_if_its_holder_may_have_crashed_or_be_the_same_owner() {
    let long = Some(ms(30_000));
    for (remaining, has_owner, limit) in
        [(None, false, 100), (Some(ms(0)), false, 100), (long, true, 100), (long, false, 17_000)]
    {
        let race = Race::new(Push);
        let lock = if has_owner { race.lock(0).with_owner(&Owner::random()) } else { race.lock(0) };
        until_due(&race, &lock).await;
        race.state().shown = Some(Inspection { held: true, remaining, ..Inspection::default() });
        tokio::time::timeout(ms(limit), lock.run(async |_| ())).await.unwrap().unwrap();
        assert!(race.state().requests <= 12);
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_says_whether_the_lock_has_changed_hands() {
    for (turn, has_changed) in [(100, true), (5_000, false)] {
        let (race, mut busy) = (Race::new(Push), JoinSet::new());
        let (near, distant) = (race.lock(0), race.lock(25));
        (0..20).for_each(|_| keep_busy(&mut busy, near.clone(), ms(turn)));
        pass(ms(10)).await;
        // At the store, behind a task that waits there, and behind the holders of one's own process.
        let (first, second, own) = tokio::join!(
            distant.acquire_within(ms(900)),
            distant.acquire_within(ms(800)),
            near.acquire_within(ms(700))
        );
        for error in [first, second, own].map(Result::unwrap_err) {
            assert_eq!(error.kind(), ErrorKind::TimedOut);
            assert_eq!(error.to_string().contains("changed hands"), has_changed, "{error}");
        }
    }
}
