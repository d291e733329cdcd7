//! `lock_core::blocking` with the constructor of each strategy, on a thread without a runtime.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{panic, thread};

use lock_core::blocking::Locks;
use lock_core::{Lease, Result};
use lock_stores::Failure;
use lock_stores::kind::Kind;
use lock_testkit::support::soon;

use crate::block_on;
use crate::pace::judged;
use crate::store::{Servers, fresh_key};
use crate::way::Way;

/// The shortest that etcd grants.
const TTL: Duration = Duration::from_secs(1);
/// A quarter of the ttl, and of the time for which a drop waits.
const TOO_SLOW: Duration = Duration::from_millis(250);

/// On the background threads, whose panics reach no caller.
static PANICS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// Includes those that a keeper has caught.
    pub(crate) static PANICS_OF_THREAD: Cell<usize> = const { Cell::new(0) };
}

pub(crate) fn count_panics() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        PANICS.fetch_add(usize::from(thread::current().name() == Some("hasp-locks")), Ordering::Relaxed);
        PANICS_OF_THREAD.set(PANICS_OF_THREAD.get() + 1);
        print(panic);
    }));
}

pub(crate) fn renewal(servers: &Servers) -> Result<(), Failure> {
    judged(servers, TOO_SLOW, || {
        let (locks, rival, key) = (connect(servers)?, connect(servers)?, fresh_key());
        let refusal = locks.lock(&key)?.with_lease(Lease::renewed(TTL)).run(|guard| {
            thread::sleep(TTL * 5 / 2);
            guard.check().and_then(|()| rival.lock(&key)?.try_acquire())
        });
        assert!(refusal??.is_none(), "a rival holds the lock, too");
        assert!(rival.lock(&key)?.try_acquire()?.is_some(), "the lock is not released");
        Ok(())
    })
}

pub(crate) fn last_handle(servers: &Servers) -> Result<(), Failure> {
    judged(servers, TOO_SLOW, || {
        let observer = connect(servers)?;
        for last in ["locks", "lock", "guard"] {
            let (locks, key) = (connect(servers)?, fresh_key());
            let lock = locks.lock(&key)?;
            let guard = lock.acquire()?;
            let watch = guard.watch();
            match last {
                "locks" => drop((guard, lock, locks)),
                "lock" => drop((locks, guard, lock)),
                _ => {
                    drop((locks, lock));
                    assert!(guard.is_held() && observer.inspect(&key)?.held, "the guard does not keep its lock");
                    drop(guard);
                }
            }
            // The drop waits only for a second, which a slow machine may exceed.
            if observer.inspect(&key)?.held {
                return Err(format!("the lock is still held after the drop of the {last}").into());
            }
            assert!(!watch.is_held() && watch.check().is_err() && watch.remaining().is_zero());
            block_on(soon(watch.lost()));
        }
        Ok(())
    })?;
    assert_eq!(PANICS.load(Ordering::Relaxed), 0, "a background thread has panicked");
    Ok(())
}

fn connect(servers: &Servers) -> Result<Locks> {
    let urls = servers.deployment.urls();
    let url = &urls[0];
    match servers.kind {
        _ if servers.way != Way::Direct => Locks::connect(servers.client().backend()),
        Kind::Local => Locks::connect(lock_local::Local::open(url)),
        Kind::Token => Locks::connect(lock_redis::Token::connect(url)),
        Kind::Reentrant => Locks::connect(lock_redis::Reentrant::connect(url)),
        Kind::Fair => Locks::connect(lock_redis::Fair::connect(url)),
        Kind::Redlock => Locks::connect(lock_redlock::Redlock::connect(&urls)),
        Kind::Etcd => Locks::connect(lock_etcd::Etcd::connect(&urls)),
        Kind::ZooKeeper => Locks::connect(lock_zookeeper::ZooKeeper::connect(url)),
        Kind::PostgresLease => Locks::connect(lock_postgres::Lease::connect(url)),
        Kind::PostgresAdvisory => Locks::connect(lock_postgres::Advisory::connect(url)),
        other => panic!("{other:?} has no constructor here"),
    }
}
