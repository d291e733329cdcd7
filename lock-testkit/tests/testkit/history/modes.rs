//! Readers (`size=0`) and permits (`size=N`).

use lock_core::backend::Predecessors;
use lock_core::{Mode, Moment};
use lock_testkit::history::{Anomaly, Event, History, Op, Phase, read_jsonl, write_jsonl};
use proptest::prelude::*;

use super::{assert_good, times};

const WRITER: &str = "";
const READER: &str = "size=0";

/// Grants at 10, 20 and so on, which never end.
fn overlaps(modes: &[&str]) -> Vec<Vec<u64>> {
    let lines: Vec<_> = (1..).zip(modes).map(|(n, mode)| format!("{n}0 a{n} acquire ok hold={n} {mode}")).collect();
    let found = times(Anomaly::RawOverlap, &lines.join("\n"));
    assert_eq!(times(Anomaly::InLeaseOverlap, &lines.join("\n")), found);
    found
}

#[test]
fn readers_overlap_only_with_writers() {
    assert!(overlaps(&[READER, READER, READER]).is_empty());
    assert_eq!(overlaps(&[WRITER, READER]), [[10, 20]]);
    assert_eq!(overlaps(&[READER, READER, WRITER]), [[10, 30]]);
    assert_eq!(overlaps(&["size=5", WRITER]), [[10, 20]]);
}

#[test]
fn a_permit_too_many_is_an_overlap_with_those_that_fill_the_semaphore() {
    assert!(overlaps(&["size=2", "size=2"]).is_empty());
    assert_eq!(overlaps(&["size=2", "size=2", "size=2", READER, "size=9"]), [[10, 20, 30]]);
    // The grants may have been answered in another order than the store's.
    assert!(overlaps(&[READER, "size=3", "size=2", "size=1"]).is_empty());
    assert_eq!(overlaps(&["size=2", "size=2", "size=1"]), [[10, 20, 30]]);
}

#[test]
fn a_permit_is_free_after_its_release_or_its_deadline() {
    let lines = "
        10 a acquire ok hold=1 size=2 deadline=100
        20 b acquire ok hold=2 size=2 deadline=100
        30 b release invoke hold=2
        30 c acquire ok hold=3 size=2 deadline=50
        60 d acquire ok hold=4 size=2 deadline=100";
    assert_good(Anomaly::InLeaseOverlap, lines);
    assert_eq!(times(Anomaly::RawOverlap, lines), [[10, 30, 60]]);
}

fn has_an_order(before: Predecessors, rest: &[Mode]) -> bool {
    let can_be_next = |(at, mode): (usize, &Mode)| {
        before.admit(*mode) && has_an_order(before.with(*mode), &[&rest[..at], &rest[at + 1..]].concat())
    };
    rest.is_empty() || rest.iter().enumerate().any(can_be_next)
}

proptest! {
    #[test]
    fn holders_overlap_exactly_if_at_some_instant_no_order_admits_them(
        holds in prop::collection::vec((prop::option::weighted(0.9, 0..5_u16), 0..12_u64, 1..9_u64), 1..7),
    ) {
        let mut events = Vec::new();
        for (number, &(size, start, length)) in (0..).zip(&holds) {
            let mut event = Event::new(start, "a", "k", Op::Acquire, Phase::Ok);
            (event.hold, event.deadline_ns) = (Some(number), Some(start + length));
            event.mode = Mode::from_stored_size(size);
            events.push(event);
        }
        let is_legal = (0..12).all(|now| {
            let current = events.iter().filter(|event| event.t_ns <= now && Some(now) < event.deadline_ns);
            has_an_order(Predecessors::default(), &current.map(|event| event.mode).collect::<Vec<_>>())
        });
        let found = Anomaly::InLeaseOverlap.find(&events);
        prop_assert_eq!(found.is_empty(), is_legal);
        for violation in found {
            let modes: Vec<_> = violation.events.iter().map(|event| event.mode).collect();
            prop_assert!(!has_an_order(Predecessors::default(), &modes), "{violation} proves nothing");
        }
    }
}

