use lock_testkit::history::Anomaly;

use super::{assert_good, times};

/// `b` waits from 10 on. The lock is free at 30, and `b` is the only waiter, which must get it by 50.
fn waiting(rest: &str) -> String {
    format!("10 b acquire invoke hold=2\n30 b free ok deadline=50\n{rest}")
}

#[test]
fn a_waiter_that_waits_beyond_its_bound_has_lost_a_wake_up() {
    assert_eq!(times(Anomaly::LostWakeup, &waiting("51 b acquire ok hold=2")), [[10, 30, 51]]);
    // It gave up later; it never got an answer; it was killed later.
    assert_eq!(times(Anomaly::LostWakeup, &waiting("90 b acquire busy hold=2")), [[10, 30, 90]]);
    assert_eq!(times(Anomaly::LostWakeup, &waiting("90 z stop ok")), [[10, 30]]);
    assert_eq!(times(Anomaly::LostWakeup, &waiting("90 b stop ok")), [[10, 30]]);
    // Another client got the lock only after the bound.
    assert_eq!(times(Anomaly::LostWakeup, &waiting("60 c acquire ok hold=3\n90 z stop ok")), [[10, 30]]);
    // A client that repeats its request also waits.
    let again = "35 b acquire busy hold=2\n36 b acquire invoke hold=3\n55 b acquire ok hold=3";
    assert_eq!(times(Anomaly::LostWakeup, &waiting(again)), [[30, 36, 55]]);
    // Every time that the lock was free counts, in any order of the bounds.
    let twice = waiting("20 b free ok deadline=70\n90 b acquire ok hold=2");
    assert_eq!(times(Anomaly::LostWakeup, &twice), [[10, 30, 90], [10, 20, 90]]);
}

#[test]
fn a_waiter_that_was_granted_or_gave_up_in_time_has_lost_nothing() {
    for good in [
        "50 b acquire ok hold=2",
        // Granted before the lock was reported free.
        "29 b acquire ok hold=2\n 90 z stop ok",
        // It gave up, was killed, or the history ends before the bound.
        "50 b acquire busy hold=2\n 90 z stop ok",
        "40 b stop ok\n 90 z stop ok",
        "50 z stop ok",
        // It was not the only client.
        "40 c acquire ok hold=3\n 60 b acquire ok hold=2",
    ] {
        assert_good(Anomaly::LostWakeup, &waiting(good));
    }
    // It waits for another key; the lock is free, but no client must get it by a certain time.
    assert_good(Anomaly::LostWakeup, &waiting("90 b acquire ok hold=2").replace("hold=2", "hold=2 key=other"));
    assert_good(Anomaly::LostWakeup, &waiting("90 b acquire ok hold=2").replace(" deadline=50", ""));
}
