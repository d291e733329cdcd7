//! A session runs on the runtime on which it was created, and the backend may outlive that runtime.

use std::sync::Arc;

use lock_core::backend::{Renew, Stop};
use lock_core::{ErrorKind, Release};
use lock_testkit::support::{TEST_LIMIT, acquire, eventually};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::fixture::{Fixture, claim};

#[test]
fn a_session_whose_runtime_has_ended_is_replaced_without_a_panic() {
    let [first, second] = [(); 2].map(|()| Runtime::new().unwrap());
    let fixture = second.block_on(Fixture::new());
    let ours = first.block_on(fixture.expiring());
    let held = first.block_on(acquire(&ours, &claim("mine")));
    let theirs = second.block_on(fixture.direct());
    let busy = second.block_on(acquire(&theirs, &claim("busy")));
    let waiting = Stop::new();
    let wait = second.spawn({
        let (ours, waiting) = (Arc::clone(&ours), waiting.clone());
        async move { ours.acquire(&claim("busy"), &waiting).await }
    });
    second.block_on(eventually("the claim waits", async || waiting.is_waiting()));
    first.shutdown_timeout(TEST_LIMIT);

    second.block_on(async {
        let error = timeout(TEST_LIMIT, wait).await.expect("the wait ends").expect("no panic").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        let renewal = ours.renew(&[Renew::new(&held, held.ttl)]).await.remove(0);
        assert_eq!(renewal.unwrap_err().kind(), ErrorKind::Unavailable);
        // The new session releases it, unless the server has ended the old session in the meantime.
        let _gone_or_not = ours.release(&held).await.unwrap();
        let again = acquire(&ours, &claim("mine")).await;
        assert_eq!(ours.release(&again).await.unwrap(), Release::Released);
        assert_eq!(theirs.release(&busy).await.unwrap(), Release::Released);
        let grant = timeout(TEST_LIMIT, ours.acquire(&claim("busy"), &Stop::new())).await.unwrap();
        assert_eq!(ours.release(&grant.unwrap().unwrap()).await.unwrap(), Release::Released);
    });
}
