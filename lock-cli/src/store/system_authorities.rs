//! The variables that name the system's authorities. The clients read their files without a limit.

use std::env;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use crate::failure::Failure;

const FILE: &str = "SSL_CERT_FILE";
const FOLDERS: &str = "SSL_CERT_DIR";

/// Far more than any bundle has, because the folders may contain other files, too.
const LIMIT: u64 = 64 << 20;

/// Refuses a file that could exhaust the memory. The clients report those that cannot be read.
pub(super) fn check() -> Result<(), Failure> {
    let folders = env::var_os(FOLDERS).unwrap_or_default();
    let entries = env::split_paths(&folders).flat_map(fs::read_dir).flatten().flatten();
    let in_folders = entries.map(|entry| (FOLDERS, entry.path())).filter(|(_, path)| path.is_file());
    let mut files = in_folders.chain(env::var_os(FILE).map(|file| (FILE, PathBuf::from(file))));
    let Some((variable, path)) = files.find(|(_, path)| size(path).is_ok_and(|size| size > LIMIT)) else {
        return Ok(());
    };
    let (path, limit) = (path.display(), LIMIT >> 20);
    Err(Failure::usage(format!(
        "cannot take certificates from {path}: it is larger than {limit} MiB; correct {variable}"
    )))
}

/// A device such as `/dev/zero` reports no size. A pipe is not measured, because that would empty it.
fn size(path: &Path) -> io::Result<u64> {
    let found = path.metadata()?;
    if found.file_type().is_char_device() || found.file_type().is_block_device() {
        return io::copy(&mut File::open(path)?.take(LIMIT + 1), &mut io::sink());
    }
    Ok(found.len())
}
