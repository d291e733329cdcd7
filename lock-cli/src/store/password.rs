//! The password that does not stand in the URL.

use std::env;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::regular::is_regular;
use super::sources::{PASSWORD, PASSWORD_FILE};
use crate::failure::Failure;
use crate::input;

/// The limit for the size of a password, in bytes. It has room for the tokens of cloud providers.
pub(super) const LIMIT: usize = 32 * 1024;

/// A file with a password that can be read again.
#[derive(Clone)]
pub(super) struct PasswordFile {
    path: PathBuf,
    /// Whether the store has accepted the password only [cleaned](input::clean).
    pub(super) needs_cleaning: bool,
}

impl PasswordFile {
    pub(super) fn if_regular(path: &OsStr) -> Option<Self> {
        is_regular(path).then(|| Self { path: path.into(), needs_cleaning: false })
    }

    /// Returns `None` while there is no regular file.
    pub(super) fn read_again(&self) -> Result<Option<String>, Failure> {
        if !is_regular(&self.path) {
            return Ok(None);
        }
        let written = read_file(&self.path, "the file")?;
        let password = if self.needs_cleaning { input::clean(&written) } else { &written };
        Ok((!password.is_empty()).then(|| password.to_owned()))
    }
}

/// Reads the password from `file` or else from the environment, and returns it with the name of its source.
pub(super) fn read(file: Option<&OsStr>) -> Result<Option<(String, &'static str)>, Failure> {
    if let Some(file) = file {
        let source = input::source(file, "--password-file", PASSWORD_FILE);
        // An empty variable counts as one that is not set.
        if source != PASSWORD_FILE || !input::clean(&file.to_string_lossy()).is_empty() {
            return read_file(Path::new(file), source).map(|password| Some((password, source)));
        }
    }
    match env::var(PASSWORD) {
        Ok(password) => Ok(Some((password, PASSWORD)).filter(|(password, _)| !password.is_empty())),
        Err(env::VarError::NotPresent) => Ok(None),
        Err(env::VarError::NotUnicode(_)) => {
            Err(Failure::usage(format!("the password in {PASSWORD} is not UTF-8; correct it")))
        }
    }
}

fn read_file(path: &Path, source: &str) -> Result<String, Failure> {
    let refused = |name: &str, cause: &str| {
        Failure::usage(format!("cannot use the password file{name}: {cause}; correct {source}"))
    };
    let name = format!(" {}", path.display());
    let text = input::read_file(path, LIMIT).map_err(|error| {
        // Instead of the name of a file, it may be the password itself.
        let may_be_password = error.kind() == ErrorKind::NotFound && !path.is_absolute();
        refused(if may_be_password { "" } else { &name }, &error.to_string())
    })?;
    // Editors end the last line, too.
    match input::without_line_end(&text) {
        "" => Err(refused(&name, "it is empty")),
        password => Ok(password.to_owned()),
    }
}
