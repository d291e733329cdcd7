//! The names of Leases.

use std::fmt::Write as _;

use lock_core::LockKey;

/// The beginning of the names that contain the hash of a key.
const HASHED: &str = "hasp.";

/// The limits of Kubernetes, in bytes.
const LONGEST_NAME: usize = 253;
const LONGEST_NAMESPACE: usize = 63;

/// How many bytes of a hashed name show the words of its key.
const LONGEST_READABLE_PART: usize = 40;

/// Returns the name of a key's Lease: the key itself if Kubernetes allows that, so that other programs can share the
/// Lease. Otherwise it is `hasp.<readable part>.<SHA-256 of the key>`.
pub(crate) fn of(key: &LockKey) -> String {
    let key = key.as_str();
    if key.len() <= LONGEST_NAME && key.split('.').all(is_dns_label) && !is_hashed(key) {
        return key.to_owned();
    }
    let words = key.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut readable = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    readable.truncate(LONGEST_READABLE_PART);
    let mut name = match readable.trim_end_matches('-') {
        "" => HASHED.to_owned(),
        readable => format!("{HASHED}{readable}."),
    };
    for byte in hmac_sha256::Hash::hash(key.as_bytes()) {
        write!(name, "{byte:02x}").expect("a string takes any text");
    }
    name
}

pub(crate) fn is_hashed(name: &str) -> bool {
    name.starts_with(HASHED)
}

pub(crate) fn is_namespace(name: &str) -> bool {
    name.len() <= LONGEST_NAMESPACE && is_dns_label(name)
}

/// Lower-case letters, digits and inner hyphens.
fn is_dns_label(word: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    !word.is_empty() && word.bytes().all(is_allowed) && !word.starts_with('-') && !word.ends_with('-')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn name(key: &str) -> String {
        of(&LockKey::new(key).unwrap())
    }

    /// Old and new clients exclude each other only while these stay the same. The hashes are those of `sha256sum`.
    #[test]
    fn the_names_of_format_1_are_kept() {
        assert_eq!(name("80807133.example.com"), "80807133.example.com");
        assert_eq!(
            name("Orders/42"),
            "hasp.orders-42.290affee6f174f12d324ec515106d1a811ef355715d4c8b3815888c37146869a"
        );
        assert_eq!(name("é"), "hasp.4a99557e4033c3539de2eb65472017cad5f9557f7a0625a09f1c3f6e2ba69c4c");
        assert_eq!(name("hasp.a"), "hasp.hasp-a.847502094470c630bbb78ae0cb0b67dca89833233181048a792a623a1e3dd1d0");
    }

    proptest! {
        #[test]
        fn each_name_is_valid_and_no_key_can_imitate_a_hash(key in "[-._/aA1é]{1,120}|[a.]{250,256}") {
            let first = name(&key);
            prop_assert!(first.len() <= 253 && first.split('.').all(is_dns_label), "{first}");
            prop_assert_eq!(name(&first) == first, first == key);
        }
    }
}
