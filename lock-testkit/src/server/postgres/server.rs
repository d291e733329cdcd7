use std::ffi::{OsStr, OsString};
use std::fmt::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use super::cluster::{self, Tls, data_path};
use super::launch::{Program, log_path, run};
use super::processes;
use super::program::Programs;
use super::replica::Primary;
use super::session::{self, NAME, Rows};
use crate::fault::Proxy;
use crate::port::Port;
use crate::server::act;
use crate::server::url::percent_encoded;
use crate::system::Signal;
use crate::{Process, TempFolder};

/// A private `PostgreSQL` server on 127.0.0.1, with a reserved port and a temporary directory. Dropping it kills the
/// server and removes the directory. The same happens when this process is killed.
///
/// The superuser `hasp` and its database `hasp` need no password. The server does not wait until data is on disk. So a
/// power failure could lose data, but killing the server loses nothing. All methods are synchronous and short, so sync
/// and async tests may call them.
///
/// The programs are those in the directory that the variable `HASP_POSTGRES_BIN` names, or those of the newest version
/// in Debian's `/usr/lib/postgresql`, or those on PATH. If this process is root, the server runs as the user `nobody`,
/// because postgres refuses to run as root. That user must be able to enter the system's directory for temporary files.
/// It needs Linux.
///
/// # Examples
///
/// ```
/// use lock_testkit::PostgresServer;
///
/// let server = PostgresServer::start()?;
/// println!("connect to {}", server.url());
///
/// server.query("CREATE TABLE a (b int)")?;
/// server.query("INSERT INTO a VALUES (7), (NULL)")?;
/// server.restart()?;
/// assert_eq!(server.query("SELECT b FROM a")?, [[Some("7".to_owned())], [None]]);
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct PostgresServer {
    // Dropped before the directory, so that the server has ended when it is removed.
    process: Mutex<Process>,
    program: Program,
    directory: TempFolder,
    port: Port,
    password: Option<String>,
    has_tls: bool,
    /// The connection to the primary, if this server started as a replica.
    link: Option<Proxy>,
}

impl PostgresServer {
    /// Starts a server with the default options. Returns when the server accepts connections. The first start in a
    /// process takes one or two seconds, and the others take a few tenths of a second.
    ///
    /// # Errors
    ///
    /// `NotFound` if `PostgreSQL` is not installed, with instructions; an error with the end of the server's log if it
    /// does not start.
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// Configures a server.
    pub fn builder() -> PostgresServerBuilder {
        PostgresServerBuilder::default()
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

    /// The URL of the TCP port, such as `postgres://hasp@127.0.0.1:12345/hasp`, with the password if there is one.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_at(self.addr())
    }

    /// The URL of this server at another address, such as that of a proxy.
    #[must_use]
    pub fn url_at(&self, addr: SocketAddr) -> String {
        let password = self.password.as_ref().map(|password| format!(":{}", percent_encoded(password)));
        format!("postgres://{NAME}{}@{addr}/{NAME}", password.unwrap_or_default())
    }

    /// The URL of the TCP port for another user, without a password. Create the user with [`query`](Self::query):
    /// `CREATE ROLE app LOGIN`.
    #[must_use]
    pub fn url_as(&self, user: &str) -> String {
        format!("postgres://{}@{}/{NAME}", percent_encoded(user), self.addr())
    }

    /// As [`url`](Self::url), for clients that insist on TLS; `None` unless the server was started with a
    /// [certificate](PostgresServerBuilder::tls).
    #[must_use]
    pub fn tls_url(&self) -> Option<String> {
        self.has_tls.then(|| self.url() + "?sslmode=require")
    }

    /// The path of the server's Unix socket. Clients such as `psql` take its directory as the host.
    #[must_use]
    pub fn unix_socket(&self) -> PathBuf {
        session::socket(self.directory.path(), self.port())
    }

