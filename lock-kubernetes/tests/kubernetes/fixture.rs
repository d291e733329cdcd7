use std::io::ErrorKind;
use std::sync::LazyLock;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use k8s_openapi::jiff::Timestamp;
use lock_core::Result;
use lock_core::backend::{Backend, ClaimId, Grant, Renew, Renewal};
use lock_kubernetes::{Kubernetes, KubernetesOptions};
use lock_testkit::fault::Proxy;
use lock_testkit::support::{TEST_LIMIT, fixed_claim};
use lock_testkit::{Certificates, KubernetesCluster, TempFolder};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};

/// A ttl that does not end during a test.
pub(crate) const LONG: Duration = Duration::from_secs(3_600);

/// Longer than any test.
pub(crate) const SOME: Duration = Duration::from_secs(600);

/// A client certificate of X.509 version 1, and its key. The shared cluster trusts this very certificate, and so does
/// not check its signature.
pub(crate) static OLD_CERTIFICATE: LazyLock<(String, String)> = LazyLock::new(|| {
    const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];

    let made = Certificates::new().unwrap();
    let mut bytes = CertificateDer::from_pem_slice(made.server().as_bytes()).unwrap().to_vec();
    let version = bytes.windows(5).position(|field| field == VERSION_3).unwrap() + 4;
    bytes[version] = 0;
    let text = BASE64_STANDARD.encode(bytes);
    (format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n"), made.key().to_owned())
});

/// The cluster of all tests that do not disturb their server. It ends with this process.
pub(crate) static SHARED: LazyLock<KubernetesCluster> = LazyLock::new(|| {
    static DIRECTORY: LazyLock<TempFolder> = LazyLock::new(|| TempFolder::new("hasp-clients-").unwrap());

    let clients = DIRECTORY.path().join("clients.crt");
    std::fs::write(&clients, &OLD_CERTIFICATE.0).unwrap();
    KubernetesCluster::builder().flag("client-ca-file", clients.to_str().unwrap()).start().unwrap()
});

/// The namespace of one test.
pub(crate) struct Namespace<'a> {
    pub(crate) cluster: &'a KubernetesCluster,
    pub(crate) name: String,
}

impl<'a> Namespace<'a> {
    pub(crate) fn new() -> Self {
        Self::of(&SHARED)
    }

    pub(crate) fn of(cluster: &'a KubernetesCluster) -> Self {
        Self { cluster, name: cluster.new_namespace().unwrap() }
    }

    /// Options for this login, over TLS. One server has one clock, so they have no margin.
    pub(crate) fn options(&self, user: &Value) -> KubernetesOptions {
        self.options_at(&self.cluster.servers()[0].url(), user)
    }

    pub(crate) fn options_at(&self, url: &str, user: &Value) -> KubernetesOptions {
        let options = KubernetesOptions::new().with_kubeconfig_text(self.cluster.kubeconfig_text(url, user));
        options.with_request_limit(TEST_LIMIT).with_clock_margin(Duration::ZERO)
    }

    pub(crate) fn admin(&self) -> Value {
        json!({ "token": self.cluster.token() })
    }

    /// The login of a new service account with these verbs on all Leases.
    pub(crate) fn account(&self, verbs: &[&str]) -> Value {
        let rules = json!([{ "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs }]);
        json!({ "token": self.cluster.new_account(&self.name, &verbs.join("-"), &rules).unwrap() })
    }

    pub(crate) async fn connect(&self) -> Kubernetes {
        self.connect_with(self.options(&self.admin())).await
    }

    pub(crate) async fn connect_with(&self, options: KubernetesOptions) -> Kubernetes {
        Kubernetes::connect_with(&self.name, options).await.unwrap()
    }

    pub(crate) async fn through_proxy(&self, user: &Value) -> (Kubernetes, Proxy) {
        let proxy = Proxy::start_kubernetes(self.cluster.servers()[0].plain_addr()).unwrap();
        (self.connect_with(self.options_at(&format!("http://{}", proxy.addr()), user)).await, proxy)
    }

    pub(crate) fn leases(&self) -> String {
        format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", self.name)
    }

    /// Null if there is no such Lease.
    pub(crate) fn lease(&self, name: &str) -> Value {
        match self.cluster.call("GET", &format!("{}/{name}", self.leases()), None) {
            Err(error) if error.kind() == ErrorKind::NotFound => Value::Null,
            lease => lease.unwrap(),
        }
    }

    pub(crate) fn names(&self) -> Vec<String> {
        let list = self.cluster.call("GET", &self.leases(), None).unwrap();
        let leases = list["items"].as_array().unwrap().iter();
        leases.map(|lease| lease["metadata"]["name"].as_str().unwrap().to_owned()).collect()
    }

    pub(crate) fn create(&self, lease: &Value) {
        self.cluster.call("POST", &self.leases(), Some(lease)).unwrap();
    }

    pub(crate) fn patch(&self, name: &str, patch: &Value) -> Value {
        self.cluster.call("PATCH", &format!("{}/{name}", self.leases()), Some(patch)).unwrap()
    }

    /// Applies a manifest on the server's side, as a GitOps tool does.
    pub(crate) fn apply(&self, name: &str, spec: &Value) {
        let (version, metadata) = ("coordination.k8s.io/v1", json!({ "name": name }));
        let manifest = json!({ "apiVersion": version, "kind": "Lease", "metadata": metadata, "spec": spec });
        self.cluster.apply(&format!("{}/{name}", self.leases()), &manifest.to_string()).unwrap();
    }

    pub(crate) fn minor_version(&self) -> u32 {
        self.cluster.call("GET", "/version", None).unwrap()["minor"].as_str().unwrap().parse().unwrap()
    }

    pub(crate) fn delete(&self, name: &str) {
        self.cluster.call("DELETE", &format!("{}/{name}", self.leases()), None).unwrap();
    }

    /// Makes the server's record of each write older, as if this time had passed or its clock had jumped.
    pub(crate) fn age(&self, name: &str, by: Duration) {
        let mut entries = self.lease(name)["metadata"]["managedFields"].take();
        for entry in entries.as_array_mut().unwrap().iter_mut().filter(|entry| entry["time"].is_string()) {
            entry["time"] = json!((entry["time"].as_str().unwrap().parse::<Timestamp>().unwrap() - by).to_string());
        }
        // The server ignores a write that changes only these times. Its own manager keeps the label out of the others.
        let labels = json!({ "aged": format!("{:x}", ClaimId::random().bits()) });
        self.patch(
            &format!("{name}?fieldManager=age"),
            &json!({ "metadata": { "managedFields": entries, "labels": labels } }),
        );
    }
}

pub(crate) async fn is_taken(backend: &Kubernetes, key: &str) -> bool {
    backend.try_acquire(&fixed_claim(key, LONG)).await.unwrap().is_some()
}

pub(crate) async fn renew(backend: &Kubernetes, grant: &Grant) -> Result<Renewal> {
    backend.renew(&[Renew::new(grant, grant.ttl)]).await.remove(0)
}
