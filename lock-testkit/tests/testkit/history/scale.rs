use lock_core::Mode;
use lock_testkit::history::{Anomaly, Event, Op, Phase};
use lock_testkit::tier::quick_or_full;

fn holds() -> u64 {
    quick_or_full(4_000, 100_000)
}

/// Every hold overlaps all others, and is renewed, written with and read from the store. A quadratic check would need
/// minutes in the full tier.
#[test]
fn many_holds_that_all_overlap_are_checked() {
    let holds = holds();
    let end = holds * 10;
    let mut events = Vec::new();
    for hold in 0..holds {
        let start = hold * 10;
        for (t_ns, op, phase) in [
            (start, Op::Acquire, Phase::Invoke),
            (start + 1, Op::Acquire, Phase::Ok),
            (start + 2, Op::Renew, Phase::Ok),
            (start + 3, Op::Write, Phase::Ok),
            (end + start, Op::Release, Phase::Invoke),
            (end + start + 1, Op::Release, Phase::Ok),
        ] {
            let mut event = event(t_ns, hold, op, phase);
            event.token = Some(hold);
            event.deadline_ns = Some(end * 3);
            events.push(event);
        }
        events.push(event(start + 4, holds + hold, Op::Acquire, Phase::Invoke));
        events.push(event(start + 5, holds + hold, Op::Acquire, Phase::Busy));
        for op in [Op::Free, Op::Count, Op::Inspect] {
            let mut event = Event::new(start + 6, "a", "k", op, Phase::Ok);
            event.deadline_ns = Some(start + 7);
            events.push(event);
        }
    }
    // Sorted once here, so that the checks need not do it.
    events.sort_by_key(|event| event.t_ns);
    for anomaly in Anomaly::ALL {
        let expected = match anomaly {
            Anomaly::RawOverlap | Anomaly::InLeaseOverlap => holds - 1,
            // The store always counts zero.
            Anomaly::CountCorruption => holds,
            _ => 0,
        };
        assert_eq!(anomaly.find(&events).len() as u64, expected, "{anomaly}");
    }
}

/// One hold is renewed as often as there are other holds, and is compared with all of them.
#[test]
fn many_renewals_of_one_hold_are_checked_beside_as_many_holds() {
    let holds = holds();
    let mut events = Vec::new();
    let mut lasting = |t_ns, hold, op, phase, deadline_ns| {
        let mut event = event(t_ns, hold, op, phase);
        event.deadline_ns = Some(deadline_ns);
        events.push(event);
    };
    lasting(0, 0, Op::Acquire, Phase::Ok, 50);
    for hold in 1..=holds {
        let start = hold * 40;
        lasting(start, 0, Op::Renew, Phase::Ok, start + 50);
        lasting(start + 1, hold, Op::Acquire, Phase::Ok, start + 2);
        lasting(start + 3, hold, Op::Release, Phase::Invoke, 0);
        lasting(start + 4, hold, Op::Release, Phase::Ok, 0);
    }
    for anomaly in [Anomaly::RawOverlap, Anomaly::InLeaseOverlap, Anomaly::DishonestOutcome] {
        assert_eq!(anomaly.find(&events).len() as u64, holds, "{anomaly}");
    }
}

/// A third of the holds are readers, which stay. The others are permits of 2 and writers, which are all wrong.
#[test]
fn many_holds_with_modes_are_checked() {
    let holds = holds();
    let modes = [Mode::Shared, Mode::permit(2).unwrap(), Mode::Exclusive];
    let mut events = Vec::new();
    for (hold, mode) in (0..holds).zip(modes.into_iter().cycle()) {
        let mut granted = event(hold * 10, hold, Op::Acquire, Phase::Ok);
        granted.mode = mode;
        events.push(granted);
        if mode.is_exclusive() {
            events.push(event(hold * 10 + 1, hold, Op::Release, Phase::Invoke));
        }
        events.push(event(hold * 10 + 2, holds + hold, Op::Acquire, Phase::Busy));
    }
    assert_eq!(Anomaly::RawOverlap.find(&events).len() as u64, holds / 3 * 2 - 2);
    assert_eq!(Anomaly::UnjustifiedBusy.find(&events), []);
}

fn event(t_ns: u64, hold: u64, op: Op, phase: Phase) -> Event {
    let mut event = Event::new(t_ns, "a", if op == Op::Write { "r" } else { "k" }, op, phase);
    event.hold = Some(hold);
    event
}
