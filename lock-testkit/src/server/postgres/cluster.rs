use std::env;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use super::program::{Programs, give};
use super::session::NAME;
use crate::{TempFolder, system};

/// Ends what a killed server leaves behind. The kernel kills only the main process of the server when its owner dies.
/// The others usually notice that, but not while they are stopped or busy. All of them work in the data directory. The
/// seventh line of `postmaster.pid` has the id of a small piece of shared memory, which would stay until the next boot.
const CLEANUP: &str = r#"
while
    found=
    for process in /proc/[0-9]*; do
        if [ "$process/cwd" -ef "$0/data" ]; then
            found=yes
            kill -KILL "${process#/proc/}"
        fi
    done
    [ "$found" ]
do
    sleep 0.01
done
if [ -e "$0/data/postmaster.pid" ]; then
    set -- $(sed -n 7p "$0/data/postmaster.pid")
    [ "$2" ] && ipcrm --shmem-id "$2"
fi
"#;

/// A new directory for the files of a server, which the server's user owns.
pub(super) fn directory() -> io::Result<TempFolder> {
    let directory = TempFolder::with_cleanup(&env::temp_dir(), "hasp-postgres-", CLEANUP)?;
    give(directory.path())?;
    Ok(directory)
}

pub(super) fn data_path(directory: &Path) -> PathBuf {
    directory.join("data")
}

/// Creates the data of a new server in its directory.
///
/// `initdb` takes much longer than a copy of its result. So it runs only once in a process.
pub(super) fn create(programs: &Programs, directory: &Path) -> io::Result<()> {
    static FIRST: Mutex<Option<TempFolder>> = Mutex::new(None);

    let first = {
        let mut first = FIRST.lock().unwrap_or_else(PoisonError::into_inner);
        if first.is_none() {
            let directory = self::directory()?;
            initialise(programs, directory.path())?;
            *first = Some(directory);
        }
        first.as_ref().map(|first| data_path(first.path())).expect("it was created above")
    };
    finish(Command::new("cp").arg("--archive").arg(first).arg(data_path(directory)))
}

/// Appends to the configuration file, where the last line with a name counts. Unlike options on the command line, these
/// lines leave room for ALTER SYSTEM.
pub(super) fn configure(directory: &Path, port: u16, own: &str) -> io::Result<()> {
    write!(
        OpenOptions::new().append(true).open(data_path(directory).join("postgresql.conf"))?,
        "\nlisten_addresses = '127.0.0.1'\nport = {port}\nunix_socket_directories = {}\n\
         fsync = off\nfull_page_writes = off\nshared_buffers = 32MB\nmax_connections = 200\nwal_keep_size = 256MB\n\
         dynamic_shared_memory_type = mmap\nlog_checkpoints = off\n{own}",
        quoted(directory),
    )
}

/// Requires a password over TCP, except from replicas.
pub(super) fn require_passwords(directory: &Path) -> io::Result<()> {
    fs::write(
        data_path(directory).join("pg_hba.conf"),
        "local all all trust\nlocal replication all trust\n\
         host replication all 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n",
    )
}

/// A certificate and its key, in PEM.
#[derive(Clone)]
pub(crate) struct Tls {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Tls {
    /// Writes the files into the directory of a server, and returns the configuration for them.
    pub(super) fn install(&self, directory: &Path) -> io::Result<String> {
        let certificate = directory.join("tls.crt");
        let key = directory.join("tls.key");
        fs::write(&certificate, &self.certificate)?;
        // The server refuses a key that others may read.
        system::create_private(&key)?.write_all(self.key.as_bytes())?;
        give(&key)?;
        let certificate = quoted(&certificate);
        let key = quoted(&key);
        Ok(format!("ssl = on\nssl_cert_file = {certificate}\nssl_key_file = {key}\n"))
    }
}

/// A path as a value of the configuration file.
fn quoted(path: &Path) -> String {
    format!("'{}'", path.to_string_lossy().replace('\'', "''"))
}

fn initialise(programs: &Programs, directory: &Path) -> io::Result<()> {
    let data = data_path(directory);
    let mut initdb = programs.command("initdb");
    initdb.args(["--no-sync", "--auth=trust", "--encoding=UTF8", "--locale=C", "--username", NAME, "--pgdata"]);
    finish(initdb.arg(&data).current_dir(directory))?;

    // In this mode a server without clients reads SQL from its standard input.
    let sql = directory.join("create.sql");
    fs::write(&sql, format!("CREATE DATABASE {NAME}\n"))?;
    let mut postgres = programs.command("postgres");
    finish(
        postgres
            .args(["--single", "-F", "-D"])
            .arg(&data)
            .arg("postgres")
            .current_dir(directory)
            .stdin(fs::File::open(sql)?),
    )
}

/// Runs a command until it ends. If it fails, the error has its output.
pub(crate) fn finish(command: &mut Command) -> io::Result<()> {
    let output = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let text = [output.stdout, output.stderr].concat();
    Err(io::Error::other(format!("{command:?} failed with {}:\n{}", output.status, String::from_utf8_lossy(&text))))
}
