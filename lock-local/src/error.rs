//! The errors of the file system, with their causes and remedies.

use std::io;
use std::path::Path;

use lock_core::{Effect, Error, ErrorKind};

/// The name of the strategy.
pub(crate) const NAME: &str = "local";

pub(crate) type Result<T> = std::result::Result<T, Failure>;

/// An [`Error`] that does not know its operation yet.
#[derive(Debug)]
pub(crate) struct Failure {
    kind: ErrorKind,
    effect: Effect,
    message: String,
    source: Option<io::Error>,
}

impl Failure {
    pub(crate) const fn new(kind: ErrorKind, message: String) -> Self {
        Self { kind, effect: Effect::None, message, source: None }
    }

    /// The file system has refused to `action` the `path`.
    pub(crate) fn io(action: &str, path: &Path, error: io::Error) -> Self {
        let if_denied = "give this user access (see `hasp doctor`), or name another directory in all clients";
        Self::io_with_advice(action, path, error, if_denied)
    }

    /// Like [`io`](Self::io), with the advice for a missing permission.
    pub(crate) fn io_with_advice(action: &str, path: &Path, error: io::Error, if_denied: &str) -> Self {
        use io::ErrorKind::*;

        let (kind, effect, remedy) = match error.kind() {
            PermissionDenied => (ErrorKind::Rejected, Effect::None, if_denied),
            StorageFull | QuotaExceeded => (ErrorKind::Rejected, Effect::None, "free some space on its file system"),
            ReadOnlyFilesystem => (ErrorKind::Rejected, Effect::None, "use a directory on a writable file system"),
            NotFound | NotADirectory | AlreadyExists | InvalidFilename | InvalidInput => {
                (ErrorKind::Rejected, Effect::None, "check each part of the path")
            }
            _ => (ErrorKind::Unavailable, Effect::Unknown, "check the disk and the limits of this process"),
        };
        let message = format!("cannot {action} `{}`: {error}; {remedy}", path.display());
        Self { kind, effect, message, source: Some(error) }
    }

    /// Another program has put `path` where only Hasp may write.
    pub(crate) fn foreign(path: &Path) -> Self {
        let message = format!("`{}` is in the place of a lock, but Hasp has not written it; remove it", path.display());
        Self::new(ErrorKind::Rejected, message)
    }

    /// Every attempt of a request has found `path` changed.
    pub(crate) fn contended(path: &Path) -> Self {
        Self::new(ErrorKind::Unavailable, format!("other processes keep changing `{}`; try again", path.display()))
    }

    /// Records that the request has changed the lock before it failed, or may still change it.
    pub(crate) const fn with_unknown_effect(mut self) -> Self {
        self.effect = Effect::Unknown;
        self
    }

    pub(crate) fn during(self, operation: &'static str) -> Error {
        let error = Error::new(self.kind, self.effect, NAME, operation, self.message);
        match self.source {
            Some(source) if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
                error.with_source(source).temporary()
            }
            Some(source) => error.with_source(source),
            None => error,
        }
    }
}

/// Runs one step of a request in the file system. Returns `None` if `path` does not exist, because another process can
/// rename or remove it between any two steps.
pub(crate) fn step<T>(action: &str, path: &Path, call: impl FnOnce() -> io::Result<T>) -> Result<Option<T>> {
    #[cfg(all(test, target_os = "linux"))]
    let call = || crate::tests::before_step(action).and_then(|()| call());
    match call() {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::io(action, path, error)),
    }
}
