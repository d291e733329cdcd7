//! Uses each name of the preview (before 0.1.0) that the crates keep in `src/deprecated.rs`.

#![allow(deprecated)]
#![deny(future_incompatible, reason = "an ambiguous import is otherwise only a warning")]

use std::sync::mpsc;
use std::time::Duration;

use lock_core::{Backend, ErrorKind, Lease, LockGuard, Locks, Owner};
use lock_etcd::Etcd;
use lock_memory::Memory;
use lock_naive::{BlindDelete, GetSet, SetnxExpire};
use lock_redis::{Connection, Reentrant, ReentrantOptions, Token, TokenOptions};
use lock_redlock::{Redlock, RedlockOptions};
use lock_testkit::fault::Proxy;
use lock_testkit::history::{Anomaly, Event, History, Op, Phase};
use lock_testkit::{EtcdCluster, RedisCluster, RedisNodes, RedisSentinel, RedisServer, ZooKeeperEnsemble};
use lock_zookeeper::ZooKeeper;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

const WAIT: Duration = Duration::from_secs(10);

/// Compiles only if the root has each moved item, and if two glob imports of it are not ambiguous.
#[expect(unused_imports, reason = "the imports are the test")]
mod moved {
    mod globs {
        pub(super) use lock_core::backend::*;
        pub(super) use lock_core::*;
    }

    use globs::{
        Backend, Claim, ClaimId, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, LossSignal, NodeFailure,
        OwnerCheck, Renew, Renewal, Stop, Undone, WakeUp, wait,
    };
    use lock_core::{
        Backend as _, Claim as _, ClaimId as _, Exclusion as _, Expiry as _, Fencing as _, Grant as _, Guarantees as _,
        Inspection as _, LossSignal as _, NodeFailure as _, OwnerCheck as _, Renew as _, Renewal as _, Stop as _,
        Undone as _, WakeUp as _, wait as _,
    };
}

#[tokio::test(start_paused = true)]
async fn a_lock_takes_its_lease_and_its_owner() -> Outcome {
    let (locks, ttl) = (Locks::new(Memory::new()), Duration::from_secs(77));
    let lock = locks.lock("a")?.lease(Lease::fixed(ttl)).owner(&Owner::random());
    let _guard = lock.acquire().await?;
    assert_eq!(locks.backend().inspect(lock.key()).await?.remaining, Some(ttl));
    assert!(lock.try_acquire().await?.is_some(), "the owner enters again");
    Ok(())
}

#[tokio::test]
async fn a_token_takes_its_options_over_each_kind_of_connection() -> Outcome {
    let (server, cluster, sentinel) = (RedisServer::start()?, RedisCluster::start()?, RedisSentinel::start()?);
    cluster.set_automatic_failover(false)?;
    sentinel.set_automatic_failover(false)?;
    let master = format!("redis://{}", RedisSentinel::NAME);
    let shard = &cluster[cluster.master_of(cluster.slot("old:a")?)?];
    for (connection, server) in [
        (Connection::open(&server.url(), named()).await?, &server),
        (Connection::open_cluster(&cluster.urls(), named()).await?, shard),
        (Connection::open_sentinel(&sentinel.urls(), &master, named()).await?, sentinel.master()?),
    ] {
        let _guard = hold(Token::new(connection, TokenOptions::new().with_prefix("old:")).await?, "a").await?;
        assert!(server.command::<bool>(&["EXISTS", "old:a"])?);
        assert!(has_named_client(server)?);
    }
    Ok(())
}

#[tokio::test]
async fn a_reentrant_lock_takes_its_options() -> Outcome {
    let server = RedisServer::start()?;
    let connection = Connection::connect(&server.url()).await?;
    let options = ReentrantOptions::new().with_fence_outlives(Duration::ZERO);
    let _a = hold(Reentrant::new(connection.clone()).await?, "a").await?;
    let _b = hold(Reentrant::with_options(connection, options).await?, "b").await?;
    assert!(server.command::<i64>(&["TTL", "hasp-fence:{a}"])? > 3600);
    assert!((0..3600).contains(&server.command::<i64>(&["TTL", "hasp-fence:{b}"])?));
    Ok(())
}

