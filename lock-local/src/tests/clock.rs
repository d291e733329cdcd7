//! The date is set, the machine reboots, or a namespace shifts the clock.

use super::*;
use crate::clock::{Clock, micros};
use crate::system::offset_in;

#[test]
fn setting_the_date_neither_ends_nor_prolongs_a_lease() {
    for date in [0, START.plus(DAY * 400).date] {
        let store = Store::new();
        let first = store.hold("key");
        TIME.set(Some(Time { date, ..START }));
        store.hold(&store.neighbours("key").next().unwrap());
        assert_eq!(store.remaining("key"), Some(TTL));
        pass(TTL);
        assert!(store.hold("key").token > first.token);
    }
}

#[test]
fn after_a_reboot_a_lock_ends_at_its_date() {
    let store = Store::new();
    let first = store.hold("key");
    TIME.set(Some(Time { boot: 2, uptime: 1, date: START.plus(TTL / 2).date }));
    assert_eq!(store.remaining("key"), Some(TTL / 2));
    pass(TTL / 2);
    assert!(store.hold("key").token > first.token);
}

#[test]
fn a_machine_that_starts_in_1970_does_not_wait_for_decades() {
    let store = Store::new();
    let first = store.hold("key");
    TIME.set(Some(Time { boot: 2, uptime: 0, date: 0 }));
    pass(Duration::from_micros(START.uptime) + TTL);
    assert_eq!(store.hold("key").token, first.token + 1);
}

#[test]
fn a_container_with_its_own_boot_id_does_not_take_a_held_lock() {
    let store = Store::new();
    store.hold("key");
    TIME.set(Some(Time { boot: 2, ..START }));
    assert!(store.acquire("key").unwrap().is_none());
}

#[test]
fn the_offset_of_a_time_namespace_is_subtracted() {
    assert_eq!(offset_in("monotonic           7         0\nboottime         1000    500000\n"), Some(1_000_000_500));
    assert_eq!(offset_in("1 0 0\n7 -2 250000000\n"), Some(-1_750_000));
    assert_eq!(offset_in("monotonic 0 0\n"), None);

    let (plain, mut behind) = (Clock::new().unwrap(), Clock::new().unwrap());
    behind.offset -= i64::try_from(micros(DAY)).unwrap();
    let [before, shifted, after] = [&plain, &behind, &plain].map(|clock| clock.now().unwrap().uptime);
    assert!((before..=after).contains(&(shifted - micros(DAY))));
}
