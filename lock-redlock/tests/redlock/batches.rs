//! Renewals and releases that share a request to each node.

use futures_util::future::join_all;
use lock_core::backend::{Backend, Renew};
use lock_core::{ErrorKind, Release};
use lock_testkit::fault::Request;
use lock_testkit::support::{acquire, fixed_claim, soon};

use crate::fixture::{Fixture, NEVER, millis};

#[tokio::test]
async fn the_votes_of_each_lock_in_a_batch_are_counted_separately() {
    let (fixture, ttl) = (Fixture::new(3), millis(600_000));
    let redlock = fixture.fenced(NEVER).await;
    let mut grants = Vec::new();
    for number in 0..10 {
        grants.push(acquire(&redlock, &fixed_claim(&format!("n{number}"), ttl)).await);
    }
    let batches = async || {
        soon(redlock.close()).await.unwrap();
        let batch = Request::command("EVALSHA").with_argument("hasp:n8").with_argument("hasp:n9");
        fixture.proxies[2].recent().iter().filter(|request| batch.matches(request)).count()
    };
    assert_eq!(batches().await, 0);
    for (node, name) in [(0, "n3"), (0, "n5"), (1, "n5")] {
        fixture.delete(node, name);
    }

    let renewed = redlock.renew(&Vec::from_iter(grants.iter().map(|grant| Renew::new(grant, ttl)))).await;
    assert_eq!(batches().await, 1);
    let released = join_all(grants.iter().map(|grant| redlock.release(grant))).await;
    assert_eq!(batches().await, 2);
    for (number, (renewed, released)) in renewed.into_iter().zip(released).enumerate() {
        let expected = if number == 5 { (Some(ErrorKind::Lost), Release::NotHeld) } else { (None, Release::Released) };
        assert_eq!((renewed.err().map(|error| error.kind()), released.unwrap()), expected, "{number}");
        assert_eq!(fixture.holding(&format!("n{number}")), 0);
    }
}