    /// The process id of the server's main process. It changes with each [`restart`](PostgresServer::restart).
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process().pid()
    }

    /// Runs SQL over a new connection as the superuser, and returns the rows of the last statement with a result set.
    /// Each value is text; `None` is NULL.
    ///
    /// Several statements run in one transaction.
    ///
    /// # Errors
    ///
    /// The server's error, such as `ERROR 42P01: relation "a" does not exist`; no reply within 60 s, for example
    /// because the server is stopped.
    pub fn query(&self, sql: &str) -> io::Result<Rows> {
        session::query(&self.unix_socket(), NAME, sql)
    }

    /// Kills all processes of the server with SIGKILL, and returns when they have ended. A
    /// [`restart`](PostgresServer::restart) uses the same port and data. The port is outside the range for outgoing
    /// connections, so it usually stays free.
    ///
    /// # Errors
    ///
    /// If the operating system refuses.
    pub fn kill(&self) -> io::Result<()> {
        act::log(self.port(), "is killed");
        processes::kill(&self.process(), &self.data())
    }

    /// Shuts the server down as an administrator does: it rolls back the open transactions, and closes the connections
    /// with the error 57P01. Returns when it has ended.
    ///
    /// # Errors
    ///
    /// If the server is not running, or does not end within 60 s, for example because it is stopped.
    pub fn shut_down(&self) -> io::Result<()> {
        act::log(self.port(), "is shut down");
        self.process().end(Signal::SIGINT)
    }

    /// Pauses all processes of the server with SIGSTOP, and returns when they stand still. The kernel still accepts
    /// connections, but the server does not answer.
    ///
    /// # Errors
    ///
    /// If the server is not running.
    pub fn stop(&self) -> io::Result<()> {
        act::log(self.port(), "is stopped");
        processes::stop(&self.process(), &self.data())
    }

    /// Continues the server after [`stop`](PostgresServer::stop).
    ///
    /// # Errors
    ///
    /// If the server is not running.
    pub fn cont(&self) -> io::Result<()> {
        act::log(self.port(), "continues");
        processes::cont(&self.process(), &self.data())
    }

    /// Kills the server if it is running, and starts it again on the same port with the same configuration and data.
    /// Returns when the new server accepts connections.
    ///
    /// # Errors
    ///
    /// If the server does not start, with the end of its log.
    pub fn restart(&self) -> io::Result<()> {
        act::log(self.port(), "is restarted");
        let mut process = self.process();
        processes::kill(&process, &self.data())?;
        *process = run(&self.program, self.directory.path())?;
        Ok(())
    }

    /// Disconnects this replica from its primary, without closing the connection. It misses all changes from now on. If
    /// it is synchronous, commits on the primary wait. On a server that is not a replica, it does nothing.
    pub fn isolate(&self) {
        act::log(self.port(), "is cut off from its primary");
        self.link.iter().for_each(Proxy::black_hole);
    }

    /// Ends [`isolate`](PostgresServer::isolate).
    pub fn rejoin(&self) {
        act::log(self.port(), "is connected to its primary again");
        self.link.iter().for_each(Proxy::heal);
    }

    /// Makes this replica a primary, with all changes that it has received. Returns when it accepts writes. The former
    /// primary notices nothing.
    ///
    /// # Errors
    ///
    /// If this server is not a replica, or does not accept writes within 50 s.
    pub fn promote(&self) -> io::Result<()> {
        act::log(self.port(), "is promoted");
        // It returns false after 50 s, which is before the query times out.
        if self.query("SELECT 1 WHERE pg_promote(true, 50)")?.is_empty() {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the replica was not promoted within 50 s"));
        }
        Ok(())
    }

    /// The server's log since its first start.
    ///
    /// # Errors
    ///
    /// If the log cannot be read.
    pub fn log(&self) -> io::Result<String> {
        fs::read_to_string(log_path(self.directory.path()))
    }

    /// The password of the user `hasp`.
    pub(super) fn password(&self) -> Option<&str> {
        self.password.as_deref()
    }

    fn data(&self) -> PathBuf {
        data_path(self.directory.path())
    }

    fn process(&self) -> MutexGuard<'_, Process> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for PostgresServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresServer").field("addr", &self.addr()).field("pid", &self.pid()).finish_non_exhaustive()
    }
}

/// Options of a [`PostgresServer`].
#[derive(Clone, Default)]
#[must_use = "a builder starts nothing until `start` is called"]
pub struct PostgresServerBuilder {
    environment: Vec<(OsString, OsString)>,
    config: String,
    password: Option<String>,
    tls: Option<Tls>,
    primary: Option<Primary>,
    is_synchronous: bool,
}

