use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use lock_core::Result;
use lock_core::backend::{Backend, async_trait};
use lock_kubernetes::{Kubernetes, KubernetesOptions};
use lock_testkit::KubernetesCluster;
use lock_testkit::fault::Proxy;
use serde_json::json;

use crate::client::{Client, Store, Timeouts, Way};

pub(crate) const WAYS: &[Way] = &[Way { name: "on_kubernetes::tls", store: &ApiServer }];

static CLUSTER: LazyLock<KubernetesCluster> = LazyLock::new(|| KubernetesCluster::start().unwrap());

struct ApiServer;

#[async_trait]
impl Store for ApiServer {
    fn servers(&self) -> Vec<SocketAddr> {
        vec![CLUSTER.servers()[0].url()["https://".len()..].parse().unwrap()]
    }

    /// It cannot parse TLS, which all other tests use.
    fn proxy(&self, _server: SocketAddr) -> io::Result<Proxy> {
        Proxy::start_kubernetes(CLUSTER.servers()[0].plain_addr())
    }

    async fn connect(&self, client: &Client, timeouts: Timeouts) -> Result<Arc<dyn Backend>> {
        let scheme = if self.servers().contains(&client.proxies[0].server()) { "https" } else { "http" };
        let url = format!("{scheme}://{}", client.proxies[0].addr());
        let kubeconfig = CLUSTER.kubeconfig_text(&url, &json!({ "token": CLUSTER.token() }));
        let options = KubernetesOptions::new().with_kubeconfig_text(kubeconfig).with_connect_limit(timeouts.connect);
        let options = timeouts.limited(options, KubernetesOptions::with_request_limit);
        Ok(Arc::new(Kubernetes::connect_with(&CLUSTER.new_namespace().unwrap(), options).await?))
    }
}
