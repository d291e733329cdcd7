mod gateway;
mod snapshot;

use std::ffi::{OsStr, OsString};
use std::fs::{self, OpenOptions};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{env, fmt, thread};

use lock_core::Moment;
use serde_json::{Value, json};

pub use self::snapshot::EtcdSnapshot;
use crate::port::Port;
use crate::server::{act, program};
use crate::support::TEST_LIMIT;
use crate::{Process, TempFolder};

/// A private etcd cluster on 127.0.0.1, with reserved ports and a temporary directory. Dropping it kills the members
/// and removes the directory. The same happens when this process is killed.
///
/// All methods are synchronous and short, so sync and async tests may call them. The program is `etcd` on PATH, or the
/// one in the variable `HASP_ETCD`. It needs etcd 3.4 or later, and Linux.
///
/// By default members send heartbeats every 50 ms, and elect a new leader after 250 ms; see
/// [`default_timing`](EtcdClusterBuilder::default_timing). etcd derives the shortest ttl of a lease from the timing: 1
/// s here, and 2 s with etcd's own timing.
///
/// # Examples
///
/// ```
/// use lock_testkit::EtcdCluster;
/// use serde_json::json;
///
/// let etcd = EtcdCluster::start()?;
/// // The JSON gateway encodes bytes in base64: "YQ==" is "a".
/// etcd.call("/v3/kv/put", &json!({ "key": "YQ==", "value": "MQ==" }))?;
/// etcd.member(0).restart()?;
/// assert_eq!(etcd.call("/v3/kv/range", &json!({ "key": "YQ==" }))?["count"], "1");
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct EtcdCluster {
    // Dropped before the directory, so that the members have ended when it is removed.
    members: Vec<EtcdMember>,
    _directory: TempFolder,
}

impl EtcdCluster {
    /// Starts a cluster of one member. Returns when the member is healthy.
    ///
    /// # Errors
    ///
    /// `NotFound` if etcd is not installed, with instructions; an error with the end of etcd's log if it does not
    /// start.
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// Configures a cluster.
    pub fn builder() -> EtcdClusterBuilder {
        let flags = Vec::new();
        let environment = Vec::new();
        EtcdClusterBuilder { members: 1, timing: Some((50, 250)), flags, environment, tls: None }
    }

    /// The members, in a fixed order.
    #[must_use]
    pub fn members(&self) -> &[EtcdMember] {
        &self.members
    }

    /// The member with this index.
    ///
    /// # Panics
    ///
    /// If there is no such member.
    #[must_use]
    pub fn member(&self, index: usize) -> &EtcdMember {
        &self.members[index]
    }

    /// The client URL of each member, such as `http://127.0.0.1:12345`.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.members.iter().map(EtcdMember::url).collect()
    }

    /// The index of the current leader, by the votes of the members that answer.
    ///
    /// # Errors
    ///
    /// If no majority of the members agrees on a leader within 60 s.
    pub fn leader(&self) -> io::Result<usize> {
        let deadline = Moment::now().saturating_add(TEST_LIMIT);
        loop {
            let statuses: Vec<_> = self.members.iter().map(|member| member.status().ok()).collect();
            for (index, status) in statuses.iter().enumerate() {
                let Some(id) = status.as_ref().map(|status| &status.id) else { continue };
                let votes = statuses.iter().flatten().filter(|status| status.leader == *id).count();
                if votes > self.members.len() / 2 {
                    return Ok(index);
                }
            }
            if deadline.remaining().is_zero() {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    format!("the members of the etcd cluster did not agree on a leader within {TEST_LIMIT:?}"),
                ));
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Sends a request to the JSON gateway of the first member that answers; see [`EtcdMember::call`].
    ///
    /// # Errors
    ///
    /// If all members are stopped; otherwise the error of the last one that is not, as for [`EtcdMember::call`].
    pub fn call(&self, path: &str, request: &Value) -> io::Result<Value> {
        let mut answer = Err(io::Error::other("all members of the cluster are stopped"));
        // A stopped member would take a minute to time out.
        for member in self.members.iter().filter(|member| !member.is_stopped()) {
            answer = member.call(path, request);
            if answer.is_ok() {
                break;
            }
        }
        answer
    }
}

impl fmt::Debug for EtcdCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdCluster").field("members", &self.members).finish_non_exhaustive()
    }
}

