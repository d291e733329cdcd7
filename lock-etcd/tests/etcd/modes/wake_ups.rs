//! Cases in which a reader or a permit must be woken.

use std::sync::Arc;

use etcd_client::DeleteOptions;
use lock_core::Mode;
use lock_testkit::support::{Waiter, soon};

use super::{QUEUE, acquire_many, claim, permit, release};
use crate::fixture::{admin, etcd, one, proxy, wait_without_timers, watch_of_a};

/// A reader must not count the writer behind it, and a permit must watch every hold.
#[tokio::test]
async fn a_waiter_with_a_writer_behind_it_is_woken_whichever_hold_ends() {
    let cluster = one();
    let others = etcd(&cluster).await;
    for (holds, count, ends, mode) in
        [(Mode::Exclusive, 1, 0, Mode::Shared), (permit(3), 3, 1, permit(3)), (permit(3), 3, 2, permit(3))]
    {
        let (held, proxy) = (acquire_many(&others, holds, count).await, proxy(&cluster));
        let watch = proxy.when(watch_of_a()).hold_reply();
        let waiter = wait_without_timers(&proxy, claim(mode)).await;
        soon(watch.seen()).await;
        watch.release();
        let writer = Waiter::start(Arc::clone(&others), claim(Mode::Exclusive)).await;
        release(&others, &held[ends]).await;
        soon(waiter).await.unwrap();
        writer.cancel();
        admin(&cluster).await.delete(QUEUE, Some(DeleteOptions::new().with_prefix())).await.unwrap();
    }
}

/// The watch does not report that deletion.
#[tokio::test]
async fn a_permit_notices_at_once_a_release_between_its_read_and_its_watch() {
    let cluster = one();
    let (others, proxy) = (etcd(&cluster).await, proxy(&cluster));
    let held = acquire_many(&others, permit(2), 2).await;
    let watch = proxy.when(watch_of_a()).hold_request();
    let waiter = wait_without_timers(&proxy, claim(permit(2))).await;
    soon(watch.seen()).await;
    release(&others, &held[1]).await;
    watch.release();
    soon(waiter).await.unwrap();
}
