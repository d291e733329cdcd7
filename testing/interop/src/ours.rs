//! Our own driver. Unlike that of `lock_testkit::driver::serve`, it locks through [`Locks`], as a user's program does.

use std::collections::HashMap;
use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Lease, LockGuard, Locks, Options, Owner, Release, Result};
use lock_etcd::{Etcd, EtcdOptions};
use lock_redis::{Connection, ConnectionOptions, Reentrant, ReentrantOptions, Token, TokenOptions};
use lock_redlock::{Redlock, RedlockOptions};
use lock_stores::Failure;
use lock_zookeeper::{Naming, ZooKeeper, ZooKeeperOptions};
use tokio::task::block_in_place;
use zookeeper_client::Client;

/// Executes the commands for locks of `strategy`, with renewed leases, until standard input ends.
pub(crate) fn drive(strategy: &str) -> ExitCode {
    let start = async |address: &str, lease| {
        let options = Options::new().with_lease(Lease::renewed(lease));
        let locks = Locks::with_options(connect(strategy, address, lease).await?, options);
        Ok(Holder { address: address.to_owned(), lease, locks, owner: None, held: HashMap::new() })
    };
    lock_testkit::driver::serve_with(start, async |holder, words| match *words {
        ["await-wake-up", name] => Ok(block_in_place(|| await_wake_up(strategy, &holder.address, holder.lease, name))?),
        [command, name] => holder.answer(command, name).await,
        _ => Err("unknown command".into()),
    })
}

/// Acquires and releases a lock with a client whose clock stands still, so that it never polls.
#[tokio::main(flavor = "current_thread")]
async fn await_wake_up(strategy: &str, address: &str, lease: Duration, name: &str) -> Result<String> {
    let locks = Locks::with_options(connect(strategy, address, lease).await?, Options::new());
    // While a blocking task runs, tokio does not advance a paused clock by itself.
    let (_running, ended) = mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv());
    tokio::time::pause();
    let guard = locks.lock(name)?.acquire().await?;
    tokio::time::resume();
    guard.release().await?;
    Ok("ok".to_owned())
}

async fn connect(strategy: &str, address: &str, lease: Duration) -> Result<Arc<dyn Backend>> {
    /// Long enough for a busy machine.
    const LIMIT: Duration = Duration::from_secs(10);

    let connection = || ConnectionOptions::new().with_accepted(lock_redis::Risk::DataLoss).with_request_limit(LIMIT);
    let redis = || Connection::connect_with(address, connection());
    let redlock = RedlockOptions::new().with_node_limit(LIMIT).with_connection(connection());
    let etcd = EtcdOptions::new().with_request_limit(LIMIT);
    let zookeeper = async |naming| {
        let options = ZooKeeperOptions::new().with_connector(Client::connector().with_session_timeout(lease));
        ZooKeeper::connect_with(address, options.with_request_limit(LIMIT).with_naming(naming)).await
    };
    Ok(match strategy {
        "reentrant" => Arc::new(Reentrant::from_connection(redis().await?, ReentrantOptions::new()).await?),
        "token" => Arc::new(Token::from_connection(redis().await?, TokenOptions::new()).await?),
        "token-unprefixed" => {
            Arc::new(Token::from_connection(redis().await?, TokenOptions::new().with_prefix("")).await?)
        }
        "redlock" => Arc::new(Redlock::connect_with(address.split(','), redlock).await?),
        "redlock-unprefixed" => Arc::new(Redlock::connect_with(address.split(','), redlock.with_prefix("")).await?),
        "etcd" => Arc::new(Etcd::connect_with([address], etcd).await?),
        "etcd-unprefixed" => Arc::new(Etcd::connect_with([address], etcd.with_prefix("")).await?),
        "zookeeper-curator" => Arc::new(zookeeper(Naming::Curator).await?),
        "zookeeper-kazoo" => Arc::new(zookeeper(Naming::Kazoo).await?),
        _ => panic!("unknown strategy `{strategy}`"),
    })
}

struct Holder {
    address: String,
    lease: Duration,
    locks: Locks,
    owner: Option<Owner>,
    held: HashMap<String, Vec<LockGuard>>,
}

impl Holder {
    async fn answer(&mut self, command: &str, name: &str) -> Result<String, Failure> {
        if command == "owner" {
            let bits = u128::from_str_radix(&name.replace('-', ""), 16)?;
            self.owner = Some(Owner::from_bits(bits));
            return Ok("ok".to_owned());
        }
        let mut lock = self.locks.lock(name)?;
        if let Some(owner) = &self.owner {
            lock = lock.with_owner(owner);
        }
        let holds = self.held.entry(name.to_owned()).or_default();
        let answer = match command {
            "try" => match lock.try_acquire().await? {
                Some(guard) => {
                    holds.push(guard);
                    "ok"
                }
                None => "busy",
            },
            "acquire" => {
                holds.push(lock.acquire().await?);
                "ok"
            }
            "release" => match holds.pop().ok_or("this driver does not hold the lock")?.release().await? {
                Release::Released => "ok",
                Release::NotHeld => "lost",
            },
            "waiters" => {
                let inspection = self.locks.backend().inspect(lock.key()).await?;
                return Ok(inspection.waiters.unwrap().to_string());
            }
            _ => return Err("unknown command".into()),
        };
        Ok(answer.to_owned())
    }
}
