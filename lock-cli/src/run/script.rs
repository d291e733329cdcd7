//! Why a script does not start. The system says "No such file" even if only the script's interpreter is missing.

use std::env;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use lock_core::cli::NO_DANGER;
use nix::unistd::{AccessFlags, access};

use crate::failure::Failure;

/// The exit codes of a shell for a program that cannot be run, and for one that does not exist.
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

/// Linux reads no more of a script to find its interpreter.
const FIRST_LINE_LIMIT: u64 = 256;

const CRLF: &str = "its first line ends with CRLF, as on Windows; convert the line ends with `dos2unix`";

/// Explains why the system has not started `program`.
pub(super) fn failure(program: &OsStr, error: &io::Error) -> Failure {
    if error.kind() == ErrorKind::NotFound {
        return Failure::new(NOT_FOUND, not_found(program));
    }
    Failure::new(NOT_EXECUTABLE, format!("cannot run `{}`: {error}; is it an executable file?", program.display()))
}

/// Fails if `program` will certainly not start.
pub(super) fn check_start(program: &OsStr) -> Result<(), Failure> {
    // Without PATH, the system searches default directories, which are unknown here.
    let Some(mut files) = candidates(program) else { return Ok(()) };
    files.retain(|path| path.exists());
    let Some(file) = files.iter().find(|path| path.is_file() && access(*path, AccessFlags::X_OK).is_ok()) else {
        let kind = if files.is_empty() { ErrorKind::NotFound } else { ErrorKind::PermissionDenied };
        return Err(failure(program, &kind.into()));
    };
    let line = first_line_of(file).unwrap_or_default();
    let interpreter = line.strip_prefix("#!").and_then(|rest| rest.split([' ', '\t']).find(|word| !word.is_empty()));
    match interpreter {
        Some(path) if files.len() == 1 && !Path::new(path).exists() => {
            Err(failure(program, &ErrorKind::NotFound.into()))
        }
        _ => Ok(()),
    }
}

fn not_found(program: &OsStr) -> String {
    let name = program.display();
    let Some(line) = first_line(program) else {
        let advice = match program.as_bytes() {
            [.., b'\r'] => "the script that calls hasp has CRLF line ends, so convert them with `dos2unix`",
            _ => "check its name and PATH, or use --shell for a shell's own commands",
        };
        return format!("the command `{name}` does not exist; {advice}");
    };
    let cause = match line.strip_prefix("#!").and_then(|rest| rest.split_whitespace().next()) {
        Some(_) if line.ends_with('\r') => CRLF.to_owned(),
        Some(interpreter) => format!("its interpreter `{interpreter}` does not exist; correct its first line"),
        None => "the loader that it needs does not exist; build it for this system".to_owned(),
    };
    format!("cannot run `{name}`: {cause}")
}

/// Warns of a script that starts, but fails with a puzzling message of `env` or of a shell.
pub(super) fn check(program: &OsStr) {
    let name = program.display();
    let line = first_line(program).unwrap_or_default();
    if line.starts_with("\u{feff}#!") {
        tracing::warn!(
            name: NO_DANGER,
            "`{name}` may fail: a byte order mark (BOM) precedes its `#!`; save it without one"
        );
    } else if line.ends_with('\r') && line.strip_prefix("#!").is_some_and(|rest| rest.split_whitespace().count() > 1) {
        tracing::warn!(name: NO_DANGER, "`{name}` may fail: {CRLF}");
    }
}

/// The first line of the file that the system would run.
fn first_line(program: &OsStr) -> Option<String> {
    first_line_of(candidates(program)?.iter().find(|path| path.is_file())?)
}

fn first_line_of(file: &Path) -> Option<String> {
    let mut start = Vec::new();
    File::open(file).ok()?.take(FIRST_LINE_LIMIT).read_to_end(&mut start).ok()?;
    String::from_utf8_lossy(&start).split('\n').next().map(str::to_owned)
}

/// Where the system looks for `program`.
fn candidates(program: &OsStr) -> Option<Vec<PathBuf>> {
    if program.as_bytes().contains(&b'/') {
        return Some(vec![PathBuf::from(program)]);
    }
    Some(env::split_paths(&env::var_os("PATH")?).map(|directory| directory.join(program)).collect())
}
