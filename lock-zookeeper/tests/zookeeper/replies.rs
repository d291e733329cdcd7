//! Lost replies (S60): the GUID in the name finds the node again.

use std::time::Duration;

use lock_core::backend::{Backend, Stop, Undone};
use lock_core::{Effect, ErrorKind, Release};
use lock_testkit::fault::Direction;
use lock_testkit::support::{TEST_LIMIT, acquire, eventually};
use lock_testkit::tier::quick_or_full;
use lock_zookeeper::ZooKeeper;

use crate::fixture::{Fixture, claim, locks, make_path, nodes, patient};
use crate::relay::{Relay, after_outages};

/// Runs an acquisition and cuts the connection once the node exists, so that the reply is lost.
async fn lose_the_reply(fixture: &Fixture, name: &str, acquiring: impl Future) {
    let admin = fixture.admin().await;
    fixture.proxy.set_delay(Direction::ToClient, Duration::from_secs(600));
    let losing = async {
        eventually("the node exists", async || !nodes(&admin, &format!("/hasp/{name}")).await.is_empty()).await;
        fixture.lose_delayed_replies();
    };
    tokio::join!(acquiring, losing);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_found_again_after_a_lost_reply() {
    let fixture = Fixture::new().await;
    let (ours, admin) = (fixture.proxied().await, fixture.admin().await);
    make_path(&ours, "lost").await;

    let (claim, path) = (claim("lost"), "/hasp/lost");
    lose_the_reply(&fixture, "lost", async {
        let error = ours.try_acquire(&claim).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown), "{error}");
    })
    .await;
    let first = nodes(&admin, path).await;
    assert_eq!(first.len(), 1);
    let (_, stat) = admin.get_data(&format!("{path}/{}", first[0])).await.unwrap();

    let grant = ours.try_acquire(&claim).await.unwrap().expect("the claim finds its own node");
    assert_eq!(nodes(&admin, path).await, first, "one node, and still the first");
    assert_eq!(grant.fencing_token.unwrap().value(), u64::try_from(stat.czxid).unwrap());
    assert_eq!(ours.release(&grant).await.unwrap(), Release::Released);
    assert!(nodes(&admin, path).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_core_hides_a_lost_reply() {
    let fixture = Fixture::new().await;
    let (ours, admin) = (fixture.proxied().await, fixture.admin().await);
    make_path(&ours, "hidden").await;
    let lock = locks(&ours).lock("hidden").unwrap();

    let mut guard = None;
    lose_the_reply(&fixture, "hidden", async { guard = Some(lock.acquire_within(TEST_LIMIT).await.unwrap()) }).await;
    let guard = guard.unwrap();
    assert!(guard.is_held());
    assert_eq!(nodes(&admin, "/hasp/hidden").await.len(), 1);
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    eventually("no node is left", async || nodes(&admin, "/hasp/hidden").await.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandon_after_a_lost_reply_is_settled_only_in_the_same_session() {
    let fixture = Fixture::new().await;
    let (ours, theirs, admin) = (fixture.proxied().await, fixture.direct().await, fixture.admin().await);
    make_path(&ours, "undo").await;

    for (undoing, undone) in [(&ours, Undone::Settled), (&theirs, Undone::MayStillLand)] {
        let claim = claim("undo");
        lose_the_reply(&fixture, "undo", async { ours.try_acquire(&claim).await.unwrap_err() }).await;
        assert_eq!(undoing.abandon(&claim).await.unwrap(), undone);
        assert!(nodes(&admin, "/hasp/undo").await.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_ends_inside_a_login_a_reply_or_an_event_is_an_outage() {
    let (fixture, relay) = (Fixture::new().await, Relay::default());
    let (hosts, theirs) =
        (format!("{}{}", relay.to(fixture.ensemble.addr(0)).await, fixture.root), fixture.direct().await);
    let play = async |_| {
        let (held, next, stop) = (acquire(&theirs, &claim("a")).await, claim("a"), Stop::new());
        let ours = after_outages(async || ZooKeeper::connect_with(&hosts, patient()).await).await;
        let (grant, ()) = tokio::join!(after_outages(async || ours.acquire(&next, &stop).await), async {
            eventually("it waits", async || stop.is_waiting()).await;
            theirs.release(&held).await.unwrap();
        });
        let grant = grant.unwrap();
        after_outages(async || ours.release(&grant).await).await;
    };
    relay.cut_at_each(quick_or_full(29, 1), play).await;
}
