use std::fmt::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{env, fs, io};

use super::program::{command, give};
use super::server::PostgresServer;
use super::session::{self, NAME, Rows};
use crate::port::Port;
use crate::server::start::start;
use crate::server::{act, program};
use crate::support::TEST_LIMIT;
use crate::{Process, TempFolder};

/// The settings with which the pooler accepts more than a new installation.
const CONCESSIONS: &str = "max_client_conn = 1000\nignore_startup_parameters = extra_float_digits\n";

/// A private `PgBouncer` in front of a [`PostgresServer`], with a reserved port and a temporary directory. Dropping it
/// kills the pooler and removes the directory. The same happens when this process is killed.
///
/// By default it is in transaction mode: a connection to the server belongs to a client only during a transaction. So
/// the transactions of one client run on several connections, and everything that needs a session fails, such as
/// LISTEN, session locks and prepared statements.
///
/// It accepts 1,000 clients and ignores the parameter `extra_float_digits`, which `sqlx` sets. A new installation does
/// neither, so use [`default_settings`](PgBouncerBuilder::default_settings) to test code that must work with any
/// installation.
///
/// The program is `pgbouncer` on PATH or in `/usr/sbin`, or the one in the variable `HASP_PGBOUNCER`. It needs Linux.
///
/// # Examples
///
/// ```
/// use lock_testkit::{PgBouncer, PostgresServer};
///
/// let server = PostgresServer::start()?;
/// let pooler = PgBouncer::builder(&server).default_settings().start()?;
/// println!("connect to {}", pooler.url());
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct PgBouncer {
    // Dropped before the directory, so that the process has ended when it is removed.
    process: Mutex<Process>,
    program: PathBuf,
    directory: TempFolder,
    port: Port,
    /// The server's URL.
    server: String,
    server_addr: SocketAddr,
}

impl PgBouncer {
    /// Starts a pooler with the default options. Returns when it answers.
    ///
    /// # Errors
    ///
    /// `NotFound` if `PgBouncer` is not installed, with instructions; an error with the end of its log if it does not
    /// start.
    pub fn start(server: &PostgresServer) -> io::Result<Self> {
        Self::builder(server).start()
    }

    /// Configures a pooler.
    pub fn builder(server: &PostgresServer) -> PgBouncerBuilder<'_> {
        PgBouncerBuilder { server, concessions: CONCESSIONS, config: "pool_mode = transaction\n".to_owned() }
    }

    /// The pooler's address: 127.0.0.1 and a port that stays the same while this value lives.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port()).into()
    }

    /// The TCP port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// The URL of the server through the pooler, such as `postgres://hasp@127.0.0.1:12345/hasp`.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_at(self.addr())
    }

    /// The URL of this pooler at another address, such as that of a proxy.
    #[must_use]
    pub fn url_at(&self, addr: SocketAddr) -> String {
        self.server.replace(&self.server_addr.to_string(), &addr.to_string())
    }

    /// Runs a command of the pooler's console, such as `SHOW POOLS` or `RECONNECT`, and returns its rows.
    ///
    /// # Errors
    ///
    /// The pooler's error; no reply within 60 s.
    pub fn command(&self, command: &str) -> io::Result<Rows> {
        console(self.directory.path(), self.port(), command)
    }

    /// Kills the pooler with SIGKILL, and returns when its process has ended.
    ///
    /// # Errors
    ///
    /// If the operating system refuses.
    pub fn kill(&self) -> io::Result<()> {
        act::log(self.port(), "is killed");
        self.process().kill()
    }

    /// Pauses the pooler with SIGSTOP.
    ///
    /// # Errors
    ///
    /// If the pooler is not running.
    pub fn stop(&self) -> io::Result<()> {
        act::log(self.port(), "is stopped");
        self.process().stop()
    }

    /// Continues the pooler after [`stop`](PgBouncer::stop).
    ///
    /// # Errors
    ///
    /// If the pooler is not running.
    pub fn cont(&self) -> io::Result<()> {
        act::log(self.port(), "continues");
        self.process().cont()
    }

    /// Kills the pooler if it is running, and starts it again on the same port. Returns when it answers.
    ///
    /// # Errors
    ///
    /// If the pooler does not start, with the end of its log.
    pub fn restart(&self) -> io::Result<()> {
        act::log(self.port(), "is restarted");
        let mut process = self.process();
        process.kill()?;
        *process = run(&self.program, self.directory.path(), self.port())?;
        Ok(())
    }

    fn process(&self) -> MutexGuard<'_, Process> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for PgBouncer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PgBouncer").field("addr", &self.addr()).finish_non_exhaustive()
    }
}

