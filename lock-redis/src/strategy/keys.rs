//! The names of the keys that belong to a lock. They share a cluster slot.

use std::borrow::Cow;
use std::sync::LazyLock;

use lock_core::backend::Claim;

pub(crate) use crate::wire::slot::slot;
use crate::wire::slot::{SLOTS, hashed};

/// The namespaces of the additional keys and channels of a lock: its last fencing token, the channel for its releases,
/// the queue of a fair lock, and the times until which the waiters in it count as alive.
pub(crate) const FENCE: &str = "hasp-fence";
pub(crate) const RELEASED: &str = "hasp-released";
pub(crate) const QUEUE: &str = "hasp-queue";
pub(crate) const ALIVE: &str = "hasp-alive";

/// The set of a lock's readers and permits. It is in the namespace of the queue, which older versions also reserve.
pub(crate) const HOLDS: &str = "hasp-queue:holds";

/// The value of a lock that readers or permits hold.
pub(crate) const GROUP: &str = "~shared";

/// How many hex digits the id of a claim or of an owner has.
pub(crate) const ID_DIGITS: usize = 32;

/// The reserved namespace that `key` begins with, if any. Such a key cannot be a lock.
pub(crate) fn reserved(key: &str) -> Option<&'static str> {
    let namespaces = [FENCE, RELEASED, QUEUE, ALIVE];
    namespaces.into_iter().find(|namespace| key.strip_prefix(namespace).is_some_and(|rest| rest.starts_with(':')))
}

/// The name of another key or channel of the same lock as `key`: `namespace:{tag}`. The tag puts it into the slot of
/// `key`.
///
/// Two keys never share a sibling. If `key` contains a brace, the whole key follows the tag.
pub(crate) fn sibling(namespace: &str, key: &str) -> String {
    // `fold` is faster than `any`: without an early exit, the compiler compares many bytes at once.
    if key.bytes().fold(false, |found, byte| found | matches!(byte, b'{' | b'}')) {
        joined(&[namespace, ":{", &tag(key), "}:", key])
    } else {
        joined(&[namespace, ":{", key, "}"])
    }
}

/// The name of an additional key for the lock with the key `key`, usually `namespace:{key}`. It is in the same cluster
/// slot. Two locks never share such a key.
#[must_use]
pub fn key_beside(namespace: &str, key: &str) -> String {
    sibling(namespace, key)
}

/// The channel on which releases of the lock with this key are published.
pub(crate) fn channel_of(key: &str) -> String {
    sibling(RELEASED, key)
}

/// Joins the parts. The names of a lock are built for every request, and `format!` is slower.
#[inline]
pub(crate) fn joined<const N: usize>(parts: &[&str; N]) -> String {
    let mut text = String::with_capacity(parts.iter().map(|part| part.len()).sum());
    for part in parts {
        text.push_str(part);
    }
    text
}

/// The id of a claim as 32 hex digits, followed by a colon and its label if it has one.
pub(crate) fn of_claim(claim: &Claim) -> String {
    let label = claim.label.as_deref();
    let mut text = String::with_capacity(ID_DIGITS + label.map_or(0, |label| 1 + label.len()));
    push_hex(&mut text, claim.id.bits());
    if let Some(label) = label {
        text.push(':');
        text.push_str(label);
    }
    text
}

/// Like [`of_claim`], with `~<size>` after the id for a reader or a permit.
pub(crate) fn of_hold(claim: &Claim) -> String {
    let text = of_claim(claim);
    let Some(size) = claim.mode.stored_size() else { return text };
    let (id, label) = text.split_at(ID_DIGITS);
    joined(&[id, "~", &size.to_string(), label])
}

/// Appends `bits` as 32 hex digits.
pub(crate) fn push_hex(text: &mut String, bits: u128) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut digits = [0; ID_DIGITS];
    for (two, byte) in digits.as_chunks_mut::<2>().0.iter_mut().zip(bits.to_be_bytes()) {
        two[0] = DIGITS[usize::from(byte >> 4)];
        two[1] = DIGITS[usize::from(byte & 15)];
    }
    text.push_str(std::str::from_utf8(&digits).expect("digits are ASCII"));
}

/// The key for which [`sibling`] made this name.
pub(crate) fn of_sibling<'a>(namespace: &str, sibling: &'a str) -> Option<&'a str> {
    let tagged = sibling.strip_prefix(namespace)?.strip_prefix(":{")?;
    let (tag, rest) = tagged.split_once('}')?;
    if rest.is_empty() { Some(tag) } else { rest.strip_prefix(':') }
}

/// Redisson's rule for a derived name: braces around the name of the lock, unless it contains an opening one.
pub(crate) fn redisson(namespace: &str, key: &str) -> String {
    if key.contains('{') { joined(&[namespace, ":", key]) } else { joined(&[namespace, ":{", key, "}"]) }
}

/// A text that, in braces, is a hash tag for the slot of `key`.
fn tag(key: &str) -> Cow<'_, str> {
    let hashed = hashed(key);
    if hashed.contains('}') {
        // A hash tag cannot contain a closing brace, so another text of the same slot replaces it.
        return Cow::Owned(TAG_OF_SLOT[usize::from(slot(key))].to_string());
    }
    Cow::Borrowed(hashed)
}

/// For each slot, the smallest number whose text belongs to it.
static TAG_OF_SLOT: LazyLock<Box<[u32]>> = LazyLock::new(|| {
    let mut numbers = vec![None; usize::from(SLOTS)];
    let mut missing = SLOTS;
    for number in 0_u32.. {
        let tag = &mut numbers[usize::from(slot(&number.to_string()))];
        if tag.is_none() {
            *tag = Some(number);
            missing -= 1;
            if missing == 0 {
                break;
            }
        }
    }
    numbers.into_iter().flatten().collect()
});

#[cfg(test)]
mod tests {
    use lock_core::{Lease, LockKey, Owner};

    use super::*;

    #[test]
    fn a_claim_is_32_digits_and_its_label() {
        let claim = Claim::new(LockKey::new("a").unwrap(), Owner::random(), Lease::default());
        let id = format!("{:032x}", claim.id.bits());
        assert_eq!(of_claim(&claim), id);
        assert_eq!(of_claim(&claim.with_label("host:7")), format!("{id}:host:7"));
        let mut text = String::new();
        push_hex(&mut text, 0x0123_4567_89ab_cdef_0000_0000_0000_00ff);
        assert_eq!(text, "0123456789abcdef00000000000000ff");
    }

    #[test]
    fn the_names_of_siblings_stay_as_they_are_stored() {
        assert_eq!(sibling(FENCE, "hasp:a"), "hasp-fence:{hasp:a}");
        assert_eq!(sibling(FENCE, "hasp:{a}b"), "hasp-fence:{a}:hasp:{a}b");
        assert_eq!(of_sibling("hasp-fence", "hasp-fences:{a}"), None);
        assert_eq!(of_sibling("hasp-fence", "hasp-fence:{a"), None);
    }

    #[test]
    fn every_slot_has_a_tag() {
        assert_eq!(TAG_OF_SLOT.len(), usize::from(SLOTS));
        assert!(TAG_OF_SLOT.iter().enumerate().all(|(at, number)| usize::from(slot(&number.to_string())) == at));
    }
}
