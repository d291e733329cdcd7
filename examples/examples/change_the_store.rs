//! What changes in my code if I use another store?
//!
//! Only the URL. `ship` below does not know its store, and runs with etcd and with ZooKeeper. In both, a
//! majority of the servers agrees on each grant, so the lock survives the failure of a server. The fencing token comes
//! from the same decision: etcd's create revision, or ZooKeeper's transaction id.

use lock_any::{Locks, Result};
use lock_testkit::{EtcdCluster, ZooKeeperEnsemble};

/// Returns the fencing token of the holder.
async fn ship(locks: &Locks) -> Result<u64> {
    let lock = locks.lock("orders/42")?;
    lock.run(async |guard| guard.fencing_token().expect("both stores have fencing tokens").value()).await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let etcd = EtcdCluster::start()?;
    let zookeeper = ZooKeeperEnsemble::start(1)?;

    for url in [format!("etcd://{}", etcd.member(0).addr()), format!("zookeeper://{}", zookeeper.hosts())] {
        let locks = lock_any::connect(&url).await?;
        let first = ship(&locks).await?;
        let second = ship(&locks).await?;
        assert!(first < second);
        println!("{url}: the first holder had the token {first}, and the next one {second}");
        locks.shutdown().await?;
    }
    Ok(())
}
