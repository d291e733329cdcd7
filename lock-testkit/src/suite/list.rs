//! The contract of `Backend::list`.

use std::collections::BTreeSet;

use lock_core::backend::Backend;
use lock_core::{ErrorKind, LockKey, Result};

use super::expect::{expect, expect_so, release_held};
use super::steps::{hold, hold_until_it_ends, nonce};
use super::trial::Suite;

const STEMS: [&str; 18] =
    ["*", "?", "[a-z]", "[^a]", "%", "_", ".", "\\", "\\*", "\\_", "{x}", "a/b", "A", "é", "🔒", ":", "%2F", ""];
const INSIDE: [&str; 12] = ["", "1", "2", "*", "{1}", "1/1", " ", "+", "'", "~~", "é", "🔒"];
const SIMILAR: [&str; 12] = ["a/1", "b/1", "x/1", "/1", "*/1", "?/1", "%/1", "_/1", "/x/1", "É/1", "é", "1"];

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { entry, stride, .. } = suite;

    // Prefixes with characters that have a meaning in globs, SQL patterns or regular expressions, or that differ only
    // in case. Other names exist that such a pattern would match too.
    suite.always(
        "list::every_held_key_that_begins_with_the_prefix_byte_for_byte_is_listed_once",
        async move |fixture| {
            let ours = fixture.connect().await;
            let theirs = fixture.connect().await;
            let root = nonce();
            let prefixes = STEMS.map(|stem| format!("{root}{stem}/"));
            let inside = prefixes.iter().flat_map(|prefix| INSIDE.map(|name| format!("{prefix}{name}")));
            let all: BTreeSet<_> = inside.step_by(stride).chain(SIMILAR.map(|name| format!("{root}{name}"))).collect();
            let mut held = Vec::new();
            for name in &all {
                held.push(hold(fixture, &*ours, &LockKey::new(name)?).await?);
            }
            for prefix in &prefixes {
                let Some(listed) = names(&*theirs, prefix).await? else { return Ok(()) };
                let wanted = all.iter().filter(|name| name.starts_with(prefix.as_str())).cloned().collect();
                expect_names(prefix, "while they are held", &listed, &wanted);
            }
            for grant in held {
                release_held(&*ours, &grant).await?;
            }
            let listed = names(&*theirs, &root).await?.unwrap_or_default();
            expect_names(&root, "after their release", &listed, &BTreeSet::new());
            Ok(())
        },
    );

    suite.always("list::it_is_complete", async |fixture| {
        let client = fixture.connect().await;
        let prefix = nonce();
        let mut held = BTreeSet::new();
        for place in 0..300 {
            held.insert(
                hold(fixture, &*client, &LockKey::new(format!("{prefix}{place}"))?).await?.claim.key.to_string(),
            );
        }
        let Some(listed) = names(&*client, &prefix).await? else { return Ok(()) };
        expect_names(&prefix, "while three hundred are held", &listed, &held);
        // An empty prefix lists the whole namespace.
        let all = names(&*client, "").await?.unwrap_or_default();
        let missing = held.iter().find(|name| !all.contains(name));
        expect(format!("a held key beginning with `{prefix}` that a list of everything lacks"), &missing, &None);
        Ok(())
    });

    // The lease has ended, and no client has accessed the lock since.
    suite.when(entry, "list::a_lock_whose_lease_has_ended_is_not_listed", async |fixture| {
        let ours = fixture.connect().await;
        let theirs = fixture.connect().await;
        let prefix = nonce();
        hold_until_it_ends(fixture, &*ours, &LockKey::new(&prefix)?).await?;
        let listed = names(&*theirs, &prefix).await?.unwrap_or_default();
        expect_names(&prefix, "after its lease has ended, without an access since", &listed, &BTreeSet::new());
        Ok(())
    });
}

/// The listed names; `None` if the backend does not support `list`, which it then must return for every call.
async fn names(client: &dyn Backend, prefix: &str) -> Result<Option<Vec<String>>> {
    match client.list(prefix).await {
        Ok(listed) => Ok(Some(listed.iter().map(ToString::to_string).collect())),
        Err(error) if error.kind() == ErrorKind::Unsupported => Ok(None),
        Err(error) => Err(error),
    }
}

/// Checks the listed names. A failure shows only the wrong names, and not the whole list.
fn expect_names(prefix: &str, when: &str, listed: &[String], wanted: &BTreeSet<String>) {
    let step = format!("list of `{prefix}` {when}");
    let found: BTreeSet<_> = listed.iter().cloned().collect();
    expect_so(&step, found.len() == listed.len(), "each key once", listed);
    let more: Vec<_> = found.difference(wanted).take(3).collect();
    let less: Vec<_> = wanted.difference(&found).take(3).collect();
    expect_so(&step, more.is_empty(), "no key but those that are held and begin with it", more);
    expect_so(step, less.is_empty(), "every key that is held and begins with it", format!("none of {less:?}"));
}
