use std::fs::{self, OpenOptions};
use std::io;
use std::path::PathBuf;

use tempfile::TempDir;

use crate::table::Table;

/// The preloaded library. It is copied into the lab's directory, so that a run survives a `cargo clean`.
const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/libhasp_clock.so"));

pub(crate) const LIBRARY_NAME: &str = "libhasp_clock.so";

/// The state that `Clocks` shares with its slots.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) table: Table,
    pub(crate) folder: PathBuf,
    /// The same directory, if it must be removed with this value.
    _own: Option<TempDir>,
}

impl Shared {
    /// Writes the file of offsets and the library into a directory.
    pub(crate) fn start(folder: PathBuf, own: Option<TempDir>) -> io::Result<Self> {
        if folder.as_os_str().as_encoded_bytes().iter().any(|byte| b":;".contains(byte)) {
            let message = format!(
                "the clock shim cannot be preloaded from `{}`: LD_LIBRARY_PATH takes no path with `:` or `;`",
                folder.display()
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(folder.join("clocks"))?;
        let shared = Self { table: Table::in_file(&file)?, folder, _own: own };
        fs::write(shared.folder.join(LIBRARY_NAME), LIBRARY)?;
        Ok(shared)
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.folder.join("clocks")
    }
}
