//! The nodes in the store: names, data, parents, and foreign nodes (S61).

use lock_core::backend::Backend as _;
use lock_core::{ErrorKind, Release};
use lock_testkit::support::{acquire, eventually, renewed_claim};
use lock_testkit::tier::quick_or_full;
use lock_zookeeper::Naming;
use zookeeper_client::{Acls, CreateMode};

use crate::fixture::{Fixture, LONG_SESSION, builder, claim, connector, locks, millis, nodes, open, patient};
use crate::hostile::hostile_keys;

#[tokio::test(flavor = "multi_thread")]
async fn nodes_have_the_documented_names_and_data() {
    let fixture = Fixture::new().await;
    let admin = fixture.admin().await;
    for (naming, before, between) in [(Naming::Curator, "_c_", "-lock-"), (Naming::Kazoo, "", "__lock__")] {
        let config = patient().with_prefix("/a/b").with_naming(naming);
        let ours = open(&fixture.hosts(), config).await;
        let name = format!("orders/{naming:?} 1");
        let path = format!("/a/b/orders%2F{naming:?}%201");
        let grant = ours.try_acquire(&claim(&name).with_label("host 7")).await.unwrap().unwrap();
        let children = nodes(&admin, &path).await;
        assert_eq!(children.len(), 1);
        let id = format!("{:032x}", grant.claim.id.bits());
        let (guid, sequence) = children[0].split_once(between).unwrap();
        assert_eq!((guid.strip_prefix(before).unwrap().replace('-', ""), sequence), (id, "0000000000"));
        let (data, stat) = admin.get_data(&format!("{path}/{}", children[0])).await.unwrap();
        assert_eq!(data, b"host 7");
        assert!(stat.ephemeral_owner > 0);
        assert_eq!(u64::try_from(stat.czxid).unwrap(), grant.fencing_token.unwrap().value());
    }
}

/// The sequence starts again with a new parent, but the token must not.
#[tokio::test(flavor = "multi_thread")]
async fn tokens_grow_although_the_parent_was_deleted_between_two_holds() {
    let fixture = Fixture::new().await;
    let (ours, admin) = (fixture.direct().await, fixture.admin().await);
    let mut tokens = Vec::new();
    for _ in 0..3 {
        for expected in ["0000000000", "0000000001"] {
            let grant = acquire(&ours, &claim("parent")).await;
            assert!(nodes(&admin, "/hasp/parent").await[0].ends_with(expected));
            tokens.push(grant.fencing_token.unwrap());
            assert_eq!(ours.release(&grant).await.unwrap(), Release::Released);
        }
        admin.delete("/hasp/parent", None).await.unwrap();
    }
    assert!(tokens.is_sorted_by(|before, after| before < after), "{tokens:?}");
}

/// The server removes empty containers all the time, so some removals coincide with an acquisition.
#[tokio::test(flavor = "multi_thread")]
async fn removals_of_empty_parents_do_not_disturb_new_contenders() {
    let builder = builder(1).property("znode.container.checkIntervalMs", "2");
    let ensemble = builder.start().unwrap();
    let (ours, admin) =
        (open(&ensemble.hosts(), patient()).await, connector().connect(&ensemble.hosts()).await.unwrap());
    let mut recreated = 0;
    let mut play = async |pause| {
        let grant = acquire(&ours, &claim("reaped")).await;
        recreated += u32::from(nodes(&admin, "/hasp/reaped").await[0].ends_with("0000000000"));
        assert_eq!(ours.release(&grant).await.unwrap(), Release::Released);
        tokio::time::sleep(millis(pause)).await;
        recreated
    };
    for round in 0..quick_or_full(60, 300) {
        play(round % 5).await;
    }
    // The test shows nothing unless the server has removed the parent several times.
    eventually("the parent was removed", async || play(0).await > 3).await;
    eventually("no path is left", async || admin.check_stat("/hasp").await.unwrap().is_none()).await;
}

