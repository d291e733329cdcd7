//! The paths of locks.

use lock_core::LockKey;
use proptest::prelude::*;
use proptest::sample::select;

use super::{seeded, text};
use crate::{ZooKeeperOptions, path};

const PIECES: &[&str] = &[
    "a", "A", "/", ".", ".", "%", "%2F", "%2f", "%2E", "%25", "%41", "%+1", "2F", "+", " ", "é", "e\u{301}", "%C3%A9",
    "🔒", "\u{f8ff}",
];

fn keys() -> impl Strategy<Value = LockKey> {
    prop_oneof![8 => text(PIECES, 1..4), 1 => "[ -~]{1,20}", 1 => "\\PC{1,128}"]
        .prop_map(|name| LockKey::new(name).unwrap())
}

/// Whether the server takes this for an absolute path. It also accepts some characters beyond ASCII.
fn is_valid(path: &str) -> bool {
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && name.bytes().all(|byte| byte.is_ascii_graphic());
    path.strip_prefix('/').is_some_and(|names| names.split('/').all(is_name))
}

proptest! {
    #![proptest_config(seeded())]

    /// A key that can be read back shares its path with no other key, and siblings do not contain each other's nodes.
    #[test]
    fn each_lock_is_a_valid_child_of_the_prefix_and_its_key_is_read_back(
        prefix in select(&["", "/hasp", "/a/b"][..]), key in keys(),
    ) {
        let path = path::of_lock(&ZooKeeperOptions::new().with_prefix(prefix), &key);
        let (parent, segment) = path::split(&path);
        prop_assert!(is_valid(&path) && parent == prefix && segment.len() <= 3 * key.as_str().len(), "{path}");
        prop_assert_eq!(path::key(segment), Some(key));
    }

    #[test]
    fn a_foreign_segment_is_listed_only_as_the_lock_that_has_it(found in text(PIECES, 0..4)) {
        prop_assert!(path::key(&found).is_none_or(|key| path::segment(&key) == found));
    }

    #[test]
    fn an_accepted_prefix_gives_valid_paths(prefix in text(&["/", "/", "/a", "a", ".", "/.", "%", " ", "é"], 0..5)) {
        let is_accepted = path::prefix_fault(&prefix).is_none();
        prop_assert_eq!(is_accepted, is_valid(&format!("{prefix}/a")));
    }
}

#[test]
fn segments_have_their_stored_format() {
    for (key, segment) in
        [("orders/42", "orders%2F42"), ("..", "%2E."), ("é %", "%C3%A9%20%25"), ("a.-_~:@+=,;!", "a.-_~:@+=,;!")]
    {
        assert_eq!(path::segment(&LockKey::new(key).unwrap()), segment);
    }
}
