//! A mutant whose renewal is valid only while its leader still leads.

use std::collections::HashMap;

use etcd_client::{Client, GetOptions, KeyValue};
use futures_util::FutureExt;
use lock_core::backend::{ClaimId, Grant, Renew, Renewal, async_trait};
use lock_core::{FencingToken, Moment, Result};
use lock_etcd::lab::queue;
use tokio::sync::Mutex;

use crate::endpoint::Endpoint;
use crate::flawed::{Flaw, SharedBackend, failed, flawed, lost};
use crate::kind::Kind;
use crate::mutant::Mutant;

/// The renewal sends a keep-alive and then reads the key. The read needs consensus, but the keep-alive does not.
pub(super) const TRUSTS_KEEP_ALIVE: Mutant = Mutant {
    name: "mutant-etcd-believes-a-keep-alive",
    summary: "like etcd, but a renewal does not check that its keep-alive came from the current leader",
    kind: Kind::Etcd,
    connect: |endpoint| trusts_keep_alive(endpoint).boxed(),
    flaw: "a former leader can renew a lease that already ends by the new leader's clock",
    detected_by: &["S17renew"],
};

async fn trusts_keep_alive(endpoint: &Endpoint) -> Result<SharedBackend> {
    let client = Client::connect(&endpoint.urls, None).await.map_err(|error| failed("connect", error))?;
    flawed(Kind::Etcd, endpoint, TrustsKeepAlive { client, held: Mutex::default() }).await
}

struct TrustsKeepAlive {
    client: Client,
    /// The key of each granted claim, as it was at that time.
    held: Mutex<HashMap<ClaimId, KeyValue>>,
}

impl TrustsKeepAlive {
    async fn renew_one(&self, renew: &Renew<'_>) -> Result<Renewal> {
        let held = self.held.lock().await.get(&renew.grant.claim.id).cloned();
        let held = held.ok_or_else(lost)?;
        let sent_at = Moment::now();
        let found = async {
            self.client.lease_client().keep_alive(held.lease()).await?;
            self.client.kv_client().get(held.key(), None).await
        };
        let found = found.await.map_err(|error| failed("renew", error))?;
        let is_there = found.kvs().iter().any(|key| key.create_revision() == held.create_revision());
        if is_there { Ok(Renewal::new(sent_at, renew.ttl)) } else { Err(lost()) }
    }
}

#[async_trait]
impl Flaw for TrustsKeepAlive {
    /// Remembers the grant's key. Its create revision is the fencing token.
    async fn granted(&self, _: &SharedBackend, grant: Grant) -> Result<Grant> {
        let keys = self.client.kv_client().get(queue(&grant.claim.key)?, Some(GetOptions::new().with_prefix())).await;
        let mut keys = keys.map_err(|error| failed("acquire", error))?.take_kvs().into_iter();
        let token = grant.fencing_token.map(FencingToken::value);
        let key = keys.find(|key| Some(key.create_revision().unsigned_abs()) == token).ok_or_else(lost)?;
        self.held.lock().await.insert(grant.claim.id, key);
        Ok(grant)
    }

    async fn renew(&self, _: &SharedBackend, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        futures_util::future::join_all(batch.iter().map(|renew| self.renew_one(renew))).await
    }
}
