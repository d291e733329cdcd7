use std::time::Duration;

use lock_core::backend::{Backend, Renew};
use lock_core::{Locks, Release};
use lock_postgres::Advisory;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, renewed_claim as claim, soon};

use crate::fixture::{Fixture, lease_at};

#[tokio::test]
async fn a_release_whose_reply_is_lost_reports_no_loss() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let url = fixture.server.url_at(proxy.addr());
    let lease: Box<dyn Backend> = Box::new(lease_at(&url).await.unwrap());
    for backend in [lease, Box::new(Advisory::connect(&url).await.unwrap())] {
        let name = backend.name().to_owned();
        let guard =
            Locks::new(std::sync::Arc::<dyn Backend>::from(backend)).lock("a").unwrap().acquire().await.unwrap();
        let lost = proxy.when(Request::command("hasp release")).lose_reply();
        assert_eq!(guard.release().await.unwrap(), Release::Released, "{name}");
        assert_eq!(lost.times_seen(), 1, "{name}");
    }
}

/// The client sends the request again, but another client has the lock by then.
#[tokio::test]
async fn a_forced_release_whose_reply_is_lost_does_not_take_the_lock_from_the_next_holder() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let (clients, operator) = (fixture.lease().await, lease_at(&fixture.server.url_at(proxy.addr())).await.unwrap());
    let ttl = Duration::from_secs(30);
    let former = acquire(&clients, &claim("a", ttl)).await;
    let lost = proxy.when(Request::command("hasp release")).lose_reply();
    let repeated = proxy.when(Request::command("hasp release")).hold_request();
    let releasing = tokio::spawn(async move { operator.force_release(&former.claim.key).await });
    soon(repeated.seen()).await;
    assert_eq!(lost.times_seen(), 1);
    let next = acquire(&clients, &claim("a", ttl)).await;
    repeated.release();
    soon(releasing).await.unwrap().unwrap_err();
    clients.renew(&[Renew::new(&next, ttl)]).await.remove(0).unwrap();
}
