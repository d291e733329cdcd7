//! A second server for the tests to share, which starts from a snapshot as if it had run for years.

use std::fs;
use std::sync::LazyLock;

use lock_testkit::{TempFolder, ZooKeeperEnsemble};

use crate::fixture::builder;

/// The lock `full` has one number left, and the counter of `negative` has wrapped around. Its zxid is far ahead, so it
/// does not turn away a client of another server for having seen a greater one.
pub(crate) static OLD_SERVER: LazyLock<(ZooKeeperEnsemble, TempFolder)> = LazyLock::new(|| {
    let data = TempFolder::new("hasp-snapshot-").expect("a directory");
    let counters = [("", 1), ("/hasp", 2), ("/hasp/full", i32::MAX - 1), ("/hasp/negative", i32::MIN)];
    fs::create_dir(data.path().join("version-2")).expect("a directory");
    fs::write(data.path().join("version-2/snapshot.10000000"), snapshot(&counters)).expect("a file");
    (builder(1).config("dataDir", &data.path().to_string_lossy()).start().expect("ZooKeeper starts"), data)
});

/// A snapshot in the format of the server's `FileSnap`, with these paths and their counters.
fn snapshot(counters: &[(&str, i32)]) -> Vec<u8> {
    let text = |text: &str| [&u32::try_from(text.len()).expect("it is short").to_be_bytes(), text.as_bytes()].concat();
    // The version and the id of the database; no sessions and no ACLs.
    let mut file = [&b"ZKSN"[..], &2_i32.to_be_bytes(), &[0xff; 8], &[0; 8]].concat();
    for (path, counter) in counters {
        // No data, the open ACL, and a `StatPersisted` that has only a `cversion`.
        file.extend([&text(path)[..], &[0; 4], &[0xff; 8], &[0; 36], &counter.to_be_bytes(), &[0; 20]].concat());
    }
    file.extend(text("/"));
    // Adler-32.
    let add = |(low, high), byte: &u8| (low + u64::from(*byte), high + low + u64::from(*byte));
    let (low, high): (u64, u64) = file.iter().fold((1, 0), add);
    [&file[..], &(((high % 65_521) << 16) | (low % 65_521)).to_be_bytes(), &text("/")].concat()
}