#[test]
fn tokens_of_readers_and_permits_are_ordered_only_against_those_of_writers() {
    let regressions = |grants: &[(&str, u64)]| {
        let grant = |(n, (mode, token))| format!("{n}0 a acquire ok hold={n} token={token} {mode}");
        let lines: Vec<_> = (1..).zip(grants.iter().copied()).map(grant).collect();
        times(Anomaly::TokenRegression, &lines.join("\n"))
    };
    for hold in [READER, "size=3"] {
        assert!(regressions(&[(WRITER, 1), (hold, 4), (hold, 4), (hold, 2), (WRITER, 5)]).is_empty());
        for token in [3, 4] {
            assert_eq!(regressions(&[(WRITER, 4), (hold, 9), (hold, token)]), [[10, 30]]);
            assert_eq!(regressions(&[(hold, 4), (hold, 2), (WRITER, token)]), [[10, 30]]);
        }
    }
}

#[test]
fn busy_is_justified_by_a_writer_a_waiter_or_a_full_semaphore() {
    let unjustified = |mode: &str, more: &str| {
        let lines = format!(
            "10 a acquire ok hold=1 size=0
             20 b acquire ok hold=2 size=2
             50 c acquire invoke hold=3 {mode}
             60 c acquire busy hold=3
             {more}"
        );
        times(Anomaly::UnjustifiedBusy, &lines).len()
    };
    assert_eq!([WRITER, "size=2", "size=3", READER].map(|mode| unjustified(mode, "")), [0, 0, 1, 1]);
    assert_eq!(unjustified("size=2", "40 b release ok hold=2"), 1);
    assert_eq!(unjustified("size=2", "55 b release ok hold=2"), 0);
    assert_eq!(unjustified(READER, "30 d acquire invoke hold=4"), 0);
    assert_eq!(unjustified(READER, "30 d acquire invoke hold=4 size=2\n70 d acquire ok hold=4"), 0);
    assert_eq!(unjustified(READER, "30 d acquire invoke hold=4 size=3\n40 d acquire ok hold=4"), 1);
}

#[test]
fn a_late_release_may_succeed_beside_a_reader_but_not_beside_a_writer() {
    let dishonest = |late: &str, other: &str| {
        let lines = format!(
            "10 a acquire ok hold=1 deadline=20 {late}
             30 b acquire ok hold=2 deadline=100 {other}
             40 a release invoke hold=1
             50 a release ok hold=1"
        );
        times(Anomaly::DishonestOutcome, &lines).len()
    };
    assert_eq!([dishonest(READER, READER), dishonest(READER, WRITER), dishonest(WRITER, READER)], [0, 1, 1]);
}

#[test]
fn the_writes_of_two_permits_have_no_order() {
    for (first, second) in [("token=1", "token=2"), ("", "")] {
        let stale = |earlier: &str, later: &str| {
            let lines = format!(
                "10 a acquire ok hold=1 {earlier}
                 20 b acquire ok hold=2 {later}
                 30 b write ok hold=2 key=r {second}
                 40 a write ok hold=1 key=r {first}"
            );
            times(Anomaly::StaleWriteAccepted, &lines).len()
        };
        assert_eq!([stale("size=2", "size=2"), stale("size=2", WRITER), stale(WRITER, "size=2")], [0, 1, 1]);
    }
}

#[test]
fn the_mode_is_recorded_as_a_size_unless_it_is_exclusive() {
    let history = History::with_clock(|| 7);
    for mode in [Mode::Exclusive, Mode::Shared, Mode::permit(8).unwrap()] {
        history.actor("a").acquiring_in("k", mode).granted(None, Moment::now());
    }
    let mut json = Vec::new();
    write_jsonl(&history.events(), &mut json).unwrap();
    assert_eq!(read_jsonl(&json[..]).unwrap(), history.events());
    let size = |line| serde_json::from_str::<serde_json::Value>(line).unwrap().get("size").map(ToString::to_string);
    let sizes: Vec<_> = str::from_utf8(&json).unwrap().lines().step_by(2).map(size).collect();
    assert_eq!(sizes, [None, Some("0".to_owned()), Some("8".to_owned())]);
}
