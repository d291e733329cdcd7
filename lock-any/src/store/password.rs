//! A password in a file.

use std::ffi::OsStr;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::regular::is_regular;
use crate::input;

/// The limit for the size of a password, in bytes. It has room for the tokens of cloud providers.
pub const LIMIT: usize = 32 * 1024;

/// A file with a password that can be read again.
#[derive(Clone)]
pub struct PasswordFile {
    path: PathBuf,
    /// Whether the store has accepted the password only [cleaned](input::clean).
    pub needs_cleaning: bool,
}

impl PasswordFile {
    pub fn if_regular(path: &OsStr) -> Option<Self> {
        is_regular(path).then(|| Self { path: path.into(), needs_cleaning: false })
    }

    /// Returns `None` while there is no regular file.
    pub fn read_again(&self) -> Result<Option<String>, String> {
        if !is_regular(&self.path) {
            return Ok(None);
        }
        let written = read_file(&self.path, "the file")?;
        let password = if self.needs_cleaning { input::clean(&written) } else { &written };
        Ok((!password.is_empty()).then(|| password.to_owned()))
    }
}

/// Reads a password. An error tells the user to correct `source`, such as an option or a variable.
pub fn read_file(path: &Path, source: &str) -> Result<String, String> {
    let refused = |name: &str, cause: &str| format!("cannot use the password file{name}: {cause}; correct {source}");
    let name = format!(" {}", path.display());
    let text = input::read_file(path, LIMIT).map_err(|error| {
        // The user may have passed the password itself instead of a file name, so the error must not show it.
        let may_be_password = error.kind() == ErrorKind::NotFound && !path.is_absolute();
        refused(if may_be_password { "" } else { &name }, &error.to_string())
    })?;
    // Editors add a final line end.
    match input::without_line_end(&text) {
        "" => Err(refused(&name, "it is empty")),
        password => Ok(password.to_owned()),
    }
}
