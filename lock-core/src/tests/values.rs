//! Properties of keys and ttls.

use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::select;

use super::{Store, seeded};
use crate::backend::{Backend, Guarantees};
use crate::{Effect, ErrorKind, Lease, LockKey};

/// Names with separators, with characters at both ends of the ranges of control characters, and around the limit.
fn names() -> impl Strategy<Value = String> {
    let chars = prop_oneof![
        8 => select(&['a', '/', ':', '{', '}', '%', ' ', '~', '\u{a0}', 'ü', '\u{2028}', '🔒'][..]),
        1 => select(&['\0', '\n', '\u{1f}', '\u{7f}', '\u{85}', '\u{9f}'][..]),
        1 => any::<char>(),
    ];
    (prop_oneof![Just(0), 505..514_usize], prop::collection::vec(chars, 0..4))
        .prop_map(|(padding, chars)| "x".repeat(padding) + &String::from_iter(chars))
}

#[test]
fn a_name_is_a_key_as_it_is_or_is_refused_with_its_fault() {
    proptest!(seeded(), |(name in names())| {
        let control = name.find(|char| matches!(char, '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}'));
        let fault = match name.len() {
            0 => Some("the key is empty".to_owned()),
            1..=512 => control.map(|at| format!("control character at byte {at};")),
            bytes => Some(format!("has {bytes} bytes, but the maximum is 512")),
        };
        match (name.parse::<LockKey>(), fault) {
            (Ok(key), None) => prop_assert_eq!((key.as_str(), &key.to_string()), (&*name, &name)),
            (Err(error), Some(fault)) => {
                prop_assert!(error.kind() == ErrorKind::InvalidInput && error.problem().contains(&fault), "{}", error);
            }
            (parsed, fault) => prop_assert!(false, "{:?}, but the fault is {:?}", parsed, fault),
        }
    });
}

/// Guarantees, and a ttl that is often within a nanosecond of a limit or of a multiple of the step.
fn ttls() -> impl Strategy<Value = (Guarantees, Duration)> {
    const MAX: u64 = 365 * 86_400 * 1_000_000_000;

    let steps = prop_oneof![select(&[0, 1, 1_000, 1_000_000, 1_000_000_000][..]), 0..10_000_000_000_u64];
    let ttls = (steps, 0..3_000_000_000_u64, 0..5_000_u64, -1..=1_i64, 0..=MAX, 0..5_usize);
    ttls.prop_map(|(step, min, count, offset, any, choice)| {
        let near = [min, MAX, step * count, any].get(choice).map(|nanos| nanos.saturating_add_signed(offset));
        let (min_ttl, ttl_step) = (Duration::from_nanos(min), Duration::from_nanos(step));
        let guarantees = Guarantees { min_ttl, ttl_step, ..Store::new().guarantees() };
        (guarantees, near.map_or(Duration::MAX, Duration::from_nanos))
    })
}

#[test]
fn a_ttl_is_rounded_up_to_the_next_step_or_is_refused() {
    proptest!(seeded(), |((guarantees, ttl) in ttls())| {
        let (step, min) = (guarantees.ttl_step, guarantees.min_ttl);
        match guarantees.round_ttl(ttl, "store", "renew") {
            Ok(rounded) => {
                prop_assert!(min <= ttl && ttl <= Lease::MAX_TTL);
                if step.is_zero() {
                    prop_assert_eq!(rounded, ttl);
                } else {
                    prop_assert!(ttl <= rounded && rounded < ttl + step, "{:?}", rounded);
                    prop_assert_eq!(rounded.as_nanos() % step.as_nanos(), 0);
                }
            }
            Err(error) => {
                prop_assert!(ttl < min || Lease::MAX_TTL < ttl);
                let fault = if ttl < min { format!("below the minimum of {min:?}") } else { "365 days".to_owned() };
                prop_assert!(error.problem().contains(&fault), "{}", error);
                prop_assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None));
                prop_assert_eq!((error.backend(), error.operation()), ("store", "renew"));
            }
        }
    });
}
