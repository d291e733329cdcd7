//! Names of locks on the command line.

use lock_any::input;
use lock_core::LockKey;

/// Only line ends are removed. They can be part of no key, whereas a space or a BOM can.
pub(crate) fn parse(name: &str) -> Result<LockKey, String> {
    LockKey::new(input::without_line_end(name)).map_err(|error| error.problem().to_owned())
}

/// Warns if the key is not what it seems to be.
pub(crate) fn check(key: &LockKey) {
    input::warn_of_extras("the key", key.as_str());
}
