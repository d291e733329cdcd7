use lock_testkit::history::Anomaly;

use super::{assert_good, times};

#[test]
fn a_probe_that_does_not_succeed_in_time_is_stuck() {
    let outcome = |outcome: &str| format!("10 p probe invoke deadline=100\n{outcome}");
    assert_good(Anomaly::Stuck, &outcome("100 p probe ok"));
    assert_eq!(times(Anomaly::Stuck, &outcome("101 p probe ok")), [[10, 101]]);
    assert_eq!(times(Anomaly::Stuck, &outcome("90 p probe busy")), [[10, 90]]);
    assert_eq!(times(Anomaly::Stuck, &outcome("90 q probe ok")), [[10]]);
}

#[test]
fn a_lock_that_is_gone_before_its_deadline_was_stolen() {
    let answer = |answer: &str| format!("10 a acquire ok hold=1 deadline=50\n{answer}");
    assert_eq!(times(Anomaly::Stolen, &answer("40 a renew not_held hold=1")), [[10, 40]]);
    assert_eq!(
        times(Anomaly::Stolen, &answer("30 a release invoke hold=1\n 40 a release not_held hold=1")),
        [[10, 40]]
    );
    let renewed = "30 a renew ok hold=1 deadline=90\n 60 a renew not_held hold=1";
    assert_eq!(times(Anomaly::Stolen, &answer(renewed)), [[10, 60]]);

    assert_good(Anomaly::Stolen, &answer("50 a renew not_held hold=1"));
    assert_good(Anomaly::Stolen, &answer("30 a release invoke hold=1\n 60 a release not_held hold=1"));
    assert_good(Anomaly::Stolen, &answer("30 a release invoke hold=1\n 40 a release ok hold=1"));
    // The release was faster than the renewal; the first release worked although its reply was lost.
    assert_good(
        Anomaly::Stolen,
        &answer("30 a release invoke hold=1\n 35 a renew not_held hold=1\n 40 a release ok hold=1"),
    );
    assert_good(
        Anomaly::Stolen,
        &answer("30 a release invoke hold=1\n 35 a release unknown hold=1\n 40 a release not_held hold=1"),
    );
}

#[test]
fn a_release_must_not_succeed_for_a_lock_of_another_client() {
    let answer = |answer: &str, b_deadline: u64| {
        format!(
            "10 a acquire ok hold=1 deadline=50
             60 b acquire ok hold=2 deadline={b_deadline}
             70 a release invoke hold=1
             80 a release {answer} hold=1"
        )
    };
    assert_eq!(times(Anomaly::DishonestOutcome, &answer("ok", 100)), [[10, 60, 80]]);
    assert_good(Anomaly::DishonestOutcome, &answer("not_held", 100));
    assert_good(Anomaly::DishonestOutcome, &answer("unknown", 100));
    // The other client's lease may have ended by then, too.
    assert_good(Anomaly::DishonestOutcome, &answer("ok", 75));
    // Both are within their leases. This is an overlap, and it is unclear who held the lock.
    let lines = answer("ok", 100).replace("deadline=50", "deadline=100");
    assert_good(Anomaly::DishonestOutcome, &lines);
    // The deadline has passed, but the entry still existed.
    assert_good(
        Anomaly::DishonestOutcome,
        "10 a acquire ok hold=1 deadline=50\n 60 a release invoke hold=1\n 70 a release ok hold=1",
    );
}

#[test]
fn a_release_must_not_succeed_after_an_answer_that_the_lock_is_gone() {
    let answers = |answers: &str| format!("10 a acquire ok hold=1 deadline=50\n{answers}");
    for bad in [
        "20 a renew not_held hold=1\n 30 a release invoke hold=1\n 40 a release ok hold=1",
        "20 a release invoke hold=1\n 30 a release ok hold=1\n 40 a release ok hold=1",
        "20 a release invoke hold=1\n 30 a release not_held hold=1\n 40 a release ok hold=1",
    ] {
        assert_eq!(times(Anomaly::DishonestOutcome, &answers(bad)).len(), 1, "{bad}");
    }
    for good in [
        "20 a release invoke hold=1\n 30 a release unknown hold=1\n 40 a release ok hold=1",
        "20 a release invoke hold=1\n 25 a renew not_held hold=1\n 40 a release ok hold=1",
        "20 a release invoke hold=1\n 30 a release ok hold=1\n 40 a release not_held hold=1",
    ] {
        assert_good(Anomaly::DishonestOutcome, &answers(good));
    }
}

#[test]
fn a_refused_client_must_not_hold_the_lock() {
    let outcome = |phase: &str| format!("10 a acquire invoke hold=1\n20 a acquire {phase} hold=1\n30 a inspect ok");
    for dishonest in ["busy", "fail"] {
        assert_eq!(times(Anomaly::DishonestOutcome, &outcome(dishonest)), [[20, 30]]);
    }
    assert_good(Anomaly::DishonestOutcome, &outcome("unknown"));
    assert_good(Anomaly::DishonestOutcome, &outcome("ok"));
    // The store may show another attempt of the same actor.
    assert_good(Anomaly::DishonestOutcome, &(outcome("busy") + "\n25 a acquire invoke hold=2"));
    let released = "20 a acquire ok hold=1\n 30 a release invoke hold=1\n 40 a release ok hold=1\n 50 a inspect ok";
    assert_eq!(times(Anomaly::DishonestOutcome, released), [[40, 50]]);
}

#[test]
fn a_second_probe_does_not_hide_that_the_first_got_no_answer() {
    let lines = "10 p probe invoke deadline=100\n20 p probe invoke deadline=100\n30 p probe ok";
    assert_eq!(times(Anomaly::Stuck, lines), [[10]]);
    assert_good(
        Anomaly::Stuck,
        &(lines.to_owned().replace("key", "k") + "\n5 q probe invoke\n6 q probe ok")
            .replace("20 p probe invoke deadline=100\n30 p", "15 p"),
    );
}

#[test]
fn a_release_that_had_no_effect_does_not_excuse_the_next() {
    let answers = |first: &str| {
        format!(
            "10 a acquire ok hold=1 deadline=90
             30 a release invoke hold=1
             40 a release {first} hold=1
             50 a release not_held hold=1"
        )
    };
    assert_eq!(times(Anomaly::Stolen, &answers("fail")), [[10, 50]]);
    assert_good(Anomaly::Stolen, &answers("unknown"));
}

#[test]
fn a_hold_of_the_same_owner_does_not_hide_that_another_held() {
    let lines = "
        10 a acquire ok hold=1 deadline=50 owner=o
        60 b acquire ok hold=2 deadline=100 owner=p
        65 c acquire ok hold=3 deadline=200 owner=o
        70 a release invoke hold=1
        80 a release ok hold=1";
    assert_eq!(times(Anomaly::DishonestOutcome, lines), [[10, 60, 80]]);
    assert_good(Anomaly::DishonestOutcome, &lines.replace("owner=p", "owner=o"));
}
