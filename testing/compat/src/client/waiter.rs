//! A waiter whose clock never reaches its first poll. So it gets the lock only if the release wakes it.

use std::error::Error;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use lock_core::Locks;
use lock_core::backend::wait::FLOOR;
use lock_postgres::{Lease, LeaseOptions};
use lock_redis::{Connection, Fair, FairOptions, Reentrant, ReentrantOptions, Token, TokenOptions};
use lock_redlock::{Redlock, RedlockOptions};
use tokio::task::spawn_blocking;

use crate::{REQUEST_LIMIT, lease_options, redis_options};

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(url: &str, key: &str) -> Result<(), Box<dyn Error>> {
    let lock = connect(url).await?.lock(key)?;
    // While a blocking task runs, tokio does not advance a paused clock by itself.
    let (_running, ended) = mpsc::channel::<()>();
    spawn_blocking(move || ended.recv());
    tokio::time::pause();
    let guard = tokio::select! {
        guard = lock.acquire() => guard?,
        () = advance_slowly() => return Err("the waiter was not woken".into()),
    };
    tokio::time::resume();
    println!("{}", guard.fencing_token().map_or_default(|token| token.value().to_string()));
    guard.release().await?;
    Ok(())
}

/// Lets short pauses end, such as that after a split vote. It takes most of a minute for half of `FLOOR`, and the first
/// poll is due after three quarters at the earliest.
async fn advance_slowly() {
    const STEPS: u32 = 50;

    for step in 0..STEPS {
        spawn_blocking(move || thread::sleep(Duration::from_millis(40) * step)).await.expect("a sleep does not panic");
        tokio::time::advance(FLOOR / 2 / STEPS).await;
    }
}

/// Understands those URLs of `hasp` that the trials use. It never connects through a pooler.
async fn connect(url: &str) -> Result<Locks, Box<dyn Error>> {
    let (url, query) = url.split_once('?').unwrap_or((url, ""));
    let parameter = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let (strategy, prefix) = (parameter("strategy"), parameter("prefix").into_iter());
    if url.starts_with("postgres") {
        let options = prefix.fold(lease_options(), LeaseOptions::with_prefix);
        let options = parameter("schema").into_iter().fold(options, LeaseOptions::with_schema);
        return Ok(Locks::new(Lease::connect_with(url, options).await?));
    }
    if let Some(nodes) = url.strip_prefix("redlock:") {
        let options = RedlockOptions::new().with_node_limit(REQUEST_LIMIT).with_connection(redis_options());
        let redlock =
            Redlock::connect_with(nodes.split(','), prefix.fold(options, RedlockOptions::with_prefix)).await?;
        return Ok(Locks::new(if strategy == Some("plain") { redlock } else { redlock.fenced() }));
    }
    let redis = match url.strip_prefix("redis-cluster:") {
        Some(node) => Connection::connect_cluster([format!("redis:{node}")], redis_options()).await?,
        None => Connection::connect_with(url, redis_options()).await?,
    };
    Ok(match strategy {
        Some("reentrant") => Locks::new(Reentrant::from_connection(redis, ReentrantOptions::new()).await?),
        Some("fair") => {
            Locks::new(Fair::from_connection(redis, prefix.fold(FairOptions::new(), FairOptions::with_prefix)).await?)
        }
        _ => Locks::new(
            Token::from_connection(redis, prefix.fold(TokenOptions::new(), TokenOptions::with_prefix)).await?,
        ),
    })
}
