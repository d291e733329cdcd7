//! Keys that have a special meaning in some store, or that are hard to escape.

use lock_core::LockKey;

pub(crate) fn hostile_keys() -> Vec<LockKey> {
    let long = "é".repeat(256);
    let names = [
        "a",
        "a/b",
        "/a",
        "a/",
        "a//b",
        "/",
        ".",
        "..",
        "...",
        "a.",
        ".a",
        "%2F",
        "%",
        "%%",
        "a%2Fb",
        " ",
        "a b",
        "zookeeper",
        "é",
        "e\u{301}",
        "🔒",
        "\u{f8ff}",
        "_c_x-lock-0000000000",
        &long,
    ];
    names.into_iter().map(|name| LockKey::new(name).expect("it is a key")).collect()
}
