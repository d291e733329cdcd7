//! Private `MariaDB` and `MySQL` servers.

pub(crate) mod session;

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{env, fmt, fs, io};

use self::session::Rows;
use super::postgres::{Tls, finish};
use super::start::start;
use super::{act, program};
use crate::port::Port;
use crate::support::TEST_LIMIT;
use crate::{Process, TempFolder, system};

/// A private `MariaDB` or `MySQL` server on 127.0.0.1, with a reserved port and a temporary directory. Dropping it
/// kills the server and removes the directory. The same happens when this process is killed.
///
/// The user `root` needs no password, and the database `hasp` exists. The server reports
/// `innodb_flush_log_at_trx_commit=1`, but does not wait until data is on disk. So a power failure could lose data, but
/// killing the server loses nothing. All methods are synchronous and short, so sync and async tests may call them.
///
/// The program is the one in the variable `HASP_MYSQLD`, or `mariadbd` on PATH or in `/usr/sbin`, or else
/// `/usr/sbin/mysqld`. `MySQL` must be 8.0.30 or later. It needs Linux.
///
/// # Examples
///
/// ```no_run
/// use lock_testkit::MySqlServer;
///
/// let server = MySqlServer::start()?;
/// println!("connect to {}", server.url());
///
/// server.query("CREATE TABLE a (b int); INSERT INTO a VALUES (7), (NULL)")?;
/// server.restart()?;
/// assert_eq!(server.query("SELECT b FROM a")?, [[Some("7".to_owned())], [None]]);
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct MySqlServer {
    // Dropped before the directory, so that the server has ended when it is removed.
    process: Mutex<Process>,
    launch: Launch,
    port: Port,
}

impl MySqlServer {
    /// Starts a server with the default options. Returns when the server accepts connections. The first start in a
    /// process takes longer, because it creates the system tables.
    ///
    /// # Errors
    ///
    /// `NotFound` if the program is not installed, with instructions; an error with the server's log if it does not
    /// start.
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// Configures a server.
    pub fn builder() -> MySqlServerBuilder {
        MySqlServerBuilder::default()
    }

    /// The server's address: 127.0.0.1 and a port that stays the same while this value lives.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port.number()).into()
    }

    /// The path of the server's Unix socket.
    #[must_use]
    pub fn socket(&self) -> &Path {
        &self.launch.socket
    }

    /// The URL of the TCP port, such as `mysql://root@127.0.0.1:12345/hasp`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("mysql://root@{}/hasp", self.addr())
    }

    /// Whether the server is `MariaDB`. Otherwise it is `MySQL`.
    #[must_use]
    pub fn is_mariadb(&self) -> bool {
        self.launch.program.is_mariadb
    }

    /// Runs SQL over a new connection to the Unix socket, as `root` in the database `hasp`. Returns the rows of the
    /// last statement with a result set. Each value is text; `None` is NULL.
    ///
    /// Several statements are separated by `;`. A transaction that they leave open is committed.
    ///
    /// A full server keeps one more connection for `root`. So fill a server as another user, if this must still work.
    ///
    /// # Errors
    ///
    /// The server's error, such as `ERROR 1146: Table 'hasp.a' doesn't exist`; no reply within 60 s, for example
    /// because the server is paused; SQL or a row of 16 MiB or more.
    pub fn query(&self, sql: &str) -> io::Result<Rows> {
        session::query(self.socket(), sql)
    }

    /// Kills the server with SIGKILL, and returns when it has ended.
    ///
    /// # Errors
    ///
    /// If the operating system refuses.
    pub fn kill(&self) -> io::Result<()> {
        act::log(self.port.number(), "is killed");
        self.process().kill()
    }

    /// Pauses the server with SIGSTOP, and returns when it stands still. The kernel still accepts connections, but the
    /// server does not answer.
    ///
    /// # Errors
    ///
    /// If the server is not running.
    pub fn pause(&self) -> io::Result<()> {
        act::log(self.port.number(), "is stopped");
        self.process().stop()
    }

    /// Continues the server after [`pause`](Self::pause).
    ///
    /// # Errors
    ///
    /// If the server is not running.
    pub fn resume(&self) -> io::Result<()> {
        act::log(self.port.number(), "continues");
        self.process().cont()
    }

    /// Kills the server if it is running, and starts it again on the same port with the same options and data. Returns
    /// when the new server accepts connections.
    ///
    /// # Errors
    ///
    /// If the server does not start, with its log.
    pub fn restart(&self) -> io::Result<()> {
        act::log(self.port.number(), "is restarted");
        let mut process = self.process();
        process.kill()?;
        *process = self.launch.run(&self.port)?;
        Ok(())
    }

    fn process(&self) -> MutexGuard<'_, Process> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for MySqlServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MySqlServer").field("addr", &self.addr()).finish_non_exhaustive()
    }
}

