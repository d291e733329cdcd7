use etcd_client::{Client, Compare, CompareOp, PutOptions, Txn, TxnOp};
use lock_core::backend::async_trait;

use super::address::EtcdAddress;
use crate::Failure;
use crate::endpoint::Endpoint;
use crate::yardstick::Floor;

/// Two transactions on one connection: put a new key with a lease, and delete it.
pub(super) struct EtcdTxns {
    client: Client,
    lease: i64,
}

impl EtcdTxns {
    pub(super) async fn connect(at: &Endpoint) -> Result<Self, Failure> {
        /// Longer than any measurement.
        const TTL_S: i64 = 3_600;

        let address = EtcdAddress::new(&at.urls);
        let mut client = address.connect().await?;
        let lease = client.lease_grant(TTL_S, None).await?.id();
        // On the user's own servers, the end of the run finds the lease by this key, and revokes it.
        let marker = format!("{}raw-lease-{lease:x}", address.prefix);
        client.put(marker, "", Some(PutOptions::new().with_lease(lease))).await?;
        Ok(Self { client, lease })
    }
}

#[async_trait]
impl Floor for EtcdTxns {
    async fn request(&self, name: &str) -> Result<(), Failure> {
        let put = TxnOp::put(name, "", Some(PutOptions::new().with_lease(self.lease)));
        self.client.kv_client().txn(Txn::new().and_then([put])).await?;
        Ok(())
    }

    async fn renew(&self, _: &[String]) -> Result<(), Failure> {
        // This waits for the first answer.
        self.client.lease_client().keep_alive(self.lease).await?;
        Ok(())
    }

    async fn pair(&self, name: &str, _: &str) -> Result<(), Failure> {
        let mut kv = self.client.kv_client();
        let put = TxnOp::put(name, "", Some(PutOptions::new().with_lease(self.lease)));
        let new = Compare::create_revision(name, CompareOp::Equal, 0);
        let answer = kv.txn(Txn::new().when([new]).and_then([put])).await?;
        if !answer.succeeded() {
            return Err("a raw transaction was refused, although no other client uses its key".into());
        }
        let revision = answer.header().ok_or("etcd answered without a header")?.revision();
        let ours = Compare::create_revision(name, CompareOp::Equal, revision);
        let answer = kv.txn(Txn::new().when([ours]).and_then([TxnOp::delete(name, None)])).await?;
        if answer.succeeded() {
            Ok(())
        } else {
            Err("a raw transaction did not find the key that it had created".into())
        }
    }
}
