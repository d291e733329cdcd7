//! Format 1, as it was released. Every later release must pass these tests with the same texts.

use lock_core::backend::ClaimId;
use lock_core::{ErrorKind, FencingToken};

use super::*;

const KEY: &str = "orders/42";
const ENTRY: &str = "ef/ef4000041bedb57cfcaabc21a19608d486c8e3d3412816c63e1fb53bd57fbbb3";
const FREE: &str = "v1.00c0ffee00c0ffee.1900000000000000.free";
const HELD: &str = "v1.00c0ffee00c0ffee.1800000000000000.0123456789abcdef0123456789abcdef.\
                    0000000000000000000000000000b007.5010000000.1800000010000000";
const CONTENT: &str = "hasp\norders/42\n1800000000000000 13 büro, pid 77\n";
const CLAIM: u128 = 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef;

fn store_with(name: &str, content: &str) -> Store {
    let store = Store::new();
    let entry = store.directory.path.join(ENTRY);
    fs::create_dir_all(&entry).unwrap();
    fs::write(entry.join(name), content).unwrap();
    store
}

#[test]
fn a_held_lock_of_format_1_is_read() {
    let (store, key) =
        (store_with(HELD, &format!("{CONTENT}the rest of a longer label\n")), LockKey::new(KEY).unwrap());
    let seen = protocol::inspect(&store.directory, &key).unwrap();
    assert_eq!(seen.holder.as_deref(), Some("0123456789abcdef0123456789abcdef"));
    assert_eq!(seen.label.as_deref(), Some("büro, pid 77"));
    assert_eq!((seen.fencing_token, seen.remaining), (Some(FencingToken::new(1_800_000_000_000_000)), Some(TTL)));
    assert_eq!(protocol::list(&store.directory, &store.directory.shards().unwrap()[0]).unwrap(), [key]);
    assert!(store.acquire(KEY).unwrap().is_none());
}

#[test]
fn a_free_lock_of_format_1_keeps_its_token_but_not_its_label() {
    let store = store_with(FREE, CONTENT);
    let held = store.hold(KEY);
    assert_eq!(held.token, 1_900_000_000_000_001);
    assert_eq!(protocol::inspect(&store.directory, &held.claim.key).unwrap().label, None);
}

#[test]
fn a_lock_is_written_in_format_1() {
    let store = store_with("v1.00c0ffee00c0ffee.5.free", "");
    let mut claim = fixed_claim(KEY, TTL).with_label("büro, pid 77");
    claim.id = ClaimId::from_bits(CLAIM);
    let stored = || {
        let [file] = &tree(&store.directory.path.join(ENTRY))[..] else { panic!("a key has one file") };
        let mut name = file.file_name().unwrap().to_str().unwrap().to_owned();
        name.replace_range(3..19, "00c0ffee00c0ffee");
        (name, fs::read_to_string(file).unwrap())
    };
    protocol::acquire(&store.directory, &claim, TTL).unwrap().token().unwrap();
    assert_eq!(stored(), (HELD.to_owned(), CONTENT.to_owned()));
    protocol::release(&store.directory, &claim.key, Holder::Claim(claim.id.bits())).unwrap();
    assert_eq!(stored().0, "v1.00c0ffee00c0ffee.1800000000000000.free");
}

#[test]
fn a_later_format_is_refused_and_never_cleaned_up() {
    let store = store_with("v2.anything", "");
    let error = error_of(store.acquire(KEY));
    assert_eq!(error.kind(), ErrorKind::Backend);
    assert!(error.to_string().contains("has format 2, but this program knows only format 1"), "{error}");
    pass(DAY * 2);
    store.hold(&store.neighbours(KEY).next().unwrap());
    assert!(store.directory.path.join(ENTRY).join("v2.anything").exists());
}
