//! Reads a password from a file or from the environment.

use std::env;
use std::ffi::OsStr;
use std::path::Path;

use lock_any::input;
use lock_any::store::password::read_file;

use super::sources::{PASSWORD, PASSWORD_FILE, source};
use crate::failure::Failure;

/// Reads the password from `file` or else from the environment, and returns it with the name of its source.
pub(super) fn read(file: Option<&OsStr>) -> Result<Option<(String, &'static str)>, Failure> {
    if let Some(file) = file {
        let source = source(file, "--password-file", PASSWORD_FILE);
        // An empty variable counts as one that is not set.
        if source != PASSWORD_FILE || !input::clean(&file.to_string_lossy()).is_empty() {
            return read_file(Path::new(file), source).map(|password| Some((password, source))).map_err(Failure::usage);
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
