//! The errors of `hasp`, and the exit codes that a script can rely on.

mod wording;

use std::fmt;

use lock_core::{Error, ErrorKind};

pub(crate) use self::wording::for_users;

/// The command line, a URL or a key is wrong. `EX_USAGE` of sysexits.h.
pub(crate) const USAGE: u8 = 64;
/// The store cannot be reached, or refuses the request. `EX_UNAVAILABLE`.
pub(crate) const UNAVAILABLE: u8 = 69;
/// The operating system refuses something that every program needs. `EX_OSERR`.
pub(crate) const SYSTEM: u8 = 71;
/// The lock was not obtained in time. `EX_TEMPFAIL`.
pub(crate) const NOT_OBTAINED: u8 = 75;
/// The lock was lost. `EX_PROTOCOL` has this number, but nothing here uses it in that sense.
pub(crate) const LOST: u8 = 76;

/// An error that ends the program: one sentence that names the fix, and the exit code.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    pub(crate) message: String,
    /// Whether the cause is a state of the store that can pass by itself.
    pub(crate) is_temporary: bool,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), is_temporary: false }
    }

    /// Ends the program without a message.
    pub(crate) fn silent(code: u8) -> Self {
        Self::new(code, "")
    }

    /// The operating system does not allow what `hasp` needs.
    pub(crate) fn of_system(what: &str, error: &std::io::Error) -> Self {
        Self::new(SYSTEM, format!("{what}: {error}; check the limits of processes and open files"))
    }

    /// What the user has written cannot be used.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(USAGE, message)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let code = match error.kind() {
            ErrorKind::InvalidInput | ErrorKind::Unsupported => USAGE,
            ErrorKind::TimedOut => NOT_OBTAINED,
            ErrorKind::Lost => LOST,
            _ => UNAVAILABLE,
        };
        let message = for_users(&error.to_string());
        Self { code, message, is_temporary: error.is_temporary() }
    }
}
