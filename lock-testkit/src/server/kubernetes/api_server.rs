use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{env, fmt};

use serde_json::Value;

use super::plain::PlainPort;
use crate::Process;
use crate::port::Port;
use crate::server::{act, program, start};

/// How long a server may take until it is ready, and a request until it is answered.
const SERVER_TIMEOUT: Duration = Duration::from_secs(120);

/// One API server of a [`KubernetesCluster`](super::KubernetesCluster). Its ports stay the same while the cluster
/// lives.
pub struct ApiServer {
    process: Mutex<Option<Process>>,
    plain: PlainPort,
    port: Port,
    program: PathBuf,
    flags: Vec<String>,
    pub(super) token: String,
    log: PathBuf,
}

impl ApiServer {
    /// Reserves its ports, but does not start it. `ca_certificate` verifies the server's certificate.
    pub(super) fn new(
        program: &Path,
        flags: Vec<String>,
        ca_certificate: &str,
        token: &str,
        log: PathBuf,
    ) -> io::Result<Self> {
        let port = Port::free()?;
        let plain = PlainPort::start((Ipv4Addr::LOCALHOST, port.number()).into(), ca_certificate)?;
        Ok(Self {
            process: Mutex::new(None),
            plain,
            port,
            program: program.to_owned(),
            flags,
            token: token.to_owned(),
            log,
        })
    }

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

    /// The server's program. Other programs, such as `kube-scheduler`, are usually in the same directory.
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
        let answer = self.exchange(method, path, format, &body.map_or_default(Value::to_string))?;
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
        *process = Some(start::start(command, &self.log, SERVER_TIMEOUT, is_ready)?);
        Ok(())
    }

    fn get(&self, path: &str) -> io::Result<()> {
        self.call("GET", path, None).map(drop)
    }

    /// With HTTP/1.0, the body of the answer is all that follows its head.
    pub(super) fn exchange(&self, method: &str, path: &str, format: &str, body: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect(self.plain_addr())?;
        stream.set_read_timeout(Some(SERVER_TIMEOUT))?;
        let token = &self.token;
        let length = body.len();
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

/// Before 1.20, a server also listens on port 8080, without a login. Recent ones refuse the flag that turns it off.
pub(super) fn has_insecure_port(program: &Path) -> io::Result<bool> {
    let version = Command::new(program).arg("--version").output()?.stdout;
    Ok(String::from_utf8_lossy(&version).split('.').nth(1).is_some_and(|minor| matches!(minor.parse(), Ok(..20_u32))))
}

pub(super) fn find_program() -> io::Result<PathBuf> {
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
