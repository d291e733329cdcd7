//! The errors of `hasp`, and the exit codes that a script can rely on.

use std::fmt;
use std::sync::OnceLock;

use lock_any::advice::{name_in_url, remedy, renamed};
use lock_core::cli::{is_worth_retrying, may_need_new_login};
use lock_core::{Error, ErrorKind, Remedy};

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

/// For [`is_worth_retrying`]: the store has accepted requests of this process before, so a refusal may pass.
pub(crate) const HAS_WORKED: bool = true;

/// The command that migrates the store of this process, in backticks.
pub(crate) static MIGRATE_COMMAND: OnceLock<String> = OnceLock::new();

/// An error that ends the program: one sentence that names the fix, and the exit code.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    pub(crate) message: String,
    /// The error of a library, if that is the cause.
    cause: Option<Error>,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), cause: None }
    }

    /// Whether the cause is a state of the store that can pass by itself.
    pub(crate) fn is_temporary(&self) -> bool {
        self.cause.as_ref().is_some_and(Error::is_temporary)
    }

    /// Whether a program that has connected, and runs until it is stopped, tries again.
    pub(crate) fn is_worth_retrying(&self) -> bool {
        self.cause.as_ref().is_some_and(|cause| is_worth_retrying(cause, HAS_WORKED))
    }

    /// Whether a restart may bring a login that the store accepts.
    pub(crate) fn may_need_new_login(&self) -> bool {
        self.cause.as_ref().is_some_and(may_need_new_login)
    }

    /// Ends the program without a message.
    pub(crate) fn silent(code: u8) -> Self {
        Self::new(code, "")
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.message.is_empty()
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
        Self { code, message: for_users(&error), cause: Some(error) }
    }
}

/// The message of `error`, whose advice names an option of `hasp` instead of an item of a library.
pub(crate) fn for_users(error: &Error) -> String {
    let name = remedy(error).and_then(|remedy| match remedy {
        Remedy::ConnectLimit => Some("--connect-limit"),
        Remedy::RequestLimit => Some("--request-limit"),
        Remedy::WaitLimit => Some("--wait"),
        Remedy::Ttl => Some("--ttl"),
        Remedy::Login => Some("USER@HOST and --password-file"),
        Remedy::Migration => MIGRATE_COMMAND.get().map(String::as_str),
        Remedy::ForcedRelease => Some("`hasp unlock`"),
        _ => name_in_url(error),
    });
    renamed(error.clone(), name).to_string()
}
