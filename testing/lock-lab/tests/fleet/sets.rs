//! Large sets, and what a set costs.

use std::time::Duration;

use lock_core::{ErrorKind, Lease, LockKey, LockSet, Locks, Options, Release, Result};
use lock_stores::Failure;
use lock_stores::kind::Kind;
use lock_testkit::support::{TEST_LIMIT, eventually, soon};
use lock_testkit::tier::quick_or_full;

use crate::block_on;
use crate::store::{CONNECTIONS, Servers, fresh_key, patient};
use crate::way::Way;

pub(crate) fn large(servers: &Servers) -> Result<(), Failure> {
    let size = match servers.kind {
        Kind::PostgresAdvisory => CONNECTIONS - 10,
        Kind::Token if servers.way == Way::Direct => LockSet::MAX_KEYS,
        _ => quick_or_full(150, LockSet::MAX_KEYS),
    };
    let (client, name) = (servers.client(), fresh_key());
    block_on(async {
        let (locks, observer) = (client.connect(patient()).await?, client.connect(patient()).await?);
        let set = set_of(&locks, &name, size)?;
        let sample: Vec<_> = set.locks().iter().rev().step_by(size / 25).map(|lock| lock.key().clone()).collect();
        let held = set.acquire_within(TEST_LIMIT * 10).await?;
        assert_eq!(held.guards().len(), size);
        assert_eq!(count_held(&observer, &sample).await?, sample.len());
        assert!(set_of(&observer, &name, size)?.try_acquire().await?.is_none());
        assert_eq!(held.release().await?, Release::Released);
        assert_eq!(count_held(&observer, &sample).await?, 0);
        Ok(locks.shutdown().await?)
    })
}

pub(crate) fn too_large(servers: &Servers) -> Result<(), Failure> {
    block_on(async {
        let locks = servers.client().connect(Options::new().with_unavailable_after(Duration::from_secs(1))).await?;
        let set = set_of(&locks, "item", CONNECTIONS + 1)?;
        let error = soon(set.acquire()).await.expect_err("each lock needs a connection");
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        assert!(error.to_string().contains("max_connections"), "{error}");
        let keys: Vec<_> = set.locks().iter().map(|lock| lock.key().clone()).collect();
        eventually("another client can connect, and finds all locks free", async || {
            let Ok(observer) = servers.client().connect(patient()).await else { return false };
            count_held(&observer, &keys).await.is_ok_and(|held| held == 0)
        })
        .await;
        Ok(locks.shutdown().await?)
    })
}

pub(crate) fn requests(servers: &Servers) -> Result<(), Failure> {
    let proxies = servers.deployment.proxies()?;
    let client = servers.client_through(&proxies);
    // On Redis, the question for the server's role travels with a request.
    let requests =
        || proxies[0].counts().iter().filter(|(name, _)| *name != "HELLO").map(|(_, count)| count).sum::<u64>();
    block_on(async {
        // A fixed lease sends no renewals, and the first use loads the scripts.
        let locks = client.connect(Options::new().with_lease(Lease::fixed(Duration::from_secs(600)))).await?;
        set_of(&locks, "item", 1)?.run(async |_| ()).await?;
        for size in [1, 2, 3, 50] {
            let before = requests();
            let sent = set_of(&locks, "item", size)?.run(async |_| requests() - before).await?;
            assert_eq!(sent, size as u64, "{:?}", proxies[0].counts());
        }
        Ok(locks.shutdown().await?)
    })
}

fn set_of(locks: &Locks, name: &str, size: usize) -> Result<LockSet> {
    locks.all((0..size).map(|number| locks.lock(format!("{name}/{number}"))).collect::<Result<Vec<_>>>()?)
}

async fn count_held(observer: &Locks, keys: &[LockKey]) -> Result<usize> {
    let mut held = 0;
    for key in keys {
        held += usize::from(observer.backend().inspect(key).await?.held);
    }
    Ok(held)
}
