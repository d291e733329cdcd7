//! The rule for listings: each released line must still be there, or one that promises more.

use std::collections::HashSet;

/// Ends the line of an item that does not exist without the features of its crate.
pub(crate) const NEEDS_FEATURE: &str = " // needs a feature";

/// Stands between a type and its auto traits.
pub(crate) const AUTO_TRAITS: &str = " is auto ";

/// Returns what the listing `released` promises, and `today` does not.
pub(crate) fn broken(released: &str, today: &str) -> Vec<String> {
    let kept: HashSet<String> = promises(today)
        .map(|line| with_std_alone(&line))
        .flat_map(|line| [line.replacen("pub const fn ", "pub fn ", 1), line])
        .flat_map(|line| [format!("{line}{NEEDS_FEATURE}"), line])
        .collect();
    promises(released).filter(|line| !kept.contains(&with_std_alone(line))).collect()
}

/// Writes `std` for `core` and `alloc`. A release of Rust may move an item between them, and its old path still works.
fn with_std_alone(line: &str) -> String {
    let words = line.split_inclusive(|char: char| !(char.is_alphanumeric() || "_:".contains(char)));
    words
        .map(|word| match word.split_once("::") {
            Some(("core" | "alloc", item)) => format!("std::{item}"),
            _ => word.to_owned(),
        })
        .collect()
}

/// A line with auto traits is one promise for each of them.
fn promises(listing: &str) -> impl Iterator<Item = String> {
    listing.lines().flat_map(|line| match line.trim_end_matches(NEEDS_FEATURE).split_once(AUTO_TRAITS) {
        Some((name, traits)) => traits.split(" + ").map(|one| format!("{name}{AUTO_TRAITS}{one}")).collect(),
        None => vec![line.to_owned()],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_may_promise_more_but_not_less() {
        for (less, more, missing) in [
            ("pub fn a()", "pub fn a()\npub fn b()", "pub fn b()"),
            ("pub fn a()", "pub const fn a()", "pub const fn a()"),
            ("pub fn a() // needs a feature", "pub fn a()", "pub fn a()"),
            ("A is auto Send + Unpin", "A is auto Send + Sync + Unpin", "A is auto Sync"),
        ] {
            assert!(broken(less, more).is_empty(), "{less}");
            assert_eq!(broken(more, less), [missing]);
        }
    }

    #[test]
    fn an_item_may_move_within_the_standard_library_but_not_out_of_it() {
        let released = "pub fn a(impl std::BufRead) -> std::Result<()>";
        assert!(broken(released, "pub fn a(impl alloc::BufRead) -> core::Result<()>").is_empty());
        assert_eq!(broken(released, "pub fn a(impl std::BufRead) -> lock_core::Result<()>"), [released]);
    }
}
