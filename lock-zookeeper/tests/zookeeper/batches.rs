//! Locks that are ready together. Of the releases, the first goes alone and the others share transactions.

use futures_util::future::join_all;
use lock_core::Release::{self, NotHeld, Released};
use lock_core::backend::{Backend, Grant};
use lock_core::{Effect, ErrorKind, Result};
use lock_testkit::fault::Request;
use lock_testkit::support::{acquire, eventually, soon};
use zookeeper_client::{Acl, AuthId, Permission};

use crate::fixture::{Fixture, claim};

async fn hold(backend: &dyn Backend, count: usize) -> Vec<Grant> {
    join_all((0..count).map(async |number| acquire(backend, &claim(&format!("n{number}"))).await)).await
}

async fn release_all(backend: &dyn Backend, grants: &[Grant]) -> Vec<Result<Release>> {
    soon(join_all(grants.iter().map(|grant| backend.release(grant)))).await
}

#[tokio::test]
async fn creates_go_before_lists_and_releases_share_a_transaction() {
    let fixture = Fixture::new().await;
    let backend = fixture.proxied().await;
    let (grants, before) = (hold(&*backend, 20).await, fixture.proxy.count("delete"));
    assert!(release_all(&*backend, &grants).await.iter().all(|answer| matches!(answer, Ok(Released))));
    assert_eq!(fixture.proxy.count("delete") - before, 1);
    assert_eq!(backend.list("").await.unwrap(), []);

    let _held = hold(&*backend, 4).await;
    let of_locks = fixture.proxy.recent().into_iter().filter(|words| Request::any().with_part("/n").matches(words));
    let are_lists = Vec::from_iter(of_locks.map(|words| words[0].to_ascii_lowercase().starts_with(b"getchildren")));
    assert!(are_lists.ends_with(&[false, true, false, false, false, true, true, true]), "{are_lists:?}");
}

#[tokio::test]
async fn releases_collect_while_eight_requests_are_on_their_way() {
    let fixture = Fixture::new().await;
    let backend = fixture.proxied().await;
    let (grants, before) = (hold(&*backend, 12).await, fixture.proxy.count("delete"));
    let slow = fixture.proxy.when(Request::command("delete")).hold_reply();
    let mut releases = Vec::from_iter(grants.iter().map(|grant| backend.release(grant)));
    tokio::time::pause();
    for release in &mut releases {
        // The second poll is after the other tasks have run.
        assert!(futures_util::poll!(&mut *release).is_pending() && futures_util::poll!(release).is_pending());
    }
    tokio::time::resume();
    eventually("eight are sent", async || fixture.proxy.count("delete") - before == 8).await;
    slow.release();
    assert!(soon(join_all(releases)).await.iter().all(|answer| matches!(answer, Ok(Released))));
    assert_eq!(fixture.proxy.count("delete") - before, 8);
}

#[tokio::test]
async fn each_release_has_its_own_answer() {
    let fixture = Fixture::new().await;
    let backend = fixture.direct().await;
    let grants = hold(&*backend, 5).await;
    backend.force_release(&grants[2].claim.key).await.unwrap();
    let read_only = [Acl::new(Permission::READ, AuthId::anyone())];
    fixture.admin().await.set_acl("/hasp/n3", &read_only, None).await.unwrap();
    let answers = release_all(&*backend, &grants).await.into_iter().map(|answer| answer.map_err(|error| error.kind()));
    assert_eq!(
        Vec::from_iter(answers),
        [Ok(Released), Ok(Released), Ok(NotHeld), Err(ErrorKind::Rejected), Ok(Released)]
    );
    assert_eq!(backend.list("").await.unwrap(), [grants[3].claim.key.clone()]);
}

#[tokio::test]
async fn a_batch_whose_reply_is_lost_has_an_unknown_effect_for_each_lock() {
    let fixture = Fixture::new().await;
    let backend = fixture.proxied().await;
    let grants = hold(&*backend, 3).await;
    let _lost = fixture.proxy.when(Request::command("multi")).lose_reply();
    for answer in release_all(&*backend, &grants).await.into_iter().skip(1) {
        assert_eq!(answer.unwrap_err().effect(), Effect::Unknown);
    }
}
