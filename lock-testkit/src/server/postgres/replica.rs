use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

use lock_core::Moment;

use super::cluster::{data_path, finish};
use super::program::Programs;
use super::session::{self, NAME};
use crate::fault::Proxy;
use crate::support::TEST_LIMIT;

/// The server that a replica follows.
#[derive(Clone, Debug)]
pub(super) struct Primary {
    pub(super) addr: SocketAddr,
    pub(super) socket: PathBuf,
}

impl Primary {
    /// Copies the data into the directory of a new replica. Returns the connection through which the replica follows,
    /// and the configuration for it.
    pub(super) fn copy(&self, programs: &Programs, directory: &Path) -> io::Result<(Proxy, String)> {
        let data = data_path(directory);
        let mut copy = programs.command("pg_basebackup");
        copy.args(["--no-sync", "--checkpoint=fast", "--username", NAME, "--host"])
            .arg(self.socket.parent().expect("a socket is in a directory"))
            .args(["--port", &self.addr.port().to_string(), "--pgdata"])
            .arg(&data);
        finish(copy.current_dir(directory))?;
        // What ALTER SYSTEM has set on the primary is not for the replica.
        fs::write(data.join("postgresql.auto.conf"), "")?;
        File::create(data.join("standby.signal"))?;
        let link = Proxy::start_opaque(self.addr)?;
        let host = link.addr().ip();
        let port = link.addr().port();
        let name = name(&link);
        let config = format!("primary_conninfo = 'host={host} port={port} user={NAME} application_name={name}'\n");
        Ok((link, config))
    }

    /// Waits until the replica with this connection receives all changes. If it is to be synchronous, each commit waits
    /// for it from then on.
    pub(super) fn await_replica(&self, link: &Proxy, is_synchronous: bool) -> io::Result<()> {
        let name = name(link);
        if is_synchronous {
            self.query(&format!("ALTER SYSTEM SET synchronous_standby_names = '{name}'"))?;
            self.query("SELECT pg_reload_conf()")?;
        }
        let state = if is_synchronous { "sync" } else { "async" };
        let sql = format!(
            "SELECT 1 FROM pg_stat_replication
             WHERE application_name = '{name}' AND state = 'streaming' AND sync_state = '{state}'"
        );
        let deadline = Moment::now().saturating_add(TEST_LIMIT);
        while self.query(&sql)?.is_empty() {
            if deadline.remaining().is_zero() {
                let message = "the new replica does not receive the changes of its primary within 60 s";
                return Err(io::Error::new(io::ErrorKind::TimedOut, message));
            }
            thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    fn query(&self, sql: &str) -> io::Result<session::Rows> {
        session::query(&self.socket, NAME, sql)
    }
}

/// The name of a replica on its primary. The port makes it unique.
fn name(link: &Proxy) -> String {
    format!("replica{}", link.addr().port())
}
