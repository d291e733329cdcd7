//! A forced release ends only the grant that it has read, and that grant stays ended.

use std::sync::Arc;

use lock_core::backend::{Backend, Grant, Renew};
use lock_core::{ErrorKind, LockKey, Release};
use lock_redlock::Redlock;
use lock_testkit::support::{acquire, fixed_claim, soon};

use crate::fixture::{Fixture, NEVER, about};

/// A grant for which every node has answered.
async fn held(redlock: &Redlock) -> Grant {
    soon(redlock.close()).await.unwrap();
    let grant = acquire(redlock, &fixed_claim("a", NEVER)).await;
    soon(redlock.close()).await.unwrap();
    grant
}

#[tokio::test]
async fn a_late_forced_release_spares_the_next_holder() {
    let fixture = Fixture::new(3);
    let others = Fixture::on(Arc::clone(&fixture.nodes));
    let (operator, redlock) = (fixture.redlock(NEVER).await, others.redlock(NEVER).await);
    let first = held(&redlock).await;
    let seen = operator.inspect(&first.claim.key).await.unwrap();
    let late: Vec<_> =
        fixture.proxies.iter().map(|proxy| proxy.when(about("a").with_argument("PUBLISH")).hold_request()).collect();
    let (forced, next) = tokio::join!(operator.force_release(&first.claim.key), async {
        soon(late[0].seen()).await;
        redlock.release(&first).await.unwrap();
        let next = held(&redlock).await;
        for request in &late {
            soon(request.seen()).await;
            request.release();
        }
        next
    });
    assert_eq!(forced.unwrap(), Release::NotHeld);
    assert_eq!(operator.force_release_seen(&next.claim.key, &seen).await.unwrap(), Release::NotHeld);
    assert_eq!(redlock.release(&next).await.unwrap(), Release::Released);
}

/// Without fencing, the late votes are of a lost round. With it, they are of the round that won.
#[tokio::test]
async fn votes_that_arrive_after_the_next_holder_do_not_revive_a_grant() {
    let fixture = Fixture::new(3);
    for (redlock, rounds_before) in [(fixture.redlock(NEVER).await, 1), (fixture.fenced(NEVER).await, 0)] {
        for renews in [true, false] {
            let forced = held(&redlock).await;
            let vote = fixture.value(0, "a").unwrap();
            let (claim, round) = vote.split_once(':').unwrap();
            let late = format!("{claim}:{}", round.parse::<u64>().unwrap() - rounds_before);
            assert_eq!(redlock.force_release(&forced.claim.key).await.unwrap(), Release::Released);
            redlock.release(&held(&redlock).await).await.unwrap();
            soon(redlock.close()).await.unwrap();
            fixture.nodes.iter().for_each(|node| node.command(&["SET", "hasp:a", &late]).unwrap());
            if renews {
                let renewed = redlock.renew(&[Renew::new(&forced, NEVER)]).await.remove(0);
                assert_eq!(renewed.unwrap_err().kind(), ErrorKind::Lost);
            }
            assert_eq!(redlock.release(&forced).await.unwrap(), Release::NotHeld);
            soon(redlock.close()).await.unwrap();
        }
    }
}

#[tokio::test]
async fn the_lock_of_another_library_ends_although_its_value_is_no_text() {
    let fixture = Fixture::new(1);
    let redlock = fixture.redlock(NEVER).await;
    fixture.nodes[0].command::<()>(&["EVAL", r"redis.call('SET', 'hasp:a', '\255\0%41')", "0"]).unwrap();
    assert_eq!(redlock.force_release(&LockKey::new("a").unwrap()).await.unwrap(), Release::Released);
}
