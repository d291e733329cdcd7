mod api_server;
mod plain;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::{fmt, fs, io, thread};

use serde_json::{Value, json};

pub use self::api_server::ApiServer;
use self::api_server::{find_program, has_insecure_port};
use crate::fault::Proxy;
use crate::{Certificates, EtcdCluster, TempFolder};

/// A private control plane of Kubernetes on 127.0.0.1: API servers and their etcd, with RBAC. It runs no pods. Dropping
/// it kills the servers and removes their directory. The same happens when this process is killed.
///
/// The program is `kube-apiserver` on PATH, or the one in the variable `HASP_KUBE_APISERVER`. It needs Linux, etcd, and
/// the feature `tls`. All methods block.
///
/// # Examples
///
/// ```no_run
/// use lock_testkit::KubernetesCluster;
///
/// let cluster = KubernetesCluster::start()?;
/// let namespace = cluster.new_namespace()?;
/// let leases = cluster.call("GET", &format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"), None)?;
/// assert_eq!(leases["kind"], "LeaseList");
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct KubernetesCluster {
    // Dropped in this order, so that nothing writes to the directory when it is removed.
    servers: Vec<ApiServer>,
    proxy: Option<Proxy>,
    etcd: EtcdCluster,
    directory: TempFolder,
}

impl KubernetesCluster {
    /// Starts one API server. Returns when it is ready, which takes seconds.
    ///
    /// # Errors
    ///
    /// `NotFound` if a program is not installed, with instructions; an error with the log if a server does not start.
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// Configures a cluster.
    pub const fn builder() -> KubernetesClusterBuilder {
        KubernetesClusterBuilder {
            servers: 1,
            is_stacked: false,
            has_proxy: false,
            is_durable: false,
            flags: Vec::new(),
        }
    }

    /// The API servers, in a fixed order.
    #[must_use]
    pub fn servers(&self) -> &[ApiServer] {
        &self.servers
    }

    /// The etcd behind the servers.
    #[must_use]
    pub const fn etcd(&self) -> &EtcdCluster {
        &self.etcd
    }

    /// The proxy in front of etcd, if the cluster was started [with one](KubernetesClusterBuilder::etcd_proxy).
    #[must_use]
    pub const fn etcd_proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref()
    }

    /// The token of a user who may do everything.
    #[must_use]
    pub fn token(&self) -> &str {
        &self.servers[0].token
    }

    /// A kubeconfig file for that user and the first server, over TLS.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.path().join("kubeconfig")
    }

    /// The text of a kubeconfig for a server's URL or that of a proxy. `user` is its login, such as `{"token": "…"}`.
    #[must_use]
    pub fn kubeconfig_text(&self, url: &str, user: &Value) -> String {
        let cluster = json!({ "server": url, "certificate-authority": self.directory.path().join("authority.crt") });
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{ "name": "private", "cluster": cluster }],
            "users": [{ "name": "private", "user": user }],
            "contexts": [{ "name": "private", "context": { "cluster": "private", "user": "private" } }],
            "current-context": "private",
        });
        format!("{config:#}")
    }

    /// Sends a request to the first server; see [`ApiServer::call`].
    ///
    /// # Errors
    ///
    /// As for that method.
    pub fn call(&self, method: &str, path: &str, body: Option<&Value>) -> io::Result<Value> {
        self.servers[0].call(method, path, body)
    }

    /// Creates or changes the object at `path` from its manifest in YAML, as `kubectl apply --server-side` does.
    ///
    /// # Errors
    ///
    /// If the server refuses it, also for a field that it does not know.
    pub fn apply(&self, path: &str, manifest: &str) -> io::Result<Value> {
        let path = format!("{path}?fieldManager=lock-testkit&fieldValidation=Strict&force=true");
        Ok(serde_json::from_str(&self.servers[0].exchange("PATCH", &path, "apply-patch+yaml", manifest)?)?)
    }

    /// Creates a namespace, and returns its name.
    ///
    /// # Errors
    ///
    /// If the server refuses.
    pub fn new_namespace(&self) -> io::Result<String> {
        let name = format!("test-{:016x}", fastrand::u64(..));
        self.call("POST", "/api/v1/namespaces", Some(&json!({ "metadata": { "name": name } })))?;
        Ok(name)
    }

    /// Creates a service account with these RBAC `rules` in a namespace. Returns its token when the rules apply.
    ///
    /// # Errors
    ///
    /// If the server refuses.
    pub fn new_account(&self, namespace: &str, name: &str, rules: &Value) -> io::Result<String> {
        let metadata = json!({ "name": name });
        let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces";
        let create = |path: String, object: Value| self.call("POST", &path, Some(&object));
        let accounts = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        create(accounts.clone(), json!({ "metadata": metadata }))?;
        // Only this Role grants the permission. Once it applies, the server has read the Role and its binding.
        let marker = json!({ "apiGroups": ["test"], "resources": ["markers"], "verbs": ["get"] });
        let rules: Vec<_> = rules.as_array().into_iter().flatten().chain([&marker]).collect();
        create(format!("{rbac}/{namespace}/roles"), json!({ "metadata": metadata, "rules": rules }))?;
        let binding = json!({
            "metadata": metadata,
            "roleRef": { "kind": "Role", "name": name },
            "subjects": [{ "kind": "ServiceAccount", "name": name, "namespace": namespace }],
        });
        create(format!("{rbac}/{namespace}/rolebindings"), binding)?;
        let attributes = json!({ "namespace": namespace, "group": "test", "resource": "markers", "verb": "get" });
        let user = format!("system:serviceaccount:{namespace}:{name}");
        let review = json!({ "spec": { "user": user, "resourceAttributes": attributes } });
        let reviews = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
        crate::support::block_until("the Role applies", || {
            create(reviews.to_owned(), review.clone()).is_ok_and(|answer| answer["status"]["allowed"] == true)
        });
        let answer = create(format!("{accounts}/{name}/token"), json!({ "spec": {} }))?;
        Ok(answer["status"]["token"].as_str().unwrap_or_default().to_owned())
    }
}

