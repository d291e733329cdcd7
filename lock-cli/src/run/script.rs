//! Why a script does not start. The system says "No such file" also if only the script's interpreter is missing.

use std::env;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// Linux reads no more of a script to find its interpreter.
const FIRST_LINE_LIMIT: u64 = 256;

const CRLF: &str = "its first line ends with CRLF, as on Windows; convert the line ends with `dos2unix`";

/// Explains why the system has not found `program`.
pub(super) fn not_found(program: &OsStr) -> String {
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
    let (name, line) = (program.display(), first_line(program).unwrap_or_default());
    if line.starts_with("\u{feff}#!") {
        tracing::warn!("`{name}` may fail: a byte order mark (BOM) stands before its `#!`; save it without one");
    } else if line.ends_with('\r') && line.strip_prefix("#!").is_some_and(|rest| rest.split_whitespace().count() > 1) {
        tracing::warn!("`{name}` may fail: {CRLF}");
    }
}

/// The first line of the file that the system would run.
fn first_line(program: &OsStr) -> Option<String> {
    let candidates = if program.as_bytes().contains(&b'/') {
        vec![PathBuf::from(program)]
    } else {
        env::split_paths(&env::var_os("PATH")?).map(|folder| folder.join(program)).collect()
    };
    let mut start = Vec::new();
    File::open(candidates.iter().find(|path| path.is_file())?)
        .ok()?
        .take(FIRST_LINE_LIMIT)
        .read_to_end(&mut start)
        .ok()?;
    String::from_utf8_lossy(&start).split('\n').next().map(str::to_owned)
}
