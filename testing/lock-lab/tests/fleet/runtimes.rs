//! A holder that blocks its thread, and a runtime that ends during its calls.

use std::pin::pin;
use std::thread;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join_all, try_join_all};
use lock_core::{Lease, Lock, LockGuard, Options};
use lock_stores::Failure;
use lock_testkit::support::{block_until, soon};
use tokio::runtime::Builder;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use crate::block_on;
use crate::blocking::PANICS_OF_THREAD;
use crate::pace::judged;
use crate::store::{Client, Servers, fresh_key, patient};
use crate::way::Promise;

/// The default of most stores. A stuck connection is replaced after this time.
const REQUEST_LIMIT: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(9);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Block {
    /// The keeper may be reserved for the blocked worker.
    AtOnce,
    /// The blocked worker was the one that drove the timers and sockets.
    AfterAwait,
    /// The task of the connection is reserved for the blocked worker.
    DuringRequest,
    /// No worker is free, and the keeper has its own thread.
    AllWorkers,
}

pub(crate) fn test(servers: &Servers) -> Result<(), Failure> {
    let client = &Client { limit: REQUEST_LIMIT, ..servers.client() };
    judged(servers, REQUEST_LIMIT / 2, || {
        if !client.way.promises(Promise::Renewal) {
            // Only this block is certain to stall the program's own connection, which Hasp cannot replace.
            let error = is_renewed(client, Block::AllWorkers).expect_err("the manual says that the lease is lost");
            return if error.to_string().contains("the lock is lost") { Ok(()) } else { Err(error) };
        }
        thread::scope(|scope| {
            let blocks = [Block::AtOnce, Block::AfterAwait, Block::DuringRequest, Block::AllWorkers];
            let holders = blocks.map(|block| scope.spawn(move || is_renewed(client, block)));
            holders.into_iter().try_for_each(|holder| holder.join().expect("a holder does not panic"))
        })
    })?;
    survives_end_of_runtime(&servers.client())
}

fn is_renewed(client: &Client, block: Block) -> Result<(), Failure> {
    let options = Options::new().with_lease(Lease::renewed(TTL));
    let (workers, options) = if block == Block::AllWorkers { (1, options.with_keeper_thread()) } else { (3, options) };
    let runtime = Builder::new_multi_thread().worker_threads(workers).enable_all().build()?;
    let locks = runtime.block_on(client.connect(options))?;
    let (lock, other) = (locks.lock(fresh_key())?, locks.lock(fresh_key())?);
    let body = async move |guard: &LockGuard| {
        if block != Block::AtOnce {
            sleep(Duration::from_millis(200)).await;
        }
        let mut request = pin!(other.try_acquire());
        if block == Block::DuringRequest {
            drop(request.as_mut().now_or_never());
        }
        let deadline = guard.deadline();
        block_until("the lease is renewed or lost", || guard.deadline() > deadline || !guard.is_held());
    };
    let ended = runtime.block_on(runtime.spawn(async move { lock.run(body).await }))?;
    ended.map_err(|error| format!("{block:?}: {error}"))?;
    Ok(runtime.block_on(locks.shutdown())?)
}

/// The leases outlast the test, so only the keeper can free what the calls have left.
fn survives_end_of_runtime(client: &Client) -> Result<(), Failure> {
    let main = Builder::new_current_thread().enable_all().build()?;
    let (locks, rival) = (main.block_on(client.connect(patient()))?, main.block_on(client.connect(patient()))?);
    // The calls end while they connect, while they wait for a reply, and while they wait for the lock.
    for millis in [0, 3, 100] {
        let all = (0..8).map(|_| locks.lock(fresh_key())).collect::<Result<Vec<_>, _>>()?;
        let (ours, theirs) = (main.block_on(all[0].acquire())?, main.block_on(rival.lock(all[1].key())?.acquire())?);
        let (calls, (ending, ended)) = (join_all(all[1..].iter().map(Lock::acquire)), tokio::sync::oneshot::channel());
        thread::scope(|scope| {
            scope.spawn(|| {
                block_on(async {
                    let calls = join(calls, ours.release());
                    if millis == 0 {
                        tokio::select! { biased; _ = calls => {}, () = yield_now() => {} }
                    } else {
                        drop(timeout(Duration::from_millis(millis), calls).await);
                    }
                });
                ending.send(())
            });
            main.block_on(ended)
        })?;
        main.block_on(async {
            theirs.release().await?;
            soon(try_join_all(all.iter().map(|lock| lock.run(async |_| ())))).await
        })?;
    }
    main.block_on(locks.shutdown())?;
    assert_eq!(PANICS_OF_THREAD.get(), 0, "a call of the keeper has panicked");
    Ok(())
}
