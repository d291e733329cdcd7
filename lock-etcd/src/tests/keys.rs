//! The keys and values in the store.

use lock_core::backend::ClaimId;
use lock_core::{ErrorKind, LockKey, Mode};
use proptest::prelude::*;
use proptest::sample::select;

use super::{seeded, text};
use crate::keys::{
    Layout, Range, Ranges, belongs_to, common_key, label, lease_of_marker, mode, separate_key, stem, value,
};
use crate::{EtcdOptions, Names};

const PIECES: &[&str] =
    &["a", "b", "/", "/", "%", "%2F", "%2f", "%25", "2F", "25", "%leases", "%undone", " ", "ü", "🔒"];

fn layout(prefix: &str, names: Names) -> Layout {
    Layout::new(EtcdOptions::new().with_prefix(prefix).with_names(names)).unwrap()
}

fn queue(layout: &Layout, name: &str) -> lock_core::Result<String> {
    layout.queue(&LockKey::new(name).unwrap(), "acquire")
}

fn prefixes() -> impl Strategy<Value = &'static str> {
    select(&["", "hasp/", "/team/a/", "a", "%"][..])
}

fn namings() -> impl Strategy<Value = Names> {
    select(&[Names::Escaped, Names::Raw][..])
}

/// A name, and names that a wrong escaping would confuse with it.
fn similar_names() -> impl Strategy<Value = [String; 6]> {
    (text(PIECES, 1..5), text(PIECES, 1..3)).prop_map(|(name, more)| {
        let (escaped, twice) = (name.replace('/', "%2F"), name.replace('%', "%25"));
        [format!("{name}/{more}"), format!("{name}{more}"), escaped, twice, more, name]
    })
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn a_queue_contains_the_keys_of_another_lock_only_if_raw_names_nest(
        prefix in prefixes(), names in namings(), similar in similar_names(),
    ) {
        let layout = layout(prefix, names);
        let queues: Vec<_> = similar.iter().filter_map(|name| Some((name, queue(&layout, name).ok()?))).collect();
        for (name, queue) in &queues {
            for (other, other_queue) in &queues {
                let nests = names == Names::Raw && other.starts_with(&format!("{name}/"));
                prop_assert_eq!(queue == other_queue, name == other);
                prop_assert_eq!(common_key(other_queue, "1f").starts_with(queue), name == other || nests);
            }
        }
    }

    #[test]
    fn a_listing_finds_a_lock_by_each_beginning_and_reads_its_name(
        prefix in prefixes(), names in namings(), name in text(PIECES, 1..6), claim: u128,
    ) {
        let layout = layout(prefix, names);
        let Ok(queue) = queue(&layout, &name) else { return Ok(()) };
        for key in [common_key(&queue, "1f"), separate_key(&queue, "1f", ClaimId::from_bits(claim))] {
            prop_assert_eq!(layout.lock_of(key.as_bytes()), LockKey::new(&name).ok());
            for end in name.char_indices().map(|(at, _)| at).chain([name.len()]) {
                prop_assert!(key.starts_with(&layout.beginning_with(&name[..end])));
            }
        }
    }

    #[test]
    fn each_key_of_a_queue_is_in_the_one_range_of_its_mode(
        name in prop::collection::vec(select(&b"\0/09:a}~~~\x7f\xff"[..]), 0..8),
    ) {
        let Ranges { holds, writers: [below, above] } = Ranges::of("a/");
        let ranges = [&holds, &below, &above];
        let ranges_of = |key: Vec<u8>| ranges.map(|Range { start, end }| (start..end).contains(&&key));
        let [is_hold, is_below, is_above] = ranges_of([b"a/", &*name].concat());
        prop_assert_eq!(is_hold, !mode(&name).is_exclusive());
        prop_assert_eq!(u8::from(is_hold) + u8::from(is_below) + u8::from(is_above), 1);
        for other in [b"a.", b"a0"] {
            prop_assert_eq!(ranges_of([other, &*name].concat()), [false; 3]);
        }
    }

    #[test]
    fn a_key_keeps_its_mode(size in prop::option::of(0..=1_000_u16)) {
        let written = Mode::from_stored_size(size);
        prop_assert_eq!(mode(common_key(&stem("", written), "1f").as_bytes()), written);
    }

    #[test]
    fn only_raw_names_below_our_own_segments_are_refused(names in namings(), name in text(PIECES, 1..4)) {
        let is_reserved = names == Names::Raw && matches!(name.split('/').next(), Some("%leases" | "%undone"));
        let refusal = queue(&layout("", names), &name).err().map(|error| error.kind());
        prop_assert_eq!(refusal, is_reserved.then_some(ErrorKind::InvalidInput));
    }

    #[test]
    fn markers_and_tombstones_are_outside_every_queue(
        prefix in prefixes(), names in namings(), name in text(PIECES, 1..4), lease in 1..=i64::MAX, claim: u128,
    ) {
        let layout = layout(prefix, names);
        let marker = layout.marker("a", lease);
        prop_assert_eq!(lease_of_marker(&layout.markers("a"), marker.as_bytes()), Some(lease));
        prop_assert_eq!(lease_of_marker(&layout.markers("b"), marker.as_bytes()), None);
        for other in [marker, layout.tombstone(lease, ClaimId::from_bits(claim))] {
            prop_assert_eq!(layout.lock_of(other.as_bytes()), None);
            prop_assert!(!queue(&layout, &name).is_ok_and(|queue| other.starts_with(&queue)));
        }
    }

    #[test]
    fn a_foreign_key_is_listed_only_as_the_lock_that_it_blocks(
        prefix in prefixes(), names in namings(), rest in text(PIECES, 0..7), missing in 0..3_usize,
    ) {
        let (layout, key) = (layout(prefix, names), format!("{prefix}{rest}"));
        // This may cut a character in two.
        let key = &key.as_bytes()[..key.len().saturating_sub(missing)];
        if let Some(lock) = layout.lock_of(key) {
            prop_assert!(key.starts_with(layout.queue(&lock, "list").unwrap().as_bytes()));
        }
    }

    #[test]
    fn a_value_contains_its_claim_and_label(
        bits: u128, zeros in 0..128_u32, other in 0..128_u32,
        given in proptest::option::of("[a:0ü🔒 ]{0,6}"), end in 0..50_usize,
    ) {
        let claim = ClaimId::from_bits(bits >> zeros);
        let value = value(claim, given.as_deref()).into_bytes();
        prop_assert!(belongs_to(claim, &value));
        prop_assert!(!belongs_to(ClaimId::from_bits(claim.bits() ^ (1_u128 << other)), &value));
        prop_assert_eq!(label(&value), given);
        let part = &value[..end.min(value.len())];
        prop_assert_eq!((belongs_to(claim, part), label(part).is_some()), (part.len() >= 32, part.len() > 32));
    }
}