/// Options of a [`MySqlServer`].
#[derive(Clone, Default)]
#[must_use = "a builder starts nothing until `start` is called"]
pub struct MySqlServerBuilder {
    options: Vec<String>,
    is_durable: bool,
    tls: Option<Tls>,
}

impl MySqlServerBuilder {
    /// Passes `--name=value` to the server, such as `("max_connections", "10")`. It overrides the defaults and earlier
    /// calls.
    pub fn config(mut self, name: &str, value: &str) -> Self {
        self.options.push(format!("--{name}={value}"));
        self
    }

    /// Makes each commit wait until its data is on disk.
    pub fn durable(mut self) -> Self {
        self.is_durable = true;
        self
    }

    /// Lets clients use TLS on the TCP port, with this certificate and its key, both in PEM. Clients need no
    /// certificate. The feature `tls` provides certificates. Without this call, the server offers no TLS.
    pub fn tls(mut self, certificate: &str, key: &str) -> Self {
        self.tls = Some(Tls { certificate: certificate.to_owned(), key: key.to_owned() });
        self
    }

    /// Starts the server. Returns when the server accepts connections.
    ///
    /// # Errors
    ///
    /// As for [`MySqlServer::start`].
    pub fn start(self) -> io::Result<MySqlServer> {
        const PORTS_TRIED: usize = 20;

        let directory = TempFolder::new("hasp-mysql-")?;
        let program = create_data(directory.path())?;
        let mut options = program.options(self.is_durable);
        match &self.tls {
            Some(tls) => {
                fs::write(directory.path().join("data/tls.crt"), &tls.certificate)?;
                fs::write(directory.path().join("data/tls.key"), &tls.key)?;
                options.extend(["--ssl-cert=tls.crt", "--ssl-key=tls.key"]);
            }
            None => options.push(if program.is_mariadb { "--skip-ssl" } else { "--tls-version=" }),
        }
        let options = options.into_iter().map(str::to_owned).chain(self.options).collect();
        let launch = Launch { program, options, socket: directory.path().join("socket"), directory };
        let mut tries = 0;
        loop {
            tries += 1;
            let port = Port::free()?;
            match launch.run(&port) {
                Ok(process) => return Ok(MySqlServer { process: Mutex::new(process), launch, port }),
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries < PORTS_TRIED => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl fmt::Debug for MySqlServerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The options may contain passwords.
        f.debug_struct("MySqlServerBuilder").field("options", &self.options.len()).finish_non_exhaustive()
    }
}

/// What each start of one server needs.
struct Launch {
    program: Program,
    options: Vec<String>,
    socket: PathBuf,
    directory: TempFolder,
}

impl Launch {
    /// Starts the program, and waits until it answers. If the port is in use, the error is `AddrInUse`.
    fn run(&self, port: &Port) -> io::Result<Process> {
        // A killed MySQL leaves this file, and refuses to start if another process has the pid in it by now.
        if let Err(error) = fs::remove_file(self.socket.with_extension("lock"))
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
        let mut command = self.program.command(self.directory.path());
        command
            .arg(path_option("--socket=", &self.socket))
            .arg(format!("--port={}", port.number()))
            .args(&self.options);
        start(command, &self.directory.path().join("mysqld.log"), TEST_LIMIT, || session::query(&self.socket, "DO 1"))
    }
}

#[derive(Clone)]
struct Program {
    path: PathBuf,
    is_mariadb: bool,
}

impl Program {
    fn find() -> io::Result<Self> {
        const VARIABLE: &str = "HASP_MYSQLD";

        // Debian installs it here, and the path of an ordinary user lacks this directory.
        let mut path = env::var_os("PATH").unwrap_or_default();
        path.push(":/usr/sbin");
        let named = env::var_os(VARIABLE);
        // A package of MariaDB cannot be installed beside one of MySQL.
        let mysql = Path::new("/usr/sbin/mysqld");
        let path = match program::find("mariadbd", VARIABLE, "mariadb-server-core", named.clone(), Some(path)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && named.is_none() && mysql.is_file() => mysql.into(),
            found => found?,
        };
        let path = fs::canonicalize(path)?;
        let version = Command::new(&path).args(["--no-defaults", "--version"]).output();
        let version =
            version.map_err(|error| io::Error::new(error.kind(), format!("cannot run {}: {error}", path.display())))?;
        Ok(Self { is_mariadb: String::from_utf8_lossy(&version.stdout).contains("-MariaDB"), path })
    }

    /// A command that runs the program with its files in `directory`.
    fn command(&self, directory: &Path) -> Command {
        let mut command = Process::command(&self.path);
        command.arg("--no-defaults").args(system::is_root().then_some("--user=root")).current_dir(directory);
        command.arg(path_option("--datadir=", &directory.join("data"))).arg(path_option("--tmpdir=", directory));
        command
    }

    /// The defaults, which make the server small and quick to start.
    fn options(&self, is_durable: bool) -> Vec<&'static str> {
        let mut options = vec![
            "--bind-address=127.0.0.1",
            "--skip-name-resolve",
            "--max-connections=1000",
            "--character-set-server=utf8mb4",
            "--performance-schema=OFF",
            "--key-buffer-size=64K",
            "--innodb-buffer-pool-size=32M",
            "--innodb-log-buffer-size=2M",
            // The kernel limits the contexts for asynchronous I/O, and releases those of a killed server late.
            "--innodb-use-native-aio=OFF",
        ];
        if self.is_mariadb {
            options.extend(["--innodb-log-file-size=8M", "--aria-pagecache-buffer-size=1M"]);
        } else {
            options.extend(["--innodb-redo-log-capacity=8M", "--mysqlx=OFF", "--skip-log-bin"]);
        }
        if !is_durable {
            options.push("--innodb-flush-method=nosync");
            if self.is_mariadb {
                options.extend(["--debug-no-sync", "--loose-innodb-log-file-buffering=ON"]);
            }
        }
        options
    }

    /// Creates the system tables, the database `hasp`, and `root` for TCP.
    fn initialise(&self, directory: &Path) -> io::Result<()> {
        fs::create_dir(directory.join("data"))?;
        let file = directory.join("create.sql");
        let mut command = self.command(directory);
        command.args(self.options(false));
        if self.is_mariadb {
            // `mariadb-install-db` does the same, but adds tables that no test needs, and takes twice as long.
            let scripts = ["system_tables", "performance_tables", "system_tables_data"].map(|name| self.script(name));
            let scripts = scripts.into_iter().collect::<io::Result<String>>()?;
            fs::write(&file, format!("CREATE DATABASE hasp;\nCREATE DATABASE mysql;\nUSE mysql;\n{scripts}"))?;
            command.arg("--bootstrap").stdin(fs::File::open(file)?);
        } else {
            let root = "CREATE USER root@'127.0.0.1';\nGRANT ALL ON *.* TO root@'127.0.0.1' WITH GRANT OPTION;\n";
            fs::write(&file, format!("CREATE DATABASE hasp;\n{root}"))?;
            command.arg("--initialize-insecure").arg(path_option("--init-file=", &file));
        }
        finish(&mut command)?;
        // Each copy needs an identity of its own, or it could not replicate another.
        if self.is_mariadb { Ok(()) } else { fs::remove_file(directory.join("data/auto.cnf")) }
    }

    /// Reads an SQL file of `MariaDB`'s installation. Its directory and its prefix depend on the package.
    fn script(&self, name: &str) -> io::Result<String> {
        let share = self.path.ancestors().nth(2).unwrap_or(&self.path).join("share");
        let mut files = ["mariadb", "mysql", ""].into_iter().flat_map(|directory| {
            ["mariadb", "mysql"].map(|prefix| share.join(directory).join(format!("{prefix}_{name}.sql")))
        });
        fs::read_to_string(files.find(|file| file.is_file()).ok_or_else(|| {
            let message = format!("{} lacks mysql_{name}.sql; install all of MariaDB's server", share.display());
            io::Error::new(io::ErrorKind::NotFound, message)
        })?)
    }
}

/// Creates the data of a new server in its directory, and returns the program that it is for.
///
/// Creating the system tables takes much longer than a copy of them. So it happens only once in a process.
fn create_data(directory: &Path) -> io::Result<Program> {
    static FIRST: Mutex<Option<(Program, TempFolder)>> = Mutex::new(None);

    let mut first = FIRST.lock().unwrap_or_else(PoisonError::into_inner);
    let (program, template) = match &mut *first {
        Some(first) => first,
        none => {
            let program = Program::find()?;
            let template = TempFolder::new("hasp-mysql-")?;
            program.initialise(template.path())?;
            none.insert((program, template))
        }
    };
    finish(Command::new("cp").args(["--archive", "--sparse=always"]).arg(template.path().join("data")).arg(directory))?;
    Ok(program.clone())
}

fn path_option(name: &str, path: &Path) -> OsString {
    let mut option = OsString::from(name);
    option.push(path);
    option
}
