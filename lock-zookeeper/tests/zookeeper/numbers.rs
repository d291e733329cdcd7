//! The numbers of nodes, which start again on a new path, and end after 31 bits.

use lock_core::{Effect, ErrorKind, Release};
use lock_testkit::TempFolder;
use lock_testkit::support::acquire;

use crate::fixture::{Fixture, builder, claim, connector, make_path, nodes, open, patient};

/// Our next node has the next number, and yet another node is before it.
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_on_a_recreated_path_is_noticed() {
    let fixture = Fixture::new().await;
    let (ours, theirs, admin) = (fixture.direct().await, fixture.direct().await, fixture.admin().await);
    make_path(&ours, "recreated").await;
    admin.delete("/hasp/recreated", None).await.unwrap();
    let _held = acquire(&theirs, &claim("recreated")).await;
    assert!(ours.try_acquire(&claim("recreated")).await.unwrap().is_none(), "two holders");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_whose_counter_has_overflowed_is_refused_until_it_is_deleted() {
    let data = TempFolder::new("hasp-snapshot-").unwrap();
    let counters = [("", 1), ("/hasp", 2), ("/hasp/full", i32::MAX - 1), ("/hasp/negative", i32::MIN)];
    std::fs::create_dir(data.path().join("version-2")).unwrap();
    std::fs::write(data.path().join("version-2/snapshot.0"), snapshot(&counters)).unwrap();
    let server = builder(1).config("dataDir", data.path().to_str().unwrap()).start().unwrap();
    let (ours, admin) = (open(&server.hosts(), patient()).await, connector().connect(&server.hosts()).await.unwrap());

    let last = acquire(&ours, &claim("full")).await;
    assert_eq!(ours.release(&last).await.unwrap(), Release::Released);
    for name in ["full", "negative"] {
        for _ in 0..2 {
            let error = ours.try_acquire(&claim(name)).await.unwrap_err();
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
            assert!(error.to_string().contains("overflowed"), "{error}");
        }
        let path = format!("/hasp/{name}");
        assert!(nodes(&admin, &path).await.is_empty());
        admin.delete(&path, None).await.unwrap();
        assert!(acquire(&ours, &claim(name)).await.fencing_token > last.fencing_token);
    }
}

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