/// Two clients with different namings do not see each other and would both hold the lock. So each reports an error
/// instead.
#[tokio::test(flavor = "multi_thread")]
async fn a_contender_of_the_other_naming_is_an_error_and_keeps_its_lock() {
    let fixture = Fixture::new().await;
    let (curator, admin) = (fixture.direct().await, fixture.admin().await);
    let kazoo = open(&fixture.hosts(), patient().with_naming(Naming::Kazoo)).await;
    for (holder, other) in [(&curator, &kazoo), (&kazoo, &curator)] {
        let held = acquire(holder, &claim("naming")).await;
        let tried = other.try_acquire(&claim("naming")).await.unwrap_err();
        let waited = other.acquire(&claim("naming"), &lock_core::backend::Stop::new()).await.unwrap_err();
        let inspected = other.inspect(&held.claim.key).await.unwrap_err();
        let forced = other.force_release(&held.claim.key).await.unwrap_err();
        for error in [tried, waited, inspected, forced] {
            assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
            assert!(error.to_string().contains("set the same naming on both sides"), "{error}");
        }
        assert_eq!(nodes(&admin, "/hasp/naming").await.len(), 1, "only the holder's node is left");
        assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    }
}

/// A child that is a contender of neither naming is not in the queue.
#[tokio::test(flavor = "multi_thread")]
async fn other_children_are_ignored() {
    let fixture = Fixture::new().await;
    let (ours, admin) = (fixture.direct().await, fixture.admin().await);
    let free = CreateMode::Persistent.with_acls(Acls::anyone_all());
    admin.mkdir("/hasp/strangers", &free).await.unwrap();
    for stranger in ["0", "-", "write-0000000000"] {
        admin.create(&format!("/hasp/strangers/{stranger}"), b"", &free).await.unwrap();
    }
    let grant = acquire(&ours, &claim("strangers")).await;
    assert!(ours.list("").await.unwrap().contains(&grant.claim.key));
    assert_eq!(ours.release(&grant).await.unwrap(), Release::Released);
    assert_eq!(ours.list("").await.unwrap(), []);
    assert_eq!(ours.force_release(&grant.claim.key).await.unwrap(), Release::NotHeld);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_release_spares_data_that_is_named_like_a_contender() {
    let fixture = Fixture::new().await;
    let (ours, admin, key) = (fixture.direct().await, fixture.admin().await, claim("chain").key);
    let [lock, data] = [CreateMode::Ephemeral, CreateMode::Persistent].map(|mode| mode.with_acls(Acls::anyone_all()));
    admin.mkdir("/hasp/chain", &data).await.unwrap();
    admin.create("/hasp/chain/lock-0000000000", b"", &lock).await.unwrap();
    admin.create("/hasp/chain/block-0000000001", b"gold", &data).await.unwrap();
    assert_eq!(ours.force_release(&key).await.unwrap(), Release::Released);

    let error = ours.force_release(&key).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Rejected && error.to_string().contains("not a lock"), "{error}");
    assert_eq!(admin.list_children("/hasp/chain").await.unwrap(), ["block-0000000001"]);
}

/// On a real server, all keys are separate locks at the same time, and the list returns each of them.
#[tokio::test(flavor = "multi_thread")]
async fn hostile_keys_are_separate_locks() {
    for (prefix, fixture) in [("/hasp", Fixture::new().await), ("", Fixture::private(1))] {
        let ours = open(&fixture.hosts(), patient().with_prefix(prefix)).await;
        // Directly below the root, `zookeeper` is the server's own path.
        let mut expected = hostile_keys();
        expected.retain(|key| !prefix.is_empty() || key.as_str() != "zookeeper");
        let mut held = Vec::new();
        for key in &expected {
            held.push(acquire(&ours, &claim(key.as_str())).await);
        }
        let mut listed = ours.list("").await.unwrap();
        listed.sort();
        expected.sort();
        assert_eq!(listed, expected);
        for grant in held {
            assert_eq!(ours.release(&grant).await.unwrap(), Release::Released);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_releases_all_locks() {
    let fixture = Fixture::new().await;
    let (ours, admin) = (fixture.direct().await, fixture.admin().await);
    let locks = locks(&ours);
    let guards =
        [locks.lock("one").unwrap().acquire().await.unwrap(), locks.lock("two").unwrap().acquire().await.unwrap()];
    locks.shutdown().await.unwrap();
    assert!(guards.iter().all(|guard| !guard.is_held()));
    assert!(nodes(&admin, "/hasp/one").await.is_empty() && nodes(&admin, "/hasp/two").await.is_empty());
    // These options ask for a longer session than the server grants. The server grants its longest one.
    let others =
        open(&fixture.hosts(), patient().with_connector(connector().with_session_timeout(LONG_SESSION * 2))).await;
    assert_eq!(acquire(&others, &renewed_claim("one", LONG_SESSION)).await.ttl, LONG_SESSION / 2);
}
