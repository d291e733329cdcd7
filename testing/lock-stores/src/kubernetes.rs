//! Kubernetes. All locks are in the namespace `default` of a private cluster.

mod floor;
pub(crate) mod servers;

use std::sync::Arc;
use std::time::Duration;

use http::Request;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, Patch, PatchParams};
use kube::config::Kubeconfig;
use lock_core::LockKey;
use lock_core::backend::{Backend, Guarantees, async_trait};
use lock_kubernetes::{Kubernetes, KubernetesOptions};
use serde_json::{Value, json};

use self::floor::RawLeases;
use crate::Failure;
use crate::address::{host_in, scheme};
use crate::client::{Client, ControlPlane, Description, Durability};
use crate::endpoint::Endpoint;
use crate::kind::Kind;
use crate::yardstick::Floor;

const NAMESPACE: &str = "default";

pub(crate) struct KubernetesClient;

#[async_trait]
impl Client for KubernetesClient {
    fn guarantees(&self, _: Kind) -> Guarantees {
        Kubernetes::GUARANTEES
    }

    /// The private servers have one clock, so they need no margin. That makes an early end easier to see.
    async fn connect(&self, _: Kind, at: &Endpoint) -> lock_core::Result<Arc<dyn Backend>> {
        let options = KubernetesOptions::new().with_kubeconfig_text(kubeconfig(at.url()));
        let options = at.limited(options.with_clock_margin(Duration::ZERO), KubernetesOptions::with_request_limit);
        Ok(Arc::new(Kubernetes::connect_with(NAMESPACE, options).await?))
    }

    async fn floor(&self, at: &Endpoint) -> Result<Arc<dyn Floor>, Failure> {
        Ok(Arc::new(RawLeases::new(leases(at.url())?)))
    }

    async fn describe(&self, urls: &[String]) -> Option<Description> {
        let version = Request::get("/version").body(Vec::new()).ok()?;
        let version: Value = leases(urls.first()?).ok()?.into_client().request(version).await.ok()?;
        let version = version["gitVersion"].as_str()?.trim_start_matches('v').to_owned();
        let durability = Some(Durability { synced: true, settings: "etcd's default".to_owned() });
        Some(Description { software: "Kubernetes", version, durability })
    }

    async fn remove(&self, _: &[String], _: &str) -> Result<usize, Failure> {
        Err("only private clusters are compared".into())
    }

    fn control_plane(&self) -> Result<&dyn ControlPlane, Failure> {
        Ok(self)
    }
}

#[async_trait]
impl ControlPlane for KubernetesClient {
    async fn set_holder(&self, url: &str, lock: &str, holder: &str) -> Result<(), Failure> {
        let patch = Patch::Merge(json!({ "spec": { "holderIdentity": holder } }));
        Ok(leases(url)?.patch(&name_of(lock)?, &PatchParams::default(), &patch).await.map(drop)?)
    }

    async fn move_times(&self, url: &str, lock: &str, seconds: i64) -> Result<(), Failure> {
        let (leases, name) = (leases(url)?, name_of(lock)?);
        let mut entries = leases.get(&name).await?.metadata.managed_fields.ok_or("the Lease has no times")?;
        for time in entries.iter_mut().filter_map(|entry| entry.time.as_mut()) {
            time.0 = k8s_openapi::jiff::Timestamp::from_second(time.0.as_second() + seconds)?;
        }
        // The server ignores a write that changes only these times.
        let patch = json!({ "metadata": { "managedFields": entries, "labels": { "moved": "true" } } });
        let stored = leases.patch(&name, &PatchParams::default(), &Patch::Merge(patch)).await?.metadata.managed_fields;
        let is_stored = stored.is_some_and(|stored| entries.iter().all(|entry| stored.contains(entry)));
        if is_stored { Ok(()) } else { Err("the server has kept its own times".into()) }
    }
}

fn kubeconfig(url: &str) -> String {
    let host = host_in(url);
    let token = url[scheme(url).len()..host.start].trim_end_matches('@');
    let config = json!({
        "clusters": [{ "name": "lab", "cluster": { "server": format!("{}{}", scheme(url), &url[host]) } }],
        "users": [{ "name": "lab", "user": { "token": token } }],
        "contexts": [{ "name": "lab", "context": { "cluster": "lab", "user": "lab" } }],
        "current-context": "lab",
    });
    config.to_string()
}

fn leases(url: &str) -> Result<Api<Lease>, Failure> {
    let mut config = kube::Config::try_from(Kubeconfig::from_yaml(&kubeconfig(url))?)?;
    config.proxy_url = None;
    Ok(Api::namespaced(kube::Client::try_from(config)?, NAMESPACE))
}

fn name_of(lock: &str) -> Result<String, Failure> {
    Ok(Kubernetes::lease_name(&LockKey::new(lock)?))
}
