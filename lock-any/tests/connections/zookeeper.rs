use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use lock_core::Result;
use lock_core::backend::{Backend, async_trait};
use lock_testkit::ZooKeeperEnsemble;
use lock_testkit::fault::Proxy;
use lock_zookeeper::{ZooKeeper, ZooKeeperOptions};

use crate::client::{Client, LONG, Store, Timeouts, Way};

pub(crate) const WAYS: &[Way] = &[Way { name: "zookeeper::one", store: &OneServer }];

static ENSEMBLE: LazyLock<ZooKeeperEnsemble> = LazyLock::new(|| {
    ZooKeeperEnsemble::builder(1).config("maxSessionTimeout", &(LONG * 2).as_millis().to_string()).start().unwrap()
});

struct OneServer;

#[async_trait]
impl Store for OneServer {
    fn servers(&self) -> Vec<SocketAddr> {
        vec![ENSEMBLE.addr(0)]
    }

    fn proxy(&self, server: SocketAddr) -> io::Result<Proxy> {
        Proxy::start_zookeeper(server)
    }

    async fn connect(&self, client: &Client, timeouts: Timeouts) -> Result<Arc<dyn Backend>> {
        let mut options = ZooKeeperOptions::new().with_connect_limit(timeouts.connect).with_secrets(client.secrets());
        options.connector = options.connector.with_session_timeout(LONG * 2);
        if let Some(limit) = timeouts.request {
            // As by default, the library's own timeout is longer than that of a request.
            options.connector = options.connector.with_connection_timeout(limit * 3);
            options = options.with_request_limit(limit);
        }
        Ok(Arc::new(ZooKeeper::connect_with(&client.proxies[0].addr().to_string(), options).await?))
    }

    fn is_slow_to_leave(&self) -> bool {
        true
    }
}
