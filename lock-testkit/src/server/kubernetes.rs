mod plain;

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{env, fmt, fs, thread};

use serde_json::{Value, json};

use self::plain::PlainPort;
use crate::port::Port;
use crate::server::{act, program, start};
use crate::{Certificates, EtcdCluster, Process, TempFolder};

/// How long a server may take until it is ready, and a request until it is answered.
const LIMIT: Duration = Duration::from_secs(120);

/// A private control plane of Kubernetes on 127.0.0.1: API servers on one etcd, with RBAC. It runs no pods. Dropping it
/// kills the servers and removes their folder. The same happens when this process is killed.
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
    // Dropped in this order, so that nothing writes to the folder when it is removed.
    servers: Vec<ApiServer>,
    etcd: EtcdCluster,
    folder: TempFolder,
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
        KubernetesClusterBuilder { servers: 1, is_durable: false, flags: Vec::new() }
    }

    /// The API server with this index.
    ///
    /// # Panics
    ///
    /// If there is no such server.
    #[must_use]
    pub fn server(&self, index: usize) -> &ApiServer {
        &self.servers[index]
    }

    /// The etcd behind the servers.
    #[must_use]
    pub const fn etcd(&self) -> &EtcdCluster {
        &self.etcd
    }

    /// The token of a user who may do everything.
    #[must_use]
    pub fn token(&self) -> &str {
        &self.servers[0].token
    }

    /// A kubeconfig file for that user and the first server, over TLS.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.folder.path().join("kubeconfig")
    }

    /// The text of a kubeconfig for a server's URL or that of a proxy. `user` is its login, such as `{"token": "…"}`.
    #[must_use]
    pub fn kubeconfig_text(&self, url: &str, user: &Value) -> String {
        let cluster = json!({ "server": url, "certificate-authority": self.folder.path().join("authority.crt") });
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
        let (metadata, rbac) = (json!({ "name": name }), "/apis/rbac.authorization.k8s.io/v1/namespaces");
        let create = |path: String, object: Value| self.call("POST", &path, Some(&object));
        let accounts = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        create(accounts.clone(), json!({ "metadata": metadata }))?;
        // A right that only this Role grants shows when the server has read the Role and its binding.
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
    is_durable: bool,
    flags: Vec<String>,
}

impl KubernetesClusterBuilder {
    /// Sets the number of API servers; the default is 1.
    pub const fn servers(mut self, count: usize) -> Self {
        self.servers = count;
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
        let etcd = if self.is_durable { EtcdCluster::builder() } else { EtcdCluster::builder().quick() }.start()?;
        let (folder, certificates) = (TempFolder::new("hasp-kubernetes-")?, Certificates::new()?);
        let token = format!("{:032x}", fastrand::u128(..));
        let file = |name: &str, text: &str| {
            let path = folder.path().join(name);
            fs::write(&path, text).map(|()| path.display().to_string())
        };
        file("authority.crt", certificates.authority())?;
        let (certificate, key) = (file("server.crt", certificates.server())?, file("server.key", certificates.key())?);
        let flags = [
            ("etcd-servers", etcd.member(0).url()),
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
        let flags: Vec<_> = flags.iter().map(|(name, value)| format!("--{name}={value}")).chain(self.flags).collect();
        let server = |index| {
            let port = Port::free()?;
            Ok(ApiServer {
                process: Mutex::new(None),
                plain: PlainPort::start((Ipv4Addr::LOCALHOST, port.number()).into(), certificates.authority())?,
                port,
                program: program.clone(),
                flags: flags.clone(),
                token: token.clone(),
                log: folder.path().join(format!("kube-apiserver-{index}.log")),
            })
        };
        let servers = (0..self.servers).map(server).collect::<io::Result<Vec<_>>>()?;
        thread::scope(|scope| {
            let starts: Vec<_> = servers.iter().map(|server| scope.spawn(|| server.restart())).collect();
            starts.into_iter().try_for_each(|start| start.join().expect("a start does not panic"))
        })?;
        let cluster = KubernetesCluster { servers, etcd, folder };
        fs::write(cluster.kubeconfig(), cluster.kubeconfig_text(&cluster.server(0).url(), &json!({ "token": token })))?;
        Ok(cluster)
    }
}

/// One API server of a [`KubernetesCluster`]. Its ports stay the same while the cluster lives.
pub struct ApiServer {
    process: Mutex<Option<Process>>,
    plain: PlainPort,
    port: Port,
    program: PathBuf,
    flags: Vec<String>,
    token: String,
    log: PathBuf,
}

impl ApiServer {
    /// The server's own URL, such as `https://127.0.0.1:12345`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("https://{}:{}", Ipv4Addr::LOCALHOST, self.port.number())
    }