impl fmt::Debug for KubernetesCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KubernetesCluster").field("servers", &self.servers).finish_non_exhaustive()
    }
}

/// Options of a [`KubernetesCluster`].
#[derive(Clone, Debug)]
#[must_use = "a builder starts nothing until `start` is called"]
pub struct KubernetesClusterBuilder {
    servers: usize,
    is_stacked: bool,
    has_proxy: bool,
    is_durable: bool,
    flags: Vec<String>,
}

impl KubernetesClusterBuilder {
    /// Sets the number of API servers; the default is 1.
    pub const fn servers(mut self, count: usize) -> Self {
        self.servers = count;
        self
    }

    /// Gives each API server its own member of etcd, with the same index, as kubeadm does.
    pub const fn stacked(mut self) -> Self {
        self.is_stacked = true;
        self
    }

    /// Lets all API servers reach the first member of etcd through a proxy.
    pub const fn etcd_proxy(mut self) -> Self {
        self.has_proxy = true;
        self
    }

    /// Lets etcd wait for the disk, as in production. For benchmarks.
    pub const fn durable(mut self) -> Self {
        self.is_durable = true;
        self
    }

    /// Adds a flag to every API server, such as `("request-timeout", "2s")`.
    pub fn flag(mut self, name: &str, value: &str) -> Self {
        self.flags.push(format!("--{name}={value}"));
        self
    }

    /// Starts etcd and the servers. Returns when all are ready.
    ///
    /// # Errors
    ///
    /// As for [`KubernetesCluster::start`]; `InvalidInput` if the number of servers is zero.
    pub fn start(self) -> io::Result<KubernetesCluster> {
        if self.servers == 0 {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "a cluster needs at least one API server"));
        }
        let program = find_program()?;
        let members = if self.is_stacked { self.servers } else { 1 };
        let etcd = EtcdCluster::builder().members(members);
        let etcd = if self.is_durable { etcd } else { etcd.quick() }.start()?;
        let proxy = self.has_proxy.then(|| Proxy::start_etcd(etcd.member(0).addr())).transpose()?;
        let directory = TempFolder::new("hasp-kubernetes-")?;
        let certificates = Certificates::new()?;
        let token = format!("{:032x}", fastrand::u128(..));
        let file = |name: &str, text: &str| {
            let path = directory.path().join(name);
            fs::write(&path, text).map(|()| path.display().to_string())
        };
        file("authority.crt", certificates.authority())?;
        let certificate = file("server.crt", certificates.server())?;
        let key = file("server.key", certificates.key())?;
        let flags = [
            ("bind-address", Ipv4Addr::LOCALHOST.to_string()),
            ("advertise-address", Ipv4Addr::LOCALHOST.to_string()),
            ("endpoint-reconciler-type", "none".to_owned()),
            ("tls-cert-file", certificate.clone()),
            ("tls-private-key-file", key.clone()),
            ("service-account-issuer", "https://127.0.0.1".to_owned()),
            ("service-account-key-file", certificate),
            ("service-account-signing-key-file", key),
            ("token-auth-file", file("tokens.csv", &format!("{token},admin,admin,system:masters"))?),
            ("authorization-mode", "RBAC".to_owned()),
        ];
        let flags = flags.into_iter().chain(has_insecure_port(&program)?.then(|| ("insecure-port", "0".to_owned())));
        let flags: Vec<_> = flags.map(|(name, value)| format!("--{name}={value}")).chain(self.flags).collect();
        let server = |index: usize| {
            let member = proxy.as_ref().map_or_else(|| etcd.member(index % members).addr(), Proxy::addr);
            let flags = [&flags[..], &[format!("--etcd-servers=http://{member}")]].concat();
            let log = directory.path().join(format!("kube-apiserver-{index}.log"));
            ApiServer::new(&program, flags, certificates.authority(), &token, log)
        };
        let servers = (0..self.servers).map(server).collect::<io::Result<Vec<_>>>()?;
        thread::scope(|scope| {
            let starts: Vec<_> = servers.iter().map(|server| scope.spawn(|| server.restart())).collect();
            starts.into_iter().try_for_each(|start| start.join().expect("a start does not panic"))
        })?;
        let cluster = KubernetesCluster { servers, proxy, etcd, directory };
        fs::write(
            cluster.kubeconfig(),
            cluster.kubeconfig_text(&cluster.servers[0].url(), &json!({ "token": token })),
        )?;
        Ok(cluster)
    }
}
