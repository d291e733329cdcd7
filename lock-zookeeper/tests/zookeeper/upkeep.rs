//! What a name for each order leaves behind.

use std::sync::Arc;

use futures_util::future::join_all;
use lock_core::Release;
use lock_core::backend::Backend;
use lock_testkit::fault::Request;
use lock_testkit::support::{acquire, eventually, soon};
use lock_testkit::tier::quick_or_full;
use lock_zookeeper::Naming;
use zookeeper_client::{Acls, CreateMode};

use crate::fixture::{Fixture, claim, make_path, nodes, open, patient};

/// How many paths a client leaves to the server: 32, and the one that it creates together with the prefix.
const LEFT: usize = 33;

#[tokio::test(flavor = "multi_thread")]
async fn a_client_deletes_its_own_empty_containers_and_no_other_path() {
    let fixture = Fixture::new().await;
    let (hosts, admin) = (fixture.hosts(), fixture.admin().await);
    let kazoo = open(&hosts, patient().with_prefix("/kazoo").with_naming(Naming::Kazoo)).await;
    use_names(&kazoo, "order", 2 * LEFT).await;
    let ours = open(&hosts, patient()).await;
    use_names(&ours, "first", LEFT).await;
    admin.mkdir("/hasp/persistent", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    make_path(&ours, "persistent").await;
    let held = acquire(&ours, &claim("held")).await;
    use_names(&ours, "order", quick_or_full(50, 200)).await;
    let is_gone = async |start: &str| nodes(&admin, "/hasp").await.iter().all(|path| !path.starts_with(start));
    eventually("the paths of the orders are deleted", async || is_gone("order").await).await;
    assert_eq!(ours.release(&held).await.unwrap(), Release::Released);
    eventually("a path that was in use is deleted later", async || is_gone("held").await).await;

    use_names(&ours, "last", 20).await;
    ours.close().await.unwrap();
    assert!(is_gone("last").await, "a short-lived client leaves its paths");
    assert!(!is_gone("persistent").await);
    kazoo.close().await.unwrap();
    assert_eq!(nodes(&admin, "/kazoo").await.len(), 2 * LEFT);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_deletion_of_a_path_takes_no_lock_away() {
    let fixture = Fixture::new().await;
    let proxy = &fixture.proxy;
    let (ours, theirs) = (fixture.proxied().await, fixture.direct().await);
    use_names(&ours, "first", LEFT).await;
    let late =
        proxy.when(Request::command("delete").with_argument(format!("{}/hasp/late", fixture.root))).hold_request();
    make_path(&ours, "late").await;
    soon(late.seen()).await;
    let held = acquire(&theirs, &claim("late")).await;
    late.release();
    eventually("the lock is held", async || matches!(ours.try_acquire(&claim("late")).await, Ok(None))).await;
    assert_eq!(theirs.release(&held).await.unwrap(), Release::Released);
    let admin = fixture.admin().await;
    eventually("the path is deleted", async || admin.check_stat("/hasp/late").await.unwrap().is_none()).await;
    make_path(&ours, "late").await;
}

/// Takes and releases each of `count` new locks.
async fn use_names(backend: &Arc<dyn Backend>, start: &str, count: usize) {
    // Alone, because it may have to create the prefix.
    make_path(backend, start).await;
    join_all((1..count).map(async |number| make_path(backend, &format!("{start}-{number}")).await)).await;
}
