use lock_core::backend::async_trait;
use zookeeper_client::{Acls, Client, CreateMode};

use crate::Failure;
use crate::yardstick::Floor;

/// The creation and deletion of an ephemeral sequential node, in one session.
pub(super) struct ZooKeeperNodes {
    client: Client,
}

impl ZooKeeperNodes {
    pub(super) const fn new(client: Client) -> Self {
        Self { client }
    }
}

#[async_trait]
impl Floor for ZooKeeperNodes {
    async fn request(&self, _: &str) -> Result<(), Failure> {
        self.client.check_stat("/").await?.ok_or("ZooKeeper has no root")?;
        Ok(())
    }

    async fn renew(&self, _: &[String]) -> Result<(), Failure> {
        self.request("").await
    }

    async fn pair(&self, name: &str, _: &str) -> Result<(), Failure> {
        let path = format!("/{}-", name.replace('/', "-"));
        let options = CreateMode::EphemeralSequential.with_acls(Acls::anyone_all());
        let (_, sequence) = self.client.create(&path, &[], &options).await?;
        Ok(self.client.delete(&format!("{path}{sequence}"), None).await?)
    }
}
