//! Readers and permits in `Locks`: the local queue, sets, single runs and blocking locks.

#![allow(clippy::unwrap_used, reason = "the functions below are for tests only")]

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use futures_util::{FutureExt, poll};
use lock_core::{ErrorKind, Lease, Locks, LossReason, Mode};
use lock_memory::Memory;
use tokio::task::JoinSet;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_thousand_readers_of_one_process_follow_a_writer_and_precede_the_next() {
    let locks = Locks::new(Memory::new());
    let (write, read) = (locks.lock("k").unwrap(), locks.lock("k").unwrap().shared());
    let first = write.acquire().await.unwrap();
    let readers = tokio::spawn(async move { try_join_all((0..1_000).map(|_| read.acquire_within(SECOND * 9))).await });
    tokio::time::sleep(SECOND).await;
    let mut next = write.acquire().boxed();
    assert!(poll!(&mut next).is_pending());
    drop(first);
    let mut readers = readers.await.unwrap().unwrap();
    assert_eq!(locks.inspect(write.key()).await.unwrap().holders, Some(1_000));
    readers.truncate(1);
    assert!(tokio::time::timeout(SECOND * 100, &mut next).await.is_err());
    drop(readers);
    next.await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_hundred_readers_of_one_process_wait_at_the_store_but_only_one_permit() {
    for (mode, together) in [(Mode::Shared, 100), (Mode::permit(1_000).unwrap(), 1)] {
        let store = Memory::new();
        let first = Locks::new(store.clone()).lock("k").unwrap().acquire().await.unwrap();
        let (write, locks) = (Locks::new(store.clone()).lock("k").unwrap(), Locks::new(store));
        let mut waiting = JoinSet::new();
        for _ in 0..150 {
            let lock = locks.lock("k").unwrap().with_mode(mode);
            waiting.spawn(async move { lock.acquire().await.unwrap() });
        }
        tokio::time::sleep(SECOND).await;
        let mut next = write.acquire().boxed();
        assert!(tokio::time::timeout(SECOND, &mut next).await.is_err());
        drop(first);
        tokio::time::sleep(SECOND).await;
        let before_next: Vec<_> = std::iter::from_fn(|| waiting.try_join_next()).collect();
        assert_eq!(before_next.len(), together, "{mode}");
        drop(before_next);
        drop(next.await.unwrap());
        assert_eq!(waiting.join_all().await.len(), 150 - together, "{mode}");
    }
}

#[tokio::test(start_paused = true)]
async fn readers_that_give_up_leave_the_order_of_the_others() {
    let store = Memory::new();
    let first = Locks::new(store.clone()).lock("k").unwrap().acquire().await.unwrap();
    let write = Locks::new(store).lock("k").unwrap();
    let read = write.clone().shared();
    let (mut writer, mut reader) = (write.acquire().boxed(), read.acquire().boxed());
    let (impatient, ..) = tokio::join!(
        biased;
        join_all((0..150).map(|_| read.acquire_within(SECOND))),
        tokio::time::timeout(SECOND * 2, &mut writer),
        tokio::time::timeout(SECOND * 2, &mut reader),
    );
    assert!(impatient.into_iter().all(|answer| answer.unwrap_err().kind() == ErrorKind::TimedOut));
    drop(first);
    drop(tokio::time::timeout(SECOND, writer).await.unwrap().unwrap());
    tokio::time::timeout(SECOND, reader).await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn one_attempt_asks_the_store_only_if_no_side_is_exclusive() {
    let locks = Locks::new(Memory::new());
    let lock = |mode| locks.lock("k").unwrap().with_mode(mode);
    for (held, tried, asks) in [
        (Mode::Shared, Mode::Shared, true),
        (Mode::Shared, Mode::Exclusive, false),
        (Mode::Exclusive, Mode::Shared, false),
        (Mode::permit(1).unwrap(), Mode::permit(1).unwrap(), true),
    ] {
        let guard = lock(held).acquire().await.unwrap();
        // From now on, the store grants what it is asked for.
        locks.force_release(guard.key()).await.unwrap();
        let granted = lock(tried).try_acquire().await.unwrap();
        assert_eq!(granted.is_some(), asks, "{tried} beside {held}");
        try_join_all(granted.into_iter().chain([guard]).map(lock_core::LockGuard::release)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn one_attempt_asks_the_store_again_once_the_local_holders_have_left() {
    for mode in [Mode::Exclusive, Mode::Shared] {
        let write = Locks::new(Memory::new()).lock("k").unwrap();
        let first = write.clone().with_mode(mode).acquire().await.unwrap();
        // These are not polled again, and keep the key in the local queue.
        let (mut second, mut third) = (write.acquire().boxed(), write.acquire().boxed());
        assert!(poll!(&mut second).is_pending() && poll!(&mut third).is_pending());
        drop(second);
        tokio::time::sleep(SECOND).await;
        first.release().await.unwrap();
        assert!(write.try_acquire().await.unwrap().is_some(), "after a {mode} hold");
    }
}

#[tokio::test(start_paused = true)]
async fn readers_that_hold_the_lock_do_not_count_among_the_hundred_that_wait() {
    let store = Memory::new();
    let (write, locks) = (Locks::new(store.clone()).lock("k").unwrap(), Locks::new(store));
    let read = locks.lock("k").unwrap().shared();
    let _holding = try_join_all((0..3).map(|_| read.acquire())).await.unwrap();
    let mut waiting = JoinSet::new();
    for lock in [write].into_iter().chain(vec![read.clone(); 150]) {
        waiting.spawn(async move { lock.acquire().await });
        tokio::time::sleep(SECOND / 100).await;
    }
    assert_eq!(locks.inspect(read.key()).await.unwrap().waiters, Some(101));
}

#[tokio::test(start_paused = true)]
async fn a_lost_permit_passes_on_although_its_guard_exists() {
    let mail = Locks::new(Memory::new()).semaphore("mail", 2).unwrap();
    let staying = mail.acquire().await.unwrap();
    let ending = mail.clone().with_lease(Lease::fixed(SECOND * 5)).acquire().await.unwrap();
    assert_eq!(mail.acquire_within(SECOND).await.unwrap_err().kind(), ErrorKind::TimedOut);
    let _next = mail.acquire_within(SECOND * 5).await.unwrap();
    assert!(staying.is_held() && matches!(ending.lost().now_or_never(), Some(LossReason::Expired)));
}

#[tokio::test(start_paused = true)]
async fn each_lock_of_a_set_has_its_own_mode() {
    let locks = Locks::new(Memory::new());
    let lock = |key| locks.lock(key).unwrap();
    let set = |own| locks.all([lock(own), lock("config").shared(), locks.semaphore("mail", 2).unwrap()]).unwrap();
    let _held = [set("a").acquire().await.unwrap(), set("b").acquire_within(SECOND).await.unwrap()];
    assert_eq!(set("c").acquire_within(SECOND).await.unwrap_err().key().unwrap().as_str(), "mail");
    assert!(lock("config").try_acquire().await.unwrap().is_none());
    assert_eq!(locks.all([lock("a"), lock("a").shared()]).unwrap_err().kind(), ErrorKind::InvalidInput);
}

#[test]
fn once_refuses_the_modes() {
    let locks = Locks::new(Memory::new());
    for lock in [locks.lock("job").unwrap().shared(), locks.semaphore("job", 1).unwrap()] {
        assert_eq!(lock.once("1", SECOND).unwrap_err().kind(), ErrorKind::Unsupported);
    }
}

#[cfg(feature = "blocking")]
#[test]
fn blocking_locks_have_the_modes() {
    let locks = lock_core::blocking::Locks::connect(async { Ok(Memory::new()) }).unwrap();
    let (read, mail) = (locks.lock("config").unwrap().shared(), locks.semaphore("mail", 2).unwrap());
    let _held = [&read, &read, &mail, &mail].map(|lock| lock.try_acquire().unwrap().unwrap());
    assert!(mail.try_acquire().unwrap().is_none() && locks.lock("config").unwrap().try_acquire().unwrap().is_none());
    assert_eq!((read.mode(), locks.inspect("config").unwrap().holders), (Mode::Shared, Some(2)));
    assert_eq!(locks.semaphore("mail", 0).unwrap_err().kind(), ErrorKind::InvalidInput);
}
