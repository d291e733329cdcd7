#![doc = include_str!("../README.md")]

mod clock;
mod directory;
mod entry;
mod error;
mod local;
mod mark;
mod options;
mod protocol;
mod record;
mod state;
#[cfg_attr(not(target_os = "linux"), path = "system/unsupported.rs")]
mod system;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

pub use local::Local;
pub use options::Options;

/// Where the URL `local` kept this user's locks, for the error that refuses that URL. It may change in any release.
#[doc(hidden)]
#[must_use]
pub fn former_default_directory() -> Option<std::path::PathBuf> {
    Some(system::home()?.join(".local/state/hasp/locks"))
}
