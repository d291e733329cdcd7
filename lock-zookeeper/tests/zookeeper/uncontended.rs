//! Paths without contention: the requests that they save, and the cases in which the number of a node proves nothing.

use std::sync::Arc;

use lock_core::backend::Backend;
use lock_core::{ErrorKind, Release};
use lock_testkit::support::{acquire, eventually};
use lock_zookeeper::Naming;
use zookeeper_client::{Acls, Client, CreateMode};

use crate::fixture::{Fixture, claim, make_path, make_uncontended, nodes, open, patient};

#[tokio::test(flavor = "multi_thread")]
async fn an_uncontended_lock_takes_one_create_and_one_delete() {
    const PAIRS: u64 = 20;

    let fixture = Fixture::new().await;
    let ours = fixture.proxied().await;
    make_uncontended(&ours, "own").await;
    let before = fixture.requests();
    for _ in 0..PAIRS {
        make_path(&ours, "own").await;
    }
    assert_eq!(fixture.requests() - before, 2 * PAIRS);
    assert_eq!(fixture.watched_below("/hasp"), 1);
}

/// For a session that takes each of many locks a few times.
#[tokio::test(flavor = "multi_thread")]
async fn a_session_reads_a_path_once_before_it_only_creates_nodes() {
    let fixture = Fixture::new().await;
    let (ours, theirs) = (fixture.proxied().await, fixture.direct().await);
    let reads = || ["getData", "getChildren", "exists"].map(|request| fixture.proxy.count(request));

    make_path(&theirs, "known").await;
    for _ in 0..4 {
        make_path(&ours, "known").await;
        assert_eq!(reads(), [1, 0, 0]);
    }
    // The first request finds that there is no path. The number of the first node proves that it is alone.
    for expected in [2, 3, 3] {
        make_path(&ours, "new").await;
        assert_eq!(reads(), [expected, 0, 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contender_between_two_acquisitions_is_noticed() {
    let fixture = Fixture::new().await;
    let (ours, theirs) = (fixture.direct().await, fixture.direct().await);
    let kazoo = open(&fixture.hosts(), patient().with_naming(Naming::Kazoo)).await;
    for other in [&theirs, &ours] {
        make_uncontended(&ours, "between").await;
        let held = acquire(other, &claim("between")).await;
        assert!(ours.try_acquire(&claim("between")).await.unwrap().is_none());
        assert_eq!(other.release(&held).await.unwrap(), Release::Released);
    }
    make_uncontended(&ours, "between").await;
    let held = acquire(&kazoo, &claim("between")).await;
    assert_eq!(ours.try_acquire(&claim("between")).await.unwrap_err().kind(), ErrorKind::Rejected);
    assert_eq!(kazoo.release(&held).await.unwrap(), Release::Released);
    // Another client that has come and gone.
    make_uncontended(&ours, "between").await;
    make_path(&theirs, "between").await;
    make_path(&ours, "between").await;
}

/// Each client sees that the other one has created nodes. So both list the queue together with each create and set no
/// watch.
#[tokio::test(flavor = "multi_thread")]
async fn clients_that_alternate_set_no_watch() {
    let fixture = Fixture::new().await;
    let (ours, theirs) = (fixture.direct().await, fixture.direct().await);
    for _ in 0..10 {
        make_path(&ours, "turns").await;
        make_path(&theirs, "turns").await;
    }
    assert_eq!(fixture.watched_below("/hasp"), 0);
}

/// The server counts the children of the new path from zero, so the count reaches our next number with another node
/// before it.
#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_path_proves_nothing() {
    let fixture = Fixture::new().await;
    let (ours, theirs, admin) = (fixture.direct().await, fixture.direct().await, fixture.admin().await);
    make_uncontended(&ours, "recreated").await;
    let held = recreate_path(&admin, &theirs, "recreated").await;
    assert!(ours.try_acquire(&claim("recreated")).await.unwrap().is_none(), "two holders");
    let children = nodes(&admin, "/hasp/recreated").await;
    assert!(children[0].ends_with("0000000003"), "{children:?}");
    assert_eq!(theirs.release(&held).await.unwrap(), Release::Released);
    make_path(&ours, "recreated").await;
}

/// The same while the server cannot report the deletion.
#[tokio::test(flavor = "multi_thread")]
async fn a_path_recreated_during_a_disconnect_proves_nothing() {
    let fixture = Fixture::new().await;
    let (ours, theirs, admin) = (fixture.proxied().await, fixture.direct().await, fixture.admin().await);
    make_uncontended(&ours, "away").await;
    fixture.proxy.black_hole();
    let held = recreate_path(&admin, &theirs, "away").await;
    fixture.proxy.cut_connections();
    fixture.proxy.heal();
    eventually("the connection is back", async || ours.inspect(&held.claim.key).await.is_ok()).await;
    assert!(ours.try_acquire(&claim("away")).await.unwrap().is_none(), "two holders");
    assert_eq!(theirs.release(&held).await.unwrap(), Release::Released);
}

/// Each path that is known as uncontended has a watch. When the watch is gone, the path is not known any more.
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_uncontended_path_is_created_again() {
    let fixture = Fixture::new().await;
    let (ours, admin) = (fixture.direct().await, fixture.admin().await);
    for _ in 0..3 {
        make_uncontended(&ours, "deleted").await;
        assert_eq!(fixture.watched_below("/hasp"), 1);
        admin.delete("/hasp/deleted", None).await.unwrap();
        assert_eq!(fixture.watched_below("/hasp"), 0);
    }
}

/// Deletes the path of a lock that [`make_uncontended`] has prepared, and creates it again with as many children as it
/// had. The last of them holds the lock.
async fn recreate_path(admin: &Client, theirs: &Arc<dyn Backend>, name: &str) -> lock_core::backend::Grant {
    let path = format!("/hasp/{name}");
    admin.delete(&path, None).await.expect("the path is empty");
    let made = admin.create(&path, b"", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await;
    made.expect("the path is gone");
    for _ in 0..3 {
        make_path(theirs, name).await;
    }
    acquire(theirs, &claim(name)).await
}
