use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use etcd_client::ConnectOptions;
use lock_core::Result;
use lock_core::backend::{Backend, async_trait};
use lock_etcd::{Etcd, EtcdOptions};
use lock_testkit::EtcdCluster;
use lock_testkit::fault::Proxy;
use serde_json::json;

use crate::client::{Client, Store, Timeouts, Way};

pub(crate) const WAYS: &[Way] = &[Way { name: "etcd::one", store: &ONE }, Way { name: "etcd::three", store: &THREE }];

static ONE: Endpoints = Endpoints { count: 1, cluster: LazyLock::new(start) };
static THREE: Endpoints = Endpoints { count: 3, cluster: LazyLock::new(start) };

/// Endpoints that all lead to one member.
struct Endpoints {
    count: usize,
    cluster: LazyLock<EtcdCluster>,
}

fn start() -> EtcdCluster {
    let cluster = EtcdCluster::builder().quick().flag("bcrypt-cost", "4").start().unwrap();
    cluster.call("/v3/auth/user/add", &json!({ "name": "root", "password": "root" })).unwrap();
    cluster.call("/v3/auth/user/grant", &json!({ "user": "root", "role": "root" })).unwrap();
    cluster.call("/v3/auth/enable", &json!({})).unwrap();
    cluster
}

#[async_trait]
impl Store for Endpoints {
    fn servers(&self) -> Vec<SocketAddr> {
        vec![self.cluster.member(0).addr(); self.count]
    }

    fn proxy(&self, server: SocketAddr) -> io::Result<Proxy> {
        Proxy::start_etcd(server)
    }

    async fn set_password(&self, user: &str, password: &str) {
        let root = ConnectOptions::new().with_user("root", "root");
        let mut root = etcd_client::Client::connect(self.cluster.urls(), Some(root)).await.unwrap();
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
