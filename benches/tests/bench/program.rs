//! Starts the program.

use std::io::{self, Write};
use std::process::{Command, Output};

pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The exit code, the standard output and the standard error.
pub(crate) type Ended = (i32, String, String);

pub(crate) fn lock_bench(arguments: &[&str]) -> Ended {
    finish(&mut program(arguments))
}

/// As `lock_bench`, with results in a directory that is removed afterwards.
pub(crate) fn with_results(arguments: &[&str]) -> Ended {
    let folder = tempfile::tempdir().expect("a directory");
    finish(program(arguments).arg("--out").arg(folder.path()))
}

pub(crate) fn program(arguments: &[&str]) -> Command {
    // A shell starts background jobs so that they ignore SIGINT, and a test may run in such a job.
    let mut command = Command::new("env");
    command.args(["--default-signal=INT", env!("CARGO_BIN_EXE_lock-bench")]).args(arguments);
    command
}

/// Runs a command, and passes its repetitions on to the runner of the tests.
pub(crate) fn finish(command: &mut Command) -> Ended {
    let (code, stdout, stderr) = finish_silently(command);
    for line in stderr.split_inclusive('\n').filter(|line| line.starts_with("repeated: ")) {
        // The harness would capture `eprint!`.
        io::stderr().write_all(line.as_bytes()).expect("standard error is open");
    }
    (code, stdout, stderr)
}

/// As `finish`, for a test that causes repetitions on purpose.
pub(crate) fn finish_silently(command: &mut Command) -> Ended {
    let Output { status, stdout, stderr } = command.output().expect("the program starts");
    let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
    (status.code().expect("the program exits by itself"), text(stdout), text(stderr))
}
