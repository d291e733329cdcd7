//! Names of nodes. Each key is one segment of a path, and no two keys have the same segment.

use std::fmt::Write as _;

use lock_core::LockKey;
use lock_core::backend::Claim;

use crate::ZooKeeperOptions;

/// The bytes that a segment contains unescaped, besides letters, digits and a dot that is not the first byte.
///
/// `ZooKeeper` refuses control characters and many characters beyond ASCII, and gives `/`, `.` and `..` their meaning
/// in a path. The client library accepts characters beyond Unicode's Basic Multilingual Plane that the server refuses.
/// So everything beyond ASCII is escaped.
const PLAIN: &[u8] = b"-_~:@+=,;!";

/// The path of a lock, which contains the nodes of its queue.
pub(crate) fn of_lock(options: &ZooKeeperOptions, key: &LockKey) -> String {
    format!("{}/{}", options.prefix, segment(key))
}

/// The length of the path of a claim's node, with a sequence number of ten digits.
pub(crate) fn node_length(options: &ZooKeeperOptions, claim: &Claim) -> usize {
    of_lock(options, &claim.key).len() + options.naming.stem(claim.id, claim.mode).len() + "/0000000000".len()
}

/// The segment of a key: every byte that is not plain is written `%XX`. 512 bytes become 1,536 at most.
pub(crate) fn segment(key: &LockKey) -> String {
    let mut segment = String::with_capacity(key.as_str().len());
    for byte in key.as_str().bytes() {
        // A segment of only dots would be a relative path, so a leading dot is always escaped.
        let plain = byte.is_ascii_alphanumeric() || PLAIN.contains(&byte) || (byte == b'.' && !segment.is_empty());
        if plain {
            segment.push(char::from(byte));
        } else {
            write!(segment, "%{byte:02X}").expect("writing to a string cannot fail");
        }
    }
    segment
}

/// The key of a segment; none if no key has this segment.
pub(crate) fn key(found: &str) -> Option<LockKey> {
    let mut bytes = Vec::with_capacity(found.len());
    let mut rest = found.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let digits = std::str::from_utf8(rest.get(..2)?).ok()?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        rest = &rest[2..];
    }
    let key = LockKey::new(String::from_utf8(bytes).ok()?).ok()?;
    // Another program may escape the same bytes differently.
    (segment(&key) == found).then_some(key)
}

/// Explains why a prefix cannot be used; none if it can.
pub(crate) fn prefix_fault(prefix: &str) -> Option<&'static str> {
    let segments = match prefix.strip_prefix('/') {
        None if prefix.is_empty() => return None,
        None => return Some("it must begin with `/`"),
        Some(segments) => segments,
    };
    if segments.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
        return Some("it has an empty or relative part; write it as `/a/b`");
    }
    let plain = |byte: u8| {
        byte == b'/' || byte == b'%' || byte == b'.' || byte.is_ascii_alphanumeric() || PLAIN.contains(&byte)
    };
    (!segments.bytes().all(plain))
        .then_some("it has characters other than letters, digits and `-_~:@+=,;!%.`; remove them")
}

/// A path without its last segment.
pub(crate) fn parent(path: &str) -> &str {
    let (parent, _name) = split(path);
    parent
}

/// The last segment of a path.
pub(crate) fn name(path: &str) -> &str {
    let (_parent, name) = split(path);
    name
}

/// The parent of a path, and its last segment.
pub(crate) fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_without_a_key_is_not_parsed() {
        for foreign in ["%2f", "%41", "%", "%2", "%GG", "a b", "%FF", "", ".a", "%0A", "%é"] {
            assert_eq!(key(foreign), None, "{foreign}");
        }
    }
}
