//! Chooses the sizes of Hasp's own tests by their tier. It may change in any release.

/// Whether this is `./x test --full`, which sets `HASP_FULL`.
#[must_use]
pub fn is_full() -> bool {
    std::env::var_os("HASP_FULL").is_some_and(|value| !value.is_empty())
}

/// Chooses a size or a list of cases: `full` in `./x test --full`, and `quick` otherwise.
pub fn quick_or_full<T>(quick: T, full: T) -> T {
    if is_full() { full } else { quick }
}