/// Options of a [`PgBouncer`].
#[derive(Clone, Debug)]
#[must_use = "a builder starts nothing until `start` is called"]
pub struct PgBouncerBuilder<'a> {
    server: &'a PostgresServer,
    concessions: &'static str,
    config: String,
}

impl PgBouncerBuilder<'_> {
    /// Leaves all settings as in a new installation, except for the mode, the logins, and those of this builder. So the
    /// pooler accepts 100 clients, and refuses one that sets `extra_float_digits`.
    pub const fn default_settings(mut self) -> Self {
        self.concessions = "";
        self
    }

    /// Uses session mode: a connection to the server belongs to one client until that client disconnects.
    pub fn session_mode(self) -> Self {
        self.config("pool_mode", "session")
    }

    /// Sets how many connections to the server there may be; the default is 20. Further clients wait.
    pub fn pool_size(self, connections: usize) -> Self {
        self.config("default_pool_size", &connections.to_string())
    }

    /// Sets a parameter of the section `pgbouncer` of the configuration file.
    pub fn config(mut self, name: &str, value: &str) -> Self {
        writeln!(self.config, "{name} = {value}").expect("writing to a string does not fail");
        self
    }

    /// Starts the pooler. Returns when it answers.
    ///
    /// # Errors
    ///
    /// As for [`PgBouncer::start`].
    pub fn start(self) -> io::Result<PgBouncer> {
        const PORTS_TRIED: usize = 20;

        let program = find_program()?;
        let directory = TempFolder::new("hasp-pgbouncer-")?;
        give(directory.path())?;
        let password = self.server.password().unwrap_or_default();
        fs::write(directory.path().join("users"), format!("\"{NAME}\" \"{}\"\n", password.replace('"', "\"\"")))?;
        // The testkit uses the Unix socket.
        let login = if password.is_empty() { "trust" } else { "scram-sha-256" };
        fs::write(
            directory.path().join("logins"),
            format!("local all all trust\nhost all all 127.0.0.1/32 {login}\n"),
        )?;
        let mut tries = 0;
        loop {
            tries += 1;
            let port = Port::free()?;
            fs::write(config_path(directory.path()), self.config_file(directory.path(), port.number()))?;
            match run(&program, directory.path(), port.number()) {
                Ok(process) => {
                    let process = Mutex::new(process);
                    let server = self.server.url();
                    let server_addr = self.server.addr();
                    return Ok(PgBouncer { process, program, directory, port, server, server_addr });
                }
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries < PORTS_TRIED => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn config_file(&self, directory: &Path, port: u16) -> String {
        let server = self.server.port();
        let directory = directory.display();
        format!(
            "[databases]\n{NAME} = host=127.0.0.1 port={server}\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir = {directory}\n\
             auth_type = hba\nauth_hba_file = {directory}/logins\nauth_file = {directory}/users\nadmin_users = {NAME}\n\
             {}{}",
            self.concessions, self.config
        )
    }
}

fn find_program() -> io::Result<PathBuf> {
    // Debian installs it here, and the path of an ordinary user lacks this directory.
    let mut path = env::var_os("PATH").unwrap_or_default();
    path.push(":/usr/sbin");
    program::find("pgbouncer", "HASP_PGBOUNCER", "pgbouncer", env::var_os("HASP_PGBOUNCER"), Some(path))
}

/// Starts the program in its directory, and waits until it answers. If the port is in use, the error is `AddrInUse`.
fn run(program: &Path, directory: &Path, port: u16) -> io::Result<Process> {
    let mut command = command(program);
    command.arg(config_path(directory)).current_dir(directory);
    start(command, &directory.join("pgbouncer.log"), TEST_LIMIT, || console(directory, port, "SHOW VERSION"))
}

/// Runs a command of the console, which is a database of its own.
fn console(directory: &Path, port: u16, command: &str) -> io::Result<Rows> {
    session::query(&session::socket(directory, port), "pgbouncer", command)
}

fn config_path(directory: &Path) -> PathBuf {
    directory.join("pgbouncer.ini")
}
