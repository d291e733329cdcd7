//! Distinguishes a child of `fork` from the process that has connected.

use crate::{Effect, Error, ErrorKind, Result};

/// The process to which a handle belongs.
#[derive(Clone, Copy)]
pub(crate) struct Process(u32);

impl Process {
    pub(crate) fn current() -> Self {
        Self(std::process::id())
    }

    /// Whether the handle is a copy in a child of `fork`. Any of its mutexes may be locked for ever there.
    pub(crate) fn is_inherited(self) -> bool {
        self.0 != Self::current().0
    }

    pub(crate) fn check(self) -> Result<()> {
        if !self.is_inherited() {
            return Ok(());
        }
        let message = "these locks were connected before `fork`, and belong to the parent; connect again in the child";
        Err(Error::new(ErrorKind::Unsupported, Effect::None, "lock-core", "blocking call", message))
    }
}
