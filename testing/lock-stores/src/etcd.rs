//! etcd.

mod address;
mod floor;
mod one_client;
mod server_lock;
mod term;

use std::sync::Arc;

use etcd_client::{DeleteOptions, EventType, GetOptions, KeyValue, LockOptions, WatchOptions};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use lock_core::backend::{Backend, Guarantees, async_trait};
use lock_etcd::{Etcd, EtcdOptions};

use self::address::EtcdAddress;
use self::floor::EtcdTxns;
use crate::Failure;
use crate::client::{BATCH, Client, Consensus, Description, Durability};
use crate::endpoint::Endpoint;
use crate::kind::Kind;
use crate::mutant::Mutant;
use crate::yardstick::{Floor, Peer, PeerRelease};

pub(crate) struct EtcdClient;

#[async_trait]
impl Client for EtcdClient {
    fn guarantees(&self, _: Kind) -> Guarantees {
        Etcd::GUARANTEES
    }

    async fn connect(&self, _: Kind, at: &Endpoint) -> lock_core::Result<Arc<dyn Backend>> {
        let EtcdAddress { endpoints, options, prefix } = EtcdAddress::new(&at.urls);
        let options = EtcdOptions::new().with_client(options).with_prefix(prefix);
        Ok(Arc::new(Etcd::connect_with(endpoints, at.limited(options, EtcdOptions::with_request_limit)).await?))
    }

    async fn floor(&self, at: &Endpoint) -> Result<Arc<dyn Floor>, Failure> {
        Ok(Arc::new(EtcdTxns::connect(at).await?))
    }

    async fn peer(&self, at: &Endpoint) -> Result<Arc<dyn Peer>, Failure> {
        /// Longer than any measurement, so nothing has to renew the lease.
        const TTL_S: i64 = 3_600;

        let mut client = EtcdAddress::new(&at.urls).connect().await?;
        let lease = client.lease_grant(TTL_S, None).await?.id();
        Ok(Arc::new(LockService { client, lease }))
    }

    /// A client cannot see whether the server runs with `--unsafe-no-fsync`, which is meant for tests.
    async fn describe(&self, urls: &[String]) -> Option<Description> {
        let status = EtcdAddress::new(urls).connect().await.ok()?.status().await.ok()?;
        let durability = Some(Durability { synced: true, settings: "etcd's default".to_owned() });
        Some(Description { software: "etcd", version: status.version().to_owned(), durability })
    }

    /// Also revokes the leases of the keys. Only a run's own leases are attached to its keys. A lease without a key
    /// cannot be found, and ends with its ttl.
    async fn remove(&self, urls: &[String], run: &str) -> Result<usize, Failure> {
        let mut client = EtcdAddress::new(urls).connect().await?;
        let mut removed = 0;
        loop {
            // With the values, because etcd 3.7 names no lease in a read of the keys alone.
            let batch = GetOptions::new().with_prefix().with_limit(i64::try_from(BATCH)?);
            let found = client.get(run, Some(batch)).await?;
            let Some(last) = found.kvs().last() else { return Ok(removed) };
            removed += found.kvs().len();
            let mut leases: Vec<_> = found.kvs().iter().map(KeyValue::lease).filter(|id| *id != 0).collect();
            leases.sort_unstable();
            leases.dedup();
            for lease in leases {
                // It may have ended in the meantime.
                drop(client.lease_revoke(lease).await);
            }
            // The end of a range does not belong to it.
            let end = [last.key(), &[0]].concat();
            client.delete(run, Some(DeleteOptions::new().with_range(end))).await?;
        }
    }

    fn mutants(&self) -> &'static [Mutant] {
        &[server_lock::SERVER_LOCK, server_lock::ONE_LEASE, term::TRUSTS_KEEP_ALIVE, one_client::ONE_CLIENT]
    }

    fn consensus(&self) -> Result<&dyn Consensus, Failure> {
        Ok(self)
    }
}

#[async_trait]
impl Consensus for EtcdClient {
    async fn sessions(&self, urls: &[String], lock: &str) -> Result<Vec<i64>, Failure> {
        let mut client = EtcdAddress::new(urls).connect().await?;
        Ok(keys(&mut client, lock).await?.iter().map(KeyValue::lease).collect())
    }

    async fn overwrite(&self, urls: &[String], lock: &str, value: &str) -> Result<usize, Failure> {
        let mut client = EtcdAddress::new(urls).connect().await?;
        let keys = keys(&mut client, lock).await?;
        for found in &keys {
            client.put(found.key(), value, None).await?;
        }
        Ok(keys.len())
    }

    async fn clean_up(&self, urls: &[String], _: &str) -> Result<(), Failure> {
        let mut client = EtcdAddress::new(urls).connect().await?;
        client.put("later", "", None).await?;
        let put = client.put("later", "", None).await?;
        client.compact(put.header().ok_or("etcd's reply has no revision")?.revision(), None).await?;
        Ok(())
    }

    async fn deletions(&self, urls: &[String]) -> Result<BoxStream<'static, String>, Failure> {
        let address = EtcdAddress::new(urls);
        let mut client = address.connect().await?;
        let events = client.watch(address.prefix, Some(WatchOptions::new().with_prefix())).await?;
        let answers = stream::unfold((client, events), |(client, mut events)| async {
            let answer = events.message().await.ok()??;
            let deleted = answer.events().iter().filter(|event| event.event_type() == EventType::Delete);
            let names: Vec<_> = deleted.filter_map(|event| Some(event.kv()?.key_str().ok()?.to_owned())).collect();
            Some((names, (client, events)))
        });
        Ok(answers.flat_map(stream::iter).boxed())
    }
}

/// The keys of a lock, in the order of their creation.
async fn keys(client: &mut etcd_client::Client, lock: &str) -> Result<Vec<KeyValue>, Failure> {
    let mut keys = client.get("", Some(GetOptions::new().with_all_keys())).await?.take_kvs();
    keys.retain(|found| String::from_utf8_lossy(found.key()).contains(lock));
    keys.sort_by_key(KeyValue::create_revision);
    Ok(keys)
}

/// The Lock RPC of the server.
struct LockService {
    client: etcd_client::Client,
    lease: i64,
}

#[async_trait]
impl Peer for LockService {
    async fn acquire(&self, name: &str) -> Result<PeerRelease, Failure> {
        let mut client = self.client.lock_client();
        let granted = client.lock(name, Some(LockOptions::new().with_lease(self.lease))).await?;
        Ok(async move { Ok(client.unlock(granted.key()).await.map(drop)?) }.boxed())
    }
}
