//! The parsers of values and replies read back what is written, and never panic.

use std::time::Duration;

use lock_core::backend::ClaimId;
use lock_testkit::support::fixed_claim;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::seeded;
use crate::entry::{self, Entry, Names, Parts};
use crate::mint::Reading;
use crate::reply::{Fence, parse_fence, parse_vote};

fn entry(id: u128, label: Option<&str>) -> Entry {
    let mut claim = fixed_claim("a", Duration::from_secs(60));
    (claim.id, claim.label) = (ClaimId::from_bits(id), label.map(Into::into));
    Entry::new(Names::new("hasp:", &claim.key, true, "redlock", "acquire").unwrap(), &claim)
}

/// Small ids have leading zeros.
fn id() -> impl Strategy<Value = u128> {
    prop_oneof![0..4_u128, any::<u128>()]
}

fn number() -> impl Strategy<Value = u64> {
    prop_oneof![3 => 0..3_u64, 1 => any::<u64>(), 1 => Just(u64::MAX)]
}

/// A few separators, signs, digits and letters.
fn text() -> impl Strategy<Value = String> {
    let characters = select(&[':', ':', ' ', '+', '-', '0', '7', 'a', 'x', 'é', '🔒'][..]);
    prop::collection::vec(characters, 0..4).prop_map(String::from_iter)
}

/// Replaces up to two characters of `valid` by `text`. Most changes are near the end, where the separators are.
fn damaged(valid: &str, (at, removed, text): (Index, usize, String)) -> String {
    let mut characters: Vec<_> = valid.chars().collect();
    let from_end = at.index(characters.len() + 1).pow(2) / (characters.len() + 1);
    let start = characters.len() - from_end;
    characters.splice(start..(start + removed).min(characters.len()), text.chars());
    characters.into_iter().collect()
}

fn damage() -> impl Strategy<Value = (Index, usize, String)> {
    (any::<Index>(), 0..3_usize, text())
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn a_vote_is_read_back_by_its_claim_only(
        id in id(), other in id(), round in number(), label in prop::option::of(text()),
    ) {
        let ours = entry(id, label.as_deref());
        let digits = round.to_string();
        let value = ours.value(&digits);
        let written = Parts { claim: &ours.claim, round: &digits, label: label.as_deref() };
        prop_assert_eq!(entry::parse(&value), Some(written));
        prop_assert_eq!(entry(other, None).round_in(&value), (other == id).then_some(round));
    }

    #[test]
    fn a_damaged_value_is_a_vote_only_if_it_has_the_form_of_one(
        id in id(), round in number(), label in prop::option::of(text()), damage in damage(),
    ) {
        let ours = entry(id, label.as_deref());
        let value = damaged(&ours.value(&round.to_string()), damage);
        let parts: Vec<_> = value.splitn(3, ':').collect();
        let has_digits = |part: &str, radix| !part.is_empty() && part.chars().all(|c| c.is_digit(radix));
        let is_vote = parts.len() > 1 && parts[0].len() == 32 && has_digits(parts[0], 16) && has_digits(parts[1], 10);
        let expected = is_vote.then(|| Parts { claim: parts[0], round: parts[1], label: parts.get(2).copied() });
        prop_assert_eq!(entry::parse(&value), expected);
        prop_assert!(ours.round_in(&value).is_none() || parts[0] == ours.claim);
    }

    #[test]
    fn a_fence_is_read_back(token in number(), id in id(), damage in damage()) {
        let claim = entry(id, None).claim;
        let value = format!("{token} {claim}");
        prop_assert_eq!(parse_fence(&value), Some(Fence { token, claim }));
        let value = damaged(&value, damage);
        prop_assert!(parse_fence(&value).is_none_or(|fence| value.ends_with(&[" ", &fence.claim].concat())));
    }

    #[test]
    fn the_reply_to_a_ballot_is_read_back(last in number(), time in number(), held: Vec<u8>) {
        let vote = parse_vote(&[1, last, time / 1_000_000, time % 1_000_000], None);
        prop_assert_eq!(vote.unwrap().unwrap(), Reading { last, time, delay_end: None });
        let refusal = parse_vote(&[0, time, last], Some(&held)).unwrap().unwrap_err();
        prop_assert_eq!((refusal.waiters, &*refusal.holder.value), (last, &*String::from_utf8_lossy(&held)));
        prop_assert_eq!(refusal.holder.remaining, (time > 0).then(|| Duration::from_millis(time)));
    }

    #[test]
    fn no_other_reply_is_a_vote(
        first in 0..3_u64, rest in prop::collection::vec(number(), 0..6), held in prop::option::of(text()),
    ) {
        let numbers = [&[first][..], &rest].concat();
        if let Some(Ok(_)) = parse_vote(&numbers, held.as_deref().map(str::as_bytes)) {
            prop_assert!(first == 1 && matches!(rest.len(), 0 | 3) && held.is_none());
        }
    }
}
