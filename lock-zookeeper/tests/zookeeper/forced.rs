//! A forced release ends only the grants that it has read.

use lock_core::backend::Renew;
use lock_core::{ErrorKind, Mode, Release};
use lock_testkit::fault::Request;
use lock_testkit::support::acquire;

use crate::fixture::{Fixture, claim};

#[tokio::test(flavor = "multi_thread")]
async fn a_late_forced_release_spares_the_next_holder() {
    let fixture = Fixture::new().await;
    let (ours, operator) = (fixture.direct().await, fixture.proxied().await);
    let first = acquire(&ours, &claim("a")).await;
    let late = fixture.proxy.when(Request::command("delete")).hold_request();
    let (forced, next) = tokio::join!(operator.force_release(&first.claim.key), async {
        late.seen().await;
        assert_eq!(ours.release(&first).await.unwrap(), Release::Released);
        let next = acquire(&ours, &claim("a")).await;
        late.release();
        next
    });
    assert_eq!(forced.unwrap(), Release::NotHeld);
    assert_eq!(ours.release(&next).await.unwrap(), Release::Released);
}

/// The second acquisition stands for a late copy of the first. Its entry has the same name, but another token.
#[tokio::test(flavor = "multi_thread")]
async fn a_forced_grant_stays_lost_when_its_claim_comes_back() {
    let fixture = Fixture::new().await;
    let (ours, operator) = (fixture.direct().await, fixture.proxied().await);
    let claim = claim("a");
    let forced = acquire(&ours, &claim).await;
    let seen = operator.inspect(&claim.key).await.unwrap();
    assert_eq!(operator.force_release_seen(&claim.key, &seen).await.unwrap(), Release::Released);
    fixture.admin().await.delete("/hasp/a", None).await.unwrap();
    let revived = acquire(&ours, &claim).await;
    assert_eq!(operator.inspect(&claim.key).await.unwrap().holder, seen.holder);

    assert_eq!(operator.force_release_seen(&claim.key, &seen).await.unwrap(), Release::NotHeld);
    let renewal = ours.renew(&[Renew::new(&forced, forced.ttl)]).await.remove(0);
    assert_eq!(renewal.unwrap_err().kind(), ErrorKind::Lost);
    assert_eq!(ours.release(&revived).await.unwrap(), Release::Released);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_ends_the_rest_of_a_group() {
    let fixture = Fixture::new().await;
    let (ours, operator) = (fixture.direct().await, fixture.proxied().await);
    let reader = async || acquire(&ours, &claim("a").with_mode(Mode::Shared)).await;
    let readers = [reader().await, reader().await];
    let key = &readers[0].claim.key;
    let seen = operator.inspect(key).await.unwrap();
    let _lost = fixture.proxy.when(Request::command("delete")).lose_reply();
    operator.force_release_seen(key, &seen).await.unwrap_err();
    assert_eq!(ours.force_release_seen(key, &seen).await.unwrap(), Release::Released);
    assert!(!ours.inspect(key).await.unwrap().held);
}