/// Options of an [`EtcdCluster`].
#[derive(Clone, Debug)]
#[must_use = "a builder starts nothing until `start` is called"]
pub struct EtcdClusterBuilder {
    members: usize,
    /// Heartbeat and election, in milliseconds.
    timing: Option<(u32, u32)>,
    flags: Vec<String>,
    environment: Vec<(OsString, OsString)>,
    tls: Option<Tls>,
}

/// A certificate and its key, in PEM.
#[derive(Clone)]
struct Tls {
    certificate: String,
    key: String,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl EtcdClusterBuilder {
    /// Sets the number of members; the default is 1. Use an odd number.
    pub fn members(mut self, count: usize) -> Self {
        self.members = count;
        self
    }

    /// Uses etcd's own timing: a heartbeat every 100 ms, and an election after 1 s.
    pub fn default_timing(mut self) -> Self {
        self.timing = None;
        self
    }

    /// Members do not wait for the disk, and check passwords cheaply. Both can take seconds on a busy machine. Not for
    /// benchmarks.
    pub fn quick(self) -> Self {
        // Not a flag, which an older etcd would refuse.
        self.env("ETCD_UNSAFE_NO_FSYNC", "true").flag("bcrypt-cost", "4")
    }

    /// Adds a flag to every member, such as `("quota-backend-bytes", "16777216")`.
    pub fn flag(mut self, name: &str, value: &str) -> Self {
        self.flags.push(format!("--{name}={value}"));
        self
    }

    /// Sets an environment variable for every member, in addition to those of this process. It also applies after a
    /// [`restart`](EtcdMember::restart).
    pub fn env(mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.environment.push((name.as_ref().to_owned(), value.as_ref().to_owned()));
        self
    }

    /// Adds a second client port with TLS to each member, with this certificate and its key, both in PEM. Clients need
    /// no certificate. The feature `tls` provides certificates.
    pub fn tls(mut self, certificate: &str, key: &str) -> Self {
        self.tls = Some(Tls { certificate: certificate.to_owned(), key: key.to_owned() });
        self
    }

    /// Starts all members at the same time. Returns when every member is healthy.
    ///
    /// # Errors
    ///
    /// As for [`EtcdCluster::start`]; `InvalidInput` if the number of members is zero.
    pub fn start(self) -> io::Result<EtcdCluster> {
        const PORTS_TRIED: usize = 20;

        if self.members == 0 {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "an etcd cluster needs at least one member"));
        }
        let program = find_program(env::var_os(VARIABLE), env::var_os("PATH"))?;
        let mut tries = 0;
        loop {
            tries += 1;
            let directory = TempFolder::new("hasp-etcd-")?;
            let members = self.plan(&program, directory.path())?;
            match start_all(&members) {
                Ok(()) => return Ok(EtcdCluster { members, _directory: directory }),
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries < PORTS_TRIED => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn plan(&self, program: &Path, directory: &Path) -> io::Result<Vec<EtcdMember>> {
        let tls_port = || self.tls.as_ref().map(|_| Port::free()).transpose();
        let ports = (0..self.members).map(|_| Ok((Port::free()?, Port::free()?, tls_port()?)));
        let ports = ports.collect::<io::Result<Vec<_>>>()?;
        let peers: Vec<_> =
            ports.iter().enumerate().map(|(index, (_, peer, _))| format!("m{index}={}", url_of(peer))).collect();
        let tls_files = [directory.join("tls.crt"), directory.join("tls.key")];
        if let Some(Tls { certificate, key }) = &self.tls {
            fs::write(&tls_files[0], certificate)?;
            fs::write(&tls_files[1], key)?;
        }
        let member = |(index, (client, peer, tls)): (usize, (Port, Port, Option<Port>))| {
            let client_url = url_of(&client);
            let peer_url = url_of(&peer);
            let tls_url = tls.as_ref().map_or_default(|port| format!(",{}", tls_url_of(port)));
            let mut arguments = [
                ("--name", format!("m{index}")),
                ("--data-dir", directory.join(format!("m{index}")).display().to_string()),
                ("--listen-client-urls", format!("{client_url}{tls_url}")),
                ("--advertise-client-urls", client_url),
                ("--listen-peer-urls", peer_url.clone()),
                ("--initial-advertise-peer-urls", peer_url),
                ("--initial-cluster", peers.join(",")),
                ("--initial-cluster-token", directory.display().to_string()),
                ("--initial-cluster-state", "new".to_owned()),
                ("--logger", "zap".to_owned()),
                ("--log-level", "warn".to_owned()),
            ]
            .map(|(name, value)| format!("{name}={value}"))
            .to_vec();
            if let Some((heartbeat, election)) = self.timing {
                arguments.push(format!("--heartbeat-interval={heartbeat}"));
                arguments.push(format!("--election-timeout={election}"));
            }
            if tls.is_some() {
                arguments.push(format!("--cert-file={}", tls_files[0].display()));
                arguments.push(format!("--key-file={}", tls_files[1].display()));
            }
            arguments.extend_from_slice(&self.flags);
            EtcdMember {
                process: Mutex::new(None),
                program: program.to_owned(),
                arguments,
                environment: self.environment.clone(),
                log: directory.join(format!("m{index}.log")),
                client,
                _peer: peer,
                tls,
            }
        };
        Ok(ports.into_iter().enumerate().map(member).collect())
    }
}

/// One member of an [`EtcdCluster`].
pub struct EtcdMember {
    process: Mutex<Option<Process>>,
    program: PathBuf,
    arguments: Vec<String>,
    environment: Vec<(OsString, OsString)>,
    log: PathBuf,
    client: Port,
    _peer: Port,
    tls: Option<Port>,
}

struct Status {
    id: String,
    leader: String,
}

impl EtcdMember {
    /// The address for clients: 127.0.0.1 and a port that stays the same while the cluster lives.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.client.number()).into()
    }

    /// The URL for clients, such as `http://127.0.0.1:12345`.
    #[must_use]
    pub fn url(&self) -> String {
        url_of(&self.client)
    }

    /// The URL of the TLS port, such as `https://127.0.0.1:12345`; `None` unless the cluster was started with a
    /// [certificate](EtcdClusterBuilder::tls).
    #[must_use]
    pub fn tls_url(&self) -> Option<String> {
        self.tls.as_ref().map(tls_url_of)
    }

    /// Kills the member with SIGKILL, and returns when its process has ended. Its data is kept for a
    /// [`restart`](EtcdMember::restart).
    ///
    /// # Errors
    ///
    /// If the operating system refuses.
    pub fn kill(&self) -> io::Result<()> {
        act::log(self.addr().port(), "is killed");
        self.process().as_ref().map_or(Ok(()), Process::kill)
    }

    /// Pauses the member with SIGSTOP. The kernel still accepts connections, but the member does not answer.
    ///
    /// # Errors
    ///
    /// If the member is not running.
    pub fn stop(&self) -> io::Result<()> {
        act::log(self.addr().port(), "is stopped");
        self.process().as_ref().map_or_else(|| Err(not_running()), Process::stop)
    }

    /// Continues the member after [`stop`](EtcdMember::stop).
    ///
    /// # Errors
    ///
    /// If the member is not running.
    pub fn cont(&self) -> io::Result<()> {
        act::log(self.addr().port(), "continues");
        self.process().as_ref().map_or_else(|| Err(not_running()), Process::cont)
    }

    /// Kills the member if it is running, and starts it again with the same data and ports. Returns when the member is
    /// healthy, so a majority of the members must be running.
    ///
    /// # Errors
    ///
    /// If the member does not start, with the end of its log.
    pub fn restart(&self) -> io::Result<()> {
        self.spawn()?;
        self.wait_until_healthy()
    }

    /// Starts the member like [`restart`](EtcdMember::restart), but does not wait until it is healthy. Use this to
    /// restart several members that need each other.
    ///
    /// # Errors
    ///
    /// If the operating system refuses.
    pub fn spawn(&self) -> io::Result<()> {
        let mut process = self.process();
        if let Some(old) = process.take() {
            act::log(self.addr().port(), "is restarted");
            old.kill()?;
        }
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let mut command = Process::command(&self.program);
        command
            .args(&self.arguments)
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::from(log.try_clone()?))
            .stderr(Stdio::from(log));
        *process = Some(Process::spawn(command)?);
        Ok(())
    }

