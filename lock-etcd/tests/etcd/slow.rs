//! Many locks on a cluster whose replies are late.

use std::time::Duration;

use futures_util::FutureExt;
use lock_core::backend::{Backend, Renew, Renewal};
use lock_core::{Error, ErrorKind, Moment, Release, Result};
use lock_etcd::Etcd;
use lock_testkit::fault::{Direction, Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, acquire, renewed_claim, soon};

use crate::fixture::{etcd, etcd_at, one, patient, proxy, renew, secs, url};

const KEYS_PER_CHECK: usize = 128;

/// With this prefix, the smallest window has room for one full check.
async fn with_one_check_per_window(proxy: &Proxy) -> Etcd {
    Etcd::connect_with([url(proxy)], patient().with_prefix("p".repeat(249) + "/")).await.unwrap()
}

fn errors_of_checks(answers: &[Result<Renewal>]) -> Vec<Option<ErrorKind>> {
    answers.chunks(KEYS_PER_CHECK).map(|check| check[0].as_ref().err().map(Error::kind)).collect()
}

#[tokio::test]
async fn a_renewal_names_its_key_once() {
    const QUEUE: &[u8] = b"hasp/a/";

    let cluster = one();
    let proxy = proxy(&cluster);
    let etcd = etcd_at(url(&proxy)).await;
    renew(&etcd, &acquire(&etcd, &renewed_claim("a", secs(600))).await).await.unwrap();
    let check = proxy.recent().into_iter().rfind(|words| words[0] == "Txn").unwrap().remove(1);
    assert_eq!(check.windows(QUEUE.len()).filter(|part| *part == QUEUE).count(), 1);
}

#[tokio::test]
async fn late_replies_alone_make_no_check_wait() {
    let cluster = one();
    let proxy = proxy(&cluster);
    let etcd = with_one_check_per_window(&proxy).await;
    let held = acquire(&etcd, &renewed_claim("a", secs(600))).await;
    let mut urgent = Renew::new(&held, held.ttl);
    urgent.deadline = Some(Moment::now());
    let batch = [urgent; 3 * KEYS_PER_CHECK];
    let reply = proxy.when(Request::command("LeaseKeepAlive")).hold_reply();
    let (answers, ()) = tokio::join!(etcd.renew(&batch), async {
        reply.seen().await;
        tokio::time::pause();
        tokio::time::advance(TEST_LIMIT / 3).await;
        tokio::time::resume();
        reply.release();
    });
    assert_eq!(errors_of_checks(&answers), [None; 3]);
}

#[tokio::test]
async fn checks_that_exceed_the_window_wait_and_are_not_sent_too_late() {
    let cluster = one();
    let proxy = proxy(&cluster);
    let etcd = with_one_check_per_window(&proxy).await;
    let held = acquire(&etcd, &renewed_claim("a", secs(600))).await;
    let stuck = acquire(&etcd, &renewed_claim("b", secs(600))).await;
    proxy.set_delay(Direction::ToClient, Duration::from_millis(300));
    let _stuck = proxy.when(Request::command("Txn").with_part("p/b/")).hold_reply();
    let renewals = [&held, &stuck, &held].map(|grant| [Renew::new(grant, grant.ttl); KEYS_PER_CHECK]);
    let mut batch = renewals.concat();
    batch[..2 * KEYS_PER_CHECK].iter_mut().for_each(|renew| renew.deadline = Some(Moment::now()));
    assert_eq!(errors_of_checks(&soon(etcd.renew(&batch)).await), [None, Some(ErrorKind::Unavailable), None]);
}

#[tokio::test]
async fn a_release_takes_its_share_of_the_window() {
    let cluster = one();
    let proxy = proxy(&cluster);
    // With this prefix, a release fills the window.
    let etcd = Etcd::connect_with([url(&proxy)], patient().with_prefix("p".repeat(24_000))).await.unwrap();
    let first = acquire(&etcd, &renewed_claim("a", secs(600))).await;
    let second = acquire(&etcd, &renewed_claim("b", secs(600))).await;
    proxy.set_delay(Direction::ToClient, Duration::from_millis(300));
    renew(&etcd, &first).await.unwrap();
    let reply = proxy.when(Request::command("Txn")).hold_reply();
    let (released, ()) = tokio::join!(etcd.release(&first), async {
        reply.seen().await;
        let mut late = Renew::new(&second, second.ttl);
        late.deadline = Some(Moment::now());
        let (late, stuck) = ([late], proxy.when(Request::command("Txn")).hold_reply());
        let (mut answers, overtaking) = tokio::join!(soon(etcd.renew(&late)), async {
            stuck.seen().await;
            renew(&etcd, &second).await
        });
        assert_eq!(answers.remove(0).unwrap_err().kind(), ErrorKind::Unavailable);
        overtaking.unwrap();
        reply.release();
    });
    assert_eq!(released.unwrap(), Release::Released);
}

#[tokio::test]
async fn a_renewal_whose_keep_alive_was_answered_does_not_wait_for_the_next_one() {
    let cluster = one();
    let etcd = etcd(&cluster).await;
    let held = acquire(&etcd, &renewed_claim("a", secs(600))).await;
    let [mut first, mut waiting, mut last] = [(); 3].map(|()| Box::pin(renew(&etcd, &held)));
    assert!((&mut first).now_or_never().is_none() && (&mut waiting).now_or_never().is_none());
    first.await.unwrap();
    renew(&etcd, &held).await.unwrap();
    assert!((&mut last).now_or_never().is_none());
    soon(waiting).await.unwrap();
}

/// With real timeouts.
mod full {
    use futures_util::future::join_all;
    use lock_core::Locks;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn with_default_options_two_thousand_locks_survive_replies_that_are_three_seconds_late() {
        let cluster = one();
        let proxy = proxy(&cluster);
        let (locks, mut guards) = (Locks::new(Etcd::connect([url(&proxy)]).await.unwrap()), Vec::new());
        let acquire = async |order| locks.lock(format!("orders/{order}")).unwrap().acquire().await.unwrap();
        for first in (0..2_000).step_by(20) {
            guards.extend(join_all((first..first + 20).map(acquire)).await);
        }
        proxy.set_delay(Direction::ToClient, secs(3));
        tokio::time::sleep(secs(45)).await;
        assert_eq!(guards.iter().filter(|guard| guard.is_held()).count(), guards.len());
    }
}
