//! Names of locks: each name is a lock of its own.

use lock_core::backend::Grant;
use lock_core::{ErrorKind, LockKey, Release};

use super::expect::{expect_force, expect_so, release_held};
use super::steps::{assert_free, assert_held, hold, nonce};
use super::trial::Suite;

pub(super) fn trials(suite: &mut Suite) {
    // All names are held at once. Then every second lock is released, which must not affect the others.
    suite.always("key::names_are_distinct_locks", async |fixture| {
        let client = fixture.connect().await;
        let mut grants: Vec<Grant> = Vec::new();
        for name in names(&nonce()) {
            let key = LockKey::new(&name)?;
            match hold(fixture, &*client, &key).await {
                Ok(grant) => grants.push(grant),
                // The wire format of a foreign client may not support names with unbalanced braces. The backend must
                // then report it.
                Err(error) if error.kind() == ErrorKind::InvalidInput && is_unbalanced(&name) => {}
                Err(error) => return Err(error),
            }
        }
        for grant in grants.iter().step_by(2) {
            release_held(&*client, grant).await?;
        }
        for (place, grant) in grants.iter().enumerate() {
            if place % 2 == 0 {
                assert_free(fixture, &*client, &grant.claim.key).await?;
            } else {
                assert_held(fixture, &*client, &grant.claim.key).await?;
            }
        }
        for grant in grants.iter().skip(1).step_by(2) {
            release_held(&*client, grant).await?;
        }
        Ok(())
    });

    // A pattern match or a case-insensitive comparison could confuse these names. Inspecting or force-releasing a free
    // name must not affect a similar name.
    suite.always("key::a_free_name_is_not_confused_with_a_similar_one", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let root = nonce();
        for (free, held) in [("_", "x"), ("%", "xyz"), ("*", "xyz"), ("?", "x"), ("[x]", "x"), ("a", "ab"), ("A", "a")]
        {
            let [free, held] = [free, held].map(|name| LockKey::new(format!("{root}{name}")).expect("a short name"));
            let grant = hold(fixture, &*ours, &held).await?;
            let seen = theirs.inspect(&free).await?;
            let step = format!("inspect of `{free}`, which is free, while `{held}` is held");
            expect_so(step, !seen.held, "not held", &seen);
            expect_force(&*theirs, &free, "while it is free and a similar name is held", Release::NotHeld).await?;
            assert_held(fixture, &*theirs, &held).await?;
            release_held(&*ours, &grant).await?;
        }
        Ok(())
    });
}

/// Texts that some collation, encoding or short hash (FNV-1a, CRC-32, Java's) confuses with each other. They begin the
/// name, because two colliding texts still collide if the same suffix follows.
const CONFUSED: &[&str] = &[
    "🔒",
    "🔑",
    "a b",
    "a+b",
    "a  b",
    "a\u{a0}b",
    "fi",
    "\u{fb01}",
    "Ａ",
    "ab",
    "a\u{200b}b",
    "a\u{ad}b",
    "é",
    "É",
    "ss",
    "ß",
    "costarring",
    "liquid",
    "plumless",
    "buckeroo",
    "Aa",
    "BB",
];

/// The same text in every position that has a meaning for some store: paths, hash tags, patterns, escapes, suffixes.
fn names(root: &str) -> Vec<String> {
    let short = &root[..8];
    let mut names: Vec<_> = [
        "_",
        "_/b",
        "_b",
        "/_",
        "_/",
        "_//b",
        "_/.",
        "_/..",
        "{_}",
        "_}",
        "{_",
        "{}_",
        "{_}b",
        "{{_}}",
        "}_{",
        "_{b}",
        " _",
        "_ ",
        "_ _",
        "_🔒",
        "_é",
        "_e\u{301}",
        "_*",
        "_?",
        "[_]",
        "_\\",
        "_%2Fb",
        "_%",
        "'_'",
        "\"_\"",
        "_:fence",
        "_:token",
        "_:claims",
        "_:queue",
        "_:owner",
        "_:lock",
        "_:waiters",
        "{_}:fence",
        "{_}:claims",
        "hasp:_",
        "hasp:{_}",
        "hasp:_:fence",
        "redisson_lock__channel:{_}",
    ]
    .iter()
    .map(|name| name.replace('_', root))
    .collect();
    names.push(root.replace(short, &short.to_uppercase()) + "A");
    names.push(root.replace(short, &short.to_uppercase()) + "a");
    names.push(format!("{root:x<511}1"));
    names.push(format!("{root:x<511}2"));
    names.push("🔒".repeat(120) + root);
    names.extend(CONFUSED.iter().map(|word| format!("{word}{root}")));
    names
}

fn is_unbalanced(name: &str) -> bool {
    let mut depth = 0;
    for char in name.chars() {
        match char {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ => {}
        }
        if !(0..=1).contains(&depth) {
            return true;
        }
    }
    depth != 0 || name.contains("{}")
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn the_names_are_keys_and_differ() {
        let names: Vec<_> = names(&nonce()).iter().map(|name| LockKey::new(name).unwrap()).collect();
        assert_eq!(names.iter().collect::<HashSet<_>>().len(), names.len());
        assert!(names.iter().any(|name| name.as_str().len() == LockKey::MAX_BYTES));
    }
}
