//! The numbers of nodes, which start again on a new path, and end after 31 bits.

use lock_core::{Effect, ErrorKind, Release};
use lock_testkit::support::acquire;

use crate::fixture::{Fixture, claim, connector, make_path, nodes, open, patient};
use crate::old_server::OLD_SERVER;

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
    let server = &OLD_SERVER.0;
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
