//! Names of locks on the command line.

use lock_any::input;
use lock_core::LockKey;
use lock_core::cli::RECORD_SEPARATOR;

/// Removes only final line ends. A key cannot contain those, whereas it can contain a space or a BOM.
pub(crate) fn parse(name: &str) -> Result<LockKey, String> {
    LockKey::new(input::without_line_end(name)).map_err(|error| error.problem().to_owned())
}

/// Warns if the key has invisible characters or surrounding quotes.
pub(crate) fn check(key: &LockKey) {
    input::warn_of_extras("the key", key.as_str());
}

/// If `key` is the key of a record, describes its run for a message.
pub(crate) fn recorded_run(key: &LockKey) -> Option<String> {
    key.as_str().rsplit_once(RECORD_SEPARATOR).map(|(key, id)| format!("the run `{id}` of `{key}`"))
}
