//! A file with a secret or a certificate, which may be replaced while the program runs.

use std::io::{self, Read as _};
use std::path::{self, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fmt, fs};

/// A bundle of all public CA certificates has about 200 KiB.
const MAX_BYTES: u64 = 4 << 20;

pub(crate) struct File {
    /// How messages refer to the file.
    name: String,
    /// `None` if the setting contains PEM text instead of a path.
    pub(crate) path: Option<PathBuf>,
    last: Mutex<Option<Arc<str>>>,
}

impl File {
    pub(super) fn at(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        // A long relative path may really be a private key in base64, which must not appear in messages.
        let may_be_key = path.is_relative() && path.as_os_str().len() >= 64;
        let name = if may_be_key { "the file".to_owned() } else { format!("the file `{}`", path.display()) };
        // The program may change its working directory.
        let path = path::absolute(&path).unwrap_or(path);
        Self { name, path: Some(path), last: Mutex::default() }
    }

    pub(super) fn path_or_pem(value: String) -> Self {
        if !value.contains("-----BEGIN") {
            return Self::at(value);
        }
        Self { name: "the text".to_owned(), path: None, last: Mutex::new(Some(value.into())) }
    }

    /// Reads the file, and blocks the thread. A pipe is read only once. If a later read fails, it returns the last
    /// text.
    pub(crate) fn read(&self) -> io::Result<Arc<str>> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(path) = self.path.as_ref().filter(|path| last.is_none() || path.is_file()) {
            let mut bytes = Vec::new();
            match fs::File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes)) {
                Ok(size) if size as u64 > MAX_BYTES => return Err(io::Error::other("it is larger than 4 MiB")),
                Ok(_) => *last = Some(without_byte_order_marks(&String::from_utf8_lossy(&bytes)).into()),
                // The program may have dropped its privileges since the last read.
                Err(error) => return last.clone().ok_or(error),
            }
        }
        Ok(last.clone().unwrap_or_default())
    }
}

/// A file may begin with such a mark, and so may each of the PEM files that were joined into it.
fn without_byte_order_marks(text: &str) -> String {
    text.trim_start_matches('\u{feff}').replace("\u{feff}-----BEGIN", "\n-----BEGIN")
}

impl fmt::Display for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