    /// An address that takes plain HTTP and forwards it over TLS. The server has no such port, and a
    /// [proxy](crate::fault::Proxy::start_kubernetes) needs one to read the requests.
    #[must_use]
    pub fn plain_addr(&self) -> SocketAddr {
        self.plain.addr()
    }

    /// The server's program. The others of Kubernetes, such as `kube-scheduler`, are usually beside it.
    #[must_use]
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Sends a request as the user who may do everything, and returns the answer. A PATCH is a merge patch.
    ///
    /// # Errors
    ///
    /// If the server refuses the request, with its message. The kind is `NotFound` for a 404.
    pub fn call(&self, method: &str, path: &str, body: Option<&Value>) -> io::Result<Value> {
        let format = if method == "PATCH" { "merge-patch+json" } else { "json" };
        let answer = self.exchange(method, path, format, &body.map(Value::to_string).unwrap_or_default())?;
        Ok(serde_json::from_str(&answer).unwrap_or(Value::String(answer)))
    }

    /// Kills the server with SIGKILL, and returns when it has ended.
    ///
    /// # Errors
    ///
    /// If the operating system refuses.
    pub fn kill(&self) -> io::Result<()> {
        act::log(self.port.number(), "is killed");
        self.process().as_ref().map_or(Ok(()), Process::kill)
    }

    /// Pauses the server with SIGSTOP.
    ///
    /// # Errors
    ///
    /// If the server is not running.
    pub fn stop(&self) -> io::Result<()> {
        act::log(self.port.number(), "is stopped");
        self.process().as_ref().ok_or(io::ErrorKind::NotFound)?.stop()
    }

    /// Continues the server after [`stop`](ApiServer::stop).
    ///
    /// # Errors
    ///
    /// If the server is not running.
    pub fn cont(&self) -> io::Result<()> {
        act::log(self.port.number(), "continues");
        self.process().as_ref().ok_or(io::ErrorKind::NotFound)?.cont()
    }

    /// Kills the server if it is running, and starts it again. Returns when it is ready.
    ///
    /// # Errors
    ///
    /// If the server does not start, with its log.
    pub fn restart(&self) -> io::Result<()> {
        let mut process = self.process();
        if let Some(old) = process.take() {
            act::log(self.port.number(), "is restarted");
            old.kill()?;
        }
        let mut command = Process::command(&self.program);
        command.args(&self.flags).arg(format!("--secure-port={}", self.port.number()));
        let is_ready = || ["/readyz", "/api/v1/namespaces/default"].iter().try_for_each(|path| self.get(path));
        *process = Some(start::start(command, &self.log, LIMIT, is_ready)?);
        Ok(())
    }

    fn get(&self, path: &str) -> io::Result<()> {
        self.call("GET", path, None).map(drop)
    }

    /// With HTTP/1.0, the body of the answer is all that follows its head.
    fn exchange(&self, method: &str, path: &str, format: &str, body: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect(self.plain_addr())?;
        stream.set_read_timeout(Some(LIMIT))?;
        let (token, length) = (&self.token, body.len());
        let head = format!("{method} {path} HTTP/1.0\r\nAuthorization: Bearer {token}\r\nContent-Length: {length}");
        stream.write_all(format!("{head}\r\nContent-Type: application/{format}\r\n\r\n{body}").as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let (head, body) = answer.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        match head.split(' ').nth(1).unwrap_or_default() {
            "200" | "201" => Ok(body.to_owned()),
            status => {
                let kind = if status == "404" { io::ErrorKind::NotFound } else { io::ErrorKind::Other };
                Err(io::Error::new(kind, format!("the API server answered {status}: {}", body.trim())))
            }
        }
    }

    fn process(&self) -> MutexGuard<'_, Option<Process>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for ApiServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiServer").field("url", &self.url()).finish_non_exhaustive()
    }
}

fn find_program() -> io::Result<PathBuf> {
    const VARIABLE: &str = "HASP_KUBE_APISERVER";

    let named = env::var_os(VARIABLE);
    let is_named = named.is_some();
    program::find("kube-apiserver", VARIABLE, "", named, env::var_os("PATH")).map_err(|error| {
        if is_named || error.kind() != io::ErrorKind::NotFound {
            return error;
        }
        // Debian has no package of it.
        let remedy = format!("use `./x test --stores kubernetes`, or set {VARIABLE} to its path");
        io::Error::new(error.kind(), format!("kube-apiserver is not on PATH; {remedy}"))
    })
}
