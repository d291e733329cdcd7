use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use super::admin::AdminClient;
use crate::Process;
use crate::server::program;
use crate::server::start::start;
use crate::support::TEST_LIMIT;

/// The program to run.
pub(super) struct Program {
    pub(super) path: PathBuf,
    pub(super) role: Role,
    pub(super) environment: Vec<(OsString, OsString)>,
}

/// The role of a Redis process.
#[derive(Clone, Copy, Default)]
pub(super) enum Role {
    #[default]
    Server,
    Sentinel,
}

/// The environment variable with the path of redis-server.
pub(super) const VARIABLE: &str = "HASP_REDIS_SERVER";

/// The redis-server to run: the one in the variable, or the first one on the path.
pub(super) fn find_program(named: Option<OsString>, path: Option<OsString>) -> io::Result<PathBuf> {
    program::find("redis-server", VARIABLE, "redis-server", named, path)
}

/// Starts the program in its directory, and waits until it answers PING. If a port is in use, the error is `AddrInUse`.
pub(super) fn run(program: &Program, directory: &Path, admin: &AdminClient) -> io::Result<Process> {
    let mut command = Process::command(&program.path);
    command.arg(config_path(directory)).envs(program.environment.iter().cloned()).current_dir(directory);
    if let Role::Sentinel = program.role {
        command.arg("--sentinel");
    }
    admin.reset_count();
    start(command, &log_path(directory), TEST_LIMIT, || admin.command::<String>(&["PING"]).map_err(io::Error::other))
}

pub(super) fn config_path(directory: &Path) -> PathBuf {
    directory.join("redis.conf")
}

pub(super) fn log_path(directory: &Path) -> PathBuf {
    directory.join("redis.log")
}

#[cfg(test)]
mod tests {
    use std::env;

    use super::*;

    #[test]
    fn a_missing_server_is_an_error_with_instructions() {
        let nowhere = find_program(None, Some("/nowhere:/nowhere/else".into())).unwrap_err();
        assert_eq!(nowhere.kind(), io::ErrorKind::NotFound);
        assert_eq!(
            nowhere.to_string(),
            "redis-server is not on PATH; install it (on Debian: apt-get install redis-server), or set \
             HASP_REDIS_SERVER to its path"
        );
        let misnamed = find_program(Some("/nowhere/redis".into()), env::var_os("PATH")).unwrap_err();
        assert!(misnamed.to_string().contains("`/nowhere/redis`, which is not a file"), "{misnamed}");
    }
}
