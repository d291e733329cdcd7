//! Properties of the names of keys and channels.

use std::collections::{BTreeSet, HashMap};

use lock_core::{ErrorKind, LockKey};
use proptest::collection::vec;
use proptest::prelude::*;

use super::{made_of, seeded};
use crate::connection::listing::beginning_with;
use crate::strategy::entry::Entries;
use crate::strategy::keys::{self, ALIVE, FENCE, QUEUE, RELEASED, slot};
use crate::strategy::queue::input::GRANTED;
use crate::strategy::reentrant::layout::Names;

const NAMESPACES: [&str; 5] = [FENCE, RELEASED, QUEUE, ALIVE, GRANTED];

fn names() -> impl Strategy<Value = String> {
    made_of(&["a", "b", "{", "}", ":", "{a}", "}:", "{}", "🔒", "hasp-", "fence:", "hasp-fence:", "hasp-queue:"], 5)
}

fn prefixes() -> impl Strategy<Value = String> {
    made_of(&["hasp:", "hasp-", "a", "{", "}", "x{y}z:"], 2)
}

/// The key of the lock, unless its name is refused.
fn key(entries: &Entries, name: &str) -> Option<String> {
    entries.key(&LockKey::new(name).ok()?, "acquire").ok()
}

/// Whether a pattern of SCAN matches a key (redis.io, "KEYS"). A class has only single characters here.
fn matches(pattern: &[u8], key: &[u8]) -> bool {
    match (pattern, key) {
        ([], _) => key.is_empty(),
        ([b'*', rest @ ..], _) => (0..=key.len()).any(|at| matches(rest, &key[at..])),
        (_, []) => false,
        ([b'?', rest @ ..], [_, key @ ..]) => matches(rest, key),
        ([b'[', rest @ ..], [first, key @ ..]) => {
            let mut parts = rest.splitn(2, |&byte| byte == b']');
            parts.next().unwrap().contains(first) && matches(parts.next().unwrap_or_default(), key)
        }
        ([b'\\', byte, rest @ ..] | [byte, rest @ ..], [first, key @ ..]) => byte == first && matches(rest, key),
    }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn no_two_locks_share_a_key_or_a_channel(prefix in prefixes(), names in vec(names(), 20)) {
        let entries = Entries::new("test", &prefix, None).unwrap();
        let mut names = BTreeSet::from_iter(names);
        // The nearest collisions: locks that are named after the fence of another one, or after a part of it.
        for name in names.clone() {
            let fence = keys::sibling(FENCE, &format!("{prefix}{name}"));
            for part in [&*fence, &fence[FENCE.len() + 1..], &fence[FENCE.len() + 2..]] {
                let part = part.strip_prefix(&prefix).unwrap_or(part);
                names.extend([part, part.strip_suffix('}').unwrap_or(part)].map(String::from));
            }
        }
        let mut users = HashMap::new();
        for name in &names {
            let Some(key) = key(&entries, name) else { continue };
            for used in NAMESPACES.map(|namespace| keys::sibling(namespace, &key)).into_iter().chain([key]) {
                prop_assert_eq!(users.insert(used, name), None, "{} uses a name of this lock", name);
            }
        }
    }

    #[test]
    fn all_keys_and_channels_of_a_lock_are_in_one_slot(prefix in prefixes(), name in names()) {
        let Some(key) = key(&Entries::new("test", &prefix, None).unwrap(), &name) else { return Ok(()) };
        for namespace in NAMESPACES {
            prop_assert_eq!(slot(&keys::sibling(namespace, &key)), slot(&key));
        }
        // The channel of a fair lock's waiter ends with its client.
        prop_assert_eq!(slot(&format!("{}:0123abcd", keys::sibling(GRANTED, &key))), slot(&key));
    }

    #[test]
    fn a_reentrant_lock_is_in_one_slot_or_refused(name in names()) {
        let Ok(key) = LockKey::new(&name) else { return Ok(()) };
        match Names::new(&key, "acquire") {
            Ok(names) => prop_assert_eq!([slot(&names.fence), slot(&names.channel)], [slot(&name); 2]),
            Err(error) => {
                prop_assert_eq!(error.kind(), ErrorKind::InvalidInput);
                prop_assert!(name.contains(['{', '}']) || name.starts_with("hasp-"), "{}", error);
            }
        }
    }

    #[test]
    fn a_listing_reads_back_the_lock_and_skips_its_other_keys(prefix in prefixes(), name in names()) {
        let entries = Entries::new("test", &prefix, None).unwrap();
        let Some(key) = key(&entries, &name) else { return Ok(()) };
        prop_assert_eq!(entries.name_of(&key), LockKey::new(&name).ok());
        let fence = keys::sibling(FENCE, &key);
        prop_assert_eq!(entries.name_of(&fence), None);
        // `Reentrant` finds its locks by their fences.
        prop_assert_eq!(keys::of_sibling(FENCE, &fence), Some(&*key));
    }

    #[test]
    fn a_pattern_matches_exactly_the_keys_with_its_prefix(
        texts in vec(made_of(&["a", "b", "*", "?", "[", "]", "\\", "[a]", "ü"], 3), 12),
    ) {
        let pattern = beginning_with(&texts[0]);
        for key in texts.iter().flat_map(|text| [text.clone(), format!("{}{text}", texts[0])]) {
            prop_assert_eq!(matches(pattern.as_bytes(), key.as_bytes()), key.starts_with(&texts[0]), "{}", key);
        }
    }
}