#[tokio::test]
async fn redlock_takes_its_options() -> Outcome {
    // A majority of two nodes is both, so both have each lock.
    let nodes = RedisNodes::start(2)?;
    let (urls, options) = (nodes.urls(), RedlockOptions::new().with_prefix("old:"));
    let connections = [Connection::connect(&urls[0]).await?, Connection::connect(&urls[1]).await?];
    let _a = hold(Redlock::open(&urls, named(), options.clone()).await?, "a").await?;
    let _b = hold(Redlock::new(connections, options)?, "b").await?;
    for node in nodes.iter() {
        assert_eq!(node.command::<u32>(&["EXISTS", "old:a", "old:b"])?, 2);
        assert!(has_named_client(node)?);
    }
    Ok(())
}

#[tokio::test]
async fn redlock_gives_one_vote_to_a_server_that_is_listed_twice() -> Outcome {
    let server = RedisServer::start()?;
    let database = async |number| Connection::connect(&format!("redis://{}/{number}", server.addr())).await;
    let redlock = Redlock::new([database(0).await?, database(1).await?], RedlockOptions::new())?;
    let error = hold(redlock, "a").await.unwrap_err();
    assert!(error.to_string().contains("is the same server"), "{error}");
    Ok(())
}

#[tokio::test]
async fn naive_locks_take_their_options_and_refuse_invalid_ones() -> Outcome {
    let server = RedisServer::start()?;
    let (url, config) = (server.url(), |prefix| lock_naive::Config::new().with_prefix(prefix));
    let _a = hold(BlindDelete::connect(&url).await?.with_config(config("old:")), "a").await?;
    let _b = hold(GetSet::connect(&url).await?.with_config(config("old:")), "b").await?;
    let _c = hold(SetnxExpire::connect(&url).await?.with_config(config("old:")), "c").await?;
    for invalid in [config("old:\n"), config("old:").with_request_limit(Duration::ZERO)] {
        let error = hold(GetSet::connect(&url).await?.with_config(invalid), "d").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
    }
    assert_eq!(server.command::<Vec<String>>(&["KEYS", "old:*"])?.len(), 3);
    Ok(())
}

#[tokio::test]
async fn etcd_takes_its_options() -> Outcome {
    let cluster = EtcdCluster::start()?;
    let config = lock_etcd::Config::new().with_prefix("old/");
    let guard = hold(Etcd::connect_with(cluster.urls(), config).await?, "a").await?;
    assert!(!Etcd::connect(cluster.urls()).await?.inspect(guard.key()).await?.held);
    Ok(())
}

#[tokio::test]
async fn zookeeper_takes_its_connector_and_its_options() -> Outcome {
    let ensemble = ZooKeeperEnsemble::start(1)?;
    let config = lock_zookeeper::Config::new().with_prefix("/old");
    let connector = config.connector.clone().with_session_timeout(Duration::from_millis(3700));
    let _guard = hold(ZooKeeper::from_connector(connector, ensemble.hosts(), config).await?, "a").await?;
    assert!(ensemble.command(0, "dump")?.contains("/old/a/"));
    let connections = ensemble.command(0, "cons")?;
    assert!(connections.contains("to=3700"), "{connections}");
    Ok(())
}

#[test]
fn a_history_takes_its_clock_a_listener_and_events() {
    use lock_testkit::history::Observable::Stuck;
    const _: Anomaly = Stuck;

    let (history, (sender, times)) = (History::on(|| 7), mpsc::channel());
    history.listen(move |event| sender.send(event.t_ns).unwrap());
    history.found_free("a");
    history.absorb(Event::new(8, "actor", "a", Op::Acquire, Phase::Invoke));
    assert_eq!(Vec::from_iter(times.try_iter()), [7, 8]);
}

#[tokio::test]
async fn a_proxy_takes_a_listener() -> Outcome {
    let (sender, messages) = mpsc::channel();
    let server = RedisServer::start()?;
    let proxy = Proxy::start(server.addr())?;
    proxy.listen(move |_| sender.send(()).unwrap());
    Connection::connect(&server.url_at(proxy.addr())).await?;
    Ok(messages.recv_timeout(WAIT)?)
}

async fn hold(backend: impl Backend, name: &str) -> lock_core::Result<LockGuard> {
    Locks::new(backend).lock(name)?.acquire_within(WAIT).await
}

fn named() -> lock_redis::Config {
    lock_redis::Config::new().with_client_name("preview")
}

fn has_named_client(server: &RedisServer) -> Outcome<bool> {
    Ok(server.command::<String>(&["CLIENT", "LIST"])?.contains("name=preview"))
}
