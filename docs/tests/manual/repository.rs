//! The files of the repository. All paths are relative to its root.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

pub(crate) fn read(file: impl AsRef<Path>) -> String {
    fs::read_to_string(root().join(file)).unwrap()
}

/// All Markdown files.
pub(crate) fn pages() -> Vec<PathBuf> {
    files(Path::new("")).into_iter().filter(|file| file.extension() == Some(OsStr::new("md"))).collect()
}

/// All files in a directory, except hidden ones and those that cargo builds.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root().join(folder)).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name();
        if name == "target" || name.as_encoded_bytes().starts_with(b".") {
            continue;
        }
        let path = folder.join(name);
        if entry.file_type().unwrap().is_dir() { files.extend(self::files(&path)) } else { files.push(path) }
    }
    files
}

pub(crate) fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}
