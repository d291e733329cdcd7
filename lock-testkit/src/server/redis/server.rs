use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{env, fs, io};

use redis::{FromRedisValue, RedisResult};

use super::admin::{AdminClient, USER};
use super::launch::{Program, Role, VARIABLE, config_path, find_program, log_path, run};
use super::monitor::Monitor;
use crate::port::Port;
use crate::server::act;
use crate::server::url::percent_encoded;
use crate::{Process, TempFolder};

/// A file system in memory (shm_overview(7)).
const MEMORY: &str = "/dev/shm";

/// A private redis-server on 127.0.0.1, with a reserved port and a temporary directory. Dropping it kills the server
/// and removes the directory. The same happens when this process is killed.
///
/// It persists nothing unless it is configured to. All methods are synchronous and short, so sync and async tests may
/// call them. The program is `redis-server` on PATH, or the one in the variable `HASP_REDIS_SERVER`. It needs Redis 6.2
/// or later, and Linux.
///
/// The testkit uses the Unix socket and a separate Redis user. So its methods work even if a test changes the default
/// user, the network or other clients.
///
/// # Examples
///
/// ```
/// use lock_testkit::RedisServer;
///
/// let server = RedisServer::start()?;
/// let connection = redis::Client::open(server.url())?.get_connection()?;
/// # drop(connection);
///
/// server.command::<()>(&["SET", "a", "1"])?;
/// server.restart()?;
/// assert_eq!(server.command::<u64>(&["DBSIZE"])?, 0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct RedisServer {
    // Dropped before the directory, so that the server has ended when it is removed.
    process: Mutex<Process>,
    program: Program,
    directory: TempFolder,
    port: Port,
    tls_port: Option<Port>,
    _cluster_port: Option<Arc<Port>>,
    pub(super) password: Option<String>,
    admin: Arc<AdminClient>,
}

impl RedisServer {
    /// Starts a server with the default options. Returns when the server answers PING.
    ///
    /// # Errors
    ///
    /// `NotFound` if redis-server is not installed, with instructions; an error with the end of the server's log if it
    /// does not start.
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// Configures a server.
    pub fn builder() -> RedisServerBuilder {
        RedisServerBuilder::default()
    }

