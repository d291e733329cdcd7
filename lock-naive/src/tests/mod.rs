//! Properties of the keys and of the stamps.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use lock_core::LockKey;
use lock_core::backend::ClaimId;
use lock_testkit::support::fixed_claim;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use crate::keys::Keys;
use crate::stamp::{self, WallClock};

const STRATEGIES: &[&str] = &["naive-setnx-expire", "naive-getset", "naive-blind-delete"];

/// The same cases in every run.
fn seeded() -> ProptestConfig {
    ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() }
}

/// A text of few different pieces, so that two texts are often almost equal.
fn text(pieces: std::ops::Range<usize>) -> impl Strategy<Value = String> {
    let piece = select(&["a", "b", ":", "*", "?", "[", "]", "[a]", "\\", "🔒", "naive-getset:"][..]);
    prop::collection::vec(piece, pieces).prop_map(|pieces| pieces.concat())
}

/// Matches as SCAN does, without ranges and negations in a class.
fn glob(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern, text) {
        ([], _) => text.is_empty(),
        ([b'*', rest @ ..], _) => (0..=text.len()).any(|skipped| glob(rest, &text[skipped..])),
        (_, []) => false,
        ([b'?', rest @ ..], [_, text @ ..]) => glob(rest, text),
        ([b'[', rest @ ..], [first, text @ ..]) => {
            let end = rest.iter().position(|&byte| byte == b']').unwrap_or(rest.len());
            rest[..end].contains(first) && glob(rest.get(end + 1..).unwrap_or_default(), text)
        }
        ([b'\\', literal, rest @ ..] | [literal, rest @ ..], [first, text @ ..]) => {
            literal == first && glob(rest, text)
        }
    }
}

proptest! {
    #![proptest_config(seeded())]

    /// So no two pairs of a strategy and a name have the same key.
    #[test]
    fn a_key_is_read_back_by_its_own_strategy_only(
        prefix in text(0..3), strategy in select(STRATEGIES), name in text(1..4),
    ) {
        let wire_key = Keys { prefix: &prefix, strategy }.wire_key(&name);
        for &reader in STRATEGIES {
            let read = Keys { prefix: &prefix, strategy: reader }.lock_at(wire_key.as_bytes());
            prop_assert_eq!(read, (reader == strategy).then(|| LockKey::new(&name).unwrap()));
        }
    }

    #[test]
    fn a_pattern_matches_exactly_the_names_that_begin_with_its_text(
        prefix in text(0..2), start in text(0..3), other in text(0..3), rest in text(0..2),
    ) {
        let keys = Keys { prefix: &prefix, strategy: STRATEGIES[0] };
        for name in [format!("{start}{rest}"), format!("{other}{rest}")] {
            let is_matched = glob(keys.pattern(&start).as_bytes(), keys.wire_key(&name).as_bytes());
            prop_assert_eq!(is_matched, name.starts_with(&start));
        }
    }

    #[test]
    fn a_stamp_is_read_back_and_passes_after_its_ttl(
        now in 0..1_u64 << 48, ttl in prop_oneof![0..3_u64, 0..1_u64 << 35], later in 0..3_u64, id: u128,
    ) {
        let mut claim = fixed_claim("a", Duration::from_secs(1));
        claim.id = ClaimId::from_bits(id);
        let value = clock_at(now).stamp(&claim, Duration::from_millis(ttl));
        prop_assert_eq!(&value, &format!("{}:{id:032x}", now + ttl));
        let remaining = clock_at(now + later).until(stamp::parse(value.as_bytes()).unwrap());
        prop_assert_eq!(remaining, (ttl > later).then(|| Duration::from_millis(ttl - later)));
    }

    #[test]
    fn a_damaged_value_has_a_stamp_only_if_a_number_and_a_colon_begin_it(
        stamp in prop_oneof![0..100_u64, Just(u64::MAX)],
        at: Index,
        removed in 0..3_usize,
        inserted in prop::collection::vec(select(&b":-9x \xff"[..]), 0..3),
    ) {
        let mut value = format!("{stamp}:4f").into_bytes();
        let at = at.index(value.len());
        value.splice(at..(at + removed).min(value.len()), inserted);
        let digits = value.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let text = str::from_utf8(&value).ok().filter(|text| text[digits..].starts_with(':'));
        prop_assert_eq!(stamp::parse(&value), text.and_then(|text| text[..digits].parse::<u64>().ok()));
    }
}

fn clock_at(millis: u64) -> WallClock {
    WallClock(Arc::new(move || UNIX_EPOCH + Duration::from_millis(millis)))
}
