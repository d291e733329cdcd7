//! The names of the preview (before 0.1.0), which forward to the current ones.

use lock_core::Result;
use zookeeper_client::Connector;

use crate::{ZooKeeper, ZooKeeperOptions};

#[deprecated(since = "0.1.0", note = "use `ZooKeeperOptions`")]
#[doc(hidden)]
pub type Config = ZooKeeperOptions;

#[doc(hidden)]
impl ZooKeeper {
    #[deprecated(since = "0.1.0", note = "use `connect_with` and `ZooKeeperOptions::with_connector`")]
    #[doc(hidden)]
    pub async fn from_connector(
        connector: Connector,
        hosts: impl Into<String>,
        options: ZooKeeperOptions,
    ) -> Result<Self> {
        Self::connect_with(&hosts.into(), options.with_connector(connector)).await
    }
}