impl PostgresServerBuilder {
    /// Sets a parameter of the configuration file, such as `("max_connections", "10")`.
    pub fn config(mut self, name: &str, value: &str) -> Self {
        writeln!(self.config, "{name} = '{}'", value.replace('\'', "''")).expect("writing to a string does not fail");
        self
    }

    /// Sets a password for the user `hasp`. Over TCP, all users then need a password.
    pub fn password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self
    }

    /// Lets clients use TLS on the TCP port, with this certificate and its key, both in PEM. Clients need no
    /// certificate. The feature `tls` provides certificates.
    pub fn tls(mut self, certificate: &str, key: &str) -> Self {
        self.tls = Some(Tls { certificate: certificate.to_owned(), key: key.to_owned() });
        self
    }

    /// Sets an environment variable for the server, in addition to those of this process. It also applies after a
    /// [`restart`](PostgresServer::restart).
    pub fn env(mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.environment.push((name.as_ref().to_owned(), value.as_ref().to_owned()));
        self
    }

    /// Starts a replica of a server, which must be running. The replica has the data and the configuration of its
    /// primary, and receives its changes. It is asynchronous: commits on the primary do not wait for it.
    ///
    /// # Examples
    ///
    /// ```
    /// use lock_testkit::PostgresServer;
    ///
    /// let primary = PostgresServer::start()?;
    /// primary.query("CREATE TABLE a (b int)")?;
    /// let replica = PostgresServer::builder().replica_of(&primary).start()?;
    ///
    /// replica.isolate();
    /// primary.query("INSERT INTO a VALUES (1)")?;
    /// primary.kill()?;
    /// replica.promote()?;
    /// assert!(replica.query("SELECT * FROM a")?.is_empty());
    /// # Ok::<(), std::io::Error>(())
    /// ```
    pub fn replica_of(mut self, primary: &PostgresServer) -> Self {
        self.primary = Some(Primary { addr: primary.addr(), socket: primary.unix_socket() });
        self.password.clone_from(&primary.password);
        self
    }

    /// Makes each commit on the primary wait for this replica, even after the replica has ended.
    pub fn synchronous(mut self) -> Self {
        self.is_synchronous = true;
        self
    }

    /// Starts the server. Returns when the server accepts connections, and receives the changes of its primary if it is
    /// a replica.
    ///
    /// # Errors
    ///
    /// As for [`PostgresServer::start`].
    pub fn start(mut self) -> io::Result<PostgresServer> {
        let programs = Programs::find()?;
        let directory = cluster::directory()?;
        let link = match &self.primary {
            Some(primary) => {
                let (link, config) = primary.copy(&programs, directory.path())?;
                self.config.push_str(&config);
                Some(link)
            }
            None => {
                cluster::create(&programs, directory.path())?;
                None
            }
        };
        if let Some(tls) = &self.tls {
            self.config.push_str(&tls.install(directory.path())?);
        }
        let program = Program { path: programs.path("postgres"), environment: self.environment };
        let (process, port) = start(&program, directory.path(), &self.config)?;
        let process = Mutex::new(process);
        let has_tls = self.tls.is_some();
        let server = PostgresServer { process, program, directory, port, password: self.password, has_tls, link };
        if let (Some(primary), Some(link)) = (&self.primary, &server.link) {
            primary.await_replica(link, self.is_synchronous)?;
        }
        // A replica has the users of its primary.
        if let (Some(password), None) = (&server.password, &server.link) {
            server.query(&format!("ALTER ROLE {NAME} PASSWORD '{}'", password.replace('\'', "''")))?;
            cluster::require_passwords(server.directory.path())?;
            server.query("SELECT pg_reload_conf()")?;
        }
        Ok(server)
    }
}

impl fmt::Debug for PostgresServerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The options may contain passwords.
        f.debug_struct("PostgresServerBuilder")
            .field("config_lines", &self.config.lines().count())
            .finish_non_exhaustive()
    }
}

/// Starts the program on a free port.
fn start(program: &Program, directory: &Path, config: &str) -> io::Result<(Process, Port)> {
    const PORTS_TRIED: usize = 20;

    let mut tries = 0;
    loop {
        tries += 1;
        let port = Port::free()?;
        cluster::configure(directory, port.number(), config)?;
        match run(program, directory) {
            Ok(process) => return Ok((process, port)),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries < PORTS_TRIED => {}
            Err(error) => return Err(error),
        }
    }
}