    /// Waits until the member reports that it is healthy. It then has a leader and answers requests.
    ///
    /// # Errors
    ///
    /// If the member ends, or is not healthy within 60 s, with the end of its log.
    pub fn wait_until_healthy(&self) -> io::Result<()> {
        let deadline = Moment::now().saturating_add(TEST_LIMIT);
        loop {
            let health = gateway::get(self.addr(), "/health");
            if health.as_ref().is_ok_and(|health| health["health"] == "true") {
                return Ok(());
            }
            let ended = match self.process().as_ref() {
                Some(process) => !process.is_running()?,
                None => true,
            };
            if ended || deadline.remaining().is_zero() {
                let log = fs::read_to_string(&self.log)?;
                let in_use = ended && log.contains("address already in use");
                let kind = if in_use { io::ErrorKind::AddrInUse } else { io::ErrorKind::Other };
                let what = if ended { "ended".to_owned() } else { format!("is not healthy: {health:?}") };
                return Err(io::Error::new(kind, format!("{} {what}; its log:\n{log}", self.program.display())));
            }
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Sends a request such as `("/v3/lease/leases", json!({}))` to the member's JSON gateway, and returns the answer.
    /// Keys and values are in base64. Numbers in the answer are strings.
    ///
    /// # Errors
    ///
    /// If the member refuses the request, with its message; if it does not answer within 60 s.
    pub fn call(&self, path: &str, request: &Value) -> io::Result<Value> {
        gateway::post(self.addr(), path, request)
    }

    /// The value of a metric, such as `etcd_debugging_mvcc_events_total`, from the member's `/metrics`. If the metric
    /// has labels, this is the sum over all of them.
    ///
    /// # Errors
    ///
    /// If there is no metric with this name; if the member does not answer within 60 s.
    pub fn metric(&self, name: &str) -> io::Result<f64> {
        let metrics = gateway::text(self.addr(), "/metrics")?;
        let value = |line: &str| {
            let rest = line.strip_prefix(name).filter(|rest| rest.starts_with([' ', '{']))?;
            rest.rsplit(' ').next()?.parse::<f64>().ok()
        };
        let values: Vec<_> = metrics.lines().filter_map(value).collect();
        if values.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, format!("etcd has no metric `{name}`")));
        }
        Ok(values.iter().sum())
    }

    /// The member's version: major, minor and patch.
    ///
    /// # Errors
    ///
    /// If the member does not answer within 60 s.
    pub fn version(&self) -> io::Result<[u32; 3]> {
        let answer = gateway::get(self.addr(), "/version")?;
        let parts = answer["etcdserver"].as_str().unwrap_or_default().split(['.', '-']).take(3);
        let parts: Vec<u32> = parts.filter_map(|part| part.parse().ok()).collect();
        parts.try_into().map_err(|_| io::Error::new(io::ErrorKind::InvalidData, format!("not a version: {answer}")))
    }

    fn is_stopped(&self) -> bool {
        self.process().as_ref().is_some_and(|process| process.is_stopped().unwrap_or(false))
    }

    fn status(&self) -> io::Result<Status> {
        if !self.process().as_ref().is_some_and(|process| process.is_running().unwrap_or(false)) {
            return Err(not_running());
        }
        let status = gateway::post_within(Duration::from_secs(1), self.addr(), "/v3/maintenance/status", &json!({}))?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let id = text(&status["header"]["member_id"]);
        let leader = text(&status["leader"]);
        if id.is_empty() || leader.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("the status names no leader: {status}")));
        }
        Ok(Status { id, leader })
    }

    fn process(&self) -> MutexGuard<'_, Option<Process>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for EtcdMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdMember").field("addr", &self.addr()).finish_non_exhaustive()
    }
}