#[test]
fn keys_and_values_have_their_stored_format() {
    let (escaped, claim) = (layout("hasp/", Names::Escaped), ClaimId::from_bits(0xab));
    let hex = "000000000000000000000000000000ab";
    assert_eq!(queue(&escaped, "a/b").unwrap(), "hasp/a%2Fb/");
    assert_eq!(queue(&escaped, "a%2Fb").unwrap(), "hasp/a%252Fb/");
    assert_eq!(queue(&layout("", Names::Raw), "/it/one").unwrap(), "/it/one/");
    assert_eq!(separate_key("a/", "1f", claim), format!("a/1f-{hex}"));
    assert_eq!(escaped.marker("7", 31), "hasp/%leases/7/1f");
    assert_eq!(escaped.tombstone(31, claim), format!("hasp/%undone/1f-{hex}"));
    assert_eq!(value(claim, Some("host 7")), format!("{hex}:host 7"));
}

#[test]
fn a_foreign_key_has_no_label_and_may_have_any_text_after_the_name() {
    assert_eq!(label(b"a value of some other program, and a long one"), None);
    let layout = layout("hasp/", Names::Escaped);
    assert_eq!(layout.lock_of(b"hasp/a/b/1").unwrap().as_str(), "a");
    assert_eq!(layout.lock_of(b"other/a/1"), None);
}
