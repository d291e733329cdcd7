//! Another application in another database of Redis. All databases share their channels, so its messages and its
//! waiters look like those of our lock of the same name.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::try_join_all;
use lock_core::{Lock, Locks, Result};
use lock_stores::Failure;
use lock_testkit::support::soon;
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;

use crate::block_on;
use crate::store::{Client, Servers, fresh_key, patient};
use crate::waiters::{LONG_TURN, meanwhile, until_counted};
use crate::way::Way;

/// On the way with a neighbour, its clients compete for these locks until the result is dropped.
pub(crate) fn compete_for(client: &Client, keys: &[impl AsRef<str>]) -> Result<Option<Runtime>, Failure> {
    const CLIENTS: u64 = 4;
    const TURN: Duration = Duration::from_millis(50);

    if client.way != Way::Neighbour {
        return Ok(None);
    }
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let all = runtime.block_on(connect(client, CLIENTS))?;
    for key in keys.iter().map(AsRef::as_ref) {
        for locks in &all {
            let lock = locks.lock(key)?;
            runtime.spawn(async move { while lock.run(async |_| sleep(TURN).await).await.is_ok() {} });
        }
        runtime.block_on(until_counted(&all[0], key, |count| count >= Some(CLIENTS - 1)));
    }
    Ok(Some(runtime))
}

/// A client that is alone with its lock steps back for one gap, and not for a turn of each of the neighbour's waiters.
///
/// The neighbour's turns measure the wait. They use the same thread and server, so a slow machine slows them, too.
pub(crate) fn test(servers: &Servers) -> Result<(), Failure> {
    const WAITERS: u64 = 32;
    /// A gap has room for eight turns, and each request of the client for less than one.
    const MOST_TURNS: u64 = 24;

    let (client, keys) = (servers.client(), [(); 3].map(|()| fresh_key()));
    block_on(soon(async {
        let locks_of = |locks: &Locks| keys.iter().map(|key| locks.lock(key)).collect::<Result<Vec<_>>>();
        let neighbours = connect(&client, 1 + WAITERS).await?;
        let (ours, theirs) = (locks_of(&client.connect(patient()).await?)?, locks_of(&neighbours[0])?);
        let their_guards = try_join_all(theirs.iter().map(Lock::acquire)).await?;
        let waiters = neighbours[1..].iter().map(locks_of).collect::<Result<Vec<_>>>()?;
        let mut stopped = pin!(try_join_all(waiters.iter().flatten().map(Lock::acquire)));
        for key in &keys {
            meanwhile(&mut stopped, until_counted(&neighbours[0], key, |count| count == Some(WAITERS))).await;
        }
        let our_guards = try_join_all(ours.iter().map(Lock::acquire)).await?;
        sleep(LONG_TURN).await;

        for (at, (our_guard, their_guard)) in our_guards.into_iter().zip(their_guards).enumerate() {
            their_guard.release().await?;
            our_guard.release().await?;
            let mut turns = 0;
            meanwhile(take_turns(&theirs[at], &mut turns), ours[at].acquire()).await?.release().await?;
            assert!(turns <= MOST_TURNS, "a free lock has taken {turns} turns of the neighbour");
        }
        Ok(())
    }))
}

/// A client that only tries never steps back, so its messages leave no gap.
async fn take_turns(lock: &Lock, turns: &mut u64) -> Result<!> {
    loop {
        let guard = lock.try_acquire().await?;
        sleep(Duration::from_millis(10)).await;
        if let Some(guard) = guard {
            guard.release().await?;
            *turns += 1;
        }
    }
}

async fn connect(ours: &Client, count: u64) -> Result<Vec<Locks>> {
    let theirs = Client { way: Way::Direct, ..ours.clone() };
    try_join_all((0..count).map(|_| theirs.connect(patient()))).await
}
