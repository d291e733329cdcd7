use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use etcd_client::ConnectOptions;
use lock_core::Result;
use lock_core::backend::{Backend, async_trait};
use lock_etcd::{Etcd, EtcdOptions};
use lock_testkit::EtcdCluster;
use lock_testkit::fault::Proxy;

use crate::client::{Client, Store, Timeouts, Way, runtime};

pub(crate) const WAYS: &[Way] =
    &[Way { name: "etcd::one", store: &Endpoints(1) }, Way { name: "etcd::three", store: &Endpoints(3) }];

static CLUSTER: LazyLock<EtcdCluster> = LazyLock::new(|| {
    let cluster = EtcdCluster::builder().quick().flag("bcrypt-cost", "4").start().unwrap();
    runtime().block_on(async {
        let mut admin = etcd_client::Client::connect(cluster.urls(), None).await.unwrap();
        admin.user_add("root", "root", None).await.unwrap();
        admin.user_grant_role("root", "root").await.unwrap();
        admin.auth_enable().await.unwrap();
    });
    cluster
});

/// So many endpoints, which all lead to one member.
struct Endpoints(usize);

#[async_trait]
impl Store for Endpoints {
    fn servers(&self) -> Vec<SocketAddr> {
        vec![CLUSTER.member(0).addr(); self.0]
    }

    fn proxy(&self, server: SocketAddr) -> io::Result<Proxy> {
        Proxy::start_etcd(server)
    }

    async fn set_password(&self, user: &str, password: &str) {
        let root = ConnectOptions::new().with_user("root", "root");
        let mut root = etcd_client::Client::connect(CLUSTER.urls(), Some(root)).await.unwrap();
        if root.user_change_password(user, password).await.is_err() {
            root.user_add(user, password, None).await.unwrap();
            root.user_grant_role(user, "root").await.unwrap();
        }
    }

    async fn connect(&self, client: &Client, timeouts: Timeouts) -> Result<Arc<dyn Backend>> {
        let urls = Vec::from_iter(client.proxies.iter().map(|proxy| format!("http://{}", proxy.addr())));
        let options = EtcdOptions::new().with_connect_limit(timeouts.connect).with_secrets(client.secrets());
        Ok(Arc::new(Etcd::connect_with(urls, timeouts.limited(options, EtcdOptions::with_request_limit)).await?))
    }
}
