//! Requests that arrive after a later grant.

use std::time::Duration;

use lock_core::backend::{Backend as _, Renew};
use lock_core::{ErrorKind, Mode, Release};
use lock_postgres::{Lease, lab};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, renewed_claim as claim, soon};
use sqlx::Executor as _;

use crate::fixture::{Fixture, patient};

const LONG: Duration = Duration::from_secs(300);

/// A client that waits for a delayed request, so that the test knows when the server has run it.
async fn behind(proxy: &Proxy, fixture: &Fixture, pooler: bool) -> Lease {
    let options = patient().with_request_limit(LONG).with_pooler(pooler);
    Lease::connect_with(&fixture.server.url_at(proxy.addr()), options).await.unwrap()
}

#[tokio::test]
async fn an_attempt_that_met_a_locked_table_does_not_end_the_later_grant_of_its_claim() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    let (lease, mut admin) = (behind(&proxy, &fixture, false).await, fixture.connection().await);
    let wanted = claim("a", LONG);
    // Prepares the statements, which a locked table would prevent.
    lease.release(&acquire(&lease, &claim("a", LONG)).await).await.unwrap();
    let late = proxy.when(Request::command("hasp release")).hold_request();
    admin.execute("BEGIN; LOCK TABLE hasp_lease").await.unwrap();
    let (first, later) = tokio::join!(lease.try_acquire(&wanted), async {
        soon(late.seen()).await;
        admin.execute("COMMIT").await.unwrap();
        let later = acquire(&lease, &wanted).await;
        late.release();
        later
    });
    assert_eq!(first.unwrap().expect("its next request finds the grant").fencing_token, later.fencing_token);
    assert!(lease.inspect(&wanted.key).await.unwrap().held);
}

/// The claim has not learnt of its first grant, so it is still waiting when that one ends.
#[tokio::test]
async fn a_forced_release_does_not_end_a_later_grant_of_the_same_claim() {
    let fixture = Fixture::start().await;
    let proxy = Proxy::start_postgres(fixture.server.addr()).unwrap();
    for pooler in [false, true] {
        let (lease, wanted) = (behind(&proxy, &fixture, pooler).await, claim(&pooler.to_string(), LONG));
        acquire(&lease, &wanted).await;
        let late = proxy.when(Request::command("hasp release")).hold_request();
        let (forced, ()) = tokio::join!(lease.force_release(&wanted.key), async {
            soon(late.seen()).await;
            lease.force_release(&wanted.key).await.unwrap();
            acquire(&lease, &wanted).await;
            late.release();
        });
        forced.unwrap();
        assert!(lease.inspect(&wanted.key).await.unwrap().held);
    }
}

#[tokio::test]
async fn no_request_of_a_former_claim_changes_the_next_grant() {
    let fixture = Fixture::start().await;
    let lease = fixture.lease().await;
    let former = acquire(&lease, &claim("a", LONG * 100)).await;
    lease.release(&former).await.unwrap();
    let next = acquire(&lease, &claim("a", LONG)).await;
    assert!(lease.inspect(&next.claim.key).await.unwrap().remaining <= Some(LONG), "it inherits no time");
    let row = || fixture.value("SELECT l::text FROM hasp_lease l");
    let granted = row();
    assert!(lease.try_acquire(&former.claim).await.unwrap().is_none());
    // The holder's own renewal is refused for its ttl.
    for renew in [Renew::new(&former, LONG), Renew::last(&former, LONG), Renew::last(&next, Duration::ZERO)] {
        lease.renew(&[renew]).await.remove(0).unwrap_err();
    }
    lease.release(&former).await.unwrap();
    lease.abandon(&former.claim).await.unwrap();
    lab::sweep(&lease).await.unwrap();
    assert_eq!(row(), granted);
}

#[tokio::test]
async fn a_forced_grant_stays_lost_when_a_late_copy_brings_its_claim_back() {
    let (old, new) = (Fixture::of_0_1_0(), Fixture::start().await);
    for (fixture, mode) in [(&old, Mode::Exclusive), (&new, Mode::Exclusive), (&new, Mode::permit(1).unwrap())] {
        for pooler in [false, true] {
            let lease = fixture.lease_with(patient().with_pooler(pooler)).await;
            let forced = acquire(&lease, &claim("a", LONG).with_mode(mode)).await;
            let (key, seen) = (&forced.claim.key, lease.inspect(&forced.claim.key).await.unwrap());
            assert_eq!(lease.force_release_seen(key, &seen).await.unwrap(), Release::Released);
            acquire(&lease, &forced.claim).await;
            assert_eq!(lease.renew(&[Renew::new(&forced, LONG)]).await.remove(0).unwrap_err().kind(), ErrorKind::Lost);
            assert_eq!(lease.release(&forced).await.unwrap(), Release::NotHeld);
            assert_eq!(lease.force_release_seen(key, &seen).await.unwrap(), Release::NotHeld);
            lease.abandon(&forced.claim).await.unwrap();
            assert!(!lease.inspect(key).await.unwrap().held);
        }
    }
}
