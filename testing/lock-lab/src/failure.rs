//! Errors that prevent a run. They say nothing about the lock.

use std::error::Error;
use std::{fmt, io};

pub use lock_stores::Failure;

/// Whether a private server did not start because it is not installed.
pub(crate) fn is_missing_program(error: &Failure) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// There is no strategy or scenario with this name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unknown {
    what: &'static str,
    name: String,
    known: Vec<&'static str>,
}

impl Unknown {
    pub(crate) fn new(what: &'static str, name: &str, known: impl Iterator<Item = &'static str>) -> Self {
        Self { what, name: name.to_owned(), known: known.collect() }
    }
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "there is no {} `{}`; choose one of {}", self.what, self.name, self.known.join(", "))
    }
}

impl Error for Unknown {}

/// Why a fault cannot be played with the servers that there are, or did not take effect on a driver.
/// This says nothing about the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotPlayable(pub &'static str);

impl NotPlayable {
    /// The fault stops, restarts, configures or reads a server, or sets its clock.
    pub const NO_CONTROL: Self = Self("this fault needs control of the server, but the run is only a client of yours");
    /// The fault guards a counter in Redis, whichever store has the lock.
    pub(crate) const NO_REDIS: Self = Self("this fault needs redis-server, which is missing");
    /// The scenario is not among those for drivers.
    pub(crate) const UNKNOWN_LOCK: Self = Self("this fault is played only with our own strategies");
    pub(crate) const NO_TOKEN: Self = Self("the driver gives no fencing token");
    pub(crate) const NO_HELD: Self = Self("the driver does not answer `held`");
    pub(crate) const GIVES_UP: Self = Self("the lock gives up after an error, and the driver does not answer `held`");
    pub(crate) const NO_RENEWAL: Self = Self("the lock sends no renewal");
    pub(crate) const NO_CLOCK: Self =
        Self("the clock cannot be set for a Go program or a static program, or if TMPDIR has `noexec`");
    pub(crate) const NO_GRANT: Self = Self("the fault needs a new holder, and the lock was not granted");
    pub(crate) const NO_EXPIRY: Self = Self("the lock does not end with its lease");
    pub(crate) const NO_LEASE: Self = Self("the lock ends with its connection, and this fault is about a lease");
    pub(crate) const ENDS_WITH_SESSION: Self = Self("this store removes the entries of a session by itself");
    pub(crate) const OTHER_STORE: Self = Self("the lock is not kept in Redis");
    pub(crate) const NO_RELEASE: Self = Self("with a lease of 2 s, the release sends nothing and the lock stays held");
    pub(crate) const NO_ROW: Self = Self("no row of any table contains the name of the lock");
    pub(crate) const NO_ANSWER: Self = Self("the driver was still waiting for its store, and did not answer `try`");
    /// The call has fewer requests than the number of the one to disturb.
    pub(crate) const NO_REQUEST: Self = Self("the call sent no request that the fault could disturb");
}

impl fmt::Display for NotPlayable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl Error for NotPlayable {}
