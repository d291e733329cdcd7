//! Where the URL and the password came from, so that an error can name the place to correct.

use std::env;
use std::ffi::OsStr;

use crate::failure::Failure;

/// The variable that contains the URL of the store.
pub(super) const STORE: &str = "HASP_STORE";
/// The variable that may contain the password.
pub(super) const PASSWORD: &str = "HASP_PASSWORD";
/// The variable that may name a file with the password.
pub(super) const PASSWORD_FILE: &str = "HASP_PASSWORD_FILE";
/// Passes the original sources to another process of `hasp`, which may get both URL and password in [`STORE`].
pub(super) const SOURCES: &str = "HASP_SOURCES";

/// Each is the name of an option or a variable.
#[derive(Clone, Debug)]
pub(super) struct Sources {
    pub(super) url: String,
    pub(super) password: String,
}

impl Sources {
    /// Finds where `url` came from, and assumes that the password is in it. Sources in `HASP_SOURCES` take precedence.
    pub(super) fn of(url: &str) -> Self {
        match env::var(SOURCES).unwrap_or_default().split_once(' ') {
            Some((url, password)) => Self { url: url.to_owned(), password: password.to_owned() },
            None => Self::both(source(url, "--store", STORE)),
        }
    }

    pub(super) fn both(source: &str) -> Self {
        Self { url: source.to_owned(), password: source.to_owned() }
    }

    /// The value of [`SOURCES`].
    pub(super) fn variable(&self) -> String {
        format!("{} {}", self.url, self.password)
    }

    /// Names the source in an error about the URL.
    pub(super) fn blame_url(&self, mut failure: Failure) -> Failure {
        failure.message = format!("{}: {}", self.url, failure.message);
        failure
    }
}

/// Whether `value` came from the option or from the variable that stands in for it.
pub(super) fn source(value: impl AsRef<OsStr>, option: &'static str, variable: &'static str) -> &'static str {
    if env::var_os(variable).is_some_and(|set| set == value.as_ref()) { variable } else { option }
}
