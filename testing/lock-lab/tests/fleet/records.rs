//! The record of a single run, on each strategy.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::try_join_all;
use lock_core::{ErrorKind, Lazy, Locks, Once, Result, Run};
use lock_stores::Failure;
use lock_testkit::fault::Direction;
use lock_testkit::support::soon;

use crate::block_on;
use crate::store::{Servers, fresh_key, patient};

const CLIENTS: usize = 5;
const IDS: usize = 20;

pub(crate) fn race(servers: &Servers) -> Result<(), Failure> {
    let proxies = (0..CLIENTS).map(|_| servers.deployment.proxies()).collect::<Result<Vec<_>, _>>()?;
    // Each client is nearer to one of Redlock's nodes than all others, so their first votes are split.
    for (client, proxies) in proxies.iter().enumerate() {
        let far = proxies.iter().enumerate().filter(|(node, _)| *node != client % proxies.len());
        far.for_each(|(_, proxy)| proxy.set_delay(Direction::ToServer, Duration::from_millis(20)));
    }
    let clients: Vec<_> = proxies.iter().map(|proxies| servers.client_through(proxies)).collect();
    let key = fresh_key();
    block_on(async {
        let all = try_join_all(clients.iter().map(|client| client.connect(patient()))).await?;
        for id in 0..IDS {
            let bodies = Cell::new(0);
            let call = async |locks| once(locks, &key, id)?.at_most_once(async || bodies.set(bodies.get() + 1)).await;
            let runs = try_join_all(all.iter().map(call)).await?;
            let skips = runs.into_iter().filter(|run| *run == Run::Skipped).count();
            assert_eq!((bodies.get(), skips), (1, CLIENTS - 1), "the bodies and skips of the run {id}");
        }
        try_join_all(all.iter().map(Locks::shutdown)).await?;
        drop(all);

        let late = servers.client().connect(patient()).await?;
        for id in 0..IDS {
            assert_eq!(once(&late, &key, id)?.at_most_once(async || ()).await?, Run::Skipped, "the run {id}");
        }
        Ok(late.shutdown().await?)
    })
}

pub(crate) fn unsupported(servers: &Servers) -> Result<(), Failure> {
    let lazy = || {
        let client = servers.client();
        Locks::new(Lazy::new(move || {
            let client = client.clone();
            async move { client.backend().await }
        }))
    };
    block_on(soon(async {
        let connected = servers.client().connect(patient()).await?;
        // Each method gets a `Lazy` that has not connected yet.
        for (most, least) in [(connected.clone(), connected), (lazy(), lazy())] {
            let error =
                once(&most, "job", 0)?.at_most_once(async || panic!("the body runs")).await.map(|_: Run<()>| ());
            assert_eq!(error.map_err(|error| error.kind()), Err(ErrorKind::Unsupported));
            let error = once(&least, "job", 0)?.at_least_once::<_, (), ()>(async |_| panic!("the body runs")).await;
            assert_eq!(error.map_err(|error| error.kind()), Err(ErrorKind::Unsupported));
        }
        Ok(())
    }))
}

fn once(locks: &Locks, key: &str, id: usize) -> Result<Once> {
    locks.lock(key)?.once(id.to_string(), Duration::from_secs(600))
}