    /// The server's address: 127.0.0.1 and a port that stays the same while this value lives.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port()).into()
    }

    /// The TCP port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// The URL of the TCP port, such as `redis://127.0.0.1:12345`, with the default user's password if it has one.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_at(self.addr())
    }

    /// The URL of this server at another address, such as that of a proxy.
    #[must_use]
    pub fn url_at(&self, addr: SocketAddr) -> String {
        match &self.password {
            Some(password) => format!("redis://:{}@{addr}", percent_encoded(password)),
            None => format!("redis://{addr}"),
        }
    }

    /// The URL of the TLS port, such as `rediss://127.0.0.1:12345`, with the default user's password if it has one;
    /// `None` unless the server was started with a [certificate](RedisServerBuilder::tls).
    #[must_use]
    pub fn tls_url(&self) -> Option<String> {
        let port = self.tls_port.as_ref()?;
        Some(self.url_at((Ipv4Addr::LOCALHOST, port.number()).into()).replacen("redis:", "rediss:", 1))
    }

    /// The path of the server's Unix socket.
    #[must_use]
    pub fn unix_socket(&self) -> &Path {
        self.admin.socket()
    }

    /// The URL of the Unix socket, with the default user's password if it has one.
    #[must_use]
    pub fn unix_url(&self) -> String {
        let path = percent_encoded(&self.unix_socket().to_string_lossy()).replace("%2F", "/");
        match &self.password {
            Some(password) => format!("redis+unix://{path}?pass={}", percent_encoded(password)),
            None => format!("redis+unix://{path}"),
        }
    }

    /// The server's process id. It changes with each [`restart`](RedisServer::restart).
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process().pid()
    }

    /// Kills the server with SIGKILL, and returns when its process has ended. A [`restart`](RedisServer::restart) uses
    /// the same port. The port is outside the range for outgoing connections, so it usually stays free.
    ///
    /// # Errors
    ///
    /// If the operating system refuses.
    pub fn kill(&self) -> io::Result<()> {
        act::log(self.port(), "is killed");
        self.process().kill()
    }

    /// Pauses the server with SIGSTOP, and returns when all its threads stand still. The kernel still accepts
    /// connections, but the server does not answer.
    ///
    /// # Errors
    ///
    /// If the server is not running.
    pub fn stop(&self) -> io::Result<()> {
        act::log(self.port(), "is stopped");
        self.process().stop()
    }

    /// Continues the server after [`stop`](RedisServer::stop).
    ///
    /// # Errors
    ///
    /// If the server is not running.
    pub fn cont(&self) -> io::Result<()> {
        act::log(self.port(), "continues");
        self.process().cont()
    }

    /// Kills the server if it is running, and starts it again on the same port with the same configuration. Returns
    /// when the new server answers PING, so it has loaded its data. Without persistence in the configuration, it is
    /// empty.
    ///
    /// # Errors
    ///
    /// If the server does not start, with the end of its log.
    pub fn restart(&self) -> io::Result<()> {
        act::log(self.port(), "is restarted");
        let mut process = self.process();
        process.kill()?;
        *process = run(&self.program, self.directory.path(), &self.admin)?;
        Ok(())
    }

    /// Sends a command over a new connection, with all permissions, and returns its reply. Use it for commands such as
    /// CONFIG SET, SCRIPT FLUSH, FLUSHALL and CLIENT KILL, or to read the data of a lock.
    ///
    /// # Errors
    ///
    /// An error reply; a reply that cannot be converted to `T`; no reply within 60 s, for example because the server is
    /// stopped.
    pub fn command<T: FromRedisValue>(&self, arguments: &[&str]) -> RedisResult<T> {
        act::log_command(self.port(), arguments);
        self.admin.command(arguments)
    }

    /// The numbers of holds in the hash of a re-entrant lock, one for each owner. The hash has Redisson's format.
    ///
    /// # Errors
    ///
    /// As for [`command`](RedisServer::command).
    pub fn holds(&self, lock: &str) -> RedisResult<Vec<u64>> {
        let fields: BTreeMap<String, String> = self.command(&["HGETALL", lock])?;
        // Our locks also have a field for each claim.
        let owners = fields.iter().filter(|(field, _)| !field.starts_with("claim:"));
        Ok(owners.filter_map(|(_, count)| count.parse().ok()).collect())
    }

    /// How many commands the server has processed since it started, without those of the testkit. The count includes
    /// commands that scripts called, and excludes commands that the server refused.
    ///
    /// # Errors
    ///
    /// As for [`command`](RedisServer::command).
    pub fn commands_processed(&self) -> RedisResult<u64> {
        self.admin.commands_processed()
    }

    /// Starts to record every command that reaches the server.
    ///
    /// # Errors
    ///
    /// As for [`command`](RedisServer::command).
    pub fn monitor(&self) -> RedisResult<Monitor> {
        Monitor::start(Arc::clone(&self.admin))
    }

    /// The server's log since its first start.
    ///
    /// # Errors
    ///
    /// If the log cannot be read.
    pub fn log(&self) -> io::Result<String> {
        fs::read_to_string(log_path(self.directory.path()))
    }

    /// The URL of the TLS port if the server has one, otherwise of the plain port.
    pub(super) fn client_url(&self) -> String {
        self.tls_url().unwrap_or_else(|| self.url())
    }

    /// The port for other servers: the TLS port if the server has one, otherwise the plain port.
    pub(super) fn peer_port(&self) -> u16 {
        self.tls_port.as_ref().unwrap_or(&self.port).number()
    }

    /// Whether the server is running and not stopped.
    pub(super) fn is_awake(&self) -> bool {
        let process = self.process();
        process.is_running().unwrap_or(false) && !process.is_stopped().unwrap_or(true)
    }

    fn process(&self) -> MutexGuard<'_, Process> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for RedisServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisServer").field("addr", &self.addr()).field("pid", &self.pid()).finish_non_exhaustive()
    }
}

/// Options of a [`RedisServer`].
#[derive(Clone, Default)]
#[must_use = "a builder starts nothing until `start` is called"]
pub struct RedisServerBuilder {
    role: Role,
    environment: Vec<(OsString, OsString)>,
    config: String,
    password: Option<String>,
    tls: Option<Tls>,
    cluster_port: Option<Arc<Port>>,
    in_memory: bool,
}

/// A certificate and its key, in PEM.
#[derive(Clone)]
struct Tls {
    certificate: String,
    key: String,
}