fn start_all(members: &[EtcdMember]) -> io::Result<()> {
    members.iter().try_for_each(EtcdMember::spawn)?;
    members.iter().try_for_each(EtcdMember::wait_until_healthy)
}

fn url_of(port: &Port) -> String {
    format!("http://127.0.0.1:{}", port.number())
}

fn tls_url_of(port: &Port) -> String {
    format!("https://127.0.0.1:{}", port.number())
}

fn not_running() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "this etcd member is not running")
}

/// The environment variable with the path of etcd.
const VARIABLE: &str = "HASP_ETCD";

/// The etcd to run: the one in the variable, or the first one on the path.
fn find_program(named: Option<OsString>, path: Option<OsString>) -> io::Result<PathBuf> {
    program::find("etcd", VARIABLE, "etcd-server", named, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_server_is_an_error_with_instructions() {
        let nowhere = find_program(None, Some("/nowhere:/nowhere/else".into())).unwrap_err();
        assert_eq!(nowhere.kind(), io::ErrorKind::NotFound);
        assert!(nowhere.to_string().contains("apt-get install etcd-server"), "{nowhere}");
        let misnamed = find_program(Some("/nowhere/etcd".into()), env::var_os("PATH")).unwrap_err();
        assert!(misnamed.to_string().contains("`/nowhere/etcd`, which is not a file"), "{misnamed}");
    }
}
