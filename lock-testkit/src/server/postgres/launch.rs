use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::cluster::data_path;
use super::program::command;
use crate::Process;
use crate::server::start::start;
use crate::support::TEST_LIMIT;

/// The program to run.
pub(super) struct Program {
    pub(super) path: PathBuf,
    pub(super) environment: Vec<(OsString, OsString)>,
}

/// Starts the program in its directory, and waits until it accepts connections. If the port is in use, the error is
/// `AddrInUse`. No process of an earlier start may be left.
pub(super) fn run(program: &Program, directory: &Path) -> io::Result<Process> {
    // A killed server leaves this file. If another process of the same user had the pid in it by now, the server would
    // refuse to start.
    let state = data_path(directory).join("postmaster.pid");
    if let Err(error) = fs::remove_file(&state)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    let mut command = command(&program.path);
    command.arg("-D").arg(data_path(directory)).envs(program.environment.iter().cloned()).current_dir(directory);
    start(command, &log_path(directory), TEST_LIMIT, || {
        // The server writes its state into the eighth line. `pg_ctl` waits in the same way.
        let state = fs::read_to_string(&state)?;
        let is_ready = state.lines().nth(7).is_some_and(|state| state.trim() == "ready");
        is_ready.then_some(()).ok_or_else(|| io::Error::other("it accepts no connections"))
    })
}

pub(super) fn log_path(directory: &Path) -> PathBuf {
    directory.join("postgres.log")
}