impl RedisServerBuilder {
    /// Adds a line to the configuration file. `value` has the syntax of redis.conf, and may contain several words and
    /// quotes.
    ///
    /// ACL users are such lines: `.config("user", "app on >secret ~hasp:* &hasp:* +@all")`. `aclfile` does not work:
    /// the testkit's own user is in the configuration file, and Redis accepts ACL users only in one of the two files.
    ///
    /// # Examples
    ///
    /// ```
    /// use lock_testkit::RedisServer;
    ///
    /// let server = RedisServer::builder().config("appendonly", "yes").config("appendfsync", "always").start()?;
    /// server.command::<()>(&["SET", "a", "1"])?;
    /// server.restart()?;
    /// assert_eq!(server.command::<u64>(&["DBSIZE"])?, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn config(mut self, name: &str, value: &str) -> Self {
        writeln!(self.config, "{name} {value}").expect("writing to a string does not fail");
        self
    }

    /// Sets a password for the default user. It must not contain spaces, quotes or backslashes.
    pub fn password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self.config("requirepass", password)
    }

    /// Adds a second port with TLS, with this certificate and its key, both in PEM. Clients need no certificate. The
    /// feature `tls` provides certificates.
    pub fn tls(mut self, certificate: &str, key: &str) -> Self {
        self.tls = Some(Tls { certificate: certificate.to_owned(), key: key.to_owned() });
        self
    }

    /// Sets an environment variable for the server, in addition to those of this process. It also applies after a
    /// [`restart`](RedisServer::restart).
    pub fn env(mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.environment.push((name.as_ref().to_owned(), value.as_ref().to_owned()));
        self
    }

    /// Sets the port for the other nodes of a cluster.
    pub(super) fn cluster_port(mut self, port: Port) -> Self {
        self.cluster_port = Some(Arc::new(port));
        self
    }

    /// Starts a sentinel instead of a server.
    pub(super) fn sentinel(mut self) -> Self {
        self.role = Role::Sentinel;
        self
    }

    /// Keeps the server's files in memory if the system supports it. Sentinels and cluster nodes wait until their
    /// decisions are written to disk. On a busy disk this takes so long that the others consider them down.
    pub(super) fn in_memory(mut self) -> Self {
        self.in_memory = true;
        self
    }

    /// Starts the server. Returns when the server answers PING.
    ///
    /// # Errors
    ///
    /// As for [`RedisServer::start`].
    pub fn start(self) -> io::Result<RedisServer> {
        const PORTS_TRIED: usize = 20;

        let path = find_program(env::var_os(VARIABLE), env::var_os("PATH"))?;
        let program = Program { path, role: self.role, environment: self.environment.clone() };
        let directory = self.directory()?;
        let admin = Arc::new(AdminClient::new(directory.path().join("redis.sock")));
        if let Some(Tls { certificate, key }) = &self.tls {
            fs::write(directory.path().join("tls.crt"), certificate)?;
            fs::write(directory.path().join("tls.key"), key)?;
        }
        let mut tries = 0;
        loop {
            tries += 1;
            let port = Port::free()?;
            let tls_port = self.tls.as_ref().map(|_| Port::free()).transpose()?;
            fs::write(config_path(directory.path()), self.config_file(&port, tls_port.as_ref(), &admin))?;
            match run(&program, directory.path(), &admin) {
                Ok(process) => {
                    let Self { password, cluster_port, .. } = self;
                    let process = Mutex::new(process);
                    return Ok(RedisServer {
                        process,
                        program,
                        directory,
                        port,
                        tls_port,
                        _cluster_port: cluster_port,
                        password,
                        admin,
                    });
                }
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries < PORTS_TRIED => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn directory(&self) -> io::Result<TempFolder> {
        const PREFIX: &str = "hasp-redis-";

        if self.in_memory && Path::new(MEMORY).is_dir() {
            return TempFolder::new_in(Path::new(MEMORY), PREFIX);
        }
        TempFolder::new(PREFIX)
    }

    fn config_file(&self, port: &Port, tls_port: Option<&Port>, admin: &AdminClient) -> String {
        let tls = tls_port.map(|port| {
            format!(
                "tls-port {}\ntls-cert-file tls.crt\ntls-key-file tls.key\ntls-ca-cert-file tls.crt\n\
                 tls-auth-clients no\n",
                port.number()
            )
        });
        let cluster = self.cluster_port.as_ref().map(|port| format!("cluster-port {}\n", port.number()));
        // A sentinel has no data, and does not support these options.
        let persistence = match self.role {
            Role::Server => "save \"\"\nappendonly no\n",
            Role::Sentinel => "",
        };
        format!(
            "bind 127.0.0.1\nport {port}\n{cluster}{tls}unixsocket '{socket}'\nunixsocketperm 700\n\
             user {USER} on >{secret} ~* &* +@all\n\
             daemonize no\n{persistence}{own}",
            port = port.number(),
            cluster = cluster.unwrap_or_default(),
            tls = tls.unwrap_or_default(),
            socket = admin.socket().to_string_lossy().replace('\'', r"\'"),
            secret = admin.secret(),
            own = self.config,
        )
    }
}

impl fmt::Debug for RedisServerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The lines may contain passwords.
        f.debug_struct("RedisServerBuilder").field("config_lines", &self.config.lines().count()).finish_non_exhaustive()
    }
}
